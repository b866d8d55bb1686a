//! Measures the round-trip time to a peer and the difference between the clocks.
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};

use super::pool::PeerRequest;
use crate::Error;
use crate::json;
use crate::peer_state::PeerState;
use crate::shared::Shared;
use crate::url::PeerUrl;

/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 4096;

/// Clock difference in nanoseconds above which a warning is logged.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/probing_status.go `monitorProbingStatus`.
const CLOCK_DIFFERENCE_NS_MAX: u64 = 1_000_000_000;

/// Log messages that would repeat with each probe.
const DRIFT: &str = "prober found high clock drift";
const UNHEALTHY: &str = "prober detected unhealthy status";

/// Probes a peer periodically until the task is aborted. Records the round-trip time and the clock difference in the metrics,
/// and warns about failed probes and clock drift.
///
/// # Cancel safety
///
/// Cancel safe.
pub(crate) async fn run_probe(shared: Arc<Shared>, peer: Arc<PeerState>) {
    let mut url_index = 0_u32;
    loop {
        tokio::time::sleep(shared.config.probe_interval).await;
        let urls = peer.picker.all();
        let url = &urls[url_index as usize % urls.len()];
        let probed = probe(&shared, url).await;
        peer.counters.record_probe(probed.as_ref().ok().copied());
        let may_log = |line| shared.log_limiter.allow(line, peer.id.0);
        if probed.is_ok() {
            shared.log_limiter.reset(UNHEALTHY, peer.id.0);
        }
        match probed {
            Ok((rtt, difference_ns)) if has_clock_drift(rtt, difference_ns) => {
                if may_log(DRIFT) {
                    tracing::warn!(
                        "remote-peer-id" = %peer.id,
                        "clock-drift-ns" = difference_ns,
                        rtt = ?rtt,
                        "{DRIFT}"
                    );
                }
            }
            Ok(_) => {}
            Err(error) => {
                // The next probe tries another URL.
                url_index = url_index.wrapping_add(1);
                if may_log(UNHEALTHY) {
                    tracing::warn!(
                        "remote-peer-id" = %peer.id,
                        error = %error,
                        "{UNHEALTHY}"
                    );
                }
            }
        }
    }
}

/// Returns true if the clocks certainly differ by more than a second. The measurement may be wrong by half the round-trip time,
/// for example if the peer was paused.
fn has_clock_drift(round_trip: Duration, difference_ns: i64) -> bool {
    let unknown_ns = round_trip.as_nanos() / 2;
    u128::from(difference_ns.unsigned_abs()) > u128::from(CLOCK_DIFFERENCE_NS_MAX) + unknown_ns
}

/// Sends one probe. Returns the round-trip time, and the nanoseconds by which the peer's clock is ahead.
pub(super) async fn probe(shared: &Shared, url: &PeerUrl) -> Result<(Duration, i64), Error> {
    let call = PeerRequest {
        method: Method::GET,
        path: "/raft/probing".to_owned(),
        headers: HeaderMap::new(),
        body: Bytes::new(),
        idempotent: true,
        timeout: shared.config.response_timeout(),
        response_bytes_max: RESPONSE_BYTES_MAX,
    };
    let began = Instant::now();
    let reply = shared.pool.call(url, &call).await?;
    let round_trip = began.elapsed();
    if reply.status != StatusCode::OK {
        return Err(reply.unexpected_status());
    }
    let peer_time_ns = json::parse_probe(&reply.body).ok_or(Error::Malformed("probe response"))?;
    // The peer has read its clock about half a round trip ago.
    let half_round_trip_ns = i64::try_from(round_trip.as_nanos() / 2).unwrap_or(i64::MAX);
    let local_time_ns = quorate_net::unix_time_ns().saturating_sub(half_round_trip_ns);
    Ok((round_trip, peer_time_ns.saturating_sub(local_time_ns)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_probe_response_is_not_reported_as_clock_drift() {
        let soon = Duration::from_millis(1);
        let late = Duration::from_secs(6);
        assert!(has_clock_drift(soon, 1_100_000_000) && has_clock_drift(soon, -1_100_000_000));
        assert!(!has_clock_drift(soon, 900_000_000));
        assert!(!has_clock_drift(late, 3_000_000_000) && !has_clock_drift(late, -3_000_000_000));
        assert!(has_clock_drift(late, i64::MIN));
    }
}
