//! Turns large deletions into events, away from the raft loop. It reads all revisions, so it works on a shadow too.
use std::sync::Arc;
use std::time::Duration;

use quorate_core::MemberStatus;
use quorate_insight::deletions::{Deletion, Follower, Moment, PAUSE_MS_MAX};
use quorate_insight::events::of_deletion;
use quorate_insight::service::Author;
use tokio::time::{sleep, timeout};

use super::SharedInsight;
use crate::peers::ClusterClient;

/// Shortest time between two rounds, so that steady deletions are read in batches.
const PAUSE: Duration = Duration::from_millis(100);

/// Reads the new revisions in each `period`, and at once after a request of this member has deleted a key.
pub(crate) async fn record(cluster: ClusterClient, insight: SharedInsight, period: Duration) {
    // The entries up to the first mark are from before this start.
    let first_revision = loop {
        if let Some(mark) = cluster.view.applied_times().after(0).next() {
            break mark.revision;
        }
        sleep(PAUSE).await;
    };
    let mut follower = Follower::new(&cluster.live.reader(), first_revision);
    let mut has_unsaved_growth = false;
    loop {
        let is_woken = timeout(period, insight.deleted.notified()).await.is_ok();
        let mut has_grown = false;
        let mut has_more = !follower.is_current(&cluster.live.reader());
        while has_more {
            let reader = cluster.live.reader().blocking();
            let view = Arc::clone(&cluster.view);
            let step = move || {
                let found = follower.step(&reader, &|revision| moment_of(&view, revision));
                (follower, found)
            };
            let Ok((returned, found)) = cluster.pool.run(step).await else {
                return;
            };
            follower = returned;
            // The scrub and the reads of clients report a damaged database.
            for deletion in found.unwrap_or_default() {
                has_grown |= record_one(&cluster, &insight, &deletion);
            }
            has_more = follower.has_more();
        }
        // An event that still grows is not written again and again.
        if has_unsaved_growth && !has_grown {
            insight.recorder.save_soon();
        }
        has_unsaved_growth = has_grown;
        if is_woken {
            sleep(PAUSE).await;
        }
    }
}

/// Adds the event of a large deletion, or replaces the one that it has already. Returns true in the second case.
fn record_one(cluster: &ClusterClient, insight: &SharedInsight, deletion: &Deletion) -> bool {
    let statistics = &insight.statistics;
    let first_revision = deletion.first_revision;
    let id = format!(
        "{:x} deletion {first_revision}",
        cluster.view.cluster_id().0
    );
    let is_large = deletion.is_large(cluster.live.reader().keys_total());
    let mut event = of_deletion(deletion, (statistics.unix_time_ms)());
    event.id = id;
    let mut events = statistics.events.lock();
    if let Some(known) = events.find(&event.id) {
        known.extend_to(event);
        return true;
    }
    if !is_large {
        return false;
    }
    if let Some(extent) = &mut event.deletion {
        let author = statistics
            .authors
            .lock()
            .of(first_revision)
            .map(Author::from);
        extent.author = author
            .and_then(|author| author.client())
            .unwrap_or_default();
    }
    let deletion = event.text.clone();
    events.add(event);
    drop(events);
    insight.recorder.save_soon();
    tracing::warn!(
        deletion,
        "a large deletion has begun; `quoratectl events` shows how to undo it"
    );
    false
}

/// Returns the time of a revision. A member that has applied it much later cannot tell which deletions belong together.
fn moment_of(view: &MemberStatus, revision: i64) -> Moment {
    let times = view.applied_times();
    let Some(dated) = times.of_revision(revision) else {
        return Moment::At(times.now_ms());
    };
    drop(times);
    let time_ms = dated.mark.time_ms;
    if !dated.may_precede(time_ms.saturating_sub(PAUSE_MS_MAX)) {
        Moment::At(time_ms)
    } else if view.members().len() > 1 {
        Moment::Missed
    } else {
        Moment::Unknown
    }
}
