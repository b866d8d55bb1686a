//! Metrics of the connections to peers.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_metrics::{Counter, HistogramSnapshot};
use quorate_proto::MemberId;

/// Upper bound of the first bucket in seconds, and number of buckets, for round-trip times. Each bound is twice the previous one.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/metrics.go `rttSec`.
const ROUND_TRIP_BUCKETS: (f64, usize) = (0.0001, 16);

/// Same values for the duration of snapshots.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/metrics.go `snapshotSendSeconds`.
const SNAPSHOT_BUCKETS: (f64, usize) = (0.1, 10);

/// Longest round trip of a probe that is used to measure the peer's clock. The result may be wrong by half the
/// round-trip time, so a member that was paused during its probes would find all other clocks ahead.
const CLOCK_ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// Maximum number of peers with counters of their own.
const TRACKED_PEERS_MAX: usize = 64;

/// Histogram with exponential buckets.
///
/// It is a plain value, because a lock protects all times of a peer together, and readers get a copy.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    /// Buckets in ascending order: the upper bound in seconds, and the number of observations in this bucket alone.
    pub buckets: Vec<(f64, u64)>,
    /// Sum of all observations in seconds.
    pub sum_s: f64,
    /// Number of all observations, including those above the last bound.
    pub count: u64,
}

impl Histogram {
    fn copy_of(times: &HistogramSnapshot) -> Self {
        let bounds = times.bounds.iter().copied();
        Self {
            buckets: bounds.zip(times.counts.iter().copied()).collect(),
            sum_s: times.sum,
            count: times.count,
        }
    }

    /// Returns the histogram for a scrape.
    pub fn snapshot(&self) -> HistogramSnapshot {
        let (bounds, counts) = self.buckets.iter().copied().unzip();
        HistogramSnapshot {
            bounds,
            counts,
            sum: self.sum_s,
            count: self.count,
        }
    }
}

/// Metrics of one peer. The comments name etcd's metrics. Their labels `To`, `From` and `Remote` are [`PeerMetrics::id`].
#[derive(Clone, Debug)]
pub struct PeerMetrics {
    /// Id of the peer; 0 for all unknown senders together.
    pub id: MemberId,
    /// True if the peer is currently configured: `etcd_network_known_peers`.
    pub known: bool,
    /// True if a connection to the peer works: `etcd_network_active_peers`.
    pub active: bool,
    /// Number of streams that the peer has opened and this member writes to. It is normally 2.
    pub streams_open: usize,
    /// `etcd_network_disconnected_peers_total`
    pub disconnected: u64,
    /// `etcd_network_peer_sent_bytes_total`
    pub sent_bytes: u64,
    /// `etcd_network_peer_received_bytes_total`
    pub received_bytes: u64,
    /// `etcd_network_peer_sent_failures_total`
    pub sent_failures: u64,
    /// `etcd_network_peer_received_failures_total`
    pub received_failures: u64,
    /// `etcd_network_peer_round_trip_time_seconds`
    pub round_trip_time: Histogram,
    /// `etcd_network_snapshot_send_success`
    pub snapshots_sent: u64,
    /// `etcd_network_snapshot_send_failures`
    pub snapshot_send_failures: u64,
    /// `etcd_network_snapshot_send_inflights_total`
    pub snapshots_being_sent: u64,
    /// `etcd_network_snapshot_send_total_duration_seconds`
    pub snapshot_send_time: Histogram,
    /// `etcd_network_snapshot_receive_success`
    pub snapshots_received: u64,
    /// `etcd_network_snapshot_receive_failures`
    pub snapshot_receive_failures: u64,
    /// `etcd_network_snapshot_receive_inflights_total`
    pub snapshots_being_received: u64,
    /// `etcd_network_snapshot_receive_total_duration_seconds`
    pub snapshot_receive_time: Histogram,
    /// Smoothed round-trip time of the probes; `None` before the first response.
    pub smoothed_round_trip: Option<Duration>,
    /// Time by which the peer's clock is ahead of the local clock, in nanoseconds. Half the round-trip time is subtracted.
    /// It is that of the last probe which took at most a second.
    pub clock_difference_ns: Option<i64>,
    /// True if the last probe succeeded.
    pub probe_is_healthy: bool,
}

/// Current status of a peer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerStatus {
    pub(crate) known: bool,
    pub(crate) active: bool,
    pub(crate) streams_open: usize,
}

/// Counters of one peer.
#[derive(Debug)]
pub(crate) struct Counters {
    pub(crate) disconnected: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) received_bytes: Counter,
    pub(crate) sent_failures: Counter,
    pub(crate) received_failures: Counter,
    pub(crate) snapshots_sent: Counter,
    pub(crate) snapshot_send_failures: Counter,
    pub(crate) snapshots_being_sent: Gauge,
    pub(crate) snapshots_received: Counter,
    pub(crate) snapshot_receive_failures: Counter,
    pub(crate) snapshots_being_received: Gauge,
    times: Mutex<Times>,
}

#[derive(Debug)]
struct Times {
    round_trip: HistogramSnapshot,
    snapshot_send: HistogramSnapshot,
    snapshot_receive: HistogramSnapshot,
    smoothed_round_trip: Option<Duration>,
    clock_difference_ns: Option<i64>,
    probe_is_healthy: bool,
}

/// Number of operations in progress.
#[derive(Debug, Default)]
pub(crate) struct Gauge(Counter);

impl Gauge {
    /// Increments the gauge that `which` selects from `counters`, until the guard is dropped.
    pub(crate) fn increment(
        counters: &Arc<Counters>,
        which: fn(&Counters) -> &Gauge,
    ) -> GaugeGuard {
        which(counters).0.add(1);
        GaugeGuard(Arc::clone(counters), which)
    }
}

/// Decrements the gauge when dropped.
#[derive(Debug)]
pub(crate) struct GaugeGuard(Arc<Counters>, fn(&Counters) -> &Gauge);

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        (self.1)(&self.0).0.subtract(1);
    }
}

impl Counters {
    fn new() -> Self {
        let empty = |(first, count)| HistogramSnapshot::empty(first, 2.0, count);
        Self {
            disconnected: Counter::default(),
            sent_bytes: Counter::default(),
            received_bytes: Counter::default(),
            sent_failures: Counter::default(),
            received_failures: Counter::default(),
            snapshots_sent: Counter::default(),
            snapshot_send_failures: Counter::default(),
            snapshots_being_sent: Gauge::default(),
            snapshots_received: Counter::default(),
            snapshot_receive_failures: Counter::default(),
            snapshots_being_received: Gauge::default(),
            times: Mutex::new(Times {
                round_trip: empty(ROUND_TRIP_BUCKETS),
                snapshot_send: empty(SNAPSHOT_BUCKETS),
                snapshot_receive: empty(SNAPSHOT_BUCKETS),
                smoothed_round_trip: None,
                clock_difference_ns: None,
                probe_is_healthy: false,
            }),
        }
    }

    pub(crate) fn record_snapshot_sent(&self, took: Duration) {
        self.snapshots_sent.add(1);
        self.times.lock().snapshot_send.observe(took.as_secs_f64());
    }

    pub(crate) fn record_snapshot_received(&self, took: Duration) {
        self.snapshots_received.add(1);
        self.times
            .lock()
            .snapshot_receive
            .observe(took.as_secs_f64());
    }

    /// Records a probe. `result` has its round-trip time and the peer's clock difference in nanoseconds, or is `None`
    /// if it has failed. The clock difference of a slow probe is too imprecise, and is ignored.
    ///
    /// Source: xiang90/probing status.go `record`: each probe changes the smoothed time by one eighth of the difference.
    pub(crate) fn record_probe(&self, result: Option<(Duration, i64)>) {
        let mut times = self.times.lock();
        times.probe_is_healthy = result.is_some();
        let Some((round_trip, clock_difference_ns)) = result else {
            return;
        };
        times.round_trip.observe(round_trip.as_secs_f64());
        let smoothed = match times.smoothed_round_trip {
            Some(previous) => (previous * 7 + round_trip) / 8,
            None => round_trip,
        };
        times.smoothed_round_trip = Some(smoothed);
        if round_trip <= CLOCK_ROUND_TRIP_MAX {
            times.clock_difference_ns = Some(clock_difference_ns);
        }
    }

    /// Returns a copy of the current values, combined with the peer's id and status.
    pub(crate) fn read(&self, id: MemberId, status: PeerStatus) -> PeerMetrics {
        let times = self.times.lock();
        PeerMetrics {
            id,
            known: status.known,
            active: status.active,
            streams_open: status.streams_open,
            disconnected: self.disconnected.get(),
            sent_bytes: self.sent_bytes.get(),
            received_bytes: self.received_bytes.get(),
            sent_failures: self.sent_failures.get(),
            received_failures: self.received_failures.get(),
            round_trip_time: Histogram::copy_of(&times.round_trip),
            snapshots_sent: self.snapshots_sent.get(),
            snapshot_send_failures: self.snapshot_send_failures.get(),
            snapshots_being_sent: self.snapshots_being_sent.0.get(),
            snapshot_send_time: Histogram::copy_of(&times.snapshot_send),
            snapshots_received: self.snapshots_received.get(),
            snapshot_receive_failures: self.snapshot_receive_failures.get(),
            snapshots_being_received: self.snapshots_being_received.0.get(),
            snapshot_receive_time: Histogram::copy_of(&times.snapshot_receive),
            smoothed_round_trip: times.smoothed_round_trip,
            clock_difference_ns: times.clock_difference_ns,
            probe_is_healthy: times.probe_is_healthy,
        }
    }
}

/// Counters of all current and former peers, up to a limit. A peer that returns continues with its old counters.
#[derive(Debug)]
pub(crate) struct Registry {
    by_id: RwLock<BTreeMap<MemberId, Arc<Counters>>>,
    unknown: Arc<Counters>,
}

impl Registry {
    pub(crate) fn new() -> Self {
        Self {
            by_id: RwLock::new(BTreeMap::new()),
            unknown: Arc::new(Counters::new()),
        }
    }

    /// Returns the counters of a peer and creates them if needed.
    ///
    /// At the limit of tracked peers, unused counters of a former peer are dropped. If there are none, it returns the
    /// counters that unknown senders share.
    pub(crate) fn of_peer(&self, id: MemberId) -> Arc<Counters> {
        let mut by_id = self.by_id.write();
        if by_id.len() >= TRACKED_PEERS_MAX && !by_id.contains_key(&id) {
            // The counters of a former peer have no other owner than this map.
            let unused = by_id
                .iter()
                .find(|(_, counters)| Arc::strong_count(counters) == 1);
            let Some((&former_id, _)) = unused else {
                return Arc::clone(&self.unknown);
            };
            by_id.remove(&former_id);
        }
        Arc::clone(by_id.entry(id).or_insert_with(|| Arc::new(Counters::new())))
    }

    /// Returns the counters of a sender. All unknown senders share one set.
    pub(crate) fn of_sender(&self, id: Option<MemberId>) -> Arc<Counters> {
        let known = id.and_then(|id| self.by_id.read().get(&id).cloned());
        known.unwrap_or_else(|| Arc::clone(&self.unknown))
    }

    /// Returns the metrics of all tracked peers, and last those of unknown senders with the id 0. The closure returns the
    /// current status of a peer.
    pub(crate) fn read(&self, status_of: impl Fn(MemberId) -> PeerStatus) -> Vec<PeerMetrics> {
        let mut all: Vec<PeerMetrics> = Vec::new();
        for (id, counters) in &*self.by_id.read() {
            all.push(counters.read(*id, status_of(*id)));
        }
        all.push(self.unknown.read(MemberId(0), PeerStatus::default()));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_probe_leaves_the_difference_of_the_clocks_alone() {
        let counters = Counters::new();
        let after_probe = |round_trip_ms, difference_ns| {
            counters.record_probe(Some((Duration::from_millis(round_trip_ms), difference_ns)));
            counters
                .read(MemberId(1), PeerStatus::default())
                .clock_difference_ns
        };
        assert_eq!(after_probe(5_800, 2_900_000_000), None);
        assert_eq!(after_probe(300, 7), Some(7));
        assert_eq!(after_probe(5_800, 2_900_000_000), Some(7));
    }

    #[test]
    fn new_peer_gets_own_counters_even_if_peer_limit_is_reached() {
        let registry = Registry::new();
        let first = registry.of_peer(MemberId(1));
        for id in 2..=200 {
            registry.of_peer(MemberId(id)).disconnected.add(1);
        }
        first.disconnected.add(7);
        let all = registry.read(|_| PeerStatus::default());
        assert_eq!(all.len(), TRACKED_PEERS_MAX + 1);
        let of = |id| all.iter().find(|p| p.id == MemberId(id)).unwrap();
        assert_eq!([1, 200, 0].map(|id| of(id).disconnected), [7, 1, 0]);
    }
}
