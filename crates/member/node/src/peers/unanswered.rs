//! Limits the warnings about members that do not respond.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_proto::MemberId;

/// Time between two warnings about a member that does not respond.
const REPEAT_WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Requests without a response, by kind and member, with the time of the last warning.
#[derive(Clone, Default)]
pub(crate) struct UnansweredRequests(Arc<Mutex<BTreeMap<(&'static str, MemberId), Instant>>>);

impl UnansweredRequests {
    /// Records whether a member has responded. Returns true if a warning is due: for the first missing response, and
    /// then once per `REPEAT_WARNING_INTERVAL`.
    pub(crate) fn record_answer(
        &self,
        request_kind: &'static str,
        id: MemberId,
        answered: bool,
        now: Instant,
    ) -> bool {
        let mut last_warnings = self.0.lock();
        let before = last_warnings.get(&(request_kind, id));
        if answered {
            last_warnings.remove(&(request_kind, id));
            return false;
        }
        let is_warning_due = before.is_none_or(|before| now >= *before + REPEAT_WARNING_INTERVAL);
        if is_warning_due {
            last_warnings.insert((request_kind, id), now);
        }
        is_warning_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_requests_are_logged_once_and_then_rarely() {
        let unanswered = UnansweredRequests::default();
        let start = Instant::now();
        let is_news = |question, answered, second| {
            let now = start + Duration::from_secs(second);
            unanswered.record_answer(question, MemberId(4), answered, now)
        };
        let hour = (0..3_600).step_by(4);
        assert_eq!(hour.filter(|s| is_news("version", false, *s)).count(), 6);
        assert!(is_news("hash", false, 3_599) && !is_news("version", false, 3_599));
        assert!(!is_news("version", true, 3_599) && is_news("version", false, 3_599));
    }
}
