//! The load of a member in each minute of the last day.
use std::collections::VecDeque;
use std::time::Duration;

use crate::Metrics;
use crate::operator::Sample;
use crate::traffic::Counts;

/// Time between two samples, in milliseconds.
pub const SAMPLE_MS: u64 = 60_000;
const SAMPLES_MAX: usize = 24 * 60;

/// The counters of a member at one time.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// Time of the reading, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Its [selected](crate::select_metrics) metrics.
    pub metrics: String,
    /// Its traffic since the start.
    pub traffic: Counts,
}

/// Samples of one member.
#[derive(Debug, Default)]
pub struct Day {
    samples: VecDeque<Sample>,
    last: Option<Reading>,
    /// Metrics of the reading before that.
    earlier: String,
}

impl Day {
    /// Adds a sample for the time between the previous reading and this one. The first reading only sets the starting
    /// point.
    pub fn add(&mut self, reading: Reading) {
        let Some(before) = self.last.replace(reading.clone()) else {
            return;
        };
        // If the clock has stepped back, samples that now lie in the future are dropped.
        self.samples
            .retain(|sample| sample.unix_ms < reading.unix_ms);
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample(&before, &reading));
        self.earlier = before.metrics;
    }

    /// Returns true if there has been a reading.
    #[must_use]
    pub fn is_sampled(&self) -> bool {
        self.last.is_some()
    }

    /// Returns the samples, the oldest first.
    #[must_use]
    pub fn samples(&self) -> Vec<Sample> {
        self.samples.iter().copied().collect()
    }

    /// Returns the metrics of one to two minutes ago. They are empty if the member is younger.
    #[must_use]
    pub fn earlier_metrics(&self) -> &str {
        &self.earlier
    }
}

/// Returns the load between two readings. An interval below one second counts as one second.
#[expect(clippy::cast_possible_truncation, reason = "a chart needs few digits")]
fn sample(before: &Reading, now: &Reading) -> Sample {
    let old = Metrics::parse(&before.metrics);
    let new = Metrics::parse(&now.metrics);
    let took = Duration::from_millis(now.unix_ms.saturating_sub(before.unix_ms).max(1_000));
    let rate = |increase: f64| (increase / took.as_secs_f64()) as f32;
    let value = |name| new.value(name).unwrap_or(0.0) as f32;
    // The value is capped at 60 s, because the last bucket's bound is infinite, which JSON cannot represent.
    let p99 = |name| new.p99(&old, name).unwrap_or(0.0).min(60.0) as f32;
    Sample {
        unix_ms: now.unix_ms,
        reads: rate(now.traffic.reads - before.traffic.reads),
        writes: rate(now.traffic.writes - before.traffic.writes),
        bytes: rate(now.traffic.bytes - before.traffic.bytes),
        request_p99: p99("etcd_server_request_duration_seconds"),
        log_sync_p99: p99("etcd_disk_wal_fsync_duration_seconds"),
        round_trip_p99: p99("etcd_network_peer_round_trip_time_seconds"),
        cpu: rate(
            new.increase(&old, "process_cpu_seconds_total")
                .unwrap_or(0.0),
        ),
        memory_bytes: value("process_resident_memory_bytes"),
        database_bytes: value("etcd_mvcc_db_total_size_in_use_in_bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_of_one_day_are_kept() {
        let mut day = Day::default();
        for minute in 0..2_000_u32 {
            day.add(Reading {
                unix_ms: u64::from(minute) * SAMPLE_MS,
                metrics: format!("process_cpu_seconds_total {}\n", 30 * minute),
                traffic: Counts {
                    writes: f64::from(120 * minute),
                    ..Counts::default()
                },
            });
        }
        let samples = day.samples();
        let count = samples.len();
        let first = samples[0];
        assert_eq!((count, first.unix_ms / SAMPLE_MS), (1_440, 560));
        assert_eq!((first.cpu, first.writes), (0.5, 2.0));
        assert_eq!(day.earlier_metrics(), "process_cpu_seconds_total 59940\n");
    }
}
