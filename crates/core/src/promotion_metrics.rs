//! Number of learner promotions by this member, by result.
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::{Error, SubmitResult};

/// Maximum number of distinct reasons. There are far fewer known ones.
const REASONS_MAX: usize = 64;

/// Counters of the learner promotions that this member handled as the leader. Any thread may record a result.
///
/// Source: etcd v3.7.1 server/etcdserver/server.go PromoteMember.
#[derive(Debug, Default)]
pub struct PromotionMetrics {
    succeeded: AtomicU64,
    failed: Mutex<BTreeMap<String, u64>>,
}

impl PromotionMetrics {
    /// Records the result of a promotion. [`Error::NotLeader`] is not counted: the leader gets the request next, and counts it.
    pub fn record_outcome(&self, outcome: &SubmitResult) {
        match outcome {
            SubmitResult::Members { .. } => {
                self.succeeded.fetch_add(1, Ordering::Relaxed);
            }
            SubmitResult::Failed(error) => self.record_failure(error),
            _ => {}
        }
    }

    /// Counts a promotion that failed, in the member or before it was submitted, by its reason. `NotLeader` is not
    /// counted, because the request goes to the leader next, which counts it.
    pub fn record_failure(&self, error: &Error) {
        if matches!(error, Error::NotLeader { .. }) {
            return;
        }
        let mut failed = self.failed.lock();
        let reason = reason(error);
        if failed.len() < REASONS_MAX || failed.contains_key(&reason) {
            *failed.entry(reason).or_default() += 1;
        }
    }

    /// Returns the number of successful promotions.
    pub fn succeeded(&self) -> u64 {
        self.succeeded.load(Ordering::Relaxed)
    }

    /// Returns the number of failed promotions by reason, with etcd's error texts.
    pub fn failed(&self) -> BTreeMap<String, u64> {
        self.failed.lock().clone()
    }
}

/// Returns etcd's error text, which begins with the name of a package.
fn reason(error: &Error) -> String {
    match error {
        Error::Membership(_) | Error::Auth(_) => error.to_string(),
        _ => format!("etcdserver: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::MemberId;

    use super::*;
    use crate::ChangeError;

    #[test]
    fn leader_counts_failed_promotions_by_reason() {
        let metrics = PromotionMetrics::default();
        metrics.record_outcome(&SubmitResult::Members {
            id: MemberId(1),
            members: Vec::new(),
        });
        for error in [
            Error::LearnerNotReady,
            Error::Membership(ChangeError::IdNotFound),
            Error::NotLeader {
                leader: MemberId(2),
            },
            Error::LearnerNotReady,
        ] {
            metrics.record_outcome(&SubmitResult::Failed(error));
        }
        metrics.record_failure(&Error::Auth(quorate_auth::Error::PermissionDenied));
        assert_eq!(metrics.succeeded(), 1);
        let failed: Vec<(String, u64)> = metrics.failed().into_iter().collect();
        let expected = [
            ("auth: permission denied", 1),
            (
                "etcdserver: can only promote a learner member which is in sync with leader",
                2,
            ),
            ("membership: ID not found", 1),
        ];
        assert_eq!(failed, expected.map(|(why, n)| (why.to_owned(), n)));
    }
}
