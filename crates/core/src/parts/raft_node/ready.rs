//! The handling of raft's Ready: its messages are sent, and its entries are written to the WAL.
use quorate_backend::Backend;
use quorate_proto::raftpb;
use quorate_wal::{Batch, SnapshotMark};
use raft::eraftpb::Entry;

use super::RaftNode;
use super::leadership::RoleChange;
use super::outgoing_messages::push_message;
use super::pending_syncs::PendingSync;
use crate::Stores;
use crate::parts::context::Context;
use crate::parts::raft_node::memory_log::EntryId;
use crate::raft_conversion::wal_entry_from_raft;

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

/// The content of a Ready that concerns the other parts.
pub(crate) struct ReadyNews {
    pub(crate) role_change: Option<RoleChange>,
    /// Responses to ReadIndex requests: the id of each request, and its read index.
    pub(crate) read_indexes: Vec<(u64, u64)>,
    /// Size of the entries that were handed to the WAL, in bytes.
    pub(crate) log_bytes: u64,
    pub(crate) committed: Vec<Entry>,
}

impl RaftNode {
    /// Hands the data of a Ready to the write-ahead log, if there is any. Queues the Ready and its delayed messages
    /// until the write is synced. A Ready without data completes at once, unless earlier writes are still pending.
    ///
    /// A received snapshot needs its file on disk before the log may refer to it. So its batch, and all later ones, are
    /// held back until that file is saved.
    fn persist(&mut self, cx: &mut Context, backend: &Backend, write: ReadyWrite) {
        let ticket = self.pending_syncs.allocate_ticket();
        if let Some(position) = write.snapshot {
            self.received_snapshot.receive(position);
        }
        let on_disk = write.must_sync || !write.entries.is_empty();
        if on_disk {
            let hard_state = self.raw.raft.hard_state();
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
                    Some(position) => self.save_received_snapshot(cx, position, batch),
                    None => cx.output.persist.push(batch),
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
            started_ms: cx.now_ms,
        });
        self.finish_syncs(cx, backend, 0);
    }

    /// Completes the log writes up to `ticket`, and those directly after them that need no sync: reports them to raft,
    /// and releases the messages and other work that waited for them. Also reports to raft the snapshots that could not
    /// be sent.
    pub(crate) fn finish_syncs(&mut self, cx: &mut Context, backend: &Backend, ticket: u64) {
        let synced = self.pending_syncs.finish(ticket, cx.now_ms);
        for message in synced.messages {
            push_message(&mut cx.output.send, message);
        }
        cx.output.release_log = synced.release.or(cx.output.release_log);
        if let Some(number) = synced.ready {
            self.raw.on_persist_ready(number);
        }
        if let Some(position) = synced.install {
            self.start_install(cx, backend, position);
        }
        for to in std::mem::take(&mut self.unsent_snapshots) {
            self.raw.report_snapshot(to, raft::SnapshotStatus::Failure);
        }
        if self.pending_removals.finish_sync(ticket) {
            self.broadcast_commit();
        }
    }

    /// Processes one raft Ready: sends its messages, and hands its entries to the log. Returns what concerns the other parts. Messages go
    /// only to members for which `may_send` returns true.
    pub(crate) fn take_ready(
        &mut self,
        cx: &mut Context,
        stores: &Stores,
        may_send: impl Fn(u64) -> bool,
    ) -> ReadyNews {
        let mut ready = self.raw.ready();
        let soft_state = ready.ss().map(|state| (state.leader_id, state.raft_state));
        let role_change = soft_state.map(|(leader, role)| self.change_role(cx, leader, role));
        let mut read_indexes = Vec::new();
        for state in ready.take_read_states() {
            // The context is the request id. It belongs to a leadership check after a pause, or to a batch of reads.
            if let Ok(id) = <[u8; 8]>::try_from(&state.request_ctx[..]) {
                let id = u64::from_be_bytes(id);
                self.confirm_leadership(id);
                read_indexes.push((id, state.index));
            }
        }
        let entries = ready.take_entries();
        let log_bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
        let number = ready.number();
        let must_sync = ready.must_sync();
        // A new commit index alone needs no write: a restart learns it from the log and the applied index.
        let hard_state = ready.hs().cloned();
        let mut is_vote = false;
        if let Some(hard_state) = hard_state {
            is_vote = self
                .pending_syncs
                .set_vote(hard_state.term, hard_state.vote);
            self.raw.mut_store().set_hard_state(hard_state);
        }
        // A leader may send its messages before it writes its log. Those of other members are in `persisted_messages`: some must
        // wait for the log.
        let messages = ready.take_messages();
        let persisted_messages = ready.take_persisted_messages();
        let committed = ready.take_committed_entries();
        // If the Ready has a snapshot from the leader, the log in memory restarts after it.
        let snapshot = self.reset_log(ready.snapshot());
        self.raw.mut_store().append(entries.clone());
        self.raw.advance_append_async(ready);
        // The commit of another member's removal must be durable before it is applied or announced, so it forces a
        // sync. This must be known before the messages are sent.
        let commits_removal = self.pending_removals.scan_committed(
            self.raw.store(),
            self.raw.raft.raft_log.committed,
            cx.settings.member_id.0,
            self.pending_syncs.next_ticket(),
        );
        let mut delayed_messages = self.send(cx, stores, messages, false, &may_send);
        delayed_messages.extend(self.send(cx, stores, persisted_messages, true, &may_send));
        self.persist(
            cx,
            &stores.backend,
            ReadyWrite {
                number,
                entries,
                must_sync: must_sync || commits_removal,
                is_vote,
                snapshot,
                messages: delayed_messages,
            },
        );
        ReadyNews {
            role_change,
            read_indexes,
            log_bytes,
            committed,
        }
    }

    /// Records a saved WAL snapshot in the log. Once that is durable, the older segments are released.
    pub(crate) fn write_snapshot_mark(&mut self, cx: &mut Context, mark: SnapshotMark) {
        let ticket = self.pending_syncs.allocate_ticket();
        cx.output.persist.push(Batch {
            ticket,
            entries: Vec::new(),
            hard_state: None,
            snapshot: Some(mark),
            must_sync: true,
        });
        self.pending_syncs.add(PendingSync {
            ticket,
            on_disk: true,
            ready: None,
            release: Some(mark.index),
            install: None,
            is_vote: false,
            messages: Vec::new(),
            started_ms: cx.now_ms,
        });
    }
}
