//! Finds the state of the moment: in the cluster's own history if that reaches, and else in the archive.

use jiff::Timestamp;
use quorate_archive::{Plan, Replay, Target};
use quorate_client::{Client, RetryPolicy};
use quorate_insight::selection::Selection;
use quorate_insight::service::{HistoryRequest, HistoryResponse, PATH, Request as _};
use quorate_insight::text::escape;
use quorate_proto::etcdserverpb::{RangeResponse, ResponseHeader};

use super::pages;
use super::pages::{COMPACTED, Origin, Pages};
use super::report::TextOutput;
use crate::cli::invocation::Connected;
use crate::commands::backup::moment;
use crate::commands::backup::opened::{Location, Opened, describe_resolved_time, temp_dir};
use crate::failure::{Failure, Outcome};
use crate::shared::flags::TIMELINE;
use crate::shared::past::header;

/// Returns the selected keys at `target`: from the cluster's history if it is not compacted, or else from the
/// archive at `location`.
pub(super) async fn find<'a>(
    ctx: &'a Connected,
    selection: &Selection,
    mut target: Target,
    location: Option<Box<Location>>,
) -> Outcome<Pages<'a>> {
    let now = header(ctx, selection).await?;
    // With `--timeline`, only the archive is used, because that timeline may be another history than the cluster's.
    let may_use_cluster = !ctx.flags.is_given(&TIMELINE);
    // A time is first resolved to a revision by any member that can do so.
    if may_use_cluster && let Target::Time(time_ms) = target {
        for endpoint in &ctx.settings.endpoints {
            let answer = ask_member(ctx, endpoint, selection, now.cluster_id, time_ms).await;
            if let Some((revision, applied_ms)) = answer {
                let line = describe_resolved_time(time_ms, revision, applied_ms);
                TextOutput::of(&ctx.flags).line(line.trim_end());
                target = Target::Revision(revision);
                break;
            }
        }
    }
    if may_use_cluster
        && let Target::Revision(revision) = target
        && has_revision(ctx, selection, revision).await?
    {
        let origin = Origin::History(location);
        return Ok(Pages::new(ctx, origin, selection, revision));
    }
    let location = location.ok_or_else(|| needs_archive(target))?;
    let (replay, is_of_shadow) = replay(ctx, target, now, *location).await?;
    let revision = replay.revision();
    let origin = Origin::Archive {
        replay,
        is_of_shadow,
    };
    Ok(Pages::new(ctx, origin, selection, revision))
}

/// Replays the archive up to `target`. `now` is a current response header of the cluster.
///
/// The second result is true if the timeline was chosen automatically and was written by a shadow, a live copy of this
/// cluster. Its history may then differ from the cluster's, which the caller must check.
pub(super) async fn replay(
    ctx: &Connected,
    target: Target,
    now: ResponseHeader,
    location: Location,
) -> Outcome<(Box<Replay>, bool)> {
    let text = TextOutput::of(&ctx.flags);
    let temp = temp_dir(&std::env::temp_dir())?;
    let dir = temp.path().to_owned();
    let is_named = ctx.flags.is_given(&TIMELINE);
    // The directory is removed when this function returns. The replay keeps using its open database file.
    let build = move |opened: &Opened| {
        let plan = opened.plan(target, Some(now.cluster_id))?;
        if let Target::Time(time_ms) = target {
            check_reached(opened, &plan, now)?;
            let applied_ms = plan.time_ms.unwrap_or(time_ms);
            text.line(describe_resolved_time(time_ms, plan.revision, applied_ms).trim_end());
        }
        let id = plan.chain.timeline.id;
        let cluster_id = plan.chain.timeline.cluster_id;
        text.line(&format!("Reading timeline {id} of cluster {cluster_id:x}"));
        let is_of_shadow = !is_named && cluster_id != now.cluster_id;
        // A shadow cannot be ahead of the cluster that it copies, unless that cluster was restored to an older state.
        if is_of_shadow && plan.revision > now.revision {
            return Err(other_history());
        }
        Ok((Box::new(opened.replay(&plan, &dir)?), is_of_shadow))
    };
    location.read(build).await
}

pub(super) fn other_history() -> Failure {
    Failure::error(
        "the shadow's timeline has a different lineage than the cluster, which was probably restored; nothing was changed; to use that timeline anyway, select it with --timeline",
    )
}

/// Fails if the target time of `plan` lies after the end of its timeline, unless the cluster has not changed since that
/// end. `now` is a current response header of the cluster.
fn check_reached(opened: &Opened, plan: &Plan<'_>, now: ResponseHeader) -> Outcome {
    // A live timeline is one to which this cluster may still add entries.
    let is_live = plan.is_newest && opened.catalog.is_of(&plan.chain, now.cluster_id);
    let end = plan.chain.end();
    let last = end.revision;
    let current = now.revision;
    let is_up_to_date = is_live && current == last;
    if !plan.is_past_end || is_up_to_date {
        return Ok(());
    }
    if is_live && current > last {
        return Err(Failure::error(format!(
            "the archive has not reached that time yet; retry, or choose one of the revisions {last} to {current} with --to-revision"
        )));
    }
    let ended = moment::format(end.time_ms);
    Err(Failure::error(format!(
        "the timeline ends before that time, with revision {last} at {ended}; choose a revision with --to-revision"
    )))
}

/// Asks the member at `endpoint` which revision was current at `time_ms`. Returns it, with the time in Unix
/// milliseconds at which the member applied it. Returns `None` if the member does not know, fails to respond, or is not
/// in the cluster `cluster_id`.
async fn ask_member(
    ctx: &Connected,
    endpoint: &str,
    selection: &Selection,
    cluster_id: u64,
    time_ms: u64,
) -> Option<(i64, u64)> {
    // A linearizable read first makes the member catch up. Otherwise a partitioned member would name its own last
    // revision.
    let mut settings = ctx.settings.clone();
    settings.endpoints = vec![endpoint.to_owned()];
    let client = Client::new(settings).await.ok()?;
    let request = pages::request(selection, 0, 1);
    let call = client.call(
        "KV/Range",
        &request,
        ctx.deadline(),
        RetryPolicy::Repeatable,
    );
    let read: RangeResponse = call.await.ok()?;
    if read.header?.cluster_id != cluster_id {
        return None;
    }
    let now_ms = Timestamp::now().as_millisecond().unsigned_abs();
    let request = HistoryRequest {
        key: escape(&request.key),
        moment_ms: Some((time_ms, now_ms)),
        ..HistoryRequest::default()
    };
    let request = serde_json::to_string(&request).ok()?;
    let path = format!("{PATH}{}", HistoryRequest::METHOD);
    let call = client.call(&path, &request, ctx.deadline(), RetryPolicy::Repeatable);
    let json: String = call.await.ok()?;
    let response: HistoryResponse = serde_json::from_str(&json).ok()?;
    response.moment.filter(|(revision, _)| *revision > 0)
}

/// Returns false if the cluster has compacted a revision.
async fn has_revision(ctx: &Connected, selection: &Selection, revision: i64) -> Outcome<bool> {
    match pages::range(ctx, &pages::request(selection, revision, 1)).await {
        Ok(_) => Ok(true),
        Err(error) if error.is(COMPACTED) => Ok(false),
        Err(error) => Err(Failure::from(error)),
    }
}

fn needs_archive(target: Target) -> Failure {
    Failure::error(match target {
        Target::Revision(revision) => format!(
            "revision {revision} is compacted; specify a backup with --url or --from-snapshot"
        ),
        _ => "no endpoint knows the revision at that time (the member has restarted or was catching up then, its clock differs from this machine's, or it runs etcd); specify a revision with --to-revision, or an archive with --url"
            .to_owned(),
    })
}
