//! The service `Maintenance`, except for defragmentations and snapshots.
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_auth::Operation;
use quorate_core::{
    ApplyResult, DEFAULT_QUOTA_BYTES, DowngradeAction, Request, Submission, SubmitResult,
};
use quorate_frontend::{Call, Code, Message, Status, UnaryResponse};
use quorate_insight::status_error::{BEHIND, DISK_WARNING, LOST_FILES, NEARLY_FULL_WARNING};
use quorate_proto::scrub::{ScrubRequest, ScrubResponse};
use quorate_proto::warnings::{WarnedStatus, WarningsRequest};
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

pub(super) fn status(context: &Rc<Context>, call: &Call, body: Bytes) -> UnaryResponse {
    let WarningsRequest { wants_warnings } =
        prost::Message::decode(body.clone()).unwrap_or_default();
    let scrub: ScrubRequest = prost::Message::decode(body).unwrap_or_default();
    let context = context.clone();
    let call = call.clone();
    UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        let Some(begins) = scrub.begins else {
            context.authorize(&identity, &Operation::Status)?;
            return Ok(match wants_warnings {
                true => context.encode(&warned_status_of(&context)),
                false => context.encode(&status_of(&context)),
            });
        };
        context.authorize(&identity, &Operation::Maintenance)?;
        let mut status = context.handles.view.scrub();
        status.is_busy |= begins;
        let status = Some(status.clone());
        Ok(Message::encode(&ScrubResponse { status }))
    })
}

pub(super) fn warned_status_of(context: &Context) -> WarnedStatus {
    let view = &context.handles.view;
    let is_full = view
        .alarms()
        .iter()
        .any(|alarm| alarm.alarm() == pb::AlarmType::Nospace);
    let is_nearly_full = context.stores().quota.is_nearly_full() && !is_full;
    let is_damaged = context.stores().backend.known_damage().is_some();
    let conditions = [
        (is_nearly_full, NEARLY_FULL_WARNING),
        (view.is_behind(), BEHIND),
        (is_damaged, DAMAGE_WARNING),
        (view.disk_room() < DISK_ROOM_BYTES_MIN, DISK_WARNING),
    ];
    let found = conditions
        .into_iter()
        .filter_map(|(is_found, text)| is_found.then_some(text));
    WarnedStatus {
        status: status_of(context),
        warnings: found
            .map(str::to_owned)
            .chain(view.backup_warning())
            .chain(
                view.suspension()
                    .map(|cause| format!("{LOST_FILES}: {cause}")),
            )
            .collect(),
    }
}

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
    }
}

fn to_i64(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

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
        match context
            .raft_client
            .submit(|token| Submission::MoveLeader { token, target })
            .await
        {
            SubmitResult::LeaderMoved => {
                let header = context.header_since_3_8();
                Ok(context.encode(&pb::MoveLeaderResponse { header }))
            }
            other => Err(unexpected_result_status(other)),
        }
    }))
}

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
        let before = context.handles.view.cluster_version();
        let submit = |token| Submission::Downgrade {
            token,
            action,
            version: request.version,
        };
        match context.raft_client.submit(submit).await {
            SubmitResult::Done => Ok(context.encode(&pb::DowngradeResponse {
                header: Some(context.header_now()),
                version: major_minor(&before),
            })),
            other => Err(unexpected_result_status(other)),
        }
    }))
}

/// Returns the first two numbers of a version.
fn major_minor(version: &str) -> String {
    version.splitn(3, '.').take(2).collect::<Vec<_>>().join(".")
}
