//! The space that a database will need again.
//!
//! The size in use rises until each compaction, and then falls. Only space above those peaks is worth a copy.
//!
//! The `defragment` thread therefore copies the database only after its data has shrunk for good. Like all background work, it pauses while
//! WAL appends are slower than usual (`background/src/throttle.rs`).
use std::time::Duration;

/// Time between compactions that is assumed before the first one: that of etcd's periodic compactor.
const UNKNOWN_CYCLE: Duration = Duration::from_secs(3_600);
/// Shortest time for which the growth is extrapolated: the interval of Kubernetes.
const CYCLE_MIN: Duration = Duration::from_secs(300);
/// Bounds of the time after a compaction for which its peak is expected again. Between them it is twice the last cycle.
const PATIENCE_MIN: Duration = Duration::from_secs(10);
const PATIENCE_MAX: Duration = Duration::from_secs(600);

/// The last cycle of growth and compaction. Times count from the start of the member.
pub(super) struct Demand {
    /// End of the last compaction, and the size in use after it.
    compacted_at: Option<Duration>,
    base_bytes: u64,
    /// Size in use before that compaction.
    peak_bytes: u64,
    cycle: Duration,
    patience: Duration,
}

impl Demand {
    pub(super) fn new(in_use_bytes: u64) -> Self {
        Self {
            compacted_at: None,
            base_bytes: in_use_bytes,
            peak_bytes: u64::MAX,
            cycle: UNKNOWN_CYCLE,
            patience: PATIENCE_MIN,
        }
    }

    /// Records a compaction that has lowered the size in use from `peak_bytes` to `base_bytes`.
    pub(super) fn handle_compaction(&mut self, now: Duration, peak_bytes: u64, base_bytes: u64) {
        let cycle = self.since_compaction(now);
        // The first compaction says nothing about the interval between compactions.
        let patience = self.compacted_at.map_or(Duration::ZERO, |_| cycle * 2);
        *self = Self {
            compacted_at: Some(now),
            base_bytes,
            peak_bytes,
            cycle: cycle.max(CYCLE_MIN),
            patience: patience.clamp(PATIENCE_MIN, PATIENCE_MAX),
        };
    }

    /// Returns the size in use that is expected before the next compaction. Shortly after a compaction that is its
    /// peak. Later, the growth since the compaction is extrapolated to the end of the cycle.
    pub(super) fn needed_bytes(&self, now: Duration, in_use_bytes: u64) -> u64 {
        let elapsed = self.since_compaction(now);
        if elapsed < self.patience {
            return self.peak_bytes.max(in_use_bytes);
        }
        let bytes_per_s = in_use_bytes.saturating_sub(self.base_bytes) / elapsed.as_secs();
        let remaining_s = self.cycle.saturating_sub(elapsed).as_secs();
        in_use_bytes.saturating_add(bytes_per_s.saturating_mul(remaining_s))
    }

    fn since_compaction(&self, now: Duration) -> Duration {
        now.saturating_sub(self.compacted_at.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIVE: u64 = 100 << 20;
    const RATE: u64 = 1 << 20;

    #[test]
    fn steady_churn_always_needs_its_peak() {
        for cycle_s in [3, 60, 300, 3_600] {
            let mut demand = Demand::new(LIVE);
            let peak = LIVE + cycle_s * RATE;
            for now_s in 1..5 * cycle_s {
                let now = Duration::from_secs(now_s);
                if now_s % cycle_s == 0 {
                    demand.handle_compaction(now, peak, LIVE);
                }
                assert!(
                    demand.needed_bytes(now, LIVE + now_s % cycle_s * RATE) >= peak,
                    "{cycle_s} {now_s}"
                );
            }
        }
    }

    #[test]
    fn need_falls_when_the_data_stays_small() {
        let mut demand = Demand::new(LIVE);
        let at = Duration::from_secs;
        demand.handle_compaction(at(100), 9 * LIVE, LIVE);
        assert_eq!(demand.needed_bytes(at(110), LIVE), LIVE);
        // A pause within the rhythm is no sign of that.
        demand.handle_compaction(at(200), 9 * LIVE, LIVE);
        assert_eq!(demand.needed_bytes(at(390), LIVE), 9 * LIVE);
        assert_eq!(demand.needed_bytes(at(400), LIVE), LIVE);
        demand.handle_compaction(at(500), 2 * LIVE, LIVE);
        assert_eq!(demand.needed_bytes(at(500), LIVE), 2 * LIVE);
    }
}
