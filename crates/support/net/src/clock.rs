//! The monotonic clock that all threads of the process share, and the wall clock.
use std::time::{Duration, Instant};

use jiff::Timestamp;

/// Clock that counts milliseconds from a fixed start. Copies have the same start.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    base: Instant,
}

impl Clock {
    /// Starts a clock at zero.
    #[expect(
        clippy::disallowed_methods,
        reason = "this clock is the source of the time that others get as an argument"
    )]
    pub fn start() -> Self {
        Self {
            base: Instant::now(),
        }
    }

    /// Returns the milliseconds since the start. The value never decreases.
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.base.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the instant `ms` milliseconds after the start.
    pub fn instant_of(&self, ms: u64) -> Instant {
        self.base + Duration::from_millis(ms)
    }
}

/// Returns a duration in whole milliseconds.
pub fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the wall clock in milliseconds since 1970.
pub fn unix_time_ms() -> u64 {
    Timestamp::now().as_millisecond().try_into().unwrap_or(0)
}

/// Returns the wall clock in nanoseconds since 1970.
pub fn unix_time_ns() -> i64 {
    Timestamp::now().as_nanosecond().try_into().unwrap_or(0)
}
