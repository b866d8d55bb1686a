//! Metrics of the connections to other members, under etcd's names.
//!
//! Source: etcd v3.7.1 server/etcdserver/api/rafthttp/metrics.go.
use quorate_metrics::{HistogramSnapshot, MetricKind, TextEncoder};
use quorate_proto::MemberId;
use quorate_transport::{Histogram, PeerMetrics, Transport};

/// A metric with one number per peer.
struct Number {
    name: &'static str,
    kind: MetricKind,
    help: &'static str,
    /// Label with the id of the peer.
    label: &'static str,
    of: fn(&PeerMetrics) -> u64,
}

/// A metric with one histogram per peer.
struct PeerHistogram {
    name: &'static str,
    help: &'static str,
    label: &'static str,
    of: fn(&PeerMetrics) -> &Histogram,
}

#[rustfmt::skip]
const NUMBERS: [Number; 10] = [
    number("etcd_network_peer_sent_bytes_total", MetricKind::Counter, "The total number of bytes sent to peers.", "To", |p| p.sent_bytes),
    number("etcd_network_peer_received_bytes_total", MetricKind::Counter, "The total number of bytes received from peers.", "From", |p| p.received_bytes),
    number("etcd_network_peer_sent_failures_total", MetricKind::Counter, "The total number of send failures from peers.", "To", |p| p.sent_failures),
    number("etcd_network_peer_received_failures_total", MetricKind::Counter, "The total number of receive failures from peers.", "From", |p| p.received_failures),
    number("etcd_network_snapshot_send_success", MetricKind::Counter, "Total number of successful snapshot sends", "To", |p| p.snapshots_sent),
    number("etcd_network_snapshot_send_failures", MetricKind::Counter, "Total number of snapshot send failures", "To", |p| p.snapshot_send_failures),
    number("etcd_network_snapshot_send_inflights_total", MetricKind::Gauge, "Total number of inflight snapshot sends", "To", |p| p.snapshots_being_sent),
    number("etcd_network_snapshot_receive_success", MetricKind::Counter, "Total number of successful snapshot receives", "From", |p| p.snapshots_received),
    number("etcd_network_snapshot_receive_failures", MetricKind::Counter, "Total number of snapshot receive failures", "From", |p| p.snapshot_receive_failures),
    number("etcd_network_snapshot_receive_inflights_total", MetricKind::Gauge, "Total number of inflight snapshot receives", "From", |p| p.snapshots_being_received),
];

#[rustfmt::skip]
const HISTOGRAMS: [PeerHistogram; 3] = [
    PeerHistogram { name: "etcd_network_peer_round_trip_time_seconds", help: "Round-Trip-Time histogram between peers", label: "To", of: |p| &p.round_trip_time },
    PeerHistogram { name: "etcd_network_snapshot_send_total_duration_seconds", help: "Total latency distributions of v3 snapshot sends", label: "To", of: |p| &p.snapshot_send_time },
    PeerHistogram { name: "etcd_network_snapshot_receive_total_duration_seconds", help: "Total latency distributions of v3 snapshot receives", label: "From", of: |p| &p.snapshot_receive_time },
];

/// Describes a metric with one number per peer. `label` names the label with the peer's id, and `of` reads the value.
const fn number(
    name: &'static str,
    kind: MetricKind,
    help: &'static str,
    label: &'static str,
    of: fn(&PeerMetrics) -> u64,
) -> Number {
    Number {
        name,
        kind,
        help,
        label,
        of,
    }
}

/// Returns the source of the metrics of all present and former peers. As in etcd, a metric appears once it has a value.
pub(crate) fn source(
    transport: Transport,
    own: MemberId,
) -> impl Fn(&mut TextEncoder) + Send + Sync {
    move |text| render(&transport.metrics(), own, text)
}

/// Writes the `etcd_network_*` metrics of each peer; nothing if there are no peers.
fn render(peers: &[PeerMetrics], own: MemberId, text: &mut TextEncoder) {
    // Id 0 stands for all unknown senders. It is shown only if one has sent something.
    let is_shown = |p: &&PeerMetrics| {
        let failures = p.received_failures + p.snapshot_receive_failures;
        p.id.0 != 0 || p.received_bytes + failures > 0
    };
    let peers: Vec<&PeerMetrics> = peers.iter().filter(is_shown).collect();
    if peers.is_empty() {
        return;
    }
    let own = own.to_string();
    let write_per_peer = |text: &mut TextEncoder, name, kind, help, of: fn(&PeerMetrics) -> u64| {
        text.metric(name, kind, help);
        for peer in peers.iter().filter(|p| p.known) {
            let labels = [("Local", &own[..]), ("Remote", &peer.id.to_string())];
            text.sample(&labels, of(peer));
        }
    };
    write_per_peer(
        text,
        "etcd_network_active_peers",
        MetricKind::Gauge,
        "The current number of active peer connections.",
        |p| u64::from(p.active),
    );
    write_per_peer(
        text,
        "etcd_network_disconnected_peers_total",
        MetricKind::Counter,
        "The total number of disconnected peers.",
        |p| p.disconnected,
    );
    for metric in &NUMBERS {
        text.metric(metric.name, metric.kind, metric.help);
        for peer in &peers {
            let id = peer.id.to_string();
            text.sample(&[(metric.label, &id)], (metric.of)(peer));
        }
    }
    for metric in &HISTOGRAMS {
        let shown = peers.iter().filter(|p| (metric.of)(p).count > 0);
        text.metric(metric.name, MetricKind::Histogram, metric.help);
        for peer in shown {
            let id = peer.id.to_string();
            text.histogram(&[(metric.label, &id)], &snapshot((metric.of)(peer)));
        }
    }
}

/// Converts a histogram of the transport to the form that the metrics encoder takes.
fn snapshot(histogram: &Histogram) -> HistogramSnapshot {
    let (bounds, counts) = histogram.buckets.iter().copied().unzip();
    HistogramSnapshot {
        bounds,
        counts,
        sum: histogram.sum_s,
        count: histogram.count,
    }
}
