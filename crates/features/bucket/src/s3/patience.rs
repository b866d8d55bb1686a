//! The limits of waiting for a server, and of repeating a request.
use std::time::Duration;

use tokio::time::Instant;

use crate::failure::Failure;

/// Pause before the first repetition. It doubles with each, up to the longest pause.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Limits before and after the server's first answer in the words of S3. Until then the address may simply be wrong.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    pub(crate) first: Limits,
    pub(crate) later: Limits,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Longest time for the response to a request without a body, and for the next bytes of a response.
    pub(crate) silence: Duration,
    /// Time without progress after which a failure is not followed by a repetition.
    pub(crate) window: Duration,
    pub(crate) repetitions_max: u32,
}

/// The attempts at one request.
pub(super) struct Attempts {
    began: Instant,
    repetitions: u32,
}

impl Patience {
    /// The writer has retries of its own, and must notice a failure soon.
    pub(crate) const WRITER: Self = {
        let limits = Limits::new(8, 3, 3);
        Self {
            first: limits,
            later: limits,
        }
    };
    /// A failure makes a restore begin anew.
    pub(crate) const READER: Self = Self {
        first: Limits::new(10, 5, 6),
        later: Limits::new(20, 300, 100),
    };
}

impl Limits {
    const fn new(silence_s: u64, window_s: u64, repetitions_max: u32) -> Self {
        Self {
            silence: Duration::from_secs(silence_s),
            window: Duration::from_secs(window_s),
            repetitions_max,
        }
    }
}

impl Attempts {
    pub(super) fn begin() -> Self {
        Self {
            began: Instant::now(),
            repetitions: 0,
        }
    }

    /// Sleeps with exponential backoff until the next attempt is due. Returns `failure` instead if it is not transient,
    /// or if the limits allow no further attempt.
    pub(super) async fn pause(&mut self, limits: Limits, failure: Failure) -> Result<(), Failure> {
        if !matches!(failure, Failure::Transient(_))
            || self.repetitions >= limits.repetitions_max
            || self.began.elapsed() > limits.window
        {
            return Err(failure);
        }
        let pause = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.repetitions));
        self.repetitions += 1;
        tokio::time::sleep(pause.min(PAUSE_MAX)).await;
        Ok(())
    }
}
