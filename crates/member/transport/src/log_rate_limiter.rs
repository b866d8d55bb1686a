//! Rate limit for log messages that would repeat while nothing changes.
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Minimum time between two equal log messages about the same member.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum number of stored messages. When it is reached all are forgotten, because anyone who reaches the port can send new ids.
const ENTRIES_MAX: usize = 256;

/// Time of the last log message, by message and member.
#[derive(Debug, Default)]
pub(crate) struct LogRateLimiter(Mutex<BTreeMap<(&'static str, u64), Instant>>);

impl LogRateLimiter {
    /// Returns true if the message `line` about the member `id` may be logged now, and then records it as logged.
    pub(crate) fn allow(&self, line: &'static str, id: u64) -> bool {
        self.allow_at(line, id, Instant::now())
    }

    /// Does the work of `allow` at the time `now`. Forgets all earlier messages when `ENTRIES_MAX` are stored.
    fn allow_at(&self, line: &'static str, id: u64, now: Instant) -> bool {
        let mut logged = self.0.lock();
        let last_logged = logged.get(&(line, id));
        if last_logged.is_some_and(|last| now < *last + REPEAT_INTERVAL) {
            return false;
        }
        if logged.len() >= ENTRIES_MAX {
            logged.clear();
        }
        logged.insert((line, id), now);
        true
    }

    /// Lets the message `line` about the member `id` be logged again at once, because its cause has ended.
    pub(crate) fn reset(&self, line: &'static str, id: u64) {
        self.0.lock().remove(&(line, id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_line_is_logged_once_and_then_rarely_until_reset() {
        let repeats = LogRateLimiter::default();
        let start = Instant::now();
        let told = (0..3_600).filter(|second| {
            let now = start + Duration::from_secs(*second);
            repeats.allow_at("away", 1, now)
        });
        assert_eq!(told.count(), 6);
        assert!(repeats.allow("away", 2) && repeats.allow("strange", 1));
        assert!(!repeats.allow("away", 2));
        repeats.reset("away", 2);
        assert!(repeats.allow("away", 2));
    }

    #[test]
    fn number_of_remembered_lines_is_limited() {
        let repeats = LogRateLimiter::default();
        assert!((0..10_000).all(|id| repeats.allow("strange", id)));
        assert!(repeats.0.lock().len() <= ENTRIES_MAX);
    }
}
