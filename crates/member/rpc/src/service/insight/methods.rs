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
use quorate_insight::doctor::REFUSED_WRITES;
use quorate_insight::query::prefix_request;
use quorate_insight::service::{
    ACTIVITY_TOPIC, ActivityRequest, Backups, Binary, HistoryRequest, HistoryResponse,
    MemberActivity, RecordsRequest, RevisionTimes, SpaceRequest, Version,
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

/// Largest difference from a client's clock at which a time is turned into a revision, in milliseconds.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 5_000;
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

/// Handles a call of `quorate.Insight` or `quorate.v1.Operator`. If its method needs root, checks that and reserves
/// memory for the response. The other methods check the permission for their keys and reserve the memory themselves.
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
            let identity = context.identity(&call).await?;
            context.authorize(&identity, &Operation::Maintenance)?;
            if names_any_key(method) {
                context.withheld.check_all()?;
            }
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

/// Returns true if a method for `root` may respond with the name of any key.
fn names_any_key(method: InsightMethod) -> bool {
    use InsightMethod as M;
    !matches!(method, M::Backups | M::ShadowStatus | M::ShadowPromote)
}

/// Decodes a request, and passes it to the handler of its method.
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

/// Waits for a read index, at most `READ_INDEX_TIMEOUT`. Returns true if that fails, so that the local data may be
/// stale.
async fn catch_up(context: &Context) -> bool {
    let read = tokio::time::timeout(READ_INDEX_TIMEOUT, context.read_index()).await;
    !matches!(read, Ok(Ok(_)))
}

/// Reports the space that the keys below a prefix use, their growth within up to [`GROWTH_WINDOW_MS`], and the limits
/// that apply to them. A member that cannot get a read index reports its local state, marked as stale.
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
    let (start_revision, window_ms) = match growth_start(context, &reader, now_ms) {
        Some(mark) => (mark.revision, now_ms.saturating_sub(mark.time_ms)),
        None => (revision, 0),
    };
    let status = status_of(context);
    let walked_prefix = prefix.clone();
    let walk = move || size_tree(&reader, &walked_prefix, start_revision, revision);
    // The walk visits every key below the prefix, so it shares the concurrency limit of store hashes.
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
        is_full: StatusError::Alarm(pb::AlarmType::Nospace).is_in(&status),
        is_stale,
        limits,
    })
}

/// Returns the mark (a revision with the time at which it was applied) from which growth is measured: the one at the
/// start of the window, or else the oldest one within it. Skips marks whose revision is compacted.
fn growth_start(context: &Context, reader: &Reader, now_ms: u64) -> Option<TimeMark> {
    let times = context.handles.view.driver().applied_times();
    let at_window_start = times.at(now_ms.saturating_sub(GROWTH_WINDOW_MS));
    let within_window = times
        .after(0)
        .filter(|mark| mark.time_ms + GROWTH_WINDOW_MS >= now_ms);
    let mut candidates = at_window_start.into_iter().chain(within_window);
    candidates.find(|mark| mark.revision >= reader.compact_revision())
}

/// Returns the tree of the sizes of the keys below `prefix` at the revision `now`, with their growth since the revision `before`.
fn size_tree(reader: &Reader, prefix: &[u8], before: i64, now: i64) -> Node {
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

/// Responds with the versions of a key, newest first. Only a caller with the root role also gets their authors, which
/// are gathered from all members. A member that cannot get a read index responds from its local state, marked as stale.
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
    let insight = observer.insight.clone();
    // The job owns the permit, so the memory stays reserved even if the caller is dropped.
    let list = move || {
        let times = RevisionTimes::new(&marks_of(&view));
        let mut history = versions(&reader, &times, &read.key, &request)?;
        if request.wants_times {
            history.times = times;
            history.users = insight.users.lock().clone();
            // Coarse times may hide the pause between two acts.
            history
                .users
                .forget_until(view.driver().applied_times().coarse_until());
        }
        if let Some((time_ms, client_ms)) = request.moment_ms {
            let times = view.driver().applied_times();
            // With another clock, the time would select the wrong revision.
            let clocks_agree = times.now_ms().abs_diff(client_ms) <= CLOCK_DIFFERENCE_MS_MAX;
            let mark = times.revision_at(time_ms).filter(|_| clocks_agree);
            history.moment = mark.map(|mark| (mark.revision, mark.time_ms));
        }
        Ok((history, permit))
    };
    let (mut history, permit) = context.pool(call).step(list).await?;
    history.is_stale = is_stale;
    let is_root = context
        .authorize(&identity, &Operation::Maintenance)
        .is_ok();
    if is_root && !history.versions.is_empty() {
        let revisions = history.versions.iter().map(|version| version.revision);
        let request = RecordsRequest::Authors(revisions.collect());
        let (records_by_member, _missing) = operator::gather(context, observer, &request).await;
        let mut authors: BTreeMap<_, _> = records_by_member
            .into_iter()
            .flat_map(|(_name, records)| records.authors)
            .collect();
        for version in &mut history.versions {
            version.author = authors.remove(&version.revision);
        }
    }
    let encode = move || Ok(json(&history).with_permit(permit));
    context.pool(call).step(encode).await
}

/// Lists the versions of `key`, newest first, up to [`VERSIONS_BYTES_MAX`] of values. If the request `is_brief`, further
/// versions follow without their values.
fn versions(
    reader: &Reader,
    times: &RevisionTimes,
    key: &Bytes,
    request: &HistoryRequest,
) -> Result<HistoryResponse, Error> {
    let mut history = HistoryResponse {
        compact_revision: reader.compact_revision().max(0),
        has_deletions: true,
        ..HistoryResponse::default()
    };
    let limit = request.limit.min(VERSIONS_MAX);
    loop {
        let up_to = match history.versions.last() {
            Some(oldest) => oldest.revision - 1,
            None if request.before > 0 => request.before - 1,
            None => i64::MAX,
        };
        // Only the first batch has values.
        let omits_values = !history.versions.is_empty();
        let count_max = limit - history.versions.len();
        let (changes, has_more) =
            reader.changes_of_key(key.clone(), up_to, count_max, VERSIONS_BYTES_MAX)?;
        let described = changes
            .into_iter()
            .map(|(revision, record)| version(times, revision, record, omits_values));
        history.versions.extend(described);
        history.has_more = has_more;
        if !has_more || !request.is_brief || history.versions.len() == limit {
            return Ok(history);
        }
    }
}

/// Describes the change of a key at `revision`. `record` is its encoded key-value, or `None` for a deletion.
fn version(
    times: &RevisionTimes,
    revision: i64,
    record: Option<Bytes>,
    omits_value: bool,
) -> Version {
    let kv = record
        .and_then(|record| KeyValue::decode(record).ok())
        .unwrap_or_default();
    let is_deletion = kv.version <= 0;
    Version {
        revision,
        unix_ms: times.of(revision),
        version: kv.version,
        lease: kv.lease,
        value: Binary(if omits_value {
            Vec::new()
        } else {
            kv.value.into()
        }),
        is_omitted: omits_value && !is_deletion,
        author: None,
    }
}

pub(super) fn marks_of(view: &MemberStatus) -> Vec<DatedMark> {
    view.driver().applied_times().dated_after(0).collect()
}

/// Lists what the continuous backup can restore, on the blocking pool. Returns `None` if the member has no such backup.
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

/// Asks all members for their activity, concurrently. The entry of a member that cannot answer has the reason.
/// Without a leader, a health check also reports the data of each member that serves no clients yet.
async fn activities(
    context: &Context,
    observer: &Observer,
    request: ActivityRequest,
) -> Vec<MemberActivity> {
    let members = context.handles.view.members();
    let body = Bytes::from(to_string(&request).unwrap_or_default());
    let seeks_newest_data = matches!(request, ActivityRequest::Health) && !context.has_leader();
    let ask = async |member: &pb::Member| {
        let failed = |error: &str, is_foreign| MemberActivity {
            error: Some(error.to_owned()),
            is_foreign,
            ..MemberActivity::default()
        };
        let id = MemberId(member.id);
        let activity = if id == context.handles.view.member_id() {
            own_activity(context, &observer.insight, request)
        } else {
            let response = observer.link.ask_member(id, ACTIVITY_TOPIC, body.clone());
            let waiting = async {
                match seeks_newest_data {
                    true => observer.link.ask_waiting_member(id).await,
                    false => None,
                }
            };
            let (response, waiting) = tokio::join!(response, waiting);
            let mut activity = match response {
                Ok(json) => serde_json::from_slice(&json)
                    .unwrap_or_else(|_| failed("its response is malformed", false)),
                Err(MemberError::Foreign) => failed("it is etcd", true),
                Err(MemberError::Other(error)) => failed(&error, false),
            };
            activity.waiting = waiting.filter(|_| activity.error.is_some());
            activity
        };
        MemberActivity {
            id: member.id,
            name: member.name.clone(),
            ..activity
        }
    };
    join_all(members.iter().map(ask)).await
}

/// Returns the part of this member's activity that `request` asks for.
pub(super) fn own_activity(
    context: &Context,
    insight: &Insight,
    request: ActivityRequest,
) -> MemberActivity {
    let mut activity = MemberActivity::default();
    let now_ms = (insight.unix_time_ms)();
    match request {
        ActivityRequest::Traffic => activity.traffic = insight.traffic.lock().report(now_ms),
        ActivityRequest::Heat(span) => activity.heat = insight.traffic.lock().heat(now_ms, span),
        ActivityRequest::Slow => activity.slow_calls = insight.slow_calls.report(now_ms),
        ActivityRequest::Health => fill_health(context, insight, &mut activity),
    }
    activity
}

/// Parts of the names of the metrics whose recent increase `doctor` checks.
const COMPARED_METRICS: [&str; 3] = ["fsync", "round_trip", REFUSED_WRITES];

/// Sets the fields that a health check needs: release, flags, status, metrics, reached limits, the latency metrics of one to
/// two minutes ago, the position in the log, and the time of the newest revision.
fn fill_health(context: &Context, insight: &Insight, activity: &mut MemberActivity) {
    activity.release = env!("CARGO_PKG_VERSION").to_owned();
    activity.flags.clone_from(&insight.flags);
    activity.status = Binary(warned_status_of(context).merged().encode_to_vec());
    activity.metrics = select_metrics(&context.registry.render());
    activity.limits = limits::report(context, &[]);
    activity.limits.retain(|row| row.reached.is_some());

    let day = insight.day.lock();
    if day.is_sampled() {
        let lines = day.earlier_metrics().split_inclusive('\n');
        let is_compared = |line: &&str| COMPARED_METRICS.iter().any(|name| line.contains(name));
        // This counter is absent before the first refusal. The zero tells this release from those that do not send it.
        let zero = format!("{REFUSED_WRITES} 0\n");
        activity.earlier_metrics = Some(zero + &String::from_iter(lines.filter(is_compared)));
    }
    drop(day);

    // The index and the revision belong together only if no entry was waiting to be applied.
    let view = &context.handles.view;
    let applied = view.applied();
    let revision = context.reader().current_revision();
    if view.appended() == applied {
        activity.settled = Some((applied, revision));
    }
    activity.newest_unix_ms = marks_of(view).last().map(|dated| dated.mark.time_ms);
}

/// Responds to other members' requests for this member's activity, until the channel closes. A malformed request is
/// dropped without a response.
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
