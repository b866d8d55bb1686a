//! Limits by prefix. Each write of keys passes here before it is proposed.
use std::time::Duration;

use quorate_auth::{Identity, Stage};
use quorate_core::Request;
use quorate_frontend::{Code, Status};
use quorate_insight::limits::{GUARD_RULE, Limited};
use quorate_insight::space::Node;
use quorate_limits::{Denial, Limiter, Stores, Ticket};

use super::context::Context;

/// Interval at which a write asks again while the guard decides, and the most times that it does.
const GUARD_POLL: Duration = Duration::from_millis(2);
const GUARD_POLLS_MAX: u32 = 500;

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

/// Decides about a write. Returns `None` if it `may_wait` for the guard, and must. The ticket must be kept until the write has its result.
pub(super) fn try_admit(
    context: &Context,
    request: &Request,
    identity: &Identity,
    may_wait: bool,
) -> Option<Result<Ticket, Status>> {
    let Some(limiter) = active(context) else {
        return Some(Ok(Ticket::default()));
    };
    let auth = context.auth();
    let is_permitted = || {
        !auth.is_enabled()
            || auth
                .authorize(identity, Stage::Apply, &request.operation(), |_| Vec::new())
                .is_ok()
    };
    match with_stores(context, |stores| {
        limiter.admit(context.now_ms(), stores, request, may_wait, is_permitted)
    }) {
        Ok(ticket) => Some(Ok(ticket)),
        Err(Denial::Refused(text)) => Some(Err(Status::new(Code::ResourceExhausted, text))),
        Err(Denial::Undecided) => None,
    }
}

/// Does the same, and waits for the guard.
pub(super) async fn admit(
    context: &Context,
    request: &Request,
    identity: &Identity,
) -> Result<Ticket, Status> {
    let mut polls = 0;
    loop {
        if let Some(decided) = try_admit(context, request, identity, polls < GUARD_POLLS_MAX) {
            return decided;
        }
        polls += 1;
        tokio::time::sleep(GUARD_POLL).await;
    }
}

/// Returns the prefixes with limits that overlap a prefix, the fullest first.
pub(super) fn report(context: &Context, prefix: &[u8]) -> Vec<Limited> {
    let report = |limiter: &Limiter| {
        with_stores(context, |stores| {
            limiter.report(context.now_ms(), stores, prefix)
        })
    };
    context
        .limiter
        .as_ref()
        .map_or_else(Vec::new, |limiter| report(limiter))
}

/// Does the same for a prefix with its sizes. For all keys, it includes the prefixes that the guard would name.
pub(super) fn report_with_prediction(
    context: &Context,
    prefix: &[u8],
    sizes: &Node,
) -> Vec<Limited> {
    let mut rows = report(context, prefix);
    if let Some(limiter) = context.limiter.as_ref().filter(|_| prefix.is_empty()) {
        rows.retain(|row| row.rule != GUARD_RULE);
        rows.extend(with_stores(context, |stores| {
            limiter.predict(stores, sizes)
        }));
        rows.sort_by_key(|row| row.reached.is_none());
    }
    rows
}
