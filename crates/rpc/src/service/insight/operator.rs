//! The service `quorate.v1.Operator`, and the records of all members that it needs.
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_auth::Operation;
use quorate_frontend::{Call, InsightMethod, Message, Status};
use quorate_insight::day::{Reading, SAMPLE_MS};
use quorate_insight::operator::{
    DeletedKey, DeletedKeysRequest, DeletedKeysResponse, EventsRequest, EventsResponse,
    LastDayResponse, MemberDay,
};
use quorate_insight::query::prefix_request;
use quorate_insight::service::{RECORDS_TOPIC, Records, RecordsRequest};
use quorate_insight::text::member_name;
use quorate_insight::{Insight, events, select_metrics};
use quorate_mvcc::{KeyRange, Reader};
use quorate_proto::{MemberId, etcdserverpb as pb};

use super::table::rules;
use super::{MemberError, Observer, reserve};
use crate::service::context::Context;

/// Most deleted keys in a response, the size from which it gets no further one, and most steps through the index for it.
const DELETED_KEYS_MAX: usize = 200;
const DELETED_BYTES_MAX: usize = 256 << 10;
const DELETED_STEPS_MAX: usize = 1_000;

/// Returns the records of each member with its name, and the members that have told nothing, with the reasons.
pub(super) async fn gather(
    context: &Context,
    observer: &Observer,
    request: &RecordsRequest,
) -> (Vec<(String, Records)>, Vec<String>) {
    let body = Bytes::from(serde_json::to_vec(request).unwrap_or_default());
    let ask = async |member: &pb::Member| {
        let name = member_name(member.id, &member.name);
        let id = MemberId(member.id);
        if id == context.handles.view.member_id() {
            return Ok((name, observer.insight.records(request)));
        }
        let told = observer.link.ask_member(id, RECORDS_TOPIC, body.clone());
        let reason = match told.await.map(|json| serde_json::from_slice(&json)) {
            Ok(Ok(records)) => return Ok((name, records)),
            Ok(Err(_)) => "its response is malformed".to_owned(),
            Err(MemberError::Foreign) => "it is etcd or an earlier release".to_owned(),
            Err(MemberError::Other(error)) => error,
        };
        Err(format!("{name}: {reason}"))
    };
    let mut found = Vec::new();
    let mut missing = Vec::new();
    for told in join_all(context.handles.view.members().iter().map(ask)).await {
        match told {
            Ok(records) => found.push(records),
            Err(reason) => missing.push(reason),
        }
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    (found, missing)
}

pub(super) async fn events(
    context: &Context,
    observer: &Observer,
    request: EventsRequest,
) -> Message {
    let (found, missing) = gather(context, observer, &RecordsRequest::Events).await;
    let mut events = events::merge(found.into_iter().map(|(name, told)| (name, told.events)));
    events.retain(|event| event.unix_ms >= request.since_unix_ms);
    Message::encode(&EventsResponse { events, missing })
}

pub(super) async fn last_day(context: &Context, observer: &Observer) -> Message {
    let (found, missing) = gather(context, observer, &RecordsRequest::Day).await;
    let members = found
        .into_iter()
        .map(|(name, told)| MemberDay { name, ..told.day });
    let members = members.collect();
    Message::encode(&LastDayResponse { members, missing })
}

pub(super) async fn deleted_keys(
    context: &Context,
    call: &Call,
    request: DeletedKeysRequest,
) -> Result<Message, Status> {
    let all = prefix_request(&request.prefix);
    context.authorize(&context.identity(call).await?, &Operation::Range(&all))?;
    let values = rules(InsightMethod::DeletedKeys).reserved_values;
    let permit = reserve(context, call, values).await?;
    let reader = context.reader().blocking();
    let range = KeyRange::from_wire(&all.key.max(request.from.into()), &all.range_end);
    let list = move || Ok(Message::encode(&find_deleted(&reader, range)).with_permit(permit));
    context.pool(call).step(list).await
}

fn find_deleted(reader: &Reader, mut range: KeyRange) -> DeletedKeysResponse {
    let mut response = DeletedKeysResponse::default();
    let mut bytes = 0;
    for _ in 0..DELETED_STEPS_MAX {
        let (found, rest) = reader.deleted_keys(&range);
        for (key, revision) in found {
            if response.keys.len() == DELETED_KEYS_MAX || bytes >= DELETED_BYTES_MAX {
                response.next = key;
                return response;
            }
            bytes += key.len();
            response.keys.push(DeletedKey { key, revision });
        }
        match rest {
            Some(rest) => range = rest,
            None => return response,
        }
    }
    response.next = range.start().to_vec();
    response
}

/// Takes a reading at the start, and at each full minute.
pub(super) async fn sample_day(context: Rc<Context>, insight: Arc<Insight>) {
    loop {
        let registry = context.registry.clone();
        let own = insight.clone();
        let read = move || {
            let reading = Reading {
                unix_ms: (own.unix_time_ms)(),
                metrics: select_metrics(&registry.render()),
                traffic: own.traffic.lock().total(),
            };
            own.day.lock().add(reading);
        };
        let _ = context.resources.threads.run(read).await;
        // The timer may end a little before the minute.
        let wait_ms = SAMPLE_MS + 500 - ((insight.unix_time_ms)() + 500) % SAMPLE_MS;
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    }
}
