//! Options of the v2 API.
use std::time::Duration;

use quorate_net::unix_time_ns;
use quorate_rpc::{FollowerStats, V2Options};
use quorate_transport::{PeerMetrics, Transport};

use crate::config::{AutoCompaction, Config};

/// Returns the options of the v2 API, or `None` if it is not served. Warns if it is served without automatic
/// compaction.
pub(crate) fn options(config: &Config, transport: &Transport) -> Option<V2Options> {
    let prefix = config.v2_prefix.as_ref()?;
    let transport = transport.clone();
    if matches!(config.auto_compaction, AutoCompaction::Off) {
        tracing::warn!(
            "the v2 API is enabled without --auto-compaction-retention, so the database will grow until it exceeds its quota; set \
             that flag"
        );
    }
    let for_versions = transport.clone();
    let followers = move || {
        let peers = transport.metrics().into_iter().filter(|peer| peer.known);
        peers.map(follower_stats).collect()
    };
    let options = V2Options::new(&config.name, prefix, unix_time_ns, followers);
    Some(options.with_peer_versions(move |id| for_versions.server_version_of(id)))
}

fn follower_stats(peer: PeerMetrics) -> FollowerStats {
    FollowerStats {
        id: peer.id,
        probes: peer.round_trip_time.count,
        round_trip_sum: Duration::try_from_secs_f64(peer.round_trip_time.sum_s).unwrap_or_default(),
        failures: peer.sent_failures,
    }
}
