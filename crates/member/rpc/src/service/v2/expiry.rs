//! Removal of the nodes whose time is over.
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{ApplyResult, Author, Request};
use quorate_frontend::connection_info::CallOrigin;
use quorate_v2::{Error, ExpiryQueue, KeyPath, Tree};

use super::{Api, cluster_error};

/// Interval at which due nodes are removed. etcd's is twice as long.
const INTERVAL: Duration = Duration::from_millis(250);

/// Maximum number of removals that are on their way.
const BATCH_NODES_MAX: usize = 256;

/// Time after which a removal that has failed is repeated.
const RETRY_DELAY_NS: i64 = 2_000_000_000;

/// Minimum time between two warnings about such removals.
const WARNING_INTERVAL_MS: u64 = 60_000;

/// Removes expired v2 nodes until the member stops. The queue is rebuilt whenever this member gains or loses the
/// leadership.
pub(super) async fn run(api: Rc<Api>) {
    let view = &api.context.handles.view;
    let mut queue = ExpiryQueue::new(false);
    let mut has_failed = false;
    let mut next_warning_ms = 0;
    while api.context.is_serving() {
        let is_leader = view.leader() == view.member_id();
        if queue.is_leader() != is_leader {
            queue = ExpiryQueue::new(is_leader);
        }
        let result = step(&api, &mut queue, &mut next_warning_ms).await;
        // Only the first of several failures in a row is logged.
        if !has_failed && let Err(Error::Store(error)) = &result {
            tracing::warn!(%error, "cannot remove expired v2 keys");
        }
        has_failed = result.is_err();
        let has_more = matches!(result, Ok(true));
        if has_more {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// Updates the expiry queue from the store, or, once it is up to date and there is a leader, removes a batch of expired
/// nodes. Returns true if there is more to do at once.
///
/// A removal whose proposal fails is postponed. That is logged unless it is before `next_warning_ms`, which is then
/// advanced.
async fn step(
    api: &Api,
    queue: &mut ExpiryQueue,
    next_warning_ms: &mut u64,
) -> Result<bool, Error> {
    let context = &api.context;
    let now_ns = api.now_ns();
    let is_queue_behind = advance(api, now_ns, queue).await?;
    if is_queue_behind {
        return Ok(true);
    }
    if context.handles.view.leader().0 == 0 {
        return Ok(false);
    }
    let due: Vec<KeyPath> = queue.due(now_ns).take(BATCH_NODES_MAX).cloned().collect();
    let mut removals = Vec::new();
    for path in &due {
        let due_path = path.clone();
        let plan_expiry = move |tree: &Tree<'_>| tree.plan_expiry(now_ns, &due_path);
        let Some((mut txn, plan)) = api.read(CallOrigin::UNKNOWN, plan_expiry).await? else {
            // The `ttl` key is gone or was renewed. A renewal adds the node to the queue again.
            queue.remove(path);
            continue;
        };
        // Without a plan, the transaction removes no node, only a leftover `ttl` key.
        if let Some(plan) = &plan {
            api.fit_to_quota(plan, &mut txn);
        }
        let author = Author {
            method: "v2 expiry",
            ..Author::default()
        };
        let proposal = context.raft_client.propose_by(
            Some(author),
            CallOrigin::UNKNOWN,
            Request::Txn(txn),
            context.auth().root_identity(),
        );
        removals.push(async move {
            let result = proposal.await;
            let has_succeeded = matches!(&result, Ok(ApplyResult::Txn(result)) if result.succeeded);
            if has_succeeded && plan.is_some() {
                api.shared.stats.count_expiry();
            }
            (path, result.map(|_| has_succeeded))
        });
    }
    let mut has_progress = false;
    for (path, result) in join_all(removals).await {
        match result {
            Ok(has_succeeded) => has_progress |= has_succeeded,
            Err(status) => {
                queue.postpone(path, api.now_ns().saturating_add(RETRY_DELAY_NS));
                if context.now_ms() >= *next_warning_ms {
                    *next_warning_ms = context.now_ms() + WARNING_INTERVAL_MS;
                    let error = status.message();
                    tracing::warn!(key = ?path, error, "cannot remove an expired v2 key; will retry");
                }
            }
        }
    }
    // A full batch suggests that more nodes are due. Without any progress, pause instead of retrying at once.
    Ok(has_progress && due.len() == BATCH_NODES_MAX)
}

/// Updates the queue by one step, on the blocking pool if that needs the file. Returns true if it is not up to date yet.
async fn advance(api: &Api, now_ns: i64, queue: &mut ExpiryQueue) -> Result<bool, Error> {
    let mut result = queue.advance(now_ns, &api.shared.layout, &api.context.reader());
    if matches!(&result, Err(Error::Store(error)) if error.would_block()) {
        let shared = api.shared.clone();
        let reader = api.context.reader().blocking();
        // The queue moves to the file thread and back. An empty one stands in for it meanwhile.
        let mut moved_queue = std::mem::replace(queue, ExpiryQueue::new(false));
        let step = move || {
            let result = moved_queue.advance(now_ns, &shared.layout, &reader);
            (result, moved_queue)
        };
        let job = api.context.file_reads.run(CallOrigin::UNKNOWN, step);
        (result, *queue) = job.await.map_err(cluster_error)?;
    }
    result
}
