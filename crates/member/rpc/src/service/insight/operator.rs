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
use quorate_insight::service::{RECORDS_TOPIC, Records, RecordsRequest, RevisionTimes};
use quorate_insight::text::member_name;
use quorate_insight::undo::describe_deleted;
use quorate_insight::{Insight, events, select_metrics};
use quorate_mvcc::{KeyRange, Reader};
use quorate_proto::{MemberId, etcdserverpb as pb};

use super::methods::marks_of;
use super::table::rules;
use super::{MemberError, Observer, reserve};
use crate::service::context::Context;

/// Most deleted keys in a response, the size from which it gets no further one, and most steps through the index for it.
const DELETED_KEYS_MAX: usize = 200;
const DELETED_BYTES_MAX: usize = 256 << 10;
const DELETED_STEPS_MAX: usize = 1_000;

/// Asks all members for their records. Returns those with the names of their members, sorted by name, and a line with the
/// reason for each member that has not answered.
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
        let response = observer.link.ask_member(id, RECORDS_TOPIC, body.clone());
        let reason = match response.await {
            Ok(json) => match serde_json::from_slice(&json) {
                Ok(records) => return Ok((name, records)),
                Err(_) => "its response is malformed".to_owned(),
            },
            Err(MemberError::Foreign) => "it is etcd".to_owned(),
            Err(MemberError::Other(error)) => error,
        };
        Err(format!("{name}: {reason}"))
    };
    let mut records_by_member = Vec::new();
    let mut missing = Vec::new();
    for result in join_all(context.handles.view.members().iter().map(ask)).await {
        match result {
            Ok(named_records) => records_by_member.push(named_records),
            Err(reason) => missing.push(reason),
        }
    }
    records_by_member.sort_by(|(name, _), (other_name, _)| name.cmp(other_name));
    (records_by_member, missing)
}

/// Handles `Events`: merges the events of all members since the requested time.
pub(super) async fn events(
    context: &Context,
    observer: &Observer,
    request: EventsRequest,
) -> Message {
    let (records_by_member, missing) = gather(context, observer, &RecordsRequest::Events).await;
    let events_by_member = records_by_member
        .into_iter()
        .map(|(name, records)| (name, records.events));
    let mut events = events::merge(events_by_member);
    events.retain(|event| event.unix_ms >= request.since_unix_ms);
    Message::encode(&EventsResponse { events, missing })
}

/// Handles `LastDay`: responds with each member's samples of the last day.
pub(super) async fn last_day(context: &Context, observer: &Observer) -> Message {
    let (records_by_member, missing) = gather(context, observer, &RecordsRequest::Day).await;
    let members = records_by_member
        .into_iter()
        .map(|(name, records)| MemberDay {
            name,
            ..records.day
        });
    let members = members.collect();
    Message::encode(&LastDayResponse { members, missing })
}

/// Handles `DeletedKeys`: lists a page of the deleted keys below a prefix, which the caller must be allowed to read.
pub(super) async fn deleted_keys(
    context: &Context,
    call: &Call,
    request: DeletedKeysRequest,
) -> Result<Message, Status> {
    let below_prefix = prefix_request(&request.prefix);
    let identity = context.identity(call).await?;
    context.authorize(&identity, &Operation::Range(&below_prefix))?;
    let values = rules(InsightMethod::DeletedKeys).reserved_values;
    let permit = reserve(context, call, values).await?;
    let reader = context.reader().blocking();
    let page_start = below_prefix.key.max(request.from.into());
    let range = KeyRange::from_wire(&page_start, &below_prefix.range_end);
    let times = RevisionTimes::new(&marks_of(&context.handles.view));
    let list = move || {
        let response = find_deleted(&reader, range, &times);
        Ok(Message::encode(&response).with_permit(permit))
    };
    context.pool(call).step(list).await
}

/// Returns the first deleted keys of `range`. If a limit ends the page, `next` is the key at which the next page starts.
fn find_deleted(
    reader: &Reader,
    mut range: KeyRange,
    times: &RevisionTimes,
) -> DeletedKeysResponse {
    let mut response = DeletedKeysResponse::default();
    let mut bytes = 0;
    for _ in 0..DELETED_STEPS_MAX {
        let (deleted, remaining_range) = reader.deleted_keys(&range);
        for (key, revision) in deleted {
            if response.keys.len() == DELETED_KEYS_MAX || bytes >= DELETED_BYTES_MAX {
                response.next = key;
                return response;
            }
            bytes += key.len();
            response.keys.push(DeletedKey {
                unix_ms: times.of(revision).unwrap_or(0),
                ..describe_deleted(reader, &key, revision)
            });
        }
        match remaining_range {
            Some(remaining_range) => range = remaining_range,
            None => return response,
        }
    }
    response.next = range.start().to_vec();
    response
}

/// Adds a reading of the metrics and the traffic to the member's last day: at the start, and at each full minute.
pub(super) async fn sample_day(context: Rc<Context>, insight: Arc<Insight>) {
    /// Time by which the timer may fire before the full minute. The next wait then skips that minute, which is sampled
    /// already.
    const EARLY_MS_MAX: u64 = 500;
    loop {
        let registry = context.registry.clone();
        let sampled = insight.clone();
        let take_reading = move || {
            let reading = Reading {
                unix_ms: (sampled.unix_time_ms)(),
                metrics: select_metrics(&registry.render()),
                traffic: sampled.traffic.lock().total(),
            };
            sampled.day.lock().add(reading);
        };
        // If the pool refuses the job, this reading is skipped.
        let _ = context.resources.threads.run(take_reading).await;
        let now_ms = (insight.unix_time_ms)();
        let next_minute_ms = ((now_ms + EARLY_MS_MAX) / SAMPLE_MS + 1) * SAMPLE_MS;
        let wait_ms = next_minute_ms - now_ms;
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    }
}
