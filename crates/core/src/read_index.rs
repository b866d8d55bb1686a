//! Linearizable reads in batches. Each batch sends raft one ReadIndex request for all its callers.
//!
//! A batch starts when the previous one has its response, but not before [`ReadIndexQueue::interval_ms`] has passed
//! since the previous one started.
use std::collections::VecDeque;

use hashbrown::HashSet;
use quorate_proto::LeaseId;

use crate::Token;
use crate::api::DowngradeAction;
use crate::versions::Version;
use crate::waiters::Caller;

/// Time after which a batch sends its request again, in milliseconds. Source: etcd v3.7.1 readIndexRetryTime.
pub(crate) const RETRY_MS: u64 = 500;

/// Action to run when reads of the local store are linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterRead {
    /// Reply to the caller, which then reads the store itself.
    Reply,
    /// Renew a lease. This leader had to confirm its leadership first.
    Renew(LeaseId),
    /// Continue a downgrade request.
    Downgrade(DowngradeAction, Version),
    /// Check that the cluster knows the name and client URLs of this member.
    Publish,
}

/// Token of reads that the member itself waits for. Tokens of callers count up from 0.
pub(crate) const OWN_READ: Token = Token(u64::MAX);

/// One ReadIndex request to raft, and the callers that wait for it.
#[derive(Debug)]
struct ReadIndexBatch {
    /// Ids of the request and its retries. A response to any of them completes the batch; a response to an older batch does not.
    ids: Vec<u64>,
    asked_ms: u64,
    waiting: Vec<WaitingRead>,
}

/// A waiting caller, and the action to run for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WaitingRead {
    pub(crate) token: Token,
    pub(crate) then: AfterRead,
    ends_ms: u64,
}

impl WaitingRead {
    pub(crate) fn caller(&self) -> Caller {
        Caller {
            token: self.token,
            ends_ms: self.ends_ms,
        }
    }
}

/// Queue of linearizable reads of one member.
#[derive(Debug, Default)]
pub(crate) struct ReadIndexQueue {
    /// Minimum time between the starts of two batches, in milliseconds.
    pub(crate) interval_ms: u64,
    last_batch_ms: u64,
    /// Callers of the next batch.
    next: Vec<WaitingRead>,
    current: Option<ReadIndexBatch>,
    /// Batches that know their commit index, and wait until it is applied. Indexes do not decrease.
    confirmed: VecDeque<(u64, Vec<WaitingRead>)>,
    /// Tokens of all waiting callers that have not cancelled. Their order never matters.
    active_tokens: HashSet<u64>,
}

impl ReadIndexQueue {
    pub(crate) fn len(&self) -> usize {
        self.active_tokens.len()
    }

    /// Adds a caller to the next batch.
    pub(crate) fn enqueue(&mut self, token: Token, then: AfterRead, ends_ms: u64) {
        self.active_tokens.insert(token.0);
        self.next.push(WaitingRead {
            token,
            then,
            ends_ms,
        });
    }

    /// Removes a caller that disconnected.
    pub(crate) fn cancel(&mut self, token: Token) {
        self.active_tokens.remove(&token.0);
    }

    /// Returns those of `waiting` whose callers have not cancelled, and removes their tokens from `active_tokens`.
    fn take_active(&mut self, mut waiting: Vec<WaitingRead>) -> Vec<WaitingRead> {
        waiting.retain(|w| self.active_tokens.remove(&w.token.0));
        waiting
    }

    /// Starts the next batch if it is due, or retries the current one after its timeout or if `at_once` is true.
    ///
    /// Returns the id, taken from `next_id`, of the ReadIndex request to send; `None` if there is nothing to send.
    pub(crate) fn begin_or_retry(
        &mut self,
        now_ms: u64,
        at_once: bool,
        next_id: impl FnOnce() -> u64,
    ) -> Option<u64> {
        let is_due = self.is_due(now_ms);
        match &mut self.current {
            Some(batch) if at_once || now_ms >= batch.asked_ms + RETRY_MS => {
                let id = next_id();
                batch.ids.push(id);
                batch.asked_ms = now_ms;
                Some(id)
            }
            None if is_due => {
                self.last_batch_ms = now_ms;
                let id = next_id();
                let waiting = std::mem::take(&mut self.next);
                self.current = Some(ReadIndexBatch {
                    ids: vec![id],
                    asked_ms: now_ms,
                    waiting,
                });
                Some(id)
            }
            _ => None,
        }
    }

    /// Returns true if callers wait for a batch that can start now.
    pub(crate) fn is_due(&self, now_ms: u64) -> bool {
        let is_free = self.current.is_none() && !self.next.is_empty();
        is_free && now_ms >= self.last_batch_ms + self.interval_ms
    }

    /// Returns the id of the previous ReadIndex request of the current batch, if this is a retry.
    pub(crate) fn previous_request_id(&self) -> Option<u64> {
        let ids = &self.current.as_ref()?.ids;
        ids.iter().rev().nth(1).copied()
    }

    /// Handles raft's response to ReadIndex request `id`: the current batch now waits until `index` is applied. Ignores
    /// a request that does not belong to the current batch.
    pub(crate) fn confirm(&mut self, id: u64, index: u64) {
        if !self.current.as_ref().is_some_and(|r| r.ids.contains(&id)) {
            return;
        }
        let batch = self.current.take().expect("just seen");
        // A later batch must never need a lower index than an earlier one.
        let index = self
            .confirmed
            .back()
            .map_or(index, |(before, _)| index.max(*before));
        self.confirmed.push_back((index, batch.waiting));
    }

    /// Removes and returns the callers whose index has been applied.
    pub(crate) fn take_ready(&mut self, applied: u64) -> Vec<WaitingRead> {
        let mut all = Vec::new();
        while let Some((_, waiting)) = self.confirmed.pop_front_if(|(index, _)| *index <= applied) {
            all.extend(self.take_active(waiting));
        }
        all
    }

    /// Returns true if a batch waits for the response to its ReadIndex request.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.current.is_some()
    }

    /// Removes and returns the callers whose deadline is over. An unanswered batch without callers is dropped, so that
    /// the next one can start.
    pub(crate) fn expire(&mut self, now_ms: u64) -> Vec<WaitingRead> {
        let mut expired = Vec::new();
        let mut remove_expired = |waiting: &mut Vec<WaitingRead>| {
            expired.extend(waiting.extract_if(.., |read| read.ends_ms <= now_ms));
        };
        remove_expired(&mut self.next);
        if let Some(batch) = &mut self.current {
            remove_expired(&mut batch.waiting);
            if batch.waiting.is_empty() {
                self.current = None;
            }
        }
        for (_, waiting) in &mut self.confirmed {
            remove_expired(waiting);
        }
        self.take_active(expired)
    }

    /// Removes and returns all callers, because the member stops.
    pub(crate) fn drain(&mut self) -> Vec<WaitingRead> {
        let mut all = std::mem::take(&mut self.next);
        all.extend(self.current.take().into_iter().flat_map(|r| r.waiting));
        all.extend(self.confirmed.drain(..).flat_map(|(_, waiting)| waiting));
        self.take_active(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens(waiting: Vec<WaitingRead>) -> Vec<u64> {
        waiting.iter().map(|w| w.token.0).collect()
    }

    #[test]
    fn cancelled_callers_get_no_reply_and_are_not_counted() {
        let mut queue = ReadIndexQueue::default();
        for token in 1..=3 {
            queue.enqueue(Token(token), AfterRead::Reply, 1_000);
        }
        queue.cancel(Token(1));
        queue.begin_or_retry(0, false, || 77);
        queue.cancel(Token(2));
        queue.confirm(77, 5);
        assert_eq!(queue.len(), 1);
        assert_eq!(tokens(queue.take_ready(5)), [3]);
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn one_read_index_request_serves_whole_batch() {
        let mut queue = ReadIndexQueue::default();
        queue.enqueue(Token(1), AfterRead::Reply, 1_000);
        queue.enqueue(Token(2), AfterRead::Reply, 1_000);
        assert_eq!(queue.begin_or_retry(0, false, || 77), Some(77));
        queue.enqueue(Token(3), AfterRead::Reply, 1_000);
        assert_eq!(queue.begin_or_retry(1, false, || 78), None);
        queue.confirm(77, 5);
        assert!(queue.take_ready(4).is_empty());
        assert_eq!(tokens(queue.take_ready(5)), [1, 2]);
        assert_eq!(queue.len(), 1);
        assert_eq!(queue.begin_or_retry(2, false, || 79), Some(79));
    }

    #[test]
    fn batches_start_at_most_once_per_interval() {
        let mut queue = ReadIndexQueue {
            interval_ms: 5,
            ..ReadIndexQueue::default()
        };
        queue.enqueue(Token(1), AfterRead::Reply, 1_000);
        assert_eq!(queue.begin_or_retry(10, false, || 77), Some(77));
        queue.enqueue(Token(2), AfterRead::Reply, 1_000);
        queue.confirm(77, 3);
        assert!(!queue.is_due(14));
        assert_eq!(queue.begin_or_retry(14, false, || 78), None);
        assert!(queue.is_due(15));
        assert_eq!(queue.begin_or_retry(15, false, || 78), Some(78));
        assert!(!queue.is_due(20));
    }

    #[test]
    fn faults_29_old_confirmation_does_not_confirm_new_batch() {
        let mut queue = ReadIndexQueue::default();
        queue.enqueue(Token(1), AfterRead::Reply, 1_000);
        queue.begin_or_retry(0, false, || 1);
        assert_eq!(tokens(queue.expire(1_000)), [1]);
        queue.enqueue(Token(2), AfterRead::Reply, 1_000);
        queue.begin_or_retry(0, false, || 2);
        queue.confirm(1, 0);
        assert!(queue.take_ready(u64::MAX).is_empty());
    }

    #[test]
    fn retry_has_new_id_and_either_response_confirms_batch() {
        let mut queue = ReadIndexQueue::default();
        queue.enqueue(Token(1), AfterRead::Reply, 10_000);
        queue.begin_or_retry(0, false, || 1);
        assert_eq!(queue.begin_or_retry(RETRY_MS - 1, false, || 2), None);
        assert_eq!(queue.previous_request_id(), None);
        assert_eq!(queue.begin_or_retry(RETRY_MS, false, || 2), Some(2));
        assert_eq!(queue.previous_request_id(), Some(1));
        queue.confirm(1, 3);
        assert_eq!(tokens(queue.take_ready(3)), [1]);
        queue.enqueue(Token(2), AfterRead::Reply, 600);
        assert_eq!(tokens(queue.expire(600)), [2]);
    }
}
