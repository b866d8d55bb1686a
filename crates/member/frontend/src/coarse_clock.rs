//! Clock of a connection thread, which asks the system once for all tasks that run in a row.
use std::cell::Cell;

use tokio::sync::Notify;

use crate::Clock;

/// The time at the first read in a round of the thread's tasks. That read wakes the tick task, which ends the round.
#[derive(Debug)]
pub(crate) struct CoarseClock {
    clock: Clock,
    now_ms: Cell<u64>,
    /// Number of reads since the last tick.
    reads: Cell<u64>,
    is_outdated: Cell<bool>,
    was_read: Notify,
}

impl CoarseClock {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            now_ms: Cell::new(clock.now_ms()),
            reads: Cell::new(0),
            is_outdated: Cell::new(false),
            was_read: Notify::new(),
        }
    }

    /// Returns the time in milliseconds, at most one round old.
    pub(crate) fn get(&self) -> u64 {
        self.reads.set(self.reads.get() + 1);
        if self.is_outdated.take() {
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

    /// Returns the number of reads since the last tick, and begins to count again.
    pub(crate) fn take_reads(&self) -> u64 {
        self.reads.take()
    }

    /// Ends a round, and waits until the clock is read again.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub(crate) async fn next_read(&self) {
        self.is_outdated.set(true);
        self.was_read.notified().await;
    }
}
