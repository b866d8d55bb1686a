//! The size in use, and the percentages of the quota at which the guard acts.

/// It makes its first mark.
pub(crate) const FIRST_PERCENT: u64 = 25;
/// Below this, the marks of greater heights are of a past incident.
pub(crate) const FORGET_PERCENT: u64 = 50;
/// Below this, all prefixes are released.
pub(crate) const RELEASE_PERCENT: u64 = 70;
/// It holds the prefix of one writer.
pub(crate) const HOLD_PERCENT: u64 = 80;
/// All puts in a held prefix must keep the rates, and history is held on top of held live data. This is below the warning in the status.
pub(crate) const RATE_PERCENT: u64 = 88;
/// It holds the common prefix of many writers.
pub(crate) const COMMON_PERCENT: u64 = 94;
/// Only the updates pass that Kubernetes needs, in any prefix. That is better than the alarm.
pub(crate) const LAST_PERCENT: u64 = 97;
/// Only its leases pass.
pub(crate) const LEASES_PERCENT: u64 = 99;

/// Size in use of a database, and its quota.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    pub(crate) quota_bytes: u64,
}

impl Usage {
    /// Returns a percentage of the quota, in bytes.
    pub(crate) fn share(self, percent: u64) -> u64 {
        self.quota_bytes / 100 * percent
    }

    pub(crate) fn has_reached(self, percent: u64) -> bool {
        self.bytes >= self.share(percent)
    }

    pub(crate) fn plus(self, bytes: i64) -> Self {
        Self {
            bytes: self.bytes.saturating_add_signed(bytes),
            ..self
        }
    }
}
