//! Clock of a connection thread, which the calls of a busy thread read without asking the system.
use std::cell::Cell;

use tokio::sync::Notify;

use crate::Clock;

/// Number of reads since the last tick from which a thread is busy.
const BUSY_READS: u32 = 32;

/// Time that the ticks of a busy thread advance. Any other thread has no regular ticks, and each reader gets the exact time.
#[derive(Debug)]
pub(crate) struct CoarseClock {
    clock: Clock,
    now_ms: Cell<u64>,
    /// Number of reads since the last tick.
    reads: Cell<u32>,
    is_exact: Cell<bool>,
    was_read: Notify,
}

impl CoarseClock {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            now_ms: Cell::new(clock.now_ms()),
            reads: Cell::new(0),
            is_exact: Cell::new(false),
            was_read: Notify::new(),
        }
    }

    /// Returns the time in milliseconds, at most one tick old.
    pub(crate) fn get(&self) -> u64 {
        self.reads.set(self.reads.get().saturating_add(1));
        if self.is_exact.get() {
            self.advance();
            self.was_read.notify_one();
        }
        self.now_ms.get()
    }

    /// Sets the clock to the current time, and returns that.
    pub(crate) fn advance(&self) -> u64 {
        self.now_ms.set(self.clock.now_ms());
        self.now_ms.get()
    }

    /// Returns true if the clock was read since the last tick.
    pub(crate) fn has_reads(&self) -> bool {
        self.reads.get() > 0
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.reads.get() >= BUSY_READS
    }

    /// Begins the time until the next tick. Returns true if the thread is busy, and so must tick regularly.
    pub(crate) fn begin_pause(&self) -> bool {
        let is_busy = self.is_busy();
        self.reads.set(0);
        self.is_exact.set(!is_busy);
        is_busy
    }

    /// Waits until the clock of a thread that is not busy is read.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub(crate) async fn next_read(&self) {
        self.was_read.notified().await;
    }
}
