//! Automatic compaction, by age or by number of revisions. Only a leader compacts.
use std::collections::VecDeque;

/// Mode of automatic compaction. Source: etcd v3.7.1 server/etcdserver/api/v3compactor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AutoCompaction {
    /// No automatic compaction.
    #[default]
    Off,
    /// Keeps the history of a period.
    Periodic {
        /// Length of the period in milliseconds.
        period_ms: u64,
    },
    /// Keeps a number of revisions.
    Revision {
        /// Number of revisions to keep.
        retention: i64,
    },
}

const HOUR_MS: u64 = 60 * 60 * 1_000;
const REVISION_INTERVAL_MS: u64 = 5 * 60 * 1_000;
const SAMPLES_PER_INTERVAL: u64 = 10;

/// Scheduler of automatic compactions. It samples the revision regularly and returns the revision to compact at.
#[derive(Debug)]
pub(crate) struct AutoCompactor {
    setting: AutoCompaction,
    next_ms: u64,
    samples: VecDeque<i64>,
    last_success_ms: u64,
    last_revision: i64,
    /// True after the first compaction. Before that, the compactor waits for a full period.
    has_compacted: bool,
}

impl AutoCompactor {
    /// Creates a compactor. The periodic mode takes its first sample at the next tick. The revision mode makes its
    /// first attempt only after one interval.
    pub(crate) fn new(setting: AutoCompaction, now_ms: u64) -> Self {
        let mut compactor = Self {
            setting,
            next_ms: now_ms,
            samples: VecDeque::new(),
            last_success_ms: now_ms,
            last_revision: 0,
            has_compacted: false,
        };
        if let AutoCompaction::Revision { .. } = setting {
            compactor.next_ms += REVISION_INTERVAL_MS;
        }
        compactor
    }

    /// Advances the clock. Returns the revision to compact at, if a compaction is due and this member leads. `current`
    /// is the store's current revision.
    pub(crate) fn tick(&mut self, now_ms: u64, current: i64, is_leader: bool) -> Option<i64> {
        if now_ms < self.next_ms {
            return None;
        }
        match self.setting {
            AutoCompaction::Off => None,
            AutoCompaction::Periodic { period_ms } => {
                self.sample(now_ms, current, is_leader, period_ms.max(1))
            }
            AutoCompaction::Revision { retention } => {
                self.next_ms = now_ms + self.retry_ms();
                let revision = current - retention;
                (is_leader && revision > 0 && revision != self.last_revision).then_some(revision)
            }
        }
    }

    /// Returns the time between two attempts, in milliseconds. A failed compaction is retried after it.
    pub(crate) fn retry_ms(&self) -> u64 {
        match self.setting {
            AutoCompaction::Periodic { period_ms } => {
                (period_ms.min(HOUR_MS) / SAMPLES_PER_INTERVAL).max(1)
            }
            AutoCompaction::Off | AutoCompaction::Revision { .. } => REVISION_INTERVAL_MS,
        }
    }

    /// Records that a compaction requested by [`Self::tick`] succeeded. "Already compacted" counts as success.
    pub(crate) fn record_success(&mut self, now_ms: u64, revision: i64) {
        self.last_revision = revision;
        self.last_success_ms = now_ms;
        self.has_compacted = true;
    }

    /// Records the `current` revision for the periodic mode. Returns the revision of one period ago if a compaction is
    /// due and this member leads.
    fn sample(
        &mut self,
        now_ms: u64,
        current: i64,
        is_leader: bool,
        period_ms: u64,
    ) -> Option<i64> {
        let interval_ms = period_ms.min(HOUR_MS);
        let step_ms = self.retry_ms();
        let oldest = self.samples.front().copied();
        self.samples.push_back(current);
        // The samples span one period, including both of its ends.
        let steps_per_period = usize::try_from(period_ms / step_ms).unwrap_or(usize::MAX);
        let samples_max = steps_per_period.saturating_add(1);
        while self.samples.len() > samples_max {
            self.samples.pop_front();
        }
        self.next_ms = now_ms + step_ms;
        // The first compaction waits for a full period. Later ones follow every period, but at least every hour.
        let wait_ms = if self.has_compacted {
            interval_ms
        } else {
            period_ms
        };
        let revision = oldest?;
        let due = now_ms.saturating_sub(self.last_success_ms) >= wait_ms;
        (is_leader && due && revision != self.last_revision).then_some(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periodic_mode_compacts_to_revision_of_one_period_ago() {
        let mut compactor = AutoCompactor::new(AutoCompaction::Periodic { period_ms: 1_000 }, 0);
        let mut asked = Vec::new();
        for now in (0..=3_000).step_by(50) {
            if let Some(revision) = compactor.tick(now, i64::try_from(now).unwrap() + 1, true) {
                asked.push((now, revision));
                compactor.record_success(now, revision);
            }
        }
        assert_eq!(asked, [(1_000, 1), (2_000, 901), (3_000, 1_901)]);
    }

    #[test]
    fn follower_records_revisions_but_does_not_compact() {
        let mut compactor = AutoCompactor::new(AutoCompaction::Periodic { period_ms: 1_000 }, 0);
        for now in (0..5_000).step_by(100) {
            assert_eq!(
                compactor.tick(now, i64::try_from(now).unwrap(), false),
                None
            );
        }
        let revision = compactor.tick(5_000, 5_000, true);
        assert_eq!(revision, Some(3_900));
    }

    #[test]
    fn revision_mode_keeps_newest_revisions_and_compacts_once() {
        let mut compactor = AutoCompactor::new(AutoCompaction::Revision { retention: 100 }, 0);
        assert_eq!(compactor.tick(1, 500, true), None);
        assert_eq!(compactor.tick(REVISION_INTERVAL_MS, 500, true), Some(400));
        compactor.record_success(REVISION_INTERVAL_MS, 400);
        assert_eq!(compactor.tick(2 * REVISION_INTERVAL_MS, 500, true), None);
        assert_eq!(compactor.tick(3 * REVISION_INTERVAL_MS, 50, true), None);
    }
}
