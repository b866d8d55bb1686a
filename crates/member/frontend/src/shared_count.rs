//! Number of bytes that the connection threads count together.
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Change of a thread's count from which on the others learn of it, in bytes. Threads that count little share no writes.
const STEP_BYTES: usize = 64 * 1024;

/// Part of one thread in a sum over all threads.
#[derive(Debug)]
pub struct SharedCount {
    sum: Arc<AtomicUsize>,
    /// Bytes of this thread in `sum`.
    published: Cell<usize>,
}

impl SharedCount {
    /// Creates a part of `sum` that is 0.
    pub fn new(sum: Arc<AtomicUsize>) -> Self {
        let published = Cell::new(0);
        Self { sum, published }
    }

    /// Sets the count of this thread. The other threads see it only if it has changed by `STEP_BYTES`, or has dropped to 0.
    pub fn set(&self, bytes: usize) {
        let published = self.published.get();
        let has_dropped_to_zero = bytes == 0 && published > 0;
        if bytes.abs_diff(published) >= STEP_BYTES || has_dropped_to_zero {
            self.published.set(bytes);
            // The addition wraps, and so subtracts if the count has fallen.
            let change = bytes.wrapping_sub(published);
            self.sum.fetch_add(change, Ordering::Relaxed);
        }
    }

    /// Returns the count of the other threads, to within `STEP_BYTES` for each.
    pub fn of_others(&self) -> usize {
        let sum = self.sum.load(Ordering::Relaxed);
        sum.saturating_sub(self.published.get())
    }
}

impl Drop for SharedCount {
    fn drop(&mut self) {
        self.set(0);
    }
}
