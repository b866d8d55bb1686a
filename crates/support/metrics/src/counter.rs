//! Counters that any thread may read.
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering};

/// Marks a counter or histogram that any thread may write to.
#[derive(Debug, Default)]
pub struct AnyThread;

/// Marks a counter or histogram with a single writer, so that it needs no atomic read-modify-write instruction.
///
/// If two threads write at the same time, one of the writes may be lost.
#[derive(Debug, Default)]
pub struct OneThread;

/// Value of a counter or a gauge. `W` says which threads write it.
#[derive(Debug, Default)]
pub struct Counter<W = AnyThread>(AtomicU64, PhantomData<W>);

impl<W> Counter<W> {
    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Replaces the value.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }
}

impl Counter<AnyThread> {
    /// Adds to the value.
    #[inline]
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// Subtracts from the value of a gauge.
    #[inline]
    pub fn subtract(&self, amount: u64) {
        self.0.fetch_sub(amount, Ordering::Relaxed);
    }
}

impl Counter<OneThread> {
    /// Adds to the value. Only the writing thread may call it.
    #[inline]
    pub fn add(&self, amount: u64) {
        self.set(self.get().wrapping_add(amount));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn additions_of_several_threads_are_all_counted() {
        let counter = Counter::<AnyThread>::default();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..10_000).for_each(|_| counter.add(2)));
            }
        });
        counter.subtract(1);
        assert_eq!(counter.get(), 79_999);
    }

    #[test]
    fn counter_of_one_thread_wraps_around() {
        let counter = Counter::<OneThread>::default();
        counter.set(u64::MAX);
        counter.add(3);
        assert_eq!(counter.get(), 2);
    }
}
