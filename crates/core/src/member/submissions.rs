//! The submissions of callers. A write takes this way:
//!
//! 1. [`Member::handle_submissions`] encodes each write as an entry, registers a waiter under the request's id, and proposes the
//!    batch (`parts/proposals.rs`). Raft appends it to the leader's log; a follower forwards it to the leader.
//! 2. `take_ready` (`parts/raft_node/ready.rs`) puts raft's new entries into `Output::persist`, and its messages into `Output::send`. The
//!    server performs both (`node/src/raft_loop/mod.rs`).
//! 3. [`Member::handle_synced`] tells raft that the entries are durable here. Other members acknowledge theirs in messages.
//! 4. Once an entry is durable on a majority and here, raft hands it out as committed in the next `Ready`. `apply_committed`
//!    (`apply.rs`) applies it, and replies to the waiter.
use std::collections::BTreeSet;

use super::Member;
use crate::parts::membership;
use crate::parts::proposals::Author;
use crate::parts::storage;
use crate::read_index::AfterRead;
use crate::{Submission, SubmitResult, Token};

impl Member {
    /// Handles a batch of submissions. Each gets exactly one result, unless it is cancelled.
    pub fn handle_submissions(&mut self, submissions: Vec<Submission>) {
        let is_stalled = storage::is_flush_behind(&self.cx, &self.stores.backend);
        let mut entries = Vec::new();
        let mut entry_bytes = 0;
        for submission in without_cancelled_proposals(submissions) {
            if self
                .guard
                .refuse_if_suspended(&mut self.cx, &self.node, &submission)
            {
                continue;
            }
            // Proposals are collected into one batch for raft. A large batch is cut here, so that it fits into the log.
            if entry_bytes > self.cx.settings.thresholds.proposed_bytes {
                self.propose(std::mem::take(&mut entries));
                self.process_ready();
                entry_bytes = 0;
            }
            match submission {
                Submission::Propose(proposal) => {
                    let entry = self.proposals.prepare_proposal(
                        &mut self.cx,
                        &self.stores,
                        &self.applying,
                        &self.guard,
                        proposal,
                        is_stalled,
                    );
                    if let Some(entry) = entry {
                        entry_bytes += entry.data.len();
                        entries.push(entry);
                    }
                }
                Submission::ReadIndex { token } => {
                    let caller = self.cx.caller(token);
                    self.reads.enqueue(&mut self.cx, caller, AfterRead::Reply);
                }
                Submission::LeaseRenew { token, id } => self.renew(self.cx.caller(token), id),
                Submission::LeaseTimeToLive { token, id, keys } => {
                    self.time_to_live(token, id, keys)
                }
                Submission::LeaseLeases { token } => {
                    self.leases.list_leases(&mut self.cx, &self.stores, token)
                }
                Submission::LeaseKeys { token, id } => self.leases.lease_keys(
                    &mut self.cx,
                    &self.stores,
                    &mut self.applying,
                    token,
                    id,
                ),
                Submission::ChangeMembers { token, change } => {
                    entries.extend(self.change_members(token, change));
                }
                Submission::Downgrade {
                    token,
                    action,
                    version,
                } => {
                    let step = membership::downgrade(&self.stores.cluster, action, &version);
                    self.continue_request(self.cx.caller(token), step);
                }
                Submission::Digest { token, index } => self.reply_digest(token, index),
                Submission::MoveLeader { token, target } => self.transfers.move_leader(
                    &mut self.cx,
                    &mut self.node,
                    &self.stores.cluster,
                    token,
                    target,
                ),
                Submission::Cancel { token } => self.cancel_caller(token),
            }
        }
        self.propose(entries);
        self.process_ready();
    }

    /// Starts the next batch of linearizable reads if it is due.
    pub fn handle_reads_due(&mut self) {
        if self.reads.is_due(&self.cx) {
            self.process_ready();
        }
    }

    /// Announces the authors of proposals in the next batch of submissions, in the same order.
    pub fn announce_authors(&mut self, authors: &mut Vec<(Token, Author)>) {
        self.proposals.announce_authors(authors);
    }

    /// Sets the minimum time between the starts of two batches of linearizable reads, in milliseconds. It is 0 at
    /// first. Each batch sends one ReadIndex request for all its callers.
    ///
    /// Callers of the next batch wait for [`Self::handle_reads_due`], or for any other event of the member.
    pub fn set_read_interval(&mut self, interval_ms: u64) {
        self.reads.set_read_interval(interval_ms);
    }

    /// Replies with the digest after the entry at `index`, or after the last applied one if `index` is 0. The reply has
    /// no digest if it is unknown, or if this member has lost data.
    fn reply_digest(&mut self, token: Token, index: u64) {
        let index = if index == 0 {
            self.applying.applied().index
        } else {
            index
        };
        // A member that has found out that it lost data must not report its digest: the difference could stop members
        // that still have the data.
        let digest = self.applying.digest_at(index);
        let digest = digest.filter(|_| !self.guard.is_failure_scheduled());
        self.cx.reply(token, SubmitResult::Digest { index, digest });
    }
}

/// Removes the proposals that a later submission of the same batch cancels.
fn without_cancelled_proposals(mut submissions: Vec<Submission>) -> Vec<Submission> {
    let is_cancel = |submission: &Submission| matches!(submission, Submission::Cancel { .. });
    if !submissions.iter().any(is_cancel) {
        return submissions;
    }
    // In reverse order, each cancellation is seen before the proposal that it cancels.
    let mut cancelled = BTreeSet::new();
    submissions.reverse();
    submissions.retain(|submission| match submission {
        Submission::Propose(proposal) => !cancelled.remove(&proposal.token),
        Submission::Cancel { token } => {
            cancelled.insert(*token);
            true
        }
        _ => true,
    });
    submissions.reverse();
    submissions
}
