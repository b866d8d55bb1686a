//! A watch and a lease that an application holds for as long as it can.

use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::{self as pb};
use tokio::time::{sleep, timeout};

use super::routes::KEY;
use super::{LEASE_TTL, Recorder};
use crate::client::Client;
use crate::failure::Failure;
use crate::requests::{key_watcher, watch_request};

/// Interval of the renewals, and time limit of a renewal or an event.
const INTERVAL: Duration = Duration::from_millis(500);

/// Watches one member, and records the events and the end of that watch.
pub(super) async fn hold_watch(number: usize, client: Client, recorder: Recorder) {
    let request = watch_request(key_watcher(KEY));
    if let Ok((_requests, mut responses)) = client.stream("Watch/Watch", request).await {
        loop {
            let begun = Instant::now();
            let result = match timeout(INTERVAL, responses.message()).await {
                Ok(Ok(Some(pb::WatchResponse {
                    canceled: false, ..
                }))) => Ok(()),
                Ok(_) => break,
                Err(_) => Err(Failure::new("no event")),
            };
            recorder.add(format!("Watch({number})"), begun, result);
        }
    }
    recorder.lock().ended_watches += 1;
}

/// Renews a lease through all members in rotation, and records its loss.
pub(super) async fn hold_lease(clients: Vec<Client>, recorder: Recorder) {
    let request = pb::LeaseGrantRequest {
        ttl: LEASE_TTL.as_secs().cast_signed(),
        id: 0,
    };
    let begun = Instant::now();
    let id = match clients[0].call("Lease/LeaseGrant", request).await {
        Ok(pb::LeaseGrantResponse { id, .. }) => id,
        Err(status) => return recorder.add("Lease".to_owned(), begun, Err(status.into())),
    };
    for client in clients.iter().cycle() {
        let begun = Instant::now();
        let (renewed, ()) = tokio::join!(timeout(INTERVAL, renew(client, id)), sleep(INTERVAL));
        let result = match renewed {
            Ok(Some(response)) if response.ttl <= 0 => break,
            Ok(Some(_)) => Ok(()),
            _ => Err(Failure::new("no renewal")),
        };
        recorder.add("Lease".to_owned(), begun, result);
    }
    recorder.lock().lost_leases += 1;
}

async fn renew(client: &Client, id: i64) -> Option<pb::LeaseKeepAliveResponse> {
    let stream = client.stream("Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id });
    let (_requests, mut responses) = stream.await.ok()?;
    responses.message().await.ok()?
}
