//! Monotonic clock that all threads of the process share.
use std::time::{Duration, Instant};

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
