//! Waiters for the results of proposals, and their deadlines.
//!
//! This table maps the id in a log entry to the [`Token`] of its submission. It alone decides the result of a proposal and
//! its timeout. It holds no wakers or channels, because a member must also run without tasks, as in the simulator. So a
//! driver maps each token to its waiting task, on that task's thread, and the raft loop takes no lock per request.
use std::collections::VecDeque;

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use quorate_proto::{LeaseId, MemberId};

use crate::{DowngradeAction, Request, Token};

/// A caller that waits for a result, and its deadline, in milliseconds of the member's clock. The deadline covers all
/// steps of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) token: Token,
    pub(crate) ends_ms: u64,
}

/// Waiter for a proposal of this member: the work to do when its entry has been applied.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A caller waits. The decoded request is kept, so that it need not be decoded again.
    Client {
        /// The caller.
        caller: Caller,
        /// The request; `None` if it takes much more memory decoded than encoded.
        request: Option<Request>,
        /// Data of the entry, which tells it from a request of another member with the same id.
        data: Bytes,
        /// The only term in which the entry can enter the log, if that is known.
        bound_term: Option<u64>,
    },
    /// A caller waits for a member change.
    Change {
        /// The caller.
        token: Token,
        /// Id of the changed member.
        id: MemberId,
        /// Data of the entry, for a retry if the entry is lost with its leader. `None` for an update, because a
        /// repeated one could replace newer URLs.
        data: Option<Bytes>,
    },
    /// A caller waits for a downgrade to start or to end.
    Downgrade(Caller, DowngradeAction),
    /// The member publishes its own name and client URLs.
    Publish,
    /// The member raises a NOSPACE alarm. Once it is active, the waiters with these ids get their response; they are
    /// [`Waiter::AwaitingNospaceAlarm`].
    Alarm(Vec<u64>),
    /// A caller whose request was rejected for lack of space waits for the alarm. It gets its response without the
    /// alarm when its deadline is over.
    AwaitingNospaceAlarm(Caller),
    /// The member clears a lease's stored remaining TTL, then renews the lease for a caller.
    Renewal(LeaseId, Caller),
    /// The member runs an automatic compaction.
    AutoCompaction {
        /// Revision to compact at.
        revision: i64,
        /// Time at which it was proposed.
        began_ms: u64,
        /// Time after which it is tried again if it fails.
        retry_ms: u64,
    },
    /// The member proposed a cluster version.
    ClusterVersion,
    /// The member proposed an internal request, and nothing waits for it.
    Internal,
}

impl Waiter {
    /// Returns the token of the caller, if it can cancel the request.
    fn caller(&self) -> Option<Token> {
        match self {
            Self::Client { caller, .. }
            | Self::Downgrade(caller, _)
            | Self::AwaitingNospaceAlarm(caller) => Some(caller.token),
            Self::Change { token, .. } => Some(*token),
            _ => None,
        }
    }

    /// Returns the request of a client, if it was kept decoded.
    pub(crate) fn request(&self) -> Option<&Request> {
        match self {
            Self::Client { request, .. } => request.as_ref(),
            _ => None,
        }
    }

    /// Returns the caller's deadline, if there is one.
    pub(crate) fn ends_ms(&self) -> Option<u64> {
        match self {
            Self::Client { caller, .. }
            | Self::Downgrade(caller, _)
            | Self::AwaitingNospaceAlarm(caller)
            | Self::Renewal(_, caller) => Some(caller.ends_ms),
            _ => None,
        }
    }
}

/// Waiters by request id.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    by_id: HashMap<u64, Waiter>,
    by_token: HashMap<u64, u64>,
    /// **Invariant:** ordered by `ends_ms`.
    deadlines: VecDeque<Deadline>,
    /// Member changes with ids up to this one may have been lost.
    maybe_lost_until_id: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    pub(crate) id: u64,
    pub(crate) started_ms: u64,
    pub(crate) ends_ms: u64,
}

impl Waiters {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Adds a waiter under the request id in `deadline`. It expires at that deadline.
    pub(crate) fn register(&mut self, deadline: Deadline, waiter: Waiter) {
        self.register_without_deadline(deadline.id, waiter);
        // New deadlines are usually the latest. But a caller that has already waited for something else keeps its
        // earlier deadline, which must be inserted in order.
        let earlier = |other: &Deadline| other.ends_ms <= deadline.ends_ms;
        if self.deadlines.back().is_none_or(earlier) {
            return self.deadlines.push_back(deadline);
        }
        let at = self.deadlines.partition_point(earlier);
        self.deadlines.insert(at, deadline);
    }

    /// Adds a waiter without a deadline. It waits until it gets a result or its caller cancels it.
    pub(crate) fn register_without_deadline(&mut self, id: u64, waiter: Waiter) {
        if let Some(token) = waiter.caller() {
            self.by_token.insert(token.0, id);
        }
        let before = self.by_id.insert(id, waiter);
        assert!(before.is_none(), "request id {id} used twice");
    }

    pub(crate) fn take(&mut self, id: u64) -> Option<Waiter> {
        let waiter = self.by_id.remove(&id)?;
        if let Some(token) = waiter.caller() {
            self.by_token.remove(&token.0);
        }
        Some(waiter)
    }

    /// Removes and returns the waiter for a normal entry with request id `id`. Rarely, two members use the same request
    /// id. So it returns `None` if the waiter is for a member change, or for a client's request with other data.
    pub(crate) fn take_for_entry(&mut self, id: u64, entry: &Bytes) -> Option<Waiter> {
        let is_match = match self.by_id.get(&id)? {
            // Comparing the addresses first saves comparing the bytes if the entry still shares the waiter's buffer.
            Waiter::Client { data, .. } => data.as_ptr() == entry.as_ptr() || data == entry,
            Waiter::Change { .. } => false,
            _ => true,
        };
        if is_match { self.take(id) } else { None }
    }

    /// Removes the waiter for the member change with this request id.
    ///
    /// Returns its token and the id of the changed member. Leaves a waiter of another kind alone, because two members
    /// may use the same request id.
    pub(crate) fn take_change(&mut self, id: u64) -> Option<(Token, MemberId)> {
        let &Waiter::Change {
            token,
            id: member_id,
            ..
        } = self.by_id.get(&id)?
        else {
            return None;
        };
        self.take(id);
        Some((token, member_id))
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Returns true if a caller that can cancel waits for the request.
    pub(crate) fn has_caller(&self, id: u64) -> bool {
        self.by_id.get(&id).is_some_and(|w| w.caller().is_some())
    }

    /// Marks the pending member changes with request ids up to `last` as possibly lost, so that `take_retry` returns
    /// one.
    pub(crate) fn mark_conf_changes_lost(&mut self, last: u64) {
        self.maybe_lost_until_id = Some(last);
    }

    /// Returns the request id and data of the oldest pending member change that may be lost and can be proposed again.
    /// Each call of [`Self::mark_conf_changes_lost`] allows one.
    pub(crate) fn take_retry(&mut self) -> Option<(u64, Bytes)> {
        let last_id = self.maybe_lost_until_id.take()?;
        let retryable = self.by_id.iter().filter_map(|(&id, waiter)| match waiter {
            Waiter::Change {
                data: Some(data), ..
            } if id <= last_id => Some((id, data)),
            _ => None,
        });
        let (id, data) = retryable.min_by_key(|&(id, _)| id)?;
        Some((id, data.clone()))
    }

    /// Binds the requests to `term` if all are writes of clients, and returns true. Otherwise returns false, and binds
    /// none. A bound write can enter the log only in that term, so it can safely be proposed again if it has not.
    pub(crate) fn bind_all(&mut self, ids: impl Iterator<Item = u64> + Clone, term: u64) -> bool {
        for id in ids.clone() {
            if !self.set_bound_term(id, Some(term)) {
                for id in ids {
                    self.set_bound_term(id, None);
                }
                return false;
            }
        }
        true
    }

    /// Sets the term to which a client's write is bound. Returns false if request `id` is no such write.
    fn set_bound_term(&mut self, id: u64, term: Option<u64>) -> bool {
        let Some(Waiter::Client { bound_term, .. }) = self.by_id.get_mut(&id) else {
            return false;
        };
        *bound_term = term;
        true
    }

    /// Unbinds the writes of terms before `term`. Returns the data of their entries, the oldest first.
    pub(crate) fn unbind_before(&mut self, term: u64) -> Vec<Bytes> {
        let mut unbound = Vec::new();
        for (id, waiter) in &mut self.by_id {
            if let Waiter::Client {
                data, bound_term, ..
            } = waiter
                && bound_term.is_some_and(|bound| bound < term)
            {
                *bound_term = None;
                unbound.push((*id, data.clone()));
            }
        }
        unbound.sort_unstable_by_key(|(id, _)| *id);
        unbound.into_iter().map(|(_, data)| data).collect()
    }

    /// Returns the request ids of the writes of clients that are bound to no term.
    pub(crate) fn unbound_client_ids(&self) -> impl Iterator<Item = u64> {
        self.by_id.iter().filter_map(|(id, waiter)| match waiter {
            Waiter::Client { bound_term, .. } if bound_term.is_none() => Some(*id),
            _ => None,
        })
    }

    /// Returns true if the member's own name and client URLs are proposed, and wait for their result.
    pub(crate) fn has_publication(&self) -> bool {
        let mut waiters = self.by_id.values();
        waiters.any(|waiter| matches!(waiter, Waiter::Publish))
    }

    /// Returns the leases whose renewal waits for the log.
    pub(crate) fn renewals(&self) -> HashSet<LeaseId> {
        let lease = |waiter: &Waiter| match waiter {
            Waiter::Renewal(id, _) => Some(*id),
            _ => None,
        };
        self.by_id.values().filter_map(lease).collect()
    }

    /// Removes the waiter of a caller that disconnected.
    pub(crate) fn cancel(&mut self, token: Token) {
        if let Some(id) = self.by_token.remove(&token.0) {
            self.by_id.remove(&id);
        }
    }

    /// Removes and returns the waiters whose deadline is over.
    pub(crate) fn expire(&mut self, now_ms: u64) -> Vec<(Deadline, Waiter)> {
        let mut expired = Vec::new();
        while let Some(first) = self.deadlines.front().copied() {
            // Deadlines stay queued after their waiter has got its result. They are discarded here.
            let answered = !self.by_id.contains_key(&first.id);
            if !answered && first.ends_ms > now_ms {
                break;
            }
            self.deadlines.pop_front();
            if let Some(waiter) = self.take(first.id) {
                expired.push((first, waiter));
            }
        }
        expired
    }

    /// Removes and returns all waiters, because the member stops.
    pub(crate) fn drain(&mut self) -> Vec<Waiter> {
        self.deadlines.clear();
        let mut ids: Vec<u64> = self.by_id.keys().copied().collect();
        ids.sort_unstable();
        ids.iter().filter_map(|id| self.take(*id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(token: u64) -> Waiter {
        Waiter::Client {
            caller: Caller {
                token: Token(token),
                ends_ms: 0,
            },
            request: Some(Request::AuthEnable(Default::default())),
            data: Bytes::from(token.to_string()),
            bound_term: None,
        }
    }

    fn deadline(id: u64, ends_ms: u64) -> Deadline {
        Deadline {
            id,
            started_ms: 0,
            ends_ms,
        }
    }

    #[test]
    fn only_waiters_past_their_deadline_expire() {
        let mut waiters = Waiters::default();
        waiters.register(deadline(1, 10), client(100));
        waiters.register(deadline(2, 10), client(101));
        waiters.register(deadline(3, 11), client(102));
        waiters.cancel(Token(100));
        let expired = waiters.expire(10);
        assert_eq!(expired.iter().map(|(d, _)| d.id).collect::<Vec<_>>(), [2]);
        assert_eq!(waiters.len(), 1);
        assert!(waiters.take(3).is_some() && waiters.take(3).is_none());
    }

    #[test]
    fn waiters_expire_in_order_of_deadlines() {
        let mut waiters = Waiters::default();
        for (id, ends_ms) in [(1, 10), (2, 30), (3, 20), (4, 30)] {
            waiters.register(deadline(id, ends_ms), client(id));
        }
        let mut expired = |now_ms| {
            let expired = waiters.expire(now_ms);
            expired.iter().map(|(d, _)| d.id).collect::<Vec<_>>()
        };
        assert_eq!(expired(20), [1, 3]);
        assert_eq!(expired(30), [2, 4]);
    }

    #[test]
    fn entry_of_another_member_with_same_id_matches_no_waiter() {
        let mut waiters = Waiters::default();
        waiters.register(deadline(1, 10), client(100));
        let others = Bytes::from_static(b"other");
        let own = Bytes::from_static(b"100");
        assert!(waiters.take_for_entry(1, &others).is_none());
        assert!(waiters.contains(1));
        assert!(waiters.take_change(1).is_none());
        assert!(waiters.take_for_entry(1, &own).is_some());
        assert!(!waiters.contains(1));
        let change = Waiter::Change {
            token: Token(101),
            id: MemberId(9),
            data: None,
        };
        waiters.register_without_deadline(2, change);
        assert!(waiters.take_for_entry(2, &others).is_none());
        assert_eq!(waiters.take_change(2), Some((Token(101), MemberId(9))));
        assert!(waiters.by_id.is_empty() && waiters.by_token.is_empty());
    }

    #[test]
    fn lost_conf_changes_are_retried_oldest_first() {
        let mut waiters = Waiters::default();
        let change = |token, data: &'static [u8]| Waiter::Change {
            token: Token(token),
            id: MemberId(9),
            data: Some(Bytes::from_static(data)),
        };
        waiters.register_without_deadline(7, change(100, b"second"));
        waiters.register_without_deadline(5, change(101, b"first"));
        waiters.register(deadline(6, 10), client(102));
        assert_eq!(waiters.take_retry(), None);
        waiters.mark_conf_changes_lost(6);
        let first = waiters.take_retry();
        assert_eq!(first, Some((5, Bytes::from_static(b"first"))));
        assert_eq!(waiters.take_retry(), None);
        waiters.cancel(Token(101));
        waiters.mark_conf_changes_lost(6);
        assert_eq!(waiters.take_retry(), None);
        waiters.mark_conf_changes_lost(7);
        let next = waiters.take_retry();
        assert_eq!(next, Some((7, Bytes::from_static(b"second"))));
    }

    #[test]
    fn writes_are_bound_together_and_come_back_once() {
        let mut waiters = Waiters::default();
        for id in 1..=4 {
            waiters.register(deadline(id, 10), client(100 + id));
        }
        waiters.register(deadline(5, 10), Waiter::Publish);
        assert!(waiters.bind_all([2, 1].into_iter(), 7) && waiters.bind_all([3].into_iter(), 8));
        assert!(!waiters.bind_all([4, 5].into_iter(), 7));
        assert_eq!(waiters.unbound_client_ids().collect::<Vec<_>>(), [4]);
        assert!(waiters.unbind_before(7).is_empty());
        assert_eq!(waiters.unbind_before(8), ["101", "102"]);
        assert_eq!(waiters.unbind_before(9), ["103"]);
    }

    #[test]
    fn answered_waiters_are_removed_completely() {
        let mut waiters = Waiters::default();
        for id in 0..100 {
            waiters.register(deadline(id, 1_000), client(id));
            waiters.take(id);
        }
        assert!(waiters.expire(1).is_empty());
        assert!(waiters.deadlines.is_empty() && waiters.by_token.is_empty());
    }
}
