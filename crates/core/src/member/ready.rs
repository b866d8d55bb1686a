//! The raft Ready loop: writes the log, applies committed entries, sends messages and replies to callers.
use quorate_proto::{MemberId, raftpb};
use quorate_wal::Batch;
use raft::eraftpb::{Entry, Message, MessageType, Snapshot};

use super::Member;
use super::pending_syncs::PendingSync;
use super::reads::restore_request_id;
use crate::actions::SnapshotSource;
use crate::convert::{message_from_raft, wal_entry_from_raft};
use crate::memory_log::EntryId;
use crate::v2_store::snapshot_data;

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
    /// Passes waiting proposals and reads to raft, and processes all of its Readys. Then finishes the reads, leader
    /// transfers and other requests that waited for them. After a fatal error, only updates the status.
    pub(super) fn process_ready(&mut self) {
        loop {
            if self.has_failed {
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
                self.apply_backlog();
            }
        }
        self.update_raft_status();
        self.release_reads();
        self.finish_transfers();
        self.finish_apply_waits();
    }

    /// Processes one raft Ready: sends its messages, hands its entries to the log, and applies its committed entries or
    /// adds them to the backlog.
    fn process_next_ready(&mut self) {
        let mut ready = self.node.ready();
        if let Some(state) = ready.ss() {
            let (leader, role) = (state.leader_id, state.raft_state);
            self.handle_role_change(leader, role);
        }
        for state in ready.take_read_states() {
            if let Ok(id) = <[u8; 8]>::try_from(&state.request_ctx[..]) {
                let id = u64::from_be_bytes(id);
                self.confirm_leadership(id);
                self.read_index_queue.confirm(id, state.index);
            }
        }
        let entries = ready.take_entries();
        let (number, must_sync) = (ready.number(), ready.must_sync());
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
        let snapshot = self.reset_log(ready.snapshot());
        self.node.mut_store().append(entries.clone());
        self.node.advance_append_async(ready);
        let removes = self.pending_removals.scan_committed(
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
            must_sync: must_sync || removes,
            is_vote,
            snapshot,
            messages: delayed_messages,
        });
        if self.is_apply_blocked() || !self.backlog.is_empty() {
            self.backlog.extend(committed);
        } else {
            self.apply_committed(&committed);
        }
    }

    /// Clears the log in memory and continues it after a received snapshot. Returns the position of the snapshot, or
    /// `None` and does nothing if the snapshot is empty.
    fn reset_log(&mut self, snapshot: &Snapshot) -> Option<EntryId> {
        let metadata = snapshot.get_metadata();
        let position = EntryId {
            index: metadata.index,
            term: metadata.term,
        };
        if position.index == 0 {
            return None;
        }
        let conf_state = metadata.get_conf_state().clone();
        self.node.mut_store().reset(position, conf_state);
        Some(position)
    }

    /// Sends the messages that may go now, and returns those that must wait for the log. Drops those to removed members
    /// and to members with another history. `after_log` is true for raft's persisted messages.
    ///
    /// While a change of term or vote is not durable, all messages wait: a member that forgot it could lead the same
    /// term twice. Otherwise, only members that do not lead wait, with acknowledgements of entries, vote requests and
    /// votes.
    fn send(&mut self, messages: Vec<Message>, after_log: bool) -> Vec<raftpb::Message> {
        let mut delayed = Vec::new();
        for mut message in messages {
            if self.stores.cluster.is_removed(message.to)
                || !self.data_loss.may_communicate_with(message.to, self.now_ms)
            {
                if message.get_msg_type() == MessageType::MsgSnapshot {
                    self.outgoing_snapshots.add_unsent(message.to);
                }
                continue;
            }
            let kind = message.get_msg_type();
            if kind == MessageType::MsgReadIndexResp {
                restore_request_id(&mut message);
            }
            let is_withheld = self.pending_removals.withhold_commit(&mut message);
            let waits =
                self.pending_syncs.has_unsynced_vote() || after_log && must_follow_sync(kind);
            if kind == MessageType::MsgSnapshot {
                self.send_snapshot(message, waits);
                continue;
            }
            let message = message_from_raft(message);
            let to = if waits || is_withheld {
                &mut delayed
            } else {
                &mut self.actions.send
            };
            push_message(to, message);
        }
        delayed
    }

    /// Sends a snapshot message with a read transaction of the current state. Reports it as failed instead if it would
    /// have to wait for the log (`waits`), or if the state at its index cannot be read.
    fn send_snapshot(&mut self, mut message: Message, waits: bool) {
        let (to, index) = (message.to, message.get_snapshot().get_metadata().index);
        let is_now = index == self.stores.backend.applied().index;
        match self.stores.backend.read() {
            Ok(state) if is_now && !waits => {
                self.outgoing_snapshots.add(to, index, self.now_ms);
                let cluster = &self.stores.cluster;
                let data = snapshot_data(cluster.members(), cluster.removed(), cluster.version());
                message.mut_snapshot().data = data.into();
                self.actions.images.push(SnapshotSource {
                    to: MemberId(to),
                    index,
                    state,
                });
                self.actions.send.push(message_from_raft(message));
            }
            // Raft sends another one after the follower's next heartbeat response.
            _ => self.outgoing_snapshots.add_unsent(to),
        }
    }

    /// Hands the data of a Ready to the write-ahead log, if there is any. Queues the Ready and its delayed messages
    /// until the write is synced.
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

    /// Completes the log writes up to `ticket`, and those directly after them that need no sync: reports them to raft,
    /// and releases the messages and other work that waited for them.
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
        for to in self.outgoing_snapshots.take_unsent() {
            self.node.report_snapshot(to, raft::SnapshotStatus::Failure);
        }
        if self.pending_removals.finish_sync(ticket) {
            self.broadcast_commit();
        }
    }

    /// Copies term, leader and log indexes from raft to the status that other threads read.
    fn update_raft_status(&self) {
        let raft = &self.node.raft;
        let log = &raft.raft_log;
        self.shared_status.set_raft(
            raft.term,
            MemberId(raft.leader_id),
            log.last_index(),
            log.committed,
        );
        // Learners may already have applied entries that this member may not apply yet.
        let reads_at_once =
            self.is_caught_up_leader() && self.is_sole_voter() && !self.is_apply_blocked();
        self.shared_status.set_linearizable_reads(reads_at_once);
        let held_bytes = self.node.store().entry_bytes();
        let is_long = held_bytes > self.config.bounds.held_bytes / 2;
        self.shared_status.set_long_log(is_long);
    }

    /// Copies the members and versions to the status that other threads read.
    pub(super) fn update_cluster_status(&self) {
        self.shared_status.set_cluster(&self.stores.cluster);
    }
}

/// Returns true if this type of message, from a member that does not lead, must wait until the log is synced.
fn must_follow_sync(kind: MessageType) -> bool {
    !matches!(
        kind,
        MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgPropose
            | MessageType::MsgReadIndex
            | MessageType::MsgTransferLeader
    )
}

/// Appends a message to `to`. A successful `MsgAppResp` replaces the last message instead, if that is one to the same
/// leader in the same term, with no higher index.
fn push_message(to: &mut Vec<raftpb::Message>, message: raftpb::Message) {
    let kind = Some(raftpb::MessageType::MsgAppResp.into());
    let is_acknowledgement = |m: &raftpb::Message| m.r#type == kind && m.reject != Some(true);
    if is_acknowledgement(&message)
        && let Some(last) = to.last_mut()
        && is_acknowledgement(last)
        && (last.to, last.term) == (message.to, message.term)
        && last.index <= message.index
    {
        *last = message;
    } else {
        to.push(message);
    }
}
