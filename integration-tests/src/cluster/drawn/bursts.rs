//! Many calls at once on one connection of an application.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tonic::Status;

use super::health::settle;
use super::site::Site;
use crate::checker::UNRECORDED_PREFIX;
use crate::cluster::Place;
use crate::failure::{Failure, Outcome};
use crate::requests::put_request;
use crate::runtime::runtime;

/// Time after which a call to a sound member counts as stuck.
const STUCK: Duration = Duration::from_secs(28);
/// Numbers of calls, each with the size of their values in bytes.
const SHAPES: [(usize, usize); 3] = [(500, 4_000), (250, 200_000), (25, 1_000_000)];
/// Beginnings of the errors with which a member itself responds.
const RESPONSES: [&str; 2] = ["etcdserver:", "there is no connection available"];

/// Puts large values, and deletes them again with `prev_kv`. Each call must get a response, if only a refusal, and some put must succeed.
pub(super) fn run(site: &mut Site) -> Outcome {
    settle(site)?;
    let place = site.random.pick(&site.tested_places());
    let mut shapes = site.random.shuffled(SHAPES.to_vec()).into_iter();
    shapes.try_for_each(|(count, bytes)| put_and_delete(site, place, count, bytes))
}

fn put_and_delete(site: &mut Site, place: Place, count: usize, bytes: usize) -> Outcome {
    let mut errors = put(site, place, count, bytes, STUCK)?;
    if errors.len() == count {
        site.find(
            "burst",
            format!(
                "m{place} takes none of {count} values of {bytes} bytes: {:?}",
                errors[0]
            ),
        );
    }
    let deletions = (0..count).map(|number| pb::DeleteRangeRequest {
        key: key(number),
        prev_kv: true,
        ..pb::DeleteRangeRequest::default()
    });
    errors.extend(send::<_, pb::DeleteRangeResponse>(
        site,
        place,
        "KV/DeleteRange",
        deletions.collect(),
        STUCK,
    )?);
    errors.retain(|status| {
        !RESPONSES
            .iter()
            .any(|text| status.message().starts_with(text))
    });
    if let Some(status) = errors.first() {
        let failed = errors.len();
        site.find("burst", format!("{failed} calls for {count} values of {bytes} bytes get no response from m{place}: {status:?}"));
    }
    Ok(())
}

/// Puts `count` values of `bytes` through a member. Returns the errors.
pub(super) fn put(
    site: &mut Site,
    place: Place,
    count: usize,
    bytes: usize,
    limit: Duration,
) -> Outcome<Vec<Status>> {
    let value = Bytes::from(vec![b'x'; bytes]);
    let puts = (0..count).map(|number| put_request(key(number), value.clone()));
    send::<_, pb::PutResponse>(site, place, "KV/Put", puts.collect(), limit)
}

fn key(number: usize) -> Bytes {
    format!("{UNRECORDED_PREFIX}burst/{number}").into()
}

fn send<Q: Message + 'static, A: Message + Default + 'static>(
    site: &mut Site,
    place: Place,
    method: &'static str,
    requests: Vec<Q>,
    limit: Duration,
) -> Outcome<Vec<Status>> {
    site.note(format_args!(
        "{} calls of {method} to m{place}",
        requests.len()
    ));
    let endpoints = site.cluster.endpoints();
    let runtime = runtime()?;
    let calls = async move {
        let client = endpoints[place].client()?;
        let mut calls = JoinSet::new();
        // This call connects and logs in for all others.
        let status = client.call_within::<_, pb::StatusResponse>(
            "Maintenance/Status",
            pb::StatusRequest::default(),
            limit,
        );
        drop(status.await);
        for request in requests {
            let client = client.clone();
            calls.spawn(async move {
                client
                    .call_within::<Q, A>(method, request, limit)
                    .await
                    .err()
            });
        }
        Outcome::Ok(Vec::from_iter(calls.join_all().await.into_iter().flatten()))
    };
    let thread = std::thread::spawn(move || runtime.block_on(calls));
    site.wait_until("the calls end", |_| thread.is_finished())?;
    let errors = thread
        .join()
        .map_err(|_| Failure::new("the calls panicked"))??;
    site.note(format_args!(
        "  {} failed: {:?}",
        errors.len(),
        errors.first().map(Status::message)
    ));
    Ok(errors)
}
