//! Metrics of the connections to other members, under etcd's names.
//!
//! Source: etcd v3.7.1 server/etcdserver/api/rafthttp/metrics.go.
use quorate_metrics::TextEncoder;
use quorate_proto::MemberId;
use quorate_transport::{Histogram, PeerMetrics, Transport};

/// Name of a metric with one number per peer, and the function that reads it.
type Number = (&'static str, fn(&PeerMetrics) -> u64);

/// Name of a metric with one histogram per peer, and the function that reads it.
type PeerHistogram = (&'static str, fn(&PeerMetrics) -> &Histogram);

/// Metrics of the configured peers, which also have this member's id as a label.
#[rustfmt::skip]
const CONNECTIONS: [Number; 2] = [
    ("etcd_network_active_peers", |p| u64::from(p.active)),
    ("etcd_network_disconnected_peers_total", |p| p.disconnected),
];

#[rustfmt::skip]
const NUMBERS: [Number; 10] = [
    ("etcd_network_peer_sent_bytes_total", |p| p.sent_bytes),
    ("etcd_network_peer_received_bytes_total", |p| p.received_bytes),
    ("etcd_network_peer_sent_failures_total", |p| p.sent_failures),
    ("etcd_network_peer_received_failures_total", |p| p.received_failures),
    ("etcd_network_snapshot_send_success", |p| p.snapshots_sent),
    ("etcd_network_snapshot_send_failures", |p| p.snapshot_send_failures),
    ("etcd_network_snapshot_send_inflights_total", |p| p.snapshots_being_sent),
    ("etcd_network_snapshot_receive_success", |p| p.snapshots_received),
    ("etcd_network_snapshot_receive_failures", |p| p.snapshot_receive_failures),
    ("etcd_network_snapshot_receive_inflights_total", |p| p.snapshots_being_received),
];

#[rustfmt::skip]
const HISTOGRAMS: [PeerHistogram; 3] = [
    ("etcd_network_peer_round_trip_time_seconds", |p| &p.round_trip_time),
    ("etcd_network_snapshot_send_total_duration_seconds", |p| &p.snapshot_send_time),
    ("etcd_network_snapshot_receive_total_duration_seconds", |p| &p.snapshot_receive_time),
];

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
    let is_shown = |peer: &&PeerMetrics| {
        let failures = peer.received_failures + peer.snapshot_receive_failures;
        peer.id.0 != 0 || peer.received_bytes + failures > 0
    };
    let peers: Vec<&PeerMetrics> = peers.iter().filter(is_shown).collect();
    if peers.is_empty() {
        return;
    }
    let own = own.to_string();
    for (name, value_of) in CONNECTIONS {
        text.etcd_metric(name);
        for peer in peers.iter().filter(|peer| peer.known) {
            text.labelled_sample(&[&own, &peer.id.to_string()], value_of(peer));
        }
    }
    for (name, value_of) in NUMBERS {
        text.etcd_metric(name);
        for peer in &peers {
            text.labelled_sample(&[&peer.id.to_string()], value_of(peer));
        }
    }
    for (name, value_of) in HISTOGRAMS {
        text.etcd_metric(name);
        for peer in peers.iter().filter(|peer| value_of(peer).count > 0) {
            text.labelled_histogram(&[&peer.id.to_string()], &value_of(peer).snapshot());
        }
    }
}
