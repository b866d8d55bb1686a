//! The service `Maintenance`, except for defragmentations and snapshots.
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_auth::Operation;
use quorate_core::{
    ApplyResult, DEFAULT_QUOTA_BYTES, DowngradeAction, Error, Request, Submission, SubmitResult,
};
use quorate_frontend::{Call, Code, Message, Status, UnaryResponse};
use quorate_insight::status_error::{BEHIND, DISK_WARNING, LOST_FILES, NEARLY_FULL_WARNING};
use quorate_proto::{MemberId, etcdserverpb as pb};

use super::context::{Context, decode};
use super::kv::panic_on_unexpected_result;
use crate::alarm_text::alarm_text;
use crate::raft_client::unexpected_result_status;

/// Warning while a value is known to be damaged, also an old one.
const DAMAGE_WARNING: &str =
    "warning: the database has a damaged value; see the member's log for its location and the fix";
/// Free space below which a status has [`DISK_WARNING`].
const DISK_ROOM_BYTES_MIN: u64 = 16 << 20;
/// Interval at which a late transfer of the leadership is checked.
const LEADER_POLL: Duration = Duration::from_millis(100);

/// Handles `Alarm`. All its actions go through the log.
pub(super) fn alarm(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::AlarmRequest = decode(body)?;
    let context = context.clone();
    let call = call.clone();
    Ok(UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::Alarm(&request))?;
        match context
            .raft_client
            .propose(call.origin(), Request::Alarm(request), identity)
            .await?
        {
            ApplyResult::Alarm(alarms) => Ok(context.encode(&pb::AlarmResponse {
                header: Some(context.header_now()),
                alarms,
            })),
            other => panic_on_unexpected_result(&other),
        }
    }))
}

/// Handles `Status`. Extra fields in the request select Quorate's extensions: the status with warnings, or the scrubber's
/// status, optionally after starting a round.
pub(super) fn status(context: &Rc<Context>, call: &Call, body: Bytes) -> UnaryResponse {
    let request: pb::StatusRequest = prost::Message::decode(body).unwrap_or_default();
    let context = context.clone();
    let call = call.clone();
    UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        if let Some(starts_round) = request.scrub {
            context.authorize(&identity, &Operation::Maintenance)?;
            let mut scrub_status = context.handles.view.driver().scrub();
            // Setting this flag requests a round.
            scrub_status.is_busy |= starts_round;
            return Ok(Message::encode(&pb::StatusResponse {
                scrub: Some(scrub_status.clone()),
                ..Default::default()
            }));
        }
        context.authorize(&identity, &Operation::Status)?;
        if request.wants_warnings {
            Ok(context.encode(&warned_status_of(&context)))
        } else {
            Ok(context.encode(&status_of(&context)))
        }
    })
}

/// Returns the member's status, with a warning for each condition that needs an operator's attention.
pub(super) fn warned_status_of(context: &Context) -> pb::StatusResponse {
    let view = &context.handles.view;
    let is_full = view
        .alarms()
        .iter()
        .any(|alarm| alarm.alarm() == pb::AlarmType::Nospace);
    // With a `NOSPACE` alarm the status reports an error already, so the warning would be redundant.
    let is_nearly_full = context.stores().quota.is_nearly_full() && !is_full;
    let is_damaged = context.stores().backend.known_damage().is_some();
    let conditions = [
        (is_nearly_full, NEARLY_FULL_WARNING),
        (view.is_behind(), BEHIND),
        (is_damaged, DAMAGE_WARNING),
        (context.withheld.protects_v2(), super::withheld::V2_WARNING),
        (
            view.driver().disk_room() < DISK_ROOM_BYTES_MIN,
            DISK_WARNING,
        ),
    ];
    let status = status_of(context);
    let mut warnings = Vec::new();
    for (applies, text) in conditions {
        if applies {
            warnings.push(text.to_owned());
        }
    }
    warnings.extend(view.driver().backup_warning());
    let shadow_refusal = context.shadow.as_ref().and_then(|shadow| shadow.refusal());
    warnings.extend(shadow_refusal.map(str::to_owned));
    if let Some(cause) = view.suspension() {
        warnings.push(format!("{LOST_FILES}: {cause}"));
    }
    pb::StatusResponse {
        warnings,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        v2_prefix: context.withheld.v2_prefix(),
        ..status
    }
}

/// Returns etcd's response to `Status`. Its errors name a missing leader and the active alarms.
pub(super) fn status_of(context: &Context) -> pb::StatusResponse {
    let view = &context.handles.view;
    let sizes = context.stores().backend.sizes();
    let leader = view.leader().0;
    let no_leader = (leader == 0).then(|| Status::NO_LEADER.message().to_owned());
    let quota = context.options.quota_bytes;
    pb::StatusResponse {
        header: Some(context.header_now()),
        version: context.options.server_version.clone(),
        db_size: to_i64(sizes.total_bytes),
        leader,
        raft_index: view.committed(),
        raft_term: view.term(),
        raft_applied_index: view.applied(),
        errors: no_leader
            .into_iter()
            .chain(view.alarms().iter().map(alarm_text))
            .collect(),
        db_size_in_use: to_i64(sizes.in_use_bytes),
        is_learner: view.is_learner(),
        storage_version: view.storage_version().to_string(),
        db_size_quota: if quota == 0 {
            DEFAULT_QUOTA_BYTES
        } else {
            quota
        },
        downgrade_info: Some(match view.downgrade_target() {
            None => pb::DowngradeInfo::default(),
            Some(target) => pb::DowngradeInfo {
                enabled: true,
                target_version: target.to_string(),
            },
        }),
        ..Default::default()
    }
}

fn to_i64(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// Handles `Hash`: hashes the whole database on the blocking pool.
pub(super) fn hash(context: &Rc<Context>, call: &Call) -> UnaryResponse {
    let context = context.clone();
    let call = call.clone();
    UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::Maintenance)?;
        let pool = context.pool(&call);
        let reader = context.reader().blocking();
        let started = Instant::now();
        let (hash, revision) = pool.hash_store(move || reader.hash()).await??;
        context.registry.maintenance().record_hash(started);
        Ok(context.encode(&pb::HashResponse {
            header: Some(context.header(revision)),
            hash,
        }))
    })
}

/// Handles `HashKV`: hashes the key-values up to a revision on the blocking pool.
pub(super) fn hash_kv(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::HashKvRequest = decode(body)?;
    let context = context.clone();
    let call = call.clone();
    Ok(UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::Maintenance)?;
        let pool = context.pool(&call);
        let reader = context.reader().blocking();
        // A compaction at the requested revision stores its hash when it ends, so wait for one that is running.
        wait_for_compaction(&context, request.revision).await;
        let started = Instant::now();
        let hash = pool
            .hash_store(move || reader.hash_kv(request.revision))
            .await??;
        context.registry.maintenance().record_hash_kv(started);
        Ok(context.encode(&pb::HashKvResponse {
            header: Some(context.header(hash.revision)),
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.hash_revision,
        }))
    }))
}

/// Waits up to a second for the end of a running compaction at exactly `revision`, since it then stores the requested
/// hash. Returns at once if there is none.
async fn wait_for_compaction(context: &Context, revision: i64) {
    const POLL_INTERVAL: Duration = Duration::from_millis(2);
    const POLLS_MAX: u32 = 500;
    for _ in 0..POLLS_MAX {
        let is_compacting = context.handles.view.is_compacting();
        if !is_compacting || context.reader().compact_revision() != revision {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Handles `MoveLeader`: transfers the leadership to another member.
pub(super) fn move_leader(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::MoveLeaderRequest = decode(body)?;
    let context = context.clone();
    let call = call.clone();
    Ok(UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::Maintenance)?;
        let target = MemberId(request.target_id);
        let submission = |token| Submission::MoveLeader { token, target };
        match context.raft_client.submit(submission).await {
            SubmitResult::LeaderMoved => {}
            // A target that was paused may still campaign. As in etcd, only the client limits the wait for that.
            SubmitResult::Failed(Error::TimeoutLeaderTransfer) => {
                while context.handles.view.leader() != target {
                    tokio::time::sleep(LEADER_POLL).await;
                }
            }
            other => return Err(unexpected_result_status(other)),
        }
        let header = context.header_since_3_8();
        Ok(context.encode(&pb::MoveLeaderResponse { header }))
    }))
}

/// Handles `Downgrade`. The response has the cluster version from before the request.
pub(super) fn downgrade(
    context: &Rc<Context>,
    call: Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    use pb::downgrade_request::DowngradeAction as Wire;
    let request: pb::DowngradeRequest = decode(body)?;
    let context = context.clone();
    Ok(UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::Maintenance)?;
        let action = match Wire::try_from(request.action) {
            Ok(Wire::Validate) => DowngradeAction::Validate,
            Ok(Wire::Enable) => DowngradeAction::Enable,
            Ok(Wire::Cancel) => DowngradeAction::Cancel,
            Err(_) => return Err(Status::new(Code::Unknown, "etcdserver: unknown method")),
        };
        let version_before = context.handles.view.cluster_version();
        let submit = |token| Submission::Downgrade {
            token,
            action,
            version: request.version,
        };
        match context.raft_client.submit(submit).await {
            SubmitResult::Done => Ok(context.encode(&pb::DowngradeResponse {
                header: Some(context.header_now()),
                version: major_minor(&version_before),
            })),
            other => Err(unexpected_result_status(other)),
        }
    }))
}

/// Returns the first two numbers of a version.
fn major_minor(version: &str) -> String {
    version.splitn(3, '.').take(2).collect::<Vec<_>>().join(".")
}
