//! Replication: the way of an entry from its proposal through the log to its commit.
//!
//! 1. [`Member::handle_submissions`] encodes each write as an entry, registers a waiter under the request's id, and proposes the
//!    batch. Raft appends it to the leader's log; a follower forwards it to the leader.
//! 2. `process_next_ready` puts raft's new entries into `Actions::persist`, and its messages into `Actions::send`. The server
//!    performs both (`node/src/raft_loop/mod.rs`).
//! 3. [`Member::handle_synced`] tells raft that the entries are durable here. Other members acknowledge theirs in messages.
//! 4. Once an entry is durable on a majority and here, raft hands it out as committed in the next `Ready`. `apply_committed`
//!    (`apply.rs`) applies it, and replies to the waiter.
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::raftpb;
use quorate_wal::{Batch, Synced};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::Member;
use super::outgoing_messages::push_message;
use super::pending_proposals::{entry_id, request_id};
use super::pending_syncs::PendingSync;
use crate::memory_log::EntryId;
use crate::raft_conversion::{normal_entry, wal_entry_from_raft};
use crate::read_index::AfterRead;
use crate::waiters::Waiter;
use crate::{Error, Proposal, Request, Submission, SubmitResult, internal_raft_request};

/// Maximum size of a transaction that is kept decoded until it is applied, in bytes. A transaction of many small
/// operations needs twenty times its encoded size in memory.
const DECODED_TXN_BYTES_MAX: usize = 64 << 10;

/// Multiple of [`Bounds::apply_gap`](crate::Bounds::apply_gap) up to which priority requests are accepted. Source: etcd
/// v3.7.1 v3_server.go maxPriorityGap.
const PRIORITY_GAP_FACTOR: u64 = 2;

/// Divisor of [`Bounds::uncommitted_bytes`](crate::Bounds::uncommitted_bytes). The quotient is the size of the writes that
/// may wait for a flush, so that raft accepts all of them afterwards.
const STALLED_DIVISOR: u64 = 4;

/// Data of one raft Ready to write to the log, and the messages that wait for it.
struct ReadyWrite {
    number: u64,
    entries: Vec<Entry>,
    must_sync: bool,
    /// True if term or vote changed: no message may be sent before that is durable.
    is_vote: bool,
    snapshot: Option<EntryId>,
    messages: Vec<raftpb::Message>,
}

impl Member {
    /// Handles a batch of submissions. Each gets exactly one result, unless it is cancelled.
    pub fn handle_submissions(&mut self, submissions: Vec<Submission>) {
        let is_stalled = self.is_flush_behind();
        let mut entries = Vec::new();
        let mut entry_bytes = 0;
        for submission in without_cancelled_proposals(submissions) {
            if self.refuse_if_suspended(&submission) {
                continue;
            }
            // Proposals are collected into one batch for raft. A large batch is cut here, so that it fits into the log.
            if entry_bytes > self.config.bounds.proposed_bytes {
                self.propose(std::mem::take(&mut entries));
                self.process_ready();
                entry_bytes = 0;
            }
            match submission {
                Submission::Propose(proposal) => {
                    let position = entries.len();
                    self.prepare_proposal(proposal, is_stalled, &mut entries);
                    if let Some(added) = entries.get(position) {
                        entry_bytes += added.data.len();
                    }
                }
                Submission::ReadIndex { token } => {
                    self.enqueue_read(self.caller(token), AfterRead::Reply)
                }
                Submission::LeaseRenew { token, id } => self.renew(self.caller(token), id),
                Submission::LeaseTimeToLive { token, id, keys } => {
                    self.time_to_live(token, id, keys)
                }
                Submission::LeaseLeases { token } => self.list_leases(token),
                Submission::LeaseKeys { token, id } => self.lease_keys(token, id),
                Submission::ChangeMembers { token, change } => {
                    self.change_members(token, change, &mut entries);
                }
                Submission::Downgrade {
                    token,
                    action,
                    version,
                } => self.downgrade(token, action, &version),
                Submission::Digest { token, index } => self.reply_digest(token, index),
                Submission::MoveLeader { token, target } => self.move_leader(token, target),
                Submission::Cancel { token } => self.callers.cancel(token),
            }
        }
        self.propose(entries);
        self.process_ready();
    }

    /// Accepts lease revocations up to twice [`Bounds::apply_gap`](crate::Bounds::apply_gap), so that an overloaded member
    /// still releases keys. Source: etcd v3.7.1 server/etcdserver/util.go `exceedsRequestLimit`.
    pub fn enable_priority_requests(&mut self) {
        self.has_priority_requests = true;
    }

    /// Encodes a client's proposal, registers its waiter, and adds the entry to `entries`, or holds it back if the
    /// flush is behind (`is_stalled`). Replies with an error instead if a limit is exceeded or the member will stop.
    /// Source: etcd v3.7.1 v3_server.go processInternalRaftRequestOnce.
    fn prepare_proposal(&mut self, proposal: Proposal, is_stalled: bool, entries: &mut Vec<Entry>) {
        let Proposal {
            token,
            mut request,
            mut raw,
            identity,
        } = proposal;
        // The client that made the request. It is kept below, and reported with the revision that the request creates.
        let author = self.take_announced(token, &request);
        if self.data_loss.is_failure_scheduled() {
            return self.reply(token, SubmitResult::Failed(Error::Stopped));
        }
        let is_overloaded = self.is_overloaded_for(&request);
        // These requests are small, and free space or report its lack.
        let bypasses_stall = matches!(
            request,
            Request::Compaction(_) | Request::LeaseRevoke(_) | Request::Alarm(_)
        );
        let must_wait = is_stalled && !bypasses_stall;
        let stalled_bytes_max = self.config.bounds.uncommitted_bytes / STALLED_DIVISOR;
        let is_stall_queue_full = self.stalled_writes.bytes() as u64 > stalled_bytes_max;
        if is_overloaded || (must_wait && is_stall_queue_full) {
            return self.reply(token, SubmitResult::Failed(Error::TooManyRequests));
        }
        let id = self.ids.next();
        if let Request::LeaseGrant(grant) = &mut request
            && grant.id == 0
        {
            grant.id = self.pick_lease_id();
            // The request has changed, so its original encoding no longer applies.
            raw = None;
        }
        let data = internal_raft_request::encode(id, &identity, &request, raw.as_ref());
        // A shadow copies the writes of another cluster, so it must accept entries of any size.
        if data.len() > self.config.max_request_bytes && !self.shared_status.is_shadow() {
            return self.reply(token, SubmitResult::Failed(Error::RequestTooLarge));
        }
        self.keep_author(author);
        let stays_decoded =
            !matches!(request, Request::Txn(_)) || data.len() <= DECODED_TXN_BYTES_MAX;
        let request = stays_decoded.then_some(request);
        let entry = normal_entry(data);
        let data = entry.data.clone();
        let caller = self.caller(token);
        self.register(
            id,
            Waiter::Client {
                caller,
                request,
                data,
                bound_term: None,
            },
        );
        if must_wait {
            self.stalled_writes.push(entry);
        } else {
            entries.push(entry);
        }
    }

    /// Returns true if too many proposals wait, or too many committed entries are unapplied, to accept this request.
    fn is_overloaded_for(&self, request: &Request) -> bool {
        // Entries that only wait for the next turn are no sign of overload: one sync may commit a write of every client.
        let paused_entries = if self.long_writes.is_paused() {
            self.backlog.len() as u64
        } else {
            0
        };
        let committed = self.shared_status.committed();
        let gap = committed.saturating_sub(self.applied.index + paused_entries);
        let bounds = &self.config.bounds;
        let gap_max = match request {
            Request::LeaseRevoke(_) if self.has_priority_requests => {
                bounds.apply_gap.saturating_mul(PRIORITY_GAP_FACTOR)
            }
            _ => bounds.apply_gap,
        };
        gap > gap_max || self.callers.waiters.len() >= bounds.waiters
    }

    /// Passes entries of this member to raft, or keeps them while there is no settled leader. Fails their waiters if
    /// raft drops them.
    pub(super) fn propose(&mut self, mut entries: Vec<Entry>) {
        if self.node.raft.leader_id == 0 {
            return self.pending_proposals.add(entries);
        }
        if self.is_leadership_moving() {
            // Proposals with waiting callers are kept for the next leader. This leader's internal proposals are not
            // kept.
            let is_awaited = |e: &mut Entry| self.callers.waiters.has_caller(entry_id(e));
            self.pending_proposals
                .add(entries.extract_if(.., is_awaited));
        }
        if entries.is_empty() {
            return;
        }
        // Needed only if raft drops the proposals.
        let proposed: Vec<(EntryType, Bytes)> = entries
            .iter()
            .map(|e| (e.get_entry_type(), e.data.clone()))
            .collect();
        let is_accepted = match self.bind_to_term(&entries) {
            Some(term) => self.forward_in_term(entries, term),
            None => self.step_proposal(entries),
        };
        if !is_accepted {
            // During a transfer, a leader drops all proposals. Otherwise it drops only those that exceed the limit of
            // uncommitted entries.
            let is_full = self.is_leader() && self.node.raft.lead_transferee.is_none();
            for (kind, data) in proposed {
                let id = request_id(kind, &data);
                self.finish_own_request_timer(id, false);
                if let Some(waiter) = self.callers.waiters.take(id) {
                    let error = if is_full {
                        Error::TooManyRequests
                    } else {
                        Error::ProposalDropped
                    };
                    self.fail_waiter(waiter, error);
                }
            }
        }
    }

    /// Passes entries to raft. A leader appends configuration changes itself, and keeps back its own removal until it
    /// has transferred leadership. Returns false if raft rejects the entries; then none of them is in the log.
    pub(super) fn step_proposal(&mut self, mut entries: Vec<Entry>) -> bool {
        let is_change = |e: &Entry| e.get_entry_type() != EntryType::EntryNormal;
        if !self.is_leader() || !entries.iter().any(is_change) {
            return self.forward(entries);
        }
        let own_removal = self.take_self_removal(&mut entries);
        let is_accepted = entries.is_empty() || self.append_conf_changes(entries);
        if is_accepted && let Some((removal, to)) = own_removal {
            self.transfer_before_removal(removal, to);
        }
        is_accepted
    }

    /// Passes entries to raft as a `MsgPropose`. A leader appends them, and a follower forwards them to the leader.
    ///
    /// The message names this member as its sender, whoever proposed them: the proposer may lead now, and would ignore
    /// a message from itself. Returns false if raft drops them.
    pub(super) fn forward(&mut self, entries: Vec<Entry>) -> bool {
        self.forward_in_term(entries, 0)
    }

    /// Passes entries to raft as [`Self::forward`] does, bound to `term` unless that is 0. Raft does not allow a term in a
    /// proposal, so it travels in `log_term`, and [`Self::send`] moves it to `term`.
    fn forward_in_term(&mut self, entries: Vec<Entry>, term: u64) -> bool {
        let mut message = Message {
            from: self.config.member_id.0,
            log_term: term,
            ..Message::default()
        };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(entries.into());
        self.node.step(message).is_ok()
    }

    /// Passes waiting proposals and reads to raft, and processes all of its Readys. Then finishes the reads, leader
    /// transfers and other requests that waited for them. After a fatal error, only updates the status.
    pub(super) fn process_ready(&mut self) {
        loop {
            if self.has_failed() {
                // The applied state may be newer than the published one, so no read may be released.
                return self.update_raft_status();
            }
            self.request_leadership_confirmation();
            self.propose_stalled();
            self.propose_pending();
            self.propose_self_removal();
            self.step_pending_read_index();
            self.ask_read_index(false);
            if self.node.has_ready() {
                self.process_next_ready();
            } else if self.backlog.is_empty() || self.is_apply_blocked() {
                break;
            } else {
                self.apply_committed();
            }
        }
        self.update_raft_status();
        self.release_reads();
        self.finish_transfers();
        self.finish_apply_waits();
    }

    /// Processes one raft Ready: handles a change of role and the responses to ReadIndex requests, sends its messages,
    /// hands its entries to the log, and applies its committed entries or adds them to the backlog.
    fn process_next_ready(&mut self) {
        let mut ready = self.node.ready();
        if let Some(state) = ready.ss() {
            let leader = state.leader_id;
            let role = state.raft_state;
            self.handle_role_change(leader, role);
        }
        for state in ready.take_read_states() {
            // The context is the request id. It belongs to a leadership check after a pause, or to a batch of reads.
            if let Ok(id) = <[u8; 8]>::try_from(&state.request_ctx[..]) {
                let id = u64::from_be_bytes(id);
                self.confirm_leadership(id);
                self.callers.reads.confirm(id, state.index);
            }
        }
        let entries = ready.take_entries();
        let number = ready.number();
        let must_sync = ready.must_sync();
        // A new commit index alone needs no write: a restart learns it from the log and the applied index.
        let hard_state = ready.hs().cloned();
        let mut is_vote = false;
        if let Some(hard_state) = hard_state {
            is_vote = self
                .pending_syncs
                .set_vote(hard_state.term, hard_state.vote);
            self.node.mut_store().set_hard_state(hard_state);
        }
        // A leader may send its messages before it writes its log. Those of other members are in `persisted_messages`: some must
        // wait for the log.
        let messages = ready.take_messages();
        let persisted_messages = ready.take_persisted_messages();
        let committed = ready.take_committed_entries();
        // If the Ready has a snapshot from the leader, the log in memory restarts after it.
        let snapshot = self.reset_log(ready.snapshot());
        self.node.mut_store().append(entries.clone());
        self.node.advance_append_async(ready);
        // The commit of another member's removal must be durable before it is applied or announced, so it forces a
        // sync. This must be known before the messages are sent.
        let commits_removal = self.pending_removals.scan_committed(
            self.node.store(),
            self.node.raft.raft_log.committed,
            self.config.member_id.0,
            self.pending_syncs.next_ticket(),
        );
        let mut delayed_messages = self.send(messages, false);
        delayed_messages.extend(self.send(persisted_messages, true));
        self.persist(ReadyWrite {
            number,
            entries,
            must_sync: must_sync || commits_removal,
            is_vote,
            snapshot,
            messages: delayed_messages,
        });
        self.backlog.extend(committed);
        self.apply_committed();
    }

    /// Hands the data of a Ready to the write-ahead log, if there is any. Queues the Ready and its delayed messages
    /// until the write is synced. A Ready without data completes at once, unless earlier writes are still pending.
    ///
    /// A received snapshot needs its file on disk before the log may refer to it. So its batch, and all later ones, are
    /// held back until that file is saved.
    fn persist(&mut self, write: ReadyWrite) {
        let ticket = self.pending_syncs.allocate_ticket();
        if let Some(position) = write.snapshot {
            self.received_snapshot.receive(position);
        }
        let on_disk = write.must_sync || !write.entries.is_empty();
        if on_disk {
            let hard_state = self.node.raft.hard_state();
            let bytes = write
                .entries
                .iter()
                .map(|e| e.data.len() as u64)
                .sum::<u64>();
            self.log_snapshots.add_log_bytes(bytes);
            let batch = Batch {
                ticket,
                entries: write.entries.into_iter().map(wal_entry_from_raft).collect(),
                hard_state: Some(quorate_wal::HardState {
                    term: hard_state.term,
                    vote: hard_state.vote,
                    commit: hard_state.commit,
                }),
                snapshot: write.snapshot.map(EntryId::to_snapshot_mark),
                must_sync: write.must_sync,
            };
            if let Some(batch) = self.received_snapshot.hold_back(batch) {
                match write.snapshot {
                    Some(position) => self.save_received_snapshot(position, batch),
                    None => self.actions.persist.push(batch),
                }
            }
        }
        self.pending_syncs.add(PendingSync {
            ticket,
            on_disk,
            ready: Some(write.number),
            release: None,
            install: write.snapshot,
            is_vote: write.is_vote,
            messages: write.messages,
            started_ms: self.now_ms,
        });
        self.finish_syncs(0);
    }

    /// Handles a completed log sync: all batches up to the ticket in `synced` are on stable storage.
    pub fn handle_synced(&mut self, synced: &Synced) {
        self.finish_syncs(synced.ticket());
        self.process_ready();
    }

    /// Completes the log writes up to `ticket`, and those directly after them that need no sync: reports them to raft,
    /// and releases the messages and other work that waited for them. Also reports to raft the snapshots that could not
    /// be sent.
    pub(super) fn finish_syncs(&mut self, ticket: u64) {
        let synced = self.pending_syncs.finish(ticket, self.now_ms);
        for message in synced.messages {
            push_message(&mut self.actions.send, message);
        }
        self.actions.release_log = synced.release.or(self.actions.release_log);
        if let Some(number) = synced.ready {
            self.node.on_persist_ready(number);
        }
        if let Some(position) = synced.install {
            self.start_install(position);
        }
        for to in std::mem::take(&mut self.unsent_snapshots) {
            self.node.report_snapshot(to, raft::SnapshotStatus::Failure);
        }
        if self.pending_removals.finish_sync(ticket) {
            self.broadcast_commit();
        }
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
