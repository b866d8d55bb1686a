//! Health checks and their metrics.
use quorate_metrics::{Counter, TextEncoder};

/// A single check of `/livez` or `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum HealthCheck {
    /// The store can be read, for `/livez`.
    LiveSerializableRead,
    /// No `CORRUPT` alarm is active.
    DataCorruption,
    /// The store can be read, for `/readyz`.
    ReadySerializableRead,
    /// A quorum confirms a read.
    LinearizableRead,
    /// The member is a voter.
    NonLearner,
}

const LIVE: [HealthCheck; 1] = [HealthCheck::LiveSerializableRead];
const READY: [HealthCheck; 4] = [
    HealthCheck::DataCorruption,
    HealthCheck::ReadySerializableRead,
    HealthCheck::LinearizableRead,
    HealthCheck::NonLearner,
];
const COUNT: usize = LIVE.len() + READY.len();

impl HealthCheck {
    /// Returns its name in paths and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::LiveSerializableRead | Self::ReadySerializableRead => "serializable_read",
            Self::DataCorruption => "data_corruption",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    /// Returns the name of the endpoint that runs this check: `livez` or `readyz`.
    fn page(self) -> &'static str {
        if self == Self::LiveSerializableRead {
            "livez"
        } else {
            "readyz"
        }
    }

    fn all() -> impl Iterator<Item = HealthCheck> {
        LIVE.into_iter().chain(READY)
    }

    /// Returns the check with this name of `/livez` (`is_live`) or `/readyz`, or all its checks for an empty name.
    /// Returns `None` for an unknown name.
    pub fn find(is_live: bool, name: &str) -> Option<&'static [HealthCheck]> {
        let page: &'static [HealthCheck] = if is_live { &LIVE } else { &READY };
        if name.is_empty() {
            return Some(page);
        }
        let at = page.iter().position(|check| check.name() == name)?;
        page.get(at..=at)
    }
}

/// Counters of health checks; any thread may count.
#[derive(Debug, Default)]
pub(super) struct HealthCounters {
    health: [Counter; 2],
    /// Numbers of failed and of successful runs.
    runs: [[Counter; 2]; COUNT],
    last: [Counter; COUNT],
}

impl HealthCounters {
    /// Counts a request to `/health` as a success or a failure.
    pub(super) fn count_health(&self, is_ok: bool) {
        self.health[usize::from(is_ok)].add(1);
    }

    /// Counts a run of a check, and stores its result as the latest one.
    pub(super) fn count_check(&self, check: HealthCheck, is_ok: bool) {
        let at = usize::from(check as u8);
        self.runs[at][usize::from(is_ok)].add(1);
        self.last[at].set(u64::from(is_ok));
    }

    /// Writes the counters of `/health`, and the latest result and the counters of each check that has run.
    pub(super) fn write(&self, text: &mut TextEncoder) {
        let [failures, successes] = &self.health;
        text.etcd_metric("etcd_server_health_failures")
            .sample(&[], failures.get());
        text.etcd_metric("etcd_server_health_success")
            .sample(&[], successes.get());
        text.etcd_metric("etcd_server_healthcheck");
        for check in HealthCheck::all() {
            let index = usize::from(check as u8);
            let was_run = self.runs[index].iter().any(|runs| runs.get() > 0);
            if was_run {
                text.labelled_sample(&[check.name(), check.page()], self.last[index].get());
            }
        }
        text.etcd_metric("etcd_server_healthchecks_total");
        for check in HealthCheck::all() {
            let [failed, succeeded] = &self.runs[usize::from(check as u8)];
            for (status, count) in [("error", failed), ("success", succeeded)] {
                if count.get() > 0 {
                    let labels = [check.name(), status, check.page()];
                    text.labelled_sample(&labels, count.get());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_checks_are_found_by_endpoint_and_name() {
        assert_eq!(HealthCheck::find(true, "").unwrap().len(), 1);
        assert_eq!(HealthCheck::find(false, "").unwrap().len(), 4);
        assert_eq!(
            HealthCheck::find(false, "non_learner"),
            Some(&[HealthCheck::NonLearner][..])
        );
        assert_eq!(HealthCheck::find(true, "non_learner"), None);
        let numbers: Vec<_> = HealthCheck::all().map(|c| usize::from(c as u8)).collect();
        assert_eq!(numbers, (0..COUNT).collect::<Vec<_>>());
    }
}
