//! A watch and a lease that an application holds for as long as it can.

use std::time::Duration;

use quorate_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::time::{sleep, timeout};

use super::Recorder;
use super::routes::KEY;
use crate::client::Client;

const LEASE_TTL_S: i64 = 6;
/// Pause between two attempts, and time limit of a renewal.
const INTERVAL: Duration = Duration::from_millis(500);

/// Watches one member, and records the end of that watch.
pub(super) async fn hold_watch(client: Client, recorder: Recorder) {
    let create = pb::WatchCreateRequest {
        key: KEY.into(),
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    if let Ok((_requests, mut responses)) = client.stream("Watch/Watch", request).await {
        while let Ok(Some(pb::WatchResponse {
            canceled: false, ..
        })) = responses.message().await
        {}
    }
    recorder.lock().ended_watches += 1;
}

/// Renews a lease through all members in rotation, and records its loss.
pub(super) async fn hold_lease(clients: Vec<Client>, recorder: Recorder) {
    let request = pb::LeaseGrantRequest {
        ttl: LEASE_TTL_S,
        id: 0,
    };
    if let Ok(pb::LeaseGrantResponse { id, .. }) =
        clients[0].call("Lease/LeaseGrant", request).await
    {
        for client in clients.iter().cycle() {
            let (renewed, ()) = tokio::join!(timeout(INTERVAL, renew(client, id)), sleep(INTERVAL));
            if matches!(renewed, Ok(Some(response)) if response.ttl <= 0) {
                break;
            }
        }
    }
    recorder.lock().lost_leases += 1;
}

async fn renew(client: &Client, id: i64) -> Option<pb::LeaseKeepAliveResponse> {
    let stream = client.stream("Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id });
    let (_requests, mut responses) = stream.await.ok()?;
    responses.message().await.ok()?
}
