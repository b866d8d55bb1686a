//! The backend: tables in a file, and applied batches that are not flushed yet.

use crate::apply::ApplyTxn;
use crate::error::Error;
use crate::flush::FlushJob;
use crate::last_change::LastChange;
use crate::maintenance::MaintenanceTxn;
use crate::memtable::Memtable;
use crate::options::{Identity, Options};
use crate::read::{MemtableView, ReadTxn};
use crate::redb_file::{Opened, RedbFile, Snapshot};
use crate::revision::{Revision, RevisionRow};
use crate::state::{Applied, StateRow};
use crate::table::Table;
use crate::value_cache::ValueCache;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_disk::Disk;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

mod bulk_load;
mod damaged_file;
mod defragment;
mod file_writer;
mod memory_only;
mod relocation;
mod replaced_file;
mod shrink;
mod tuning;
mod usage;

use damaged_file::needs_recovery;
pub use defragment::{
    COPY_SUFFIX, DefragmentJob, DefragmentOptions, DefragmentResult, DefragmentStep,
};
use file_writer::FileWriter;
pub use memory_only::forbid_file_reads;
pub(crate) use memory_only::{FileAccess, debug_assert_may_block};
pub use relocation::RelocationJob;

/// The storage backend: tables in a file, and the batches that were applied since the last flush.
///
/// Cloning creates another handle to the same backend. There is one writer at a time; readers may run on any thread.
#[derive(Clone)]
pub struct Backend {
    shared: Arc<Shared>,
    access: FileAccess,
}

/// State that all handles share.
pub(crate) struct Shared {
    /// Protects only data in memory. It is never held during I/O.
    view: RwLock<View>,
    /// Must be held to write to the file.
    writer: Mutex<FileWriter>,
    /// True while the file's path belongs to this backend. Held only while a copy replaces the file.
    owns_path: Mutex<bool>,
    cache: ValueCache,
    /// Lower bound of `main` of all revisions that are not flushed yet.
    pending_main_min: AtomicI64,
    apply_open: AtomicBool,
    flush_open: AtomicBool,
    poisoned: AtomicBool,
    disk: Arc<dyn Disk>,
    options: Options,
}

/// The state that a reader sees: the file as of the last commit, and the memtables over it.
struct View {
    snapshot: Arc<Snapshot>,
    /// Frozen memtables, the oldest first. All of their rows are newer than the snapshot.
    frozen: Vec<Arc<Memtable>>,
    active: Arc<Memtable>,
    applied: Applied,
    durable: StateRow,
    /// Number of the newest commit to a memtable.
    sequence: u64,
    last_revision: Option<Revision>,
    flushed_revision: Option<Revision>,
}

/// Value of `pending_main_min` if all revisions are flushed.
const NOTHING_PENDING: i64 = i64::MAX;

impl Backend {
    /// Opens the file at a path. Creates it if it does not exist and [`Options::create`] is on.
    ///
    /// The time this takes does not depend on the size of the file, or on whether the last process that used it was killed.
    ///
    /// # Errors
    /// - [`Error::NotFound`], [`Error::Locked`], [`Error::ForeignFile`], [`Error::ForeignIdentity`], [`Error::NewerFormat`]: the
    ///   file was not changed.
    /// - [`Error::Corrupt`]: a page that is read during the opening is damaged. All other pages are verified when they are read.
    /// - [`Error::Io`].
    ///
    /// # Durability
    /// If the power fails, a new file is either complete or does not exist.
    pub fn open(disk: Arc<dyn Disk>, path: &Path, options: Options) -> Result<Backend, Error> {
        let Opened {
            file,
            snapshot,
            state,
            last_revision,
        } = RedbFile::open(&*disk, path, &options)?;
        let view = View {
            snapshot: Arc::new(snapshot),
            frozen: Vec::new(),
            active: Arc::new(Memtable::new(file.pages().thresholds().memtable_chunk_rows)),
            applied: state.applied,
            durable: state,
            sequence: 0,
            last_revision,
            flushed_revision: last_revision,
        };
        let backend = Backend {
            shared: Arc::new(Shared {
                view: RwLock::new(view),
                writer: Mutex::new(FileWriter {
                    state,
                    file,
                    changed_rows: None,
                }),
                owns_path: Mutex::new(true),
                cache: ValueCache::new(options.value_cache_bytes),
                pending_main_min: AtomicI64::new(NOTHING_PENDING),
                apply_open: AtomicBool::new(false),
                flush_open: AtomicBool::new(false),
                poisoned: AtomicBool::new(false),
                disk,
                options,
            }),
            access: FileAccess::Allowed,
        };
        backend.shared.recall_damage()?;
        Ok(backend)
    }

    /// Returns the cluster and the member that the file belongs to; `None` if it was created without an identity.
    #[must_use]
    pub fn identity(&self) -> Option<Identity> {
        self.shared.view.read().snapshot.file().pages().identity()
    }

    /// Returns the log position up to which entries are applied, including those that are not flushed yet.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.shared.applied()
    }

    /// Returns the log position up to which applied entries are durable in the file. The log may be truncated up to this index,
    /// not further.
    #[must_use]
    pub fn durable(&self) -> Applied {
        self.shared.view.read().durable.applied
    }

    /// Returns true if the transaction of a change is durable in the file. Its log index cannot show that, because several
    /// transactions may have the same one.
    #[doc(hidden)]
    #[must_use]
    pub fn has_flushed(&self, change: &LastChange) -> bool {
        let view = self.shared.view.read();
        let pending = view.memtables().filter_map(|m| m.read().first_sequence());
        change.is_committed_before(pending.min().unwrap_or(view.sequence + 1))
    }

    pub(crate) fn has_state(&self, shared: &Arc<Shared>) -> bool {
        Arc::ptr_eq(&self.shared, shared)
    }

    /// Returns the newest revision that was written to the file; `None` if there is none. Compaction deletes no newer one.
    #[must_use]
    pub fn flushed_revision(&self) -> Option<Revision> {
        self.shared.flushed_revision()
    }

    /// Begins a transaction for entries up to a log index. The index may be the current one.
    ///
    /// This also works after a failed flush, in memory only. Nothing is lost then, since the log has all entries, and the caller
    /// that ran the flush got the error that stops the member.
    ///
    /// # Panics
    /// The index or the term is lower than the current one, or another transaction is open.
    #[must_use]
    pub fn begin_apply(&self, index: u64, term: u64) -> ApplyTxn {
        let before = self.applied();
        assert!(
            index >= before.index && term >= before.term,
            "entry {index} of term {term} is applied after {before:?}"
        );
        let open = self.shared.apply_open.swap(true, Ordering::AcqRel);
        assert!(!open, "two transactions apply at the same time");
        ApplyTxn::new(Arc::clone(&self.shared), index, term)
    }

    /// Begins a read transaction on the current state.
    ///
    /// # Errors
    /// None today. Errors of the file occur in the reads themselves.
    pub fn read(&self) -> Result<ReadTxn, Error> {
        self.access.check()?;
        Ok(self.shared.read())
    }

    /// Returns the record of a revision, from a memtable, the cache or the file. Tombstones have a record, too.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or [`Error::Io`] if the file cannot be read.
    pub fn value(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        match self.shared.value_in_memory(rev) {
            Some(value) => Ok(Some(value)),
            None => self
                .access
                .check()
                .and_then(|()| self.shared.value_in_file(rev)),
        }
    }

    /// Returns the records of many revisions, in the given order, like [`value`](Backend::value). Reads neighbouring revisions
    /// from the file in one scan.
    ///
    /// Stops reading the file before the records exceed `bytes_max` bytes, and fills in a repeated revision from the file only
    /// once. So `None` does not mean that a revision has no record: read those revisions again with [`value`](Backend::value).
    ///
    /// # Errors
    /// Same as [`value`](Backend::value).
    pub fn values(
        &self,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.shared.values(self.access, revisions, bytes_max)
    }

    /// Returns the lengths of the records of many revisions in bytes, in the given order; `None` if a revision has no record. Reads
    /// no large value, and leaves the cache as it is.
    ///
    /// # Errors
    /// Same as [`value`](Backend::value).
    pub fn value_lens(&self, revisions: &[Revision]) -> Result<Vec<Option<usize>>, Error> {
        let len = |rev: &Revision| match self.shared.value_in_memory(*rev) {
            Some(value) => Ok(Some(value.len())),
            None => {
                self.access.check()?;
                self.shared.read_file(|snapshot| snapshot.record_len(*rev))
            }
        };
        revisions.iter().map(len).collect()
    }

    /// Freezes the active memtable and returns the job that flushes it. Returns `None` if there is nothing to flush or another
    /// job still exists.
    ///
    /// If the backend is poisoned, the job fails with [`Error::Poisoned`].
    #[must_use]
    pub fn freeze(&self) -> Option<FlushJob> {
        self.shared.freeze()
    }

    /// Returns the memory that the memtables use, in bytes.
    #[must_use]
    pub fn pending_bytes(&self) -> u64 {
        let view = self.shared.view.read();
        view.memtables().map(|layer| layer.read().bytes()).sum()
    }

    /// Begins a transaction for bootstrap or compaction.
    ///
    /// # Errors
    /// [`Error::Poisoned`] after an earlier failure.
    pub fn maintenance(&self) -> Result<MaintenanceTxn, Error> {
        if self.is_poisoned() {
            return Err(Error::Poisoned);
        }
        Ok(MaintenanceTxn::new(Arc::clone(&self.shared)))
    }

    /// Returns true if a write has failed. Nothing becomes durable after that.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        self.shared.poisoned.load(Ordering::Acquire)
    }

    /// Returns true if a read of the file has failed, and the backend cannot get around it. Nothing can be read after that
    /// until the file is opened again.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        self.snapshot().file().pages().damage().is_fatal()
    }

    /// Returns the format version of the file. A defragmentation converts it to [`FORMAT_VERSION`](crate::FORMAT_VERSION).
    #[must_use]
    pub fn format_version(&self) -> u32 {
        self.shared
            .view
            .read()
            .snapshot
            .file()
            .pages()
            .format_version()
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backend")
            .field(
                "path",
                &self.shared.view.read().snapshot.file().pages().path(),
            )
            .field("applied", &self.applied())
            .field("durable", &self.durable())
            .finish_non_exhaustive()
    }
}

impl View {
    /// Returns the memtables, the newest first.
    fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(self.frozen.iter().rev())
    }

    /// Returns the lowest main revision that is not flushed yet, or `NOTHING_PENDING`.
    fn pending_main_min(&self) -> i64 {
        self.frozen
            .iter()
            .chain([&self.active])
            .find_map(|layer| layer.read().first_revision())
            .map_or(NOTHING_PENDING, |rev| rev.main)
    }
}

impl Shared {
    pub(crate) fn applied(&self) -> Applied {
        self.view.read().applied
    }

    pub(crate) fn last_revision(&self) -> Option<Revision> {
        self.view.read().last_revision
    }

    pub(crate) fn flushed_revision(&self) -> Option<Revision> {
        self.view.read().flushed_revision
    }

    pub(crate) fn read(&self) -> ReadTxn {
        let mut view = self.view.read();
        if needs_recovery(&view.snapshot) {
            drop(view);
            self.recover(&mut self.writer.lock());
            view = self.view.read();
        }
        let memtables = view
            .frozen
            .iter()
            .chain([&view.active])
            .filter_map(|memtable| {
                let data = memtable.read();
                data.is_used().then(|| MemtableView {
                    memtable: Arc::clone(memtable),
                    row_count: data.row_count(),
                })
            })
            .collect();
        ReadTxn::new(
            Arc::clone(&view.snapshot),
            memtables,
            view.sequence,
            view.applied,
        )
    }

    pub(crate) fn value(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        match self.value_in_memory(rev) {
            Some(value) => Ok(Some(value)),
            None => self.value_in_file(rev),
        }
    }

    /// Reads and caches a record that was not found in memory.
    fn value_in_file(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        // The snapshot is taken after the search in the memtables, so it has all rows that were flushed since.
        let block =
            self.read_file(|snapshot| snapshot.blocks().read(rev, &[], self.cache.around(rev)))?;
        Ok(block.and_then(|block| {
            let value = block.record(rev);
            self.cache
                .insert(block, value.as_ref().map_or(0, Bytes::len));
            value
        }))
    }

    /// Returns the record of a revision if a memtable or the cache has it.
    pub(crate) fn value_in_memory(&self, rev: Revision) -> Option<Bytes> {
        if rev.main >= self.pending_main_min.load(Ordering::Acquire) {
            let view = self.view.read();
            for memtable in view.memtables() {
                if let Some(row) = memtable.read().find(rev, usize::MAX) {
                    return Some(row.record.clone());
                }
            }
        }
        self.cache.get(rev)
    }

    fn values(
        &self,
        access: FileAccess,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let mut values: Vec<Option<Bytes>> = revisions
            .iter()
            .map(|rev| self.value_in_memory(*rev))
            .collect();
        let mut missing: Vec<(Revision, usize)> = revisions
            .iter()
            .enumerate()
            .filter(|(at, _)| values[*at].is_none())
            .map(|(at, rev)| (*rev, at))
            .collect();
        if missing.is_empty() {
            return Ok(values);
        }
        access.check()?;
        missing.sort_unstable();
        missing.dedup_by_key(|(rev, _)| *rev);
        let wanted: Vec<Revision> = missing.iter().map(|(rev, _)| *rev).collect();
        let cached_bytes: usize = values.iter().flatten().map(Bytes::len).sum();
        let (mut bytes, mut next) = (cached_bytes, 0);
        self.read_file(|snapshot| {
            let mut blocks = snapshot.blocks();
            while next < wanted.len() && bytes <= bytes_max {
                let around = self.cache.around(wanted[next]);
                let Some(block) = blocks.read(wanted[next], &wanted[next + 1..], around)? else {
                    next += 1;
                    continue;
                };
                let bytes_before = bytes;
                for &(rev, at) in missing[next..]
                    .iter()
                    .take_while(|(rev, _)| *rev <= block.last())
                {
                    let value = block.record(rev);
                    bytes += value.as_ref().map_or(0, Bytes::len);
                    values[at] = value.filter(|_| bytes <= bytes_max);
                    next += 1;
                }
                self.cache.insert(block, bytes - bytes_before);
            }
            Ok(())
        })?;
        Ok(values)
    }

    /// Moves the writes of a batch into the active memtable, where new readers see them together with `applied`. Returns the sequence
    /// number of the commit.
    pub(crate) fn commit(
        &self,
        rows: Vec<RevisionRow>,
        writes: BTreeMap<(Table, Bytes), Option<Bytes>>,
        applied: Applied,
    ) -> u64 {
        let first = rows.first().map(|row| row.rev);
        let last = rows.last().map(|row| row.rev);
        let mut view = self.view.write();
        view.sequence += 1;
        view.active.commit(rows, writes, view.sequence);
        view.applied = applied;
        if let Some(first) = first {
            self.pending_main_min
                .fetch_min(first.main, Ordering::AcqRel);
            view.last_revision = last;
        }
        view.sequence
    }

    /// Marks the open `ApplyTxn` as ended, so that the next one may begin.
    pub(crate) fn end_apply(&self) {
        self.apply_open.store(false, Ordering::Release);
    }

    /// Freezes the active memtable if it is used, and returns a job for all frozen ones. Returns `None`, and changes nothing,
    /// if there is nothing to flush or another job still exists.
    fn freeze(self: &Arc<Self>) -> Option<FlushJob> {
        let mut view = self.view.write();
        if view.active.read().is_used() && !self.flush_open.load(Ordering::Acquire) {
            let rows = view
                .snapshot
                .file()
                .pages()
                .thresholds()
                .memtable_chunk_rows;
            let active = std::mem::replace(&mut view.active, Arc::new(Memtable::new(rows)));
            view.frozen.push(active);
        }
        if view.frozen.is_empty() || self.flush_open.swap(true, Ordering::AcqRel) {
            return None;
        }
        let applied = view.applied;
        Some(FlushJob::new(
            Arc::clone(self),
            view.frozen.clone(),
            applied,
        ))
    }

    /// Marks the open `FlushJob` as ended, so that `freeze` may create the next one.
    pub(crate) fn end_flush(&self) {
        self.flush_open.store(false, Ordering::Release);
    }
}
