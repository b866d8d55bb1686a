//! Turns large deletions and changes into events, away from the raft loop. It reads all revisions, so it works on a shadow too.
use std::sync::Arc;
use std::time::Duration;

use quorate_core::MemberStatus;
use quorate_insight::Insight;
use quorate_insight::acts::{Act, Follower, Kind, Moment, REACTION_MS_MAX};
use quorate_insight::events::of_act;
use quorate_insight::service::Author;
use quorate_mvcc::Reader;
use quorate_proto::etcdserverpb::RangeRequest;
use tokio::time::{sleep, timeout};

use super::SharedInsight;
use crate::peers::ClusterClient;

/// Shortest time between two rounds, so that steady deletions are read in batches.
const PAUSE: Duration = Duration::from_millis(100);

/// Reads the new revisions in each `period`, and at once after a request of this member has deleted a key.
pub(crate) async fn record(cluster: ClusterClient, insight: SharedInsight, period: Duration) {
    // The entries up to the first mark are from before this start.
    let first_revision = loop {
        if let Some(mark) = cluster.view.driver().applied_times().after(0).next() {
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
            let statistics = Arc::clone(&insight.statistics);
            let step = move || {
                let moment_of = |revision| moment_of(&view, &statistics, revision);
                // The scrub and the reads of clients report a damaged database.
                let acts = follower.step(&reader, &moment_of).unwrap_or_default();
                let with_size = |act| (is_large(&reader, &act), act);
                (follower, Vec::from_iter(acts.into_iter().map(with_size)))
            };
            let Ok((returned, found)) = cluster.pool.run(step).await else {
                return;
            };
            follower = returned;
            for (is_large, act) in found {
                has_grown |= record_one(&cluster, &insight, &act, is_large);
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

/// Returns true if an act deserves an event. A deletion is measured against all keys, and a change against those with its prefix.
fn is_large(reader: &Reader, act: &Act) -> bool {
    if act.kind == Kind::Deletion || !act.is_large(0) {
        return act.is_large(reader.keys_total());
    }
    let (key, range_end) = act.selection.range();
    let request = RangeRequest {
        key,
        range_end,
        count_only: true,
        ..RangeRequest::default()
    };
    let count = reader.range(&request).map_or(0, |found| found.count);
    let spared = count.unsigned_abs().saturating_sub(act.keys);
    act.is_large(usize::try_from(spared).unwrap_or(usize::MAX))
}

/// Adds the event of a large act, or replaces the one that it has already. Returns true in the second case.
fn record_one(cluster: &ClusterClient, insight: &SharedInsight, act: &Act, is_large: bool) -> bool {
    let statistics = &insight.statistics;
    let first_revision = act.first_revision;
    let mut event = of_act(act, (statistics.unix_time_ms)());
    let cluster_id = cluster.view.cluster_id().0;
    event.id = format!("{cluster_id:x} {} {first_revision}", event.kind);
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
    if act.kind == Kind::Deletion {
        tracing::warn!(
            deletion,
            "a large deletion has begun; `quoratectl events` shows how to undo it"
        );
    }
    false
}

/// Returns the time and the user of a revision. A member that has applied it much later cannot tell which changes belong together.
fn moment_of(view: &MemberStatus, statistics: &Insight, revision: i64) -> Moment {
    let users = statistics.users.lock();
    if revision > users.recorded_until {
        return Moment::Pending;
    }
    let user = users.of(revision);
    drop(users);
    let times = view.driver().applied_times();
    let Some(dated) = times.of_revision(revision) else {
        return Moment::At(times.now_ms(), user);
    };
    drop(times);
    let time_ms = dated.mark.time_ms;
    if !dated.may_precede(time_ms.saturating_sub(REACTION_MS_MAX)) {
        Moment::At(time_ms, user)
    } else if view.members().len() > 1 {
        Moment::Missed
    } else {
        Moment::Unknown
    }
}
