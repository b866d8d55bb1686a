//! Limits by prefix. Each write of keys passes here before it is proposed.
use std::time::Duration;

use quorate_auth::{Identity, Stage};
use quorate_core::Request;
use quorate_frontend::{Code, Status};
use quorate_insight::limits::{GUARD_RULE, Limited};
use quorate_insight::space::Node;
use quorate_limits::{Denial, Limiter, Stores, Ticket};

use super::context::Context;

/// Interval at which a write that waits asks again.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Most times that a write asks again while the quota guard decides or the usage is counted anew.
const UNDECIDED_POLLS_MAX: u32 = 500;

/// Runs `work` with the stores that the context has cached, which saves a lock.
fn with_stores<T>(context: &Context, work: impl FnOnce(Stores<'_>) -> T) -> T {
    let generation = context.handles.live.generation();
    work(Stores {
        generation,
        handles: &context.stores(),
    })
}

/// Returns the limiter if it may refuse writes.
pub(super) fn active(context: &Context) -> Option<&Limiter> {
    Some(&**context.limiter.as_ref()?).filter(|limiter| limiter.is_active())
}

/// Checks a write as [`admit`] does. Returns `None` if it would have to wait.
pub(super) fn try_admit(
    context: &Context,
    request: &Request,
    identity: &Identity,
) -> Option<Result<Ticket, Status>> {
    if lacks_missed_entries(context, context.handles.view.leader_committed()) {
        return None;
    }
    decide(context, request, identity, true)
}

/// Returns `None` if the quota guard, which keeps one prefix from filling the whole quota, has not decided yet, or if the usage is being
/// counted anew. That happens only with `may_wait`.
fn decide(
    context: &Context,
    request: &Request,
    identity: &Identity,
    may_wait: bool,
) -> Option<Result<Ticket, Status>> {
    let Some(limiter) = active(context) else {
        return Some(Ok(Ticket::default()));
    };
    let auth = context.auth();
    // The limiter admits a caller without permission, who must learn nothing about the limits. The write fails when
    // applied.
    let is_permitted = || {
        !auth.is_enabled()
            || auth
                .authorize(identity, Stage::Apply, &request.operation(), |_| Vec::new())
                .is_ok()
    };
    let decision = with_stores(context, |stores| {
        limiter.admit(context.now_ms(), stores, request, may_wait, is_permitted)
    });
    match decision {
        Ok(ticket) => Some(Ok(ticket)),
        Err(Denial::Refused(text)) => Some(Err(Status::new(Code::ResourceExhausted, text))),
        Err(Denial::Undecided) => None,
    }
}

/// Checks a write against the limits of its prefixes. The ticket must be kept until the write has its result.
///
/// Waits until a replaying member has applied the entries that are committed now, and a limited time for the quota guard to decide.
pub(super) async fn admit(
    context: &Context,
    request: &Request,
    identity: &Identity,
) -> Result<Ticket, Status> {
    // A member that always lags never reaches the newest commit index.
    let committed = context.handles.view.leader_committed();
    let ends_ms = context.now_ms() + context.request_timeout_ms();
    while lacks_missed_entries(context, committed) {
        if context.now_ms() >= ends_ms {
            return Err(Status::TIMEOUT);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let mut polls = 0;
    loop {
        if let Some(decided) = decide(context, request, identity, polls < UNDECIDED_POLLS_MAX) {
            return decided;
        }
        polls += 1;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns true if limits would judge replayed history from before the entry `committed`.
fn lacks_missed_entries(context: &Context, committed: u64) -> bool {
    let view = &context.handles.view;
    active(context).is_some() && view.is_replaying() && view.applied() < committed
}

/// Returns the prefixes with limits that overlap a prefix, the fullest first.
pub(super) fn report(context: &Context, prefix: &[u8]) -> Vec<Limited> {
    let Some(limiter) = &context.limiter else {
        return Vec::new();
    };
    with_stores(context, |stores| {
        limiter.report(context.now_ms(), stores, prefix)
    })
}

/// Returns the rows of [`report`]. For the empty prefix, `sizes` is the size tree of all keys, and the rows of the
/// quota guard are replaced by the prefixes that it would block at these sizes.
pub(super) fn report_with_prediction(
    context: &Context,
    prefix: &[u8],
    sizes: &Node,
) -> Vec<Limited> {
    let mut rows = report(context, prefix);
    if let Some(limiter) = &context.limiter
        && prefix.is_empty()
    {
        rows.retain(|row| row.rule != GUARD_RULE);
        let predicted = with_stores(context, |stores| limiter.predict(stores, sizes));
        rows.extend(predicted);
        // Reached limits come first.
        rows.sort_by_key(|row| row.reached.is_none());
    }
    rows
}
