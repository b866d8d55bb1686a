//! Counts and latencies of the calls of a load.
use std::time::{Duration, Instant};

/// Number of leading bits of a latency that its bucket keeps, besides the first. The error is below 1 %.
const PRECISION_BITS: u32 = 6;
const BUCKETS: usize = 64 << PRECISION_BITS;

/// Results of the calls in one period.
#[derive(Clone, Debug)]
pub struct Report {
    /// Number of calls that an open loop has begun on time.
    pub offered: u64,
    /// Number of requests that the server's flow control let the generator send.
    pub sent: u64,
    /// Number of calls that succeeded in time.
    pub acknowledged: u64,
    /// Number of calls that ended with an error, or with their connection.
    pub refused: u64,
    /// Number of calls that had no response at their deadline, sent or not.
    pub late: u64,
    /// Longest time without a successful call.
    pub longest_gap: Duration,
    /// Length of the period.
    pub elapsed: Duration,
    begun: Instant,
    last_success: Instant,
    /// Numbers of successful calls, by the bucket of their latency.
    buckets: Vec<u64>,
}

impl Report {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            offered: 0,
            sent: 0,
            acknowledged: 0,
            refused: 0,
            late: 0,
            longest_gap: Duration::ZERO,
            elapsed: Duration::ZERO,
            begun: now,
            last_success: now,
            buckets: vec![0; BUCKETS],
        }
    }

    /// Returns a count of this period per second.
    #[must_use]
    pub fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.elapsed.as_secs_f64()
    }

    /// Returns the number of successful calls per second.
    #[must_use]
    pub fn rate(&self) -> f64 {
        self.per_second(self.acknowledged)
    }

    /// Returns the number of calls that were refused or late.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.refused + self.late
    }

    /// Returns a percentile of the latencies of the successful calls, or NaN if there was none.
    #[must_use]
    pub fn percentile_ms(&self, percent: u64) -> f64 {
        let rank = (self.acknowledged * percent).div_ceil(100).max(1);
        let mut seen = 0;
        let bucket = self.buckets.iter().position(|count| {
            seen += count;
            seen >= rank
        });
        bucket.map_or(f64::NAN, |bucket| middle_ns(bucket) as f64 / 1e6)
    }

    /// Counts a call that began at `begun` and has succeeded.
    pub(crate) fn record_success(&mut self, now: Instant, begun: Instant) {
        self.acknowledged += 1;
        self.buckets[bucket_of(now - begun)] += 1;
        self.longest_gap = self.longest_gap.max(now - self.last_success);
        self.last_success = self.last_success.max(now);
    }

    /// Ends the period, returns its report, and begins the next one. The time since the last success counts as a gap.
    pub(crate) fn take(&mut self, now: Instant) -> Self {
        let mut ended = std::mem::replace(self, Self::new(now));
        ended.longest_gap = ended.longest_gap.max(now - ended.last_success);
        ended.elapsed = now - ended.begun;
        ended
    }
}

fn bucket_of(latency: Duration) -> usize {
    let ns = usize::try_from(latency.as_nanos()).unwrap_or(usize::MAX);
    let shift = ns.max(1).ilog2().saturating_sub(PRECISION_BITS) as usize;
    (shift << PRECISION_BITS) + (ns >> shift)
}

fn middle_ns(bucket: usize) -> usize {
    let shift = (bucket >> PRECISION_BITS).saturating_sub(1);
    ((bucket - (shift << PRECISION_BITS)) << shift) + (1 << shift) / 2
}

/// Returns the middle one of the values, or NaN if there are none.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_within_one_percent() {
        let begun = Instant::now();
        let mut report = Report::new(begun);
        assert!(report.percentile_ms(50).is_nan());
        for ms in 1..=1_000 {
            report.record_success(begun + Duration::from_millis(ms), begun);
        }
        for (percent, expected_ms) in [(1, 10.0), (50, 500.0), (99, 990.0), (100, 1_000.0)] {
            let found_ms = report.percentile_ms(percent);
            assert!((found_ms / expected_ms - 1.0).abs() < 0.01, "{found_ms}");
        }
    }

    #[test]
    fn time_after_the_last_success_is_a_gap() {
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let mut report = Report::new(begun);
        report.record_success(at(1), begun);
        let first = report.take(at(4));
        assert_eq!((first.longest_gap.as_secs(), first.rate()), (3, 0.25));
        report.record_success(at(6), begun);
        assert_eq!(report.take(at(7)).longest_gap.as_secs(), 2);
    }
}
