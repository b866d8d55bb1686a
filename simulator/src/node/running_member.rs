//! Running member, with the work that the server's threads do for it.
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_backend::{DefragmentJob, FlushJob};
use quorate_core::{
    CurrentStores, ListJob, LogRead, LogReadJob, LongWriteJob, Member, MemberComparison,
    PeerChange, SnapshotInstall, SnapshotToSave, Stores, Submission, Token,
};
use quorate_disk::File;
use quorate_disk::SimDisk;
use quorate_mvcc::{
    CompactionJob, CompactionProgress, EventSignal, FileRead, KeyIndexBuilder, Reader, WatchHub,
};
use quorate_node::CacheTrimmer;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;
use quorate_server::bootstrap::SnapshotDir;
use quorate_server::recovery;
use quorate_snap::{Snapshot, SnapshotId, Snapshotter};
use quorate_wal::{Batch, LogReader, PrepareJob, PrepareStep, Synced, Wal};

use super::incoming_snapshot::IncomingSnapshots;
use super::snapshot_data::Batches;
use super::{Machine, machine_at};

/// Running member, and the state of its background work.
pub(crate) struct RunningMember {
    pub(crate) number: u64,
    pub(crate) member: Member,
    /// Requests that the raft loop has not handled yet.
    pub(crate) inbox: Vec<Submission>,
    /// True if clients can reach the member.
    pub(crate) is_ready: bool,
    /// Time until which a stopping member waits for a new leader.
    pub(crate) stop_deadline_ms: Option<u64>,
    pub(crate) wal: Wal,
    pub(crate) snapshotter: Snapshotter,
    pub(crate) snapshot_dir: SnapshotDir,
    pub(crate) recovery: recovery::Options,
    pub(crate) backend_thresholds: quorate_backend::Thresholds,
    pub(crate) import_rows: usize,
    pub(crate) keep_snapshots: usize,
    /// True if old snapshot files were removed since the start.
    pub(crate) has_released: bool,
    pub(crate) _lock: Box<dyn File>,
    /// Batches for the next write of the log, then the batches of the current write.
    pub(crate) unwritten: Vec<Batch>,
    pub(crate) writing: Vec<Batch>,
    pub(crate) is_writing: bool,
    pub(crate) release_index: Option<u64>,
    /// Index of the last snapshot in the log at the start, then the index of the last one saved or installed since, and the index
    /// up to which the log was released since.
    pub(crate) snapshot_at_start: u64,
    pub(crate) saved_snapshot: u64,
    pub(crate) released_index: u64,
    pub(crate) flush: Option<FlushJob>,
    pub(crate) compaction: Option<CompactionJob>,
    pub(crate) compaction_steps: u64,
    pub(crate) defragmentation: Option<DefragmentJob>,
    pub(crate) snapshots_to_save: VecDeque<SnapshotToSave>,
    /// Result of a long write that the member does not have yet.
    pub(crate) long_write: Option<quorate_core::LongWriteResult>,
    pub(crate) list_jobs: VecDeque<ListJob>,
    pub(crate) log_read: Option<LogReadJob>,
    pub(crate) log_readers: BTreeMap<MemberId, LogReader>,
    pub(crate) segment_job: Option<PrepareJob>,
    pub(crate) install: Option<(SnapshotInstall, Option<KeyIndexBuilder>)>,
    /// True if the next tick stores the history.
    pub(crate) is_history_unstored: bool,
    pub(crate) incoming_snapshots: IncomingSnapshots,
    /// Machines of the known members, by member id.
    pub(crate) peers: BTreeMap<MemberId, u64>,
    /// Machines of members that are known only from their messages.
    pub(crate) peers_from_messages: BTreeMap<MemberId, u64>,
    /// Time of the last request for a member's list of members.
    pub(crate) member_lists_asked_ms: BTreeMap<MemberId, u64>,
    /// Members of the cluster at the time when this one joined it.
    pub(crate) remotes: Vec<pb::Member>,
    pub(crate) current_stores: CurrentStores,
    pub(crate) hub: WatchHub<Reader>,
    pub(crate) event_signal: EventSignal,
    /// True if a client or the hub itself has given the hub work. Otherwise it runs only if it is signalled.
    pub(crate) is_hub_due: bool,
    /// File reads of the hub that have not run yet.
    pub(crate) hub_reads: Vec<FileRead>,
    pub(crate) hub_generation: u64,
    pub(crate) is_watch_due: bool,
    /// Index up to which the digests were compared.
    pub(crate) compared_index: u64,
    /// Time of the next tick on the member's own clock.
    pub(crate) next_tick_ms: u64,
    pub(crate) cache_trimmer: CacheTrimmer,
    /// Time of the next trim of the caches on the member's own clock.
    pub(crate) next_trim_ms: u64,
    /// Start of the waiting time after which a removed member stops. It starts again while the member reaches nobody.
    pub(crate) removed_ms: Option<u64>,
    pub(crate) was_leader: bool,
    /// MemberComparison that waits for the result of its proposal with this token.
    pub(crate) proposing_comparison: Option<(Token, MemberComparison)>,
    /// Applied index after the last step.
    pub(crate) last_applied: u64,
}

/// Maximum number of steps of the watch hub per event.
const WATCH_STEPS_MAX: usize = 16;

impl RunningMember {
    /// Appends the batches of the current write and then releases segments, like the server's WAL thread. Returns the
    /// `Synced` of the append, or `None` if there were no batches.
    ///
    /// # Errors
    /// The reason why the member must stop.
    pub(crate) fn write_log(&mut self) -> Result<Option<Synced>, String> {
        let mut synced = None;
        if !self.writing.is_empty() {
            let result = self.wal.append(&self.writing);
            synced = Some(result.map_err(|e| format!("cannot write the log: {e}"))?);
        }
        if let Some(index) = self.release_index.take() {
            let released = self.wal.release_to(index);
            released.map_err(|e| format!("cannot release log segments: {e}"))?;
            self.released_index = self.released_index.max(index);
        }
        Ok(synced)
    }

    /// Runs the waiting read for a follower, like the server's thread `catch-up`.
    pub(crate) fn read_log(&mut self, disk: &SimDisk) -> Option<LogRead> {
        let job = self.log_read.take()?;
        let new_reader = || LogReader::new(Arc::new(disk.clone()), &Machine::wal_dir());
        let reader = self
            .log_readers
            .entry(job.follower)
            .or_insert_with(new_reader);
        let read = job.run(reader);
        if matches!(read.entries, Err(quorate_wal::Error::Corrupt(_))) {
            self.wal.cut();
            self.member.force_snapshot();
        }
        Some(read)
    }

    /// Saves the oldest pending snapshot.
    ///
    /// # Errors
    /// The reason why the member must stop.
    pub(crate) fn save_snapshot(&mut self) -> Result<(), String> {
        let Some(snapshot) = self.snapshots_to_save.pop_front() else {
            return Ok(());
        };
        let term = snapshot.term;
        let index = snapshot.index;
        let id = SnapshotId { term, index };
        let body = snapshot.body;
        let saved = self.snapshotter.save(&Snapshot { id, body });
        saved.map_err(|e| format!("cannot save a snapshot: {e}"))?;
        self.member.handle_snapshot_saved(index, term);
        self.saved_snapshot = self.saved_snapshot.max(index);
        // A failed removal of old files is only logged. The next release removes them.
        self.has_released = self.snapshotter.release(self.keep_snapshots).is_ok();
        Ok(())
    }

    /// Runs one step of the preallocation of a log segment. The first result is true if more steps are needed, the second if a
    /// segment is ready.
    pub(crate) fn prepare_segment_step(&mut self) -> (bool, bool) {
        match self.segment_job.take().map(PrepareJob::step) {
            Some(Ok(PrepareStep::More(job))) => {
                self.segment_job = Some(job);
                (true, false)
            }
            Some(Ok(PrepareStep::Done(segment))) => {
                self.wal.accept_prepared(segment);
                (false, true)
            }
            // A failed preallocation is only logged.
            Some(Err(_)) | None => (false, false),
        }
    }

    /// Runs one step of a compaction. Returns true if it is complete.
    ///
    /// # Errors
    /// The reason why the member must stop.
    pub(crate) fn compact_step(&mut self) -> Result<bool, String> {
        let Some(mut job) = self.compaction.take() else {
            return Ok(true);
        };
        // A member does that with a large database.
        if job.revision() % 4 == 3 {
            job.skip_hash();
        }
        match job.step() {
            Ok(CompactionProgress::Done(_)) => {
                self.member.handle_compacted();
                Ok(true)
            }
            Ok(_) => {
                self.compaction = Some(job);
                Ok(false)
            }
            Err(e) => Err(format!("cannot compact: {e}")),
        }
    }

    /// Restores the stores from a received image, or from the database that was filled with rows.
    ///
    /// # Errors
    /// The reason why the member must stop.
    pub(crate) fn restore(
        &self,
        install: SnapshotInstall,
        key_index: Option<KeyIndexBuilder>,
    ) -> Result<Stores, String> {
        let restored = self
            .snapshot_dir
            .install(install.index, &mut Batches(self.import_rows))
            .map_err(|e| e.to_string())
            .and_then(|backend| {
                backend.set_thresholds(self.backend_thresholds);
                recovery::restore_with_index(&backend, &self.recovery, key_index)
                    .map_err(|e| e.to_string())
            });
        restored.map_err(|why| format!("cannot install a snapshot: {why}"))
    }

    /// Names an unfinished job of the driver, if there is one.
    pub(crate) fn pending_job(&self) -> Option<&'static str> {
        let jobs = [
            (self.is_writing || !self.unwritten.is_empty(), "a WAL write"),
            (self.flush.is_some(), "a flush"),
            (
                self.compaction.is_some() || self.member.status().is_compacting(),
                "a compaction",
            ),
            (self.defragmentation.is_some(), "a defragmentation"),
            (
                self.install.is_some() || !self.incoming_snapshots.is_empty(),
                "a received snapshot",
            ),
            (!self.snapshots_to_save.is_empty(), "a snapshot to save"),
            (self.long_write.is_some(), "a long write"),
            (self.member.pending_lists() > 0, "a long list"),
            (self.is_watch_due, "work for watchers"),
        ];
        jobs.into_iter()
            .find_map(|(is_pending, name)| is_pending.then_some(name))
    }

    /// Names a queue of requests or entries that is not empty, if there is one.
    pub(crate) fn pending_queue(&self) -> Option<&'static str> {
        let counts = self.member.pending_counts().into_iter();
        counts
            .chain([("submissions", self.inbox.len())])
            .find_map(|(name, count)| (count > 0).then_some(name))
    }

    /// Returns the history if it must be stored.
    pub(crate) fn take_unstored_history(&mut self) -> Option<quorate_core::Lineage> {
        let is_unstored = std::mem::take(&mut self.is_history_unstored);
        self.member.lineage().filter(|_| is_unstored).cloned()
    }

    pub(crate) fn change_peer(&mut self, change: PeerChange) {
        match change {
            PeerChange::Add { id, urls } | PeerChange::Update { id, urls } => {
                if let Some(machine) = urls.iter().find_map(|url| machine_at(url)) {
                    self.peers.insert(id, machine);
                } else {
                    self.peers.remove(&id);
                }
            }
            PeerChange::Remove { id } => {
                self.peers.remove(&id);
            }
            PeerChange::Clear => self.peers.clear(),
        }
    }

    /// Returns the machine of a member, as far as this member knows it.
    pub(crate) fn machine_of(&self, id: MemberId) -> Option<u64> {
        let known = self
            .peers
            .get(&id)
            .or_else(|| self.peers_from_messages.get(&id));
        known.copied().or_else(|| {
            let remote = self.remotes.iter().find(|m| m.id == id.0)?;
            remote.peer_ur_ls.iter().find_map(|url| machine_at(url))
        })
    }

    /// Returns the members that this one opens streams to. Before it knows its peers, these are the members of the cluster that
    /// it joined.
    pub(crate) fn dialed_peers(&self) -> impl Iterator<Item = (MemberId, u64)> + '_ {
        let remotes = self.remotes.iter().filter(|_| self.peers.is_empty());
        let remotes = remotes.filter_map(|m| {
            let machine = m.peer_ur_ls.iter().find_map(|url| machine_at(url))?;
            Some((MemberId(m.id), machine))
        });
        self.peers.iter().map(|(id, m)| (*id, *m)).chain(remotes)
    }

    /// Records the machine of a member that is not in the log. The transport learns it from the headers of requests.
    pub(crate) fn learn_peer(&mut self, id: MemberId, machine: u64) {
        if !self.peers.contains_key(&id) {
            self.peers_from_messages.insert(id, machine);
        }
    }

    /// Advances the watch hub by a limited number of steps, if it was given work. Returns true if more work is pending.
    ///
    /// # Errors
    /// The reason why the member must stop.
    pub(crate) fn advance_watches(&mut self) -> Result<bool, String> {
        self.is_watch_due = false;
        let is_signalled = self.event_signal.take();
        let is_due = std::mem::take(&mut self.is_hub_due);
        if !is_signalled && !is_due && !self.hub.has_work() {
            return Ok(false);
        }
        let generation = self.current_stores.generation();
        if std::mem::replace(&mut self.hub_generation, generation) != generation {
            self.hub
                .replace_source(self.current_stores.reader().memory_only());
        }
        // The newer half runs now, so reads overtake each other, and other events come between.
        for read in self.hub_reads.split_off(self.hub_reads.len() / 2) {
            self.hub.finish_read(read.run());
        }
        let mut more = true;
        for _ in 0..WATCH_STEPS_MAX {
            let advanced = self.hub.advance();
            more = advanced.map_err(|e| format!("cannot read history for watchers: {e}"))?;
            self.hub_reads.extend(self.hub.take_reads());
            if !more {
                break;
            }
        }
        Ok(more || !self.hub_reads.is_empty())
    }
}

impl Machine {
    /// Finishes the background work before an orderly stop: writes all pending batches and flushes all applied entries.
    ///
    /// # Errors
    /// The reason why the orderly stop failed.
    pub(crate) fn close(&mut self) -> Result<(), String> {
        let Some(running) = self.running.as_mut() else {
            return Ok(());
        };
        for _ in 0..2 {
            running.write_log()?;
            if !self.disk.is_powered() {
                // After a power loss, the state of the current write is unknown.
                return Ok(());
            }
            let batches = std::mem::take(&mut running.writing);
            self.durable.record_append(&batches);
            running.writing = std::mem::take(&mut running.unwritten);
        }
        let backend = running.member.stores().backend.clone();
        let jobs = running.flush.take().into_iter();
        for job in jobs.chain(backend.freeze()) {
            job.run()
                .map_err(|e| format!("cannot flush the backend: {e}"))?;
        }
        Ok(())
    }
}

/// Runs jobs of a member at once, for the worlds without an event queue. Returns true if there was one.
pub(crate) fn run_jobs(
    member: &mut Member,
    long_write: Option<LongWriteJob>,
    list_job: Option<ListJob>,
) -> bool {
    let has_job = long_write.is_some() || list_job.is_some();
    if let Some(job) = long_write {
        member.handle_long_write(job.run());
    }
    if let Some((token, result)) = list_job.map(ListJob::run) {
        member.handle_listed(token, result);
    }
    has_job
}
