//! Clock of a connection thread, which calls read without a system call.
use std::cell::Cell;

use tokio::sync::Notify;

use crate::Clock;

/// Time that the thread's ticks advance. The ticks stop while nobody reads it, and the next reader starts them again.
#[derive(Debug)]
pub(crate) struct CoarseClock {
    clock: Clock,
    now_ms: Cell<u64>,
    was_read: Cell<bool>,
    is_stopped: Cell<bool>,
    started: Notify,
}

impl CoarseClock {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            now_ms: Cell::new(clock.now_ms()),
            was_read: Cell::new(false),
            is_stopped: Cell::new(false),
            started: Notify::new(),
        }
    }

    /// Returns the time in milliseconds, at most one tick old.
    pub(crate) fn get(&self) -> u64 {
        self.was_read.set(true);
        if self.is_stopped.get() {
            self.advance();
            self.started.notify_one();
        }
        self.now_ms.get()
    }

    /// Sets the clock to the current time, and returns that.
    pub(crate) fn advance(&self) -> u64 {
        self.is_stopped.set(false);
        self.now_ms.set(self.clock.now_ms());
        self.now_ms.get()
    }

    /// Returns true if the clock was read since the last call.
    pub(crate) fn take_was_read(&self) -> bool {
        self.was_read.take()
    }

    /// Stops the clock, and waits until it is read.
    ///
    /// # Cancel safety
    ///
    /// Safe: the clock stays stopped until it is read or advanced.
    pub(crate) async fn stop_until_read(&self) {
        self.is_stopped.set(true);
        self.started.notified().await;
    }
}
