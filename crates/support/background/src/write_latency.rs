//! Latency of the writes of clients, as far as background work can change it.
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A write is slow if it takes more than this percentage of the usual 99th percentile.
const SLOW_PERCENT: u64 = 130;
/// Longest write that is never slow, in nanoseconds. Below it, the noise of the scheduler is larger than the signal.
const FAST_NANOS: u64 = 1_000_000;
/// A write above the estimate of the 99th percentile raises it by one part in so many.
const RISE_DIVISOR: u64 = 16;
/// Any other write lowers it by one part in so many. So the estimate rests where one write in a hundred is above it.
const FALL_DIVISOR: u64 = 99 * RISE_DIVISOR;
/// Number of writes after a step of background work that do not count as usual.
const DISTURBED_WRITES: u64 = 64;

/// The writes of this process. All of its threads share the processors and the disk.
pub(crate) static WRITES: WriteLatency = WriteLatency::new();

/// Records the duration of a write to the log, with its sync. It includes the wait for the disk, and for a processor
/// after that. Every [`Throttle`](crate::Throttle) of the process gives way if these writes become slower.
pub fn record_write_latency(took: Duration) {
    WRITES.record(took);
}

/// Counts slow writes, and estimates how long writes take without background work.
///
/// One thread at a time records writes. A race with a throttle only changes which writes count as usual.
pub(crate) struct WriteLatency {
    writes: AtomicU64,
    slow_writes: AtomicU64,
    /// Estimate of the 99th percentile without background work; 0 before the first write.
    usual_nanos: AtomicU64,
    /// Number of the last write that does not count as usual.
    disturbed_until: AtomicU64,
}

/// Number of writes since the start of the process.
#[derive(Clone, Copy)]
pub(crate) struct WriteCounts {
    pub(crate) all: u64,
    pub(crate) slow: u64,
}

impl WriteLatency {
    pub(crate) const fn new() -> Self {
        Self {
            writes: AtomicU64::new(0),
            slow_writes: AtomicU64::new(0),
            usual_nanos: AtomicU64::new(0),
            disturbed_until: AtomicU64::new(0),
        }
    }

    /// Counts a write, as slow if it took much longer than usual. Updates the estimate of the usual latency, unless
    /// background work may have delayed the write.
    pub(crate) fn record(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let number = self.writes.fetch_add(1, Relaxed) + 1;
        let usual = self.usual_nanos.load(Relaxed);
        if nanos > FAST_NANOS.max(usual / 100 * SLOW_PERCENT) {
            self.slow_writes.fetch_add(1, Relaxed);
        }
        let estimate = if usual == 0 {
            nanos.min(FAST_NANOS)
        } else if number <= self.disturbed_until.load(Relaxed) {
            return;
        } else if nanos > usual {
            usual + usual.div_ceil(RISE_DIVISOR)
        } else {
            usual - usual / FALL_DIVISOR
        };
        self.usual_nanos.store(estimate, Relaxed);
    }

    /// Keeps the next writes out of the estimate of the usual latency, because background work may delay them.
    pub(crate) fn mark_disturbed(&self) {
        let until = self.writes.load(Relaxed) + DISTURBED_WRITES;
        self.disturbed_until.store(until, Relaxed);
    }

    pub(crate) fn counts(&self) -> WriteCounts {
        WriteCounts {
            all: self.writes.load(Relaxed),
            slow: self.slow_writes.load(Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_follows_99th_percentile() {
        let latency = WriteLatency::new();
        for unit_us in [100, 10] {
            for n in 0..20_000 {
                latency.record(Duration::from_micros(unit_us * (1 + n * 7_919 % 1_000)));
            }
            let units = latency.usual_nanos.load(Relaxed) / 1_000 / unit_us;
            assert!((900..1_100).contains(&units), "{units}");
        }
    }
}
