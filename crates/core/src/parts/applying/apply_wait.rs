//! Requests that wait until all entries are applied that were committed when they arrived.
use std::collections::VecDeque;

use super::Applying;
use crate::parts::context::Context;
use crate::parts::next_step::WaitingRequest;
use crate::parts::raft_node::RaftNode;
use crate::waiters::Caller;
use crate::{Error, SubmitResult, Token};

/// Time limit of requests that wait until committed entries are applied, in milliseconds. Source: etcd v3.7.1 applyTimeout.
const APPLY_TIMEOUT_MS: u64 = 1_000;

/// The waiting requests.
#[derive(Debug, Default)]
pub(super) struct ApplyWaits {
    /// **Invariant:** ordered by `index`, because the commit index never decreases.
    waits: VecDeque<ApplyWait>,
}

#[derive(Debug)]
struct ApplyWait {
    /// Commit index when the request arrived.
    index: u64,
    /// Time until which it waits.
    ends_ms: u64,
    caller: Caller,
    request: WaitingRequest,
}

impl ApplyWaits {
    pub(super) fn len(&self) -> usize {
        self.waits.len()
    }

    /// Adds a request that waits until the entry at `committed` is applied.
    fn add(&mut self, caller: Caller, request: WaitingRequest, committed: u64, now_ms: u64) {
        let last = self.waits.back().map_or(0, |wait| wait.index);
        assert!(committed >= last, "the commit index never decreases");
        self.waits.push_back(ApplyWait {
            index: committed,
            ends_ms: caller.ends_ms.min(now_ms + APPLY_TIMEOUT_MS),
            caller,
            request,
        });
    }

    /// Removes and returns the next request whose entries are applied.
    fn pop_applied(&mut self, applied: u64) -> Option<(Caller, WaitingRequest)> {
        let wait = self.waits.pop_front_if(|wait| wait.index <= applied)?;
        Some((wait.caller, wait.request))
    }

    /// Removes and returns the callers that waited too long.
    fn take_expired(&mut self, now_ms: u64) -> Vec<Token> {
        let mut expired = Vec::new();
        self.waits.retain(|wait| {
            let is_expired = wait.ends_ms <= now_ms;
            if is_expired {
                expired.push(wait.caller.token);
            }
            !is_expired
        });
        expired
    }

    /// Removes a caller that disconnected.
    pub(super) fn cancel(&mut self, token: Token) {
        self.waits.retain(|wait| wait.caller.token != token);
    }

    /// Removes and returns all callers, because the member stops.
    pub(super) fn drain(&mut self) -> Vec<Token> {
        self.waits.drain(..).map(|wait| wait.caller.token).collect()
    }
}

impl Applying {
    /// Queues a request until all entries are applied that are committed now. Rejects the caller if too many requests
    /// wait.
    pub(crate) fn wait_applied(
        &mut self,
        cx: &mut Context,
        node: &RaftNode,
        caller: Caller,
        request: WaitingRequest,
    ) {
        if self.waits.len() >= cx.settings.thresholds.parked {
            return cx.reply(caller.token, SubmitResult::Failed(Error::TooManyRequests));
        }
        let committed = node.committed();
        self.waits.add(caller, request, committed, cx.now_ms);
    }

    /// Removes and returns the next request whose entries are applied.
    pub(crate) fn take_finished_wait(&mut self) -> Option<(Caller, WaitingRequest)> {
        self.waits.pop_applied(self.applied.index)
    }

    /// Fails the requests that have waited too long.
    pub(crate) fn expire_waits(&mut self, cx: &mut Context) {
        for token in self.waits.take_expired(cx.now_ms) {
            cx.reply(token, SubmitResult::Failed(Error::TimeoutWaitApplied));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::MemberId;

    use super::*;

    #[test]
    fn requests_wait_for_their_entries_up_to_their_deadline() {
        let mut waits = ApplyWaits::default();
        let promote = |id| WaitingRequest::Promote(MemberId(id));
        let caller = |token, ends_ms| Caller {
            token: Token(token),
            ends_ms,
        };
        waits.add(caller(1, 5_000), promote(1), 7, 100);
        waits.add(caller(2, 300), promote(2), 8, 100);
        waits.add(caller(3, 5_000), promote(3), 9, 100);
        waits.add(caller(4, 5_000), promote(4), 9, 200);
        assert_eq!(waits.pop_applied(6), None);
        assert_eq!(waits.pop_applied(7), Some((caller(1, 5_000), promote(1))));
        assert_eq!(waits.pop_applied(7), None);
        assert!(waits.take_expired(299).is_empty());
        assert_eq!(waits.take_expired(300), [Token(2)]);
        assert_eq!(waits.take_expired(100 + APPLY_TIMEOUT_MS), [Token(3)]);
        waits.cancel(Token(4));
        assert_eq!(waits.len(), 0);
    }
}
