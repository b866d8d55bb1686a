//! The command `rollback`: puts the keys with a prefix of a live cluster back to an earlier moment.

mod changes;
mod pages;
mod write;

use quorate_archive::{Replay, Target};
use quorate_proto::etcdserverpb::ResponseHeader;

use self::changes::Changes;
use self::pages::{Origin, Pages};
use super::Invocation;
use super::backup::opened::{Location, Opened, temp_dir, understood, until_signal};
use super::backup::{confirm, moment};
use super::invocation::{Connected, to_failure};
use crate::failure::{Failure, Outcome};
use crate::terminal::{escape_name, print, print_error};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

pub(super) async fn rollback(invocation: Invocation) -> Outcome {
    let [prefix] = &invocation.args.clone()[..] else {
        return Err(Failure::bad_args(
            "rollback needs one prefix; '' means all keys",
        ));
    };
    let target = match moment::target(&invocation.flags)? {
        Target::Latest => {
            return Err(Failure::bad_args(
                "rollback needs --to-revision or --to-time",
            ));
        }
        target => target,
    };
    let location = Location::of(&invocation.flags)?;
    let s = invocation.connect().await?;
    until_signal(run(&s, prefix, target, location)).await
}

async fn run(s: &Connected, prefix: &[u8], target: Target, location: Option<Location>) -> Outcome {
    let (revision, origin) = find_old_state(s, prefix, target, location).await?;
    let place = match origin {
        Origin::Cluster(_) => "the history of the cluster",
        Origin::Archive(_) => "the archive",
    };
    print(format!("Back to revision {revision}, from {place}:\n").as_bytes());
    let current = header(s, prefix).await?.revision;
    let (old, now) = (
        Pages::new(origin, prefix, revision),
        Pages::new(Origin::Cluster(s), prefix, current),
    );
    let changes = Changes::between(s, old, now, s.flags.bool("dry-run")).await?;
    let counts = changes.counts;
    let (created, changed, deleted) = (counts.created, counts.changed, counts.deleted);
    print(format!("{created} to create, {changed} to change, {deleted} to delete\n").as_bytes());
    if counts.skipped > 0 {
        print(
            format!(
                "{} skipped, because their leases have ended\n",
                counts.skipped
            )
            .as_bytes(),
        );
    }
    if counts.total() == 0 || s.flags.bool("dry-run") {
        return Ok(());
    }
    confirm(&s.flags, "Write these changes?").await?;
    // This comes first, so that it is known after an interruption too.
    print(format!("To undo this: {}\n", command(prefix, current)).as_bytes());
    let left = write::write_all(s, changes).await.inspect_err(|_| {
        print_error(&format!(
            "The rollback is incomplete. To finish it: {}",
            command(prefix, revision)
        ));
    })?;
    let written = counts.total() - left.changed_meanwhile - left.lease_ended;
    print(format!("Keys rolled back: {written}\n").as_bytes());
    match left.changed_meanwhile {
        0 => Ok(()),
        count => Err(Failure::error(format!(
            "keys that were changed meanwhile, and left as they are: {count}; repeat the command to roll them back too"
        ))),
    }
}

/// Returns the revision of the moment, and the store that has it.
async fn find_old_state<'a>(
    s: &'a Connected,
    prefix: &[u8],
    target: Target,
    location: Option<Location>,
) -> Outcome<(i64, Origin<'a>)> {
    let now = header(s, prefix).await?;
    let cluster_id = now.cluster_id;
    // A named timeline may be another history than the cluster's.
    let is_own = !s.flags.is_given("timeline");
    let revision = match target {
        Target::Revision(revision) => Some(revision),
        Target::Time(time_ms) if is_own => {
            revision_at(s, time_ms, location.clone(), (cluster_id, now.revision)).await?
        }
        _ => None,
    };
    if let Some(revision) = revision.filter(|_| is_own) {
        match pages::range(s, &pages::request(prefix, revision, 1)).await {
            Ok(_) => return Ok((revision, Origin::Cluster(s))),
            Err(error) if error.is(COMPACTED) => {}
            Err(error) => return Err(to_failure(error)),
        }
    }
    let location = location.ok_or_else(|| {
        Failure::error(match revision {
            Some(revision) => format!("revision {revision} is compacted; name the archive with --url"),
            None => "the member does not know the revision at that time: it has started later, or is etcd; \
                name the archive with --url, or use --to-revision".to_owned(),
        })
    })?;
    let replay = replay(
        location,
        revision.map_or(target, Target::Revision),
        cluster_id,
    )
    .await?;
    Ok((replay.revision(), Origin::Archive(Box::new(replay))))
}

/// Turns a time into a revision of the cluster, by the member or else by the archive. Returns `None` if neither can.
async fn revision_at(
    s: &Connected,
    time_ms: u64,
    location: Option<Location>,
    (cluster_id, current): (u64, i64),
) -> Outcome<Option<i64>> {
    let found = match (ask_member(s, time_ms).await, location) {
        (None, Some(location)) => {
            let find = move |opened: &Opened| {
                if !opened.has(Target::Time(time_ms), cluster_id) {
                    return Ok(None);
                }
                let plan = opened.plan(Target::Time(time_ms), Some(cluster_id))?;
                let is_live = plan.is_newest && plan.history.timeline.cluster_id == cluster_id;
                let end = plan.history.end();
                if is_live && time_ms > end.time_ms && current > end.revision {
                    return Err(Failure::error(format!(
                        "that time had one of the revisions {} to {current}, and the archive does not reach it yet; \
                         try again, or choose one with --to-revision",
                        end.revision
                    )));
                }
                Ok(plan
                    .time_ms
                    .filter(|_| is_live)
                    .map(|applied_ms| (plan.revision, applied_ms)))
            };
            location.read(find).await?
        }
        (found, _) => found,
    };
    Ok(found.map(|(revision, applied_ms)| {
        print(understood(time_ms, revision, applied_ms).as_bytes());
        revision
    }))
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

/// Builds the state of a moment from the archive. Its file has no name any more when this returns.
async fn replay(location: Location, target: Target, cluster_id: u64) -> Outcome<Replay> {
    let temp = temp_dir(&std::env::temp_dir())?;
    let dir = temp.path().to_owned();
    let build = move |opened: &Opened| {
        // After a restore the moment may lie in the history of a cluster with another id.
        let has_own = opened.has(target, cluster_id);
        let plan = opened.plan(target, has_own.then_some(cluster_id))?;
        if let (Target::Time(time_ms), Some(applied_ms)) = (target, plan.time_ms) {
            print(understood(time_ms, plan.revision, applied_ms).as_bytes());
        }
        let timeline = plan.history.timeline;
        print(
            format!(
                "Reading timeline {} of cluster {:x}\n",
                timeline.id, timeline.cluster_id
            )
            .as_bytes(),
        );
        opened.replay(&plan, &dir)
    };
    location.read(build).await
}

async fn header(s: &Connected, prefix: &[u8]) -> Outcome<ResponseHeader> {
    let response = pages::range(s, &pages::request(prefix, 0, 1)).await;
    Ok(response.map_err(to_failure)?.header.unwrap_or_default())
}

/// Returns the command that puts the prefix back to a revision, quoted for a shell.
fn command(prefix: &[u8], revision: i64) -> String {
    let prefix = String::from_utf8_lossy(&escape_name(prefix)).replace('\'', r"'\''");
    format!("quoratectl rollback '{prefix}' --to-revision {revision}")
}
