//! Histograms with fixed buckets.
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::counter::{AnyThread, Counter, OneThread};
use crate::text_format::to_f64;

/// State of a histogram at one time.
#[derive(Clone, Debug, PartialEq)]
pub struct HistogramSnapshot {
    /// Upper bounds, ascending.
    pub bounds: Vec<f64>,
    /// Number of observations in each bucket, not cumulative.
    pub counts: Vec<u64>,
    /// Number of all observations, including those above the last bound.
    pub count: u64,
    /// Sum of all observations.
    pub sum: f64,
}

impl HistogramSnapshot {
    /// Creates a snapshot without observations whose bounds grow by a factor.
    pub fn empty(start: f64, factor: f64, count: usize) -> Self {
        let bounds: Vec<f64> = exponential(start, factor, count).collect();
        Self {
            counts: vec![0; bounds.len()],
            bounds,
            count: 0,
            sum: 0.0,
        }
    }

    /// Adds one observation. It serves a histogram that a lock protects.
    pub fn observe(&mut self, value: f64) {
        let bucket = self.bounds.partition_point(|bound| *bound < value);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
        }
        self.count += 1;
        self.sum += value;
    }

    /// Adds the observations of another snapshot with the same bounds.
    pub(crate) fn merge(&mut self, other: &Self) {
        for (sum, count) in self.counts.iter_mut().zip(&other.counts) {
            *sum += count;
        }
        self.count += other.count;
        self.sum += other.sum;
    }
}

/// Returns `count` bucket bounds from `start` on, each `factor` times the one before.
fn exponential(start: f64, factor: f64, count: usize) -> impl Iterator<Item = f64> {
    std::iter::successors(Some(start), move |b| Some(b * factor)).take(count)
}

/// Histogram that any thread may read. `W` says which threads write it.
///
/// With any number of writers it observes floating point numbers. With one writer it records integers, such as
/// nanoseconds.
#[derive(Debug)]
pub struct Histogram<W = AnyThread> {
    /// Upper bounds, ascending, each with the number of observations in its bucket alone.
    buckets: Box<[(f64, Counter<W>)]>,
    count: Counter<W>,
    /// Sum of all observations: the bits of an `f64` for [`AnyThread`], an integer for [`OneThread`].
    sum: AtomicU64,
}

impl<W: Default> Histogram<W> {
    fn new(bounds: impl Iterator<Item = f64>) -> Self {
        Self {
            buckets: bounds.map(|bound| (bound, Counter::default())).collect(),
            count: Counter::default(),
            sum: AtomicU64::new(0),
        }
    }

    /// Returns the counter of the bucket for a value; `None` above the last bound.
    fn bucket(&self, value: f64) -> Option<&Counter<W>> {
        let at = self.buckets.partition_point(|(bound, _)| *bound < value);
        self.buckets.get(at).map(|(_, count)| count)
    }

    /// Returns the current state, with the bounds and `sum` divided by `unit`.
    fn read(&self, sum: f64, unit: f64) -> HistogramSnapshot {
        let mut bounds = Vec::with_capacity(self.buckets.len());
        let mut counts = Vec::with_capacity(self.buckets.len());
        for (bound, count) in &self.buckets {
            bounds.push(bound / unit);
            counts.push(count.get());
        }
        HistogramSnapshot {
            bounds,
            // The count must not be below the sum of the buckets, even while other threads observe.
            count: self.count.get().max(counts.iter().sum()),
            counts,
            sum: sum / unit,
        }
    }
}

impl Histogram<AnyThread> {
    /// Creates a histogram whose bounds grow by a factor, as in etcd.
    pub fn exponential(start: f64, factor: f64, count: usize) -> Self {
        Self::new(exponential(start, factor, count))
    }

    /// Adds one observation.
    pub fn observe(&self, value: f64) {
        if let Some(bucket) = self.bucket(value) {
            bucket.add(1);
        }
        self.count.add(1);
        // There is no atomic `f64`, so the sum is updated through its bits.
        let add = |bits| Some((f64::from_bits(bits) + value).to_bits());
        let result = self
            .sum
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        debug_assert!(result.is_ok(), "the update always gives a value");
    }

    /// Returns the current state.
    pub fn snapshot(&self) -> HistogramSnapshot {
        self.read(f64::from_bits(self.sum.load(Ordering::Relaxed)), 1.0)
    }
}

impl Histogram<OneThread> {
    /// Creates a histogram with the given upper bounds, which must ascend.
    pub fn with_bounds(bounds: &[u64]) -> Self {
        Self::new(bounds.iter().copied().map(to_f64))
    }

    /// Creates a histogram with `count` bounds from `first` on, each twice the one before.
    pub fn doubling(first: u64, count: usize) -> Self {
        Self::new(exponential(to_f64(first), 2.0, count))
    }

    /// Adds `count` observations of `total / count` each.
    #[inline]
    pub fn record(&self, total: u64, count: u64) {
        if let Some(bucket) = self.bucket(to_f64(total / count.max(1))) {
            bucket.add(count);
        }
        self.count.add(count);
        self.sum
            .store(self.sum().wrapping_add(total), Ordering::Relaxed);
    }

    /// Adds one observation, in nanoseconds.
    #[inline]
    pub fn record_duration(&self, time: Duration) {
        self.record_durations(time, 1);
    }

    /// Adds `count` observations of `time / count` each, in nanoseconds.
    #[inline]
    pub fn record_durations(&self, time: Duration, count: u64) {
        self.record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), count);
    }

    /// Returns the number of observations.
    pub fn count(&self) -> u64 {
        self.count.get()
    }

    /// Returns the sum of all observations.
    #[inline]
    pub fn sum(&self) -> u64 {
        self.sum.load(Ordering::Relaxed)
    }

    /// Returns the current state, in the unit that was recorded.
    pub fn snapshot_as_recorded(&self) -> HistogramSnapshot {
        self.read(to_f64(self.sum()), 1.0)
    }

    /// Returns the current state of a histogram of nanoseconds, in seconds.
    pub fn snapshot_in_seconds(&self) -> HistogramSnapshot {
        self.read(to_f64(self.sum()), 1e9)
    }

    /// Returns the sum of several histograms of nanoseconds, in seconds. They must have the same bounds.
    pub fn sum_in_seconds<'a>(all: impl IntoIterator<Item = &'a Self>) -> HistogramSnapshot {
        let mut snapshots = all.into_iter().map(Self::snapshot_in_seconds);
        let Some(mut sum) = snapshots.next() else {
            return HistogramSnapshot::empty(1.0, 1.0, 0);
        };
        for snapshot in snapshots {
            sum.merge(&snapshot);
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_of_all_threads_are_summed() {
        let times = [(); 2].map(|()| Histogram::doubling(100_000, 20));
        times[0].record_duration(Duration::from_micros(100));
        times[1].record_duration(Duration::from_micros(101));
        times[1].record_durations(Duration::from_micros(300), 3);
        times[1].record_duration(Duration::from_secs(1_000));
        let sum = Histogram::sum_in_seconds(&times);
        assert_eq!((sum.bounds[0], sum.bounds[19]), (0.0001, 52.4288));
        assert_eq!((sum.counts[0], sum.counts[1]), (4, 1));
        assert_eq!((sum.count, sum.counts.iter().sum::<u64>()), (6, 5));
        assert!((sum.sum - 1_000.000_501).abs() < 1e-9);
        assert_eq!(Histogram::sum_in_seconds([]).count, 0);
    }

    #[test]
    fn bucket_bounds_match_float_arithmetic_of_go() {
        for (first_s, first_ns, count) in [(0.0001, 100_000, 20), (0.001, 1_000_000, 14)] {
            let go: Vec<f64> = exponential(first_s, 2.0, count).collect();
            let ours = Histogram::doubling(first_ns, count).snapshot_in_seconds();
            assert_eq!(ours.bounds, go);
        }
    }

    #[test]
    fn all_ways_to_record_fill_the_same_buckets() {
        let shared = Histogram::exponential(100.0, 2.0, 3);
        let single = Histogram::with_bounds(&[100, 200, 400]);
        let mut locked = HistogramSnapshot::empty(100.0, 2.0, 3);
        for value in [0, 100, 101, 200, 201, 400, 401] {
            shared.observe(to_f64(value));
            single.record(value, 1);
            locked.observe(to_f64(value));
        }
        assert_eq!(locked.counts, [2, 2, 2]);
        assert_eq!((locked.count, locked.sum), (7, 1_403.0));
        assert_eq!(shared.snapshot(), locked);
        assert_eq!(single.snapshot_as_recorded(), locked);
    }
}
