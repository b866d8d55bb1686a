//! Finds the state of the moment: in the cluster's own history if that reaches, and else in the archive.

use quorate_archive::{Plan, Target};
use quorate_client::{Client, RetryPolicy};
use quorate_proto::etcdserverpb::{RangeResponse, ResponseHeader};

use super::header;
use super::pages::{self, Origin};
use crate::failure::{Failure, Outcome};
use crate::run::backup::moment;
use crate::run::backup::opened::{Location, Opened, temp_dir, understood};
use crate::run::invocation::{Connected, to_failure};
use crate::terminal::print;

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// Returns the revision of the moment, and the store that has it.
pub(super) async fn find<'a>(
    s: &'a Connected,
    prefix: &[u8],
    mut target: Target,
    location: Option<Location>,
) -> Outcome<(i64, Origin<'a>)> {
    let now = header(s, prefix).await?;
    // A named timeline may be another history than the cluster's.
    let is_own = !s.flags.is_given("timeline");
    if is_own
        && let Target::Time(time_ms) = target
        && let Some((revision, applied_ms)) = ask_member(s, time_ms).await
    {
        print(understood(time_ms, revision, applied_ms).as_bytes());
        target = Target::Revision(revision);
    }
    if is_own
        && let Target::Revision(revision) = target
        && has_revision(s, prefix, revision).await?
    {
        return Ok((revision, Origin::Cluster(s)));
    }
    let location = location.ok_or_else(|| needs_archive(target))?;
    let temp = temp_dir(&std::env::temp_dir())?;
    let dir = temp.path().to_owned();
    // The file of the replay needs no name once it is built.
    let build = move |opened: &Opened| {
        let plan = opened.plan(target, Some(now.cluster_id))?;
        if let Target::Time(time_ms) = target {
            check_reached(&plan, time_ms, now)?;
            print(understood(time_ms, plan.revision, plan.time_ms.unwrap_or(time_ms)).as_bytes());
        }
        let (id, cluster_id) = (plan.history.timeline.id, plan.history.timeline.cluster_id);
        print(format!("Reading timeline {id} of cluster {cluster_id:x}\n").as_bytes());
        opened.replay(&plan, &dir)
    };
    let replay = location.read(build).await?;
    Ok((replay.revision(), Origin::Archive(Box::new(replay))))
}

/// Fails if a time lies after the end of the archive, unless the cluster has not changed since.
fn check_reached(plan: &Plan<'_>, time_ms: u64, now: ResponseHeader) -> Outcome {
    let is_live = plan.is_newest && plan.history.timeline.cluster_id == now.cluster_id;
    let (end, current) = (plan.history.end(), now.revision);
    if time_ms > end.time_ms && !(is_live && current == end.revision) {
        let (last, ended) = (end.revision, moment::format(end.time_ms));
        return Err(Failure::error(match is_live && current > last {
            true => format!(
                "that time had one of the revisions {last} to {current}, and the archive does not reach it yet; \
                 try again, or choose one with --to-revision"
            ),
            false => format!(
                "the timeline ends before that time, with revision {last} at {ended}; choose a revision with --to-revision"
            ),
        }));
    }
    Ok(())
}

/// Returns the revision at a time, and the time at which the member has applied it.
async fn ask_member(s: &Connected, time_ms: u64) -> Option<(i64, u64)> {
    let endpoint = s.client.endpoint(s.deadline()).await.ok()?;
    let path = format!("/quorate/revision-at/{time_ms}");
    let response = quorate_client::http_get(&s.settings, endpoint, &path);
    let text = tokio::time::timeout(s.flags.duration("command-timeout"), response)
        .await
        .ok()?
        .ok()?;
    let (revision, applied_ms) = text.trim().split_once(' ')?;
    Some((revision.parse().ok()?, applied_ms.parse().ok()?))
}

/// Returns false if the cluster has compacted a revision.
async fn has_revision(s: &Connected, prefix: &[u8], revision: i64) -> Outcome<bool> {
    // The usual client would log the refusal as a warning.
    let mut settings = s.settings.clone();
    settings.warn = |_| {};
    let client = Client::new(settings).await;
    let client = client.map_err(|error| Failure::error(error.to_string()))?;
    let request = pages::request(prefix, revision, 1);
    let call = client.call("KV/Range", &request, s.deadline(), RetryPolicy::Repeatable);
    match call.await {
        Ok(RangeResponse { .. }) => Ok(true),
        Err(error) if error.is(COMPACTED) => Ok(false),
        Err(error) => Err(to_failure(error)),
    }
}

fn needs_archive(target: Target) -> Failure {
    Failure::error(match target {
        Target::Revision(revision) => {
            format!("revision {revision} is compacted; name the archive with --url")
        }
        _ => {
            "the member does not know the revision at that time: it has started later, or is etcd; \
            name the archive with --url, or use --to-revision"
                .to_owned()
        }
    })
}
