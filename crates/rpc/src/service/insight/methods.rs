//! Dispatches the methods of `table.rs`, and serves those of `quorate.Insight`.
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message as _;
use quorate_auth::Operation;
use quorate_core::{DatedMark, MemberStatus, TimeMark};
use quorate_frontend::{Call, Code, InsightMethod, Message, Status, UnaryResponse};
use quorate_insight::query::prefix_request;
use quorate_insight::service::{
    ACTIVITY_TOPIC, ActivityRequest, Backups, Binary, HistoryRequest, HistoryResponse,
    MemberActivity, RecordsRequest, SpaceRequest, Version,
};
use quorate_insight::space::{Node, ROOT_BYTES_MAX, Sizes, Space, TreeBuilder};
use quorate_insight::status_error::StatusError;
use quorate_insight::text::unescape;
use quorate_insight::{Insight, select_metrics};
use quorate_mvcc::{Error, KeyRange, Reader};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::{MemberId, etcdserverpb as pb};
use serde::de::DeserializeOwned;
use serde_json::to_string;

use super::table::{Access, rules};
use super::{ActivityCalls, MemberError, Observer, operator, reserve};
use crate::service::context::Context;
use crate::service::maintenance::{status_of, warned_status_of};
use crate::service::{limits, shadow};

/// Longest time that growth refers to, in milliseconds.
const GROWTH_WINDOW_MS: u64 = 3_600_000;
/// Most versions in a response, and the size from which it gets no further value.
const VERSIONS_MAX: usize = 1_000;
const VERSIONS_BYTES_MAX: usize = 1 << 20;
/// Longest wait for a read index. A member without a quorum then tells what it has.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);

fn parse<R: DeserializeOwned>(body: Bytes) -> Result<R, Status> {
    serde_json::from_str(&decode::<String>(body)?).map_err(|_| malformed())
}

fn decode<R: prost::Message + Default>(body: Bytes) -> Result<R, Status> {
    R::decode(body).map_err(|_| malformed())
}

fn malformed() -> Status {
    Status::new(Code::InvalidArgument, "the request is malformed")
}

/// Handles a call.
pub(in crate::service) fn serve(
    context: &Rc<Context>,
    call: &Call,
    method: InsightMethod,
    body: Bytes,
) -> UnaryResponse {
    let context = context.clone();
    let call = call.clone();
    UnaryResponse::later(async move {
        let observer = context
            .observer
            .as_ref()
            .ok_or_else(|| Status::new(Code::Unimplemented, "unknown service quorate.Insight"))?;
        let rules = rules(method);
        let mut permit = None;
        if rules.access == Access::Root {
            context.authorize(&context.identity(&call).await?, &Operation::Maintenance)?;
            if rules.reserved_values > 0 {
                permit = Some(reserve(&context, &call, rules.reserved_values).await?);
            }
        }
        let response = dispatch(&context, observer, &call, method, body).await?;
        Ok(match permit {
            Some(permit) => response.with_permit(permit),
            None => response,
        })
    })
}

async fn dispatch(
    context: &Context,
    observer: &Observer,
    call: &Call,
    method: InsightMethod,
    body: Bytes,
) -> Result<Message, Status> {
    use InsightMethod as M;
    Ok(match method {
        M::Space => json(&space(context, observer, call, parse(body)?).await?),
        M::Activity => json(&activities(context, observer, parse(body)?).await),
        M::Backups => json(&backups(context, observer, call).await?),
        M::History => history(context, observer, call, parse(body)?).await?,
        M::Events => operator::events(context, observer, decode(body)?).await,
        M::LastDay => operator::last_day(context, observer).await,
        M::DeletedKeys => operator::deleted_keys(context, call, decode(body)?).await?,
        M::ShadowStatus => shadow::status(context)?,
        M::ShadowPromote => shadow::promote(context, decode(body)?).await?,
    })
}

fn json(value: &impl serde::Serialize) -> Message {
    Message::encode(&to_string(value).unwrap_or_default())
}

/// Waits until the member has all that is committed. Returns true if it has no leader that could confirm this.
async fn catch_up(context: &Context) -> bool {
    let read = tokio::time::timeout(READ_INDEX_TIMEOUT, context.read_index()).await;
    !matches!(read, Ok(Ok(_)))
}

async fn space(
    context: &Context,
    observer: &Observer,
    call: &Call,
    request: SpaceRequest,
) -> Result<Space, Status> {
    let prefix = unescape(&request.prefix);
    if prefix.len() > ROOT_BYTES_MAX {
        return Err(Status::new(
            Code::InvalidArgument,
            "the prefix is longer than 8 KiB",
        ));
    }
    let is_stale = catch_up(context).await;
    let reader = context.reader().blocking();
    let file = context.stores().backend.sizes();
    let now_ms = (observer.insight.unix_time_ms)();
    let revision = reader.current_revision();
    let is_usable = |mark: &TimeMark| mark.time_ms + GROWTH_WINDOW_MS >= now_ms;
    let since = {
        let times = context.handles.view.applied_times();
        let oldest = times
            .at(now_ms.saturating_sub(GROWTH_WINDOW_MS))
            .into_iter()
            .chain(times.after(0).filter(is_usable));
        oldest
            .into_iter()
            .find(|mark| mark.revision >= reader.compact_revision())
    };
    let (before, window_ms) = since.map_or((revision, 0), |mark| {
        (mark.revision, now_ms.saturating_sub(mark.time_ms))
    });
    let status = status_of(context);
    let walked = prefix.clone();
    let walk = move || sum_up(&reader, &walked, before, revision);
    let root = context.pool(call).hash_store(walk).await?;
    let limits = limits::report_with_prediction(context, &prefix, &root);
    Ok(Space {
        root,
        has_history: true,
        window_ms: window_ms.min(GROWTH_WINDOW_MS),
        revision,
        file_bytes: i64::try_from(file.total_bytes).unwrap_or(0),
        free_bytes: i64::try_from(file.total_bytes.saturating_sub(file.in_use_bytes)).unwrap_or(0),
        quota_bytes: status.db_size_quota,
        is_full: StatusError::NoSpace.is_in(&status),
        is_stale,
        limits,
    })
}

fn sum_up(reader: &Reader, prefix: &[u8], before: i64, now: i64) -> Node {
    let mut tree = TreeBuilder::new(prefix);
    let all = prefix_request(prefix);
    reader.visit_sizes(
        &KeyRange::from_wire(&all.key, &all.range_end),
        before,
        now,
        |key, sizes| {
            let sizes = Sizes {
                keys: (sizes.live > 0).into(),
                live_bytes: sizes.live,
                history_bytes: sizes.stored - sizes.live,
                growth_bytes: sizes.live - sizes.live_before,
                written_bytes: sizes.written,
            };
            tree.add(key, sizes);
        },
    );
    tree.finish()
}

async fn history(
    context: &Context,
    observer: &Observer,
    call: &Call,
    request: HistoryRequest,
) -> Result<Message, Status> {
    let read = pb::RangeRequest {
        key: unescape(&request.key).into(),
        ..pb::RangeRequest::default()
    };
    quorate_mvcc::validate::range(&read)?;
    let is_stale = catch_up(context).await;
    let identity = context.identity(call).await?;
    context.authorize(&identity, &Operation::Range(&read))?;
    let permit = reserve(context, call, rules(InsightMethod::History).reserved_values).await?;
    let reader = context.reader().blocking();
    let view = context.handles.view.clone();
    let list = move || {
        Ok((
            versions(&reader, &marks_of(&view), &read.key, &request)?,
            permit,
        ))
    };
    let (mut history, permit) = context.pool(call).step(list).await?;
    history.is_stale = is_stale;
    if context
        .authorize(&identity, &Operation::Maintenance)
        .is_ok()
    {
        let revisions = history.versions.iter().map(|version| version.revision);
        let request = RecordsRequest::Authors(revisions.collect());
        let (found, _) = operator::gather(context, observer, &request).await;
        let mut authors = BTreeMap::from_iter(found.into_iter().flat_map(|(_, told)| told.authors));
        for version in &mut history.versions {
            version.author = authors.remove(&version.revision);
        }
    }
    let encode = move || Ok(json(&history).with_permit(permit));
    context.pool(call).step(encode).await
}

fn versions(
    reader: &Reader,
    marks: &[DatedMark],
    key: &Bytes,
    request: &HistoryRequest,
) -> Result<HistoryResponse, Error> {
    let mut history = HistoryResponse {
        compact_revision: reader.compact_revision().max(0),
        has_deletions: true,
        ..HistoryResponse::default()
    };
    let before = Some(request.before).filter(|before| *before > 0);
    let limit = request.limit.min(VERSIONS_MAX);
    loop {
        let oldest = history.versions.last().map(|version| version.revision);
        let up_to = oldest.or(before).map_or(i64::MAX, |before| before - 1);
        let left = limit - history.versions.len();
        let (changes, has_more) =
            reader.changes_of_key(key.clone(), up_to, left, VERSIONS_BYTES_MAX)?;
        let described = changes
            .into_iter()
            .map(|(revision, record)| version(marks, revision, record, oldest.is_some()));
        history.versions.extend(described);
        history.has_more = has_more;
        if !has_more || !request.is_brief || history.versions.len() == limit {
            return Ok(history);
        }
    }
}

fn version(marks: &[DatedMark], revision: i64, record: Option<Bytes>, is_omitted: bool) -> Version {
    let kv = record
        .and_then(|record| KeyValue::decode(record).ok())
        .unwrap_or_default();
    let first = marks.partition_point(|dated| dated.mark.revision < revision);
    let dated = marks.get(first).or(marks.last());
    Version {
        revision,
        unix_ms: dated
            .filter(|d| d.late_since_ms.is_none())
            .map(|d| d.mark.time_ms),
        version: kv.version,
        lease: kv.lease,
        value: Binary(if is_omitted {
            Vec::new()
        } else {
            kv.value.into()
        }),
        is_omitted: is_omitted && kv.version > 0,
        author: None,
    }
}

fn marks_of(view: &MemberStatus) -> Vec<DatedMark> {
    view.applied_times().dated_after(0).collect()
}

async fn backups(
    context: &Context,
    observer: &Observer,
    call: &Call,
) -> Result<Option<Backups>, Status> {
    let link = observer.link.clone();
    let listed = context
        .pool(call)
        .hash_store(move || link.list_backups())
        .await?;
    listed.map_err(|error| Status::new(Code::FailedPrecondition, error))
}

async fn activities(
    context: &Context,
    observer: &Observer,
    request: ActivityRequest,
) -> Vec<MemberActivity> {
    let members = context.handles.view.members();
    let body = Bytes::from(to_string(&request).unwrap_or_default());
    let ask = async |member: &pb::Member| {
        let failed = |error: &str, is_foreign| MemberActivity {
            error: Some(error.to_owned()),
            is_foreign,
            ..MemberActivity::default()
        };
        let activity = match MemberId(member.id) {
            id if id == context.handles.view.member_id() => {
                own_activity(context, &observer.insight, request)
            }
            id => match observer
                .link
                .ask_member(id, ACTIVITY_TOPIC, body.clone())
                .await
            {
                Ok(json) => serde_json::from_slice(&json)
                    .unwrap_or_else(|_| failed("its response is malformed", false)),
                Err(MemberError::Foreign) => failed("it is etcd or an earlier release", true),
                Err(MemberError::Other(error)) => failed(&error, false),
            },
        };
        MemberActivity {
            id: member.id,
            name: member.name.clone(),
            ..activity
        }
    };
    join_all(members.iter().map(ask)).await
}

pub(super) fn own_activity(
    context: &Context,
    insight: &Insight,
    request: ActivityRequest,
) -> MemberActivity {
    let mut own = MemberActivity::default();
    let now_ms = (insight.unix_time_ms)();
    match request {
        ActivityRequest::Traffic => own.traffic = insight.traffic.lock().report(now_ms),
        ActivityRequest::Heat(span) => own.heat = insight.traffic.lock().heat(now_ms, span),
        ActivityRequest::Slow => own.slow_calls = insight.slow_calls.report(now_ms),
        ActivityRequest::Health => {
            env!("CARGO_PKG_VERSION").clone_into(&mut own.release);
            own.status = Binary(warned_status_of(context).merged().encode_to_vec());
            own.metrics = select_metrics(&context.registry.render());
            own.limits = limits::report(context, &[]);
            own.limits.retain(|row| row.reached.is_some());
            let day = insight.day.lock();
            let latencies = day.earlier_metrics().split_inclusive('\n');
            let latencies =
                latencies.filter(|line| line.contains("fsync") || line.contains("round_trip"));
            own.earlier_metrics = day.is_sampled().then(|| latencies.collect());
            drop(day);
            let view = &context.handles.view;
            let applied = view.applied();
            let revision = context.reader().current_revision();
            own.settled = (view.appended() == applied).then_some((applied, revision));
            own.newest_unix_ms = marks_of(&context.handles.view)
                .last()
                .map(|d| d.mark.time_ms);
        }
    }
    own
}

/// Responds to the requests of other members.
pub(super) async fn serve_members(
    context: Rc<Context>,
    insight: Arc<Insight>,
    mut calls: ActivityCalls,
) {
    while let Some((body, response)) = calls.recv().await {
        if let Ok(request) = serde_json::from_slice(&body) {
            let json = to_string(&own_activity(&context, &insight, request));
            // The other member may have given up.
            let _ = response.send(json.unwrap_or_default().into());
        }
    }
}
