//! The owner of raft. Other parts read raft's state, and change it only through the methods of [`RaftNode`].
use quorate_backend::Applied;
use raft::eraftpb::HardState;
use raft::{INVALID_ID, Progress, Raft, RawNode};

use self::catch_up::CatchUp;
use self::leadership::Leadership;
use self::memory_log::{EntryId, MemoryLog};
use self::outgoing_messages::LastAcknowledgement;
use self::pause_detection::PauseDetector;
use self::pending_syncs::PendingSyncs;
use self::probes::ResentProbes;
use self::received_snapshot::ReceivedSnapshot;
use self::removal::PendingRemovals;
use self::start::{raft_config, start_raft};
use crate::parts::context::Context;
use crate::raft_conversion::{conf_state_to_raft, wal_entry_to_raft};

mod catch_up;
mod conf_changes;
mod incoming_messages;
mod leadership;
mod log_compaction;
pub(crate) mod memory_log;
mod outgoing_messages;
mod outgoing_snapshots;
mod pause_detection;
mod pending_syncs;
mod probes;
mod read_index;
mod ready;
mod received_snapshot;
mod removal;
mod start;

pub use self::catch_up::{LogRead, LogReadJob};
pub(crate) use self::leadership::RoleChange;
pub(crate) use self::received_snapshot::snapshot_body;
pub use self::received_snapshot::update_snapshot_metadata;
pub(crate) use self::removal::removed_member;
pub use self::start::RecoveredLog;

/// Raft with its log in memory, and the way of each Ready to the WAL and to the other members.
pub(crate) struct RaftNode {
    raw: RawNode<MemoryLog>,
    leadership: Leadership,
    pause_detector: PauseDetector,
    pending_syncs: PendingSyncs,
    pending_removals: PendingRemovals,
    last_acknowledgement: LastAcknowledgement,
    resent_probes: ResentProbes,
    catch_up: CatchUp,
    /// Applied index at the last compaction of the log in memory.
    compacted_at: u64,
    received_snapshot: ReceivedSnapshot,
    /// Followers to which a snapshot could not be sent. Raft does not know of it yet.
    unsent_snapshots: Vec<u64>,
}

impl RaftNode {
    /// Starts raft on a recovered log, whose entries up to `applied` are in the stores.
    pub(crate) fn new(
        cx: &Context,
        log: RecoveredLog,
        applied: Applied,
        logger: &slog::Logger,
    ) -> raft::Result<Self> {
        let entries = log.entries.into_iter().map(wal_entry_to_raft).collect();
        let base = EntryId {
            index: log.snapshot.index,
            term: log.snapshot.term,
        };
        // The WAL may lack the newest commit index, but every applied entry was committed.
        let durable_commit = log.hard_state.commit.max(applied.index);
        let hard_state = HardState {
            term: log.hard_state.term,
            vote: log.hard_state.vote,
            commit: durable_commit,
            ..HardState::default()
        };
        let conf_state = conf_state_to_raft(&log.conf_state);
        let memory = MemoryLog::new(base, entries, hard_state, conf_state);
        assert!(
            applied.index >= base.index && applied.index <= memory.last().index,
            "recovery let a gap pass"
        );
        let raft_config = raft_config(&cx.settings, applied.index);
        let mut node = Self {
            raw: start_raft(
                &raft_config,
                cx.settings.thresholds.few_voters,
                memory,
                logger,
            )?,
            leadership: Leadership::new(cx.now_ms),
            pause_detector: PauseDetector::new(cx.now_ms),
            pending_syncs: PendingSyncs::new((log.hard_state.term, log.hard_state.vote)),
            pending_removals: PendingRemovals::new(durable_commit),
            last_acknowledgement: LastAcknowledgement::default(),
            resent_probes: ResentProbes::default(),
            catch_up: CatchUp::new(cx.settings.reads_wal),
            compacted_at: 0,
            received_snapshot: ReceivedSnapshot::default(),
            unsent_snapshots: Vec::new(),
        };
        node.offer_snapshot_at(applied);
        Ok(node)
    }

    pub(crate) fn raft(&self) -> &Raft<MemoryLog> {
        &self.raw.raft
    }

    /// Returns the log in memory.
    pub(crate) fn store(&self) -> &MemoryLog {
        self.raw.store()
    }

    pub(crate) fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// Returns the id of the known leader, or 0.
    pub(crate) fn leader_id(&self) -> u64 {
        self.raw.raft.leader_id
    }

    pub(crate) fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// Returns what a leader knows of the log of a member, or `None` if that is not in raft's configuration.
    pub(crate) fn progress(&self, id: u64) -> Option<&Progress> {
        self.raw.raft.prs().get(id)
    }

    /// Returns true while this leader transfers its leadership.
    pub(crate) fn is_transferring(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    pub(crate) fn has_ready(&self) -> bool {
        self.raw.has_ready()
    }

    /// Returns true if a change of term or vote is not durable yet.
    pub(crate) fn has_unsynced_vote(&self) -> bool {
        self.pending_syncs.has_unsynced_vote()
    }

    /// Returns true if the oldest write to the WAL has waited for its sync for `limit_ms` or longer.
    pub(crate) fn is_log_stalled(&self, now_ms: u64, limit_ms: u64) -> bool {
        self.pending_syncs.is_stalled(now_ms, limit_ms)
    }

    pub(crate) fn pending_sync_count(&self) -> usize {
        self.pending_syncs.len()
    }

    pub(crate) fn unsent_snapshot_count(&self) -> usize {
        self.unsent_snapshots.len()
    }

    /// Returns the index after which followers need the WAL.
    pub(crate) fn wal_kept_after(&self) -> u64 {
        self.catch_up.wal_kept_after()
    }

    /// Records that the entries up to `index` can no longer be read from the WAL.
    pub(crate) fn lose_wal_until(&mut self, index: u64) {
        self.catch_up.lose_wal_until(index);
    }

    /// Advances raft's clock.
    pub(crate) fn tick(&mut self) {
        self.raw.tick();
    }

    /// Advances only the election timer, and starts no election.
    pub(crate) fn tick_election_timer(&mut self) {
        self.raw.raft.election_elapsed += 1;
    }

    /// Sets the number of ticks after which raft starts the next election.
    pub(crate) fn set_election_timeout(&mut self, ticks: usize) {
        self.raw.raft.set_randomized_election_timeout(ticks);
    }

    pub(crate) fn campaign(&mut self) {
        let _ = self.raw.campaign();
    }

    /// Makes this member a follower of no leader, in its current term.
    pub(crate) fn forget_leader(&mut self) {
        let term = self.term();
        self.raw.raft.become_follower(term, INVALID_ID);
    }

    pub(crate) fn transfer_leader(&mut self, to: u64) {
        self.raw.transfer_leader(to);
    }

    /// Makes a leader send heartbeats at once.
    pub(crate) fn ping(&mut self) {
        self.raw.ping();
    }

    pub(crate) fn report_unreachable(&mut self, id: u64) {
        self.raw.report_unreachable(id);
    }

    /// Sends the ReadIndex request with this id.
    pub(crate) fn read_index(&mut self, id: u64) {
        self.raw.read_index(id.to_be_bytes().to_vec());
    }

    /// Keeps raft from taking a snapshot of the stores, which match no index while a batch is open.
    pub(crate) fn withdraw_snapshot(&mut self) {
        self.raw.mut_store().set_snapshot_at(None);
    }

    /// Tells raft that the stores have all entries up to `applied`.
    pub(crate) fn advance_applied(&mut self, applied: Applied) {
        self.offer_snapshot_at(applied);
        self.raw.advance_apply_to(applied.index);
    }

    /// Makes raft take the snapshots for followers at `applied`.
    fn offer_snapshot_at(&mut self, applied: Applied) {
        let position = EntryId {
            index: applied.index,
            term: applied.term,
        };
        self.raw.mut_store().set_snapshot_at(Some(position));
    }
}
