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
mod values;

use damaged_file::needs_recovery;
pub use defragment::{
    COPY_SUFFIX, DefragmentJob, DefragmentOptions, DefragmentResult, DefragmentStep,
};
use file_writer::FileWriter;
pub(crate) use memory_only::{FileAccess, debug_assert_may_block};
pub use memory_only::{forbid_file_reads, permit_file_read};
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
    /// Lower bound of `main` of all revisions that are not flushed yet.
    pending_main_min: AtomicI64,
    apply_open: AtomicBool,
    flush_open: AtomicBool,
    poisoned: AtomicBool,
    passes: Arc<crate::Passes>,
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
                pending_main_min: AtomicI64::new(NOTHING_PENDING),
                apply_open: AtomicBool::new(false),
                flush_open: AtomicBool::new(false),
                poisoned: AtomicBool::new(false),
                passes: Arc::default(),
                disk,
                options,
            }),
            access: FileAccess::Allowed,
        };
        // Values that the file lists as damaged are read now, so that the damage is known again after a restart.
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
    #[must_use]
    pub fn has_flushed(&self, change: &LastChange) -> bool {
        let view = self.shared.view.read();
        change.is_committed_before(view.first_unflushed().unwrap_or(view.sequence + 1))
    }

    /// Returns the newest commit, unless all are flushed.
    #[must_use]
    pub fn unflushed_change(&self) -> LastChange {
        let view = self.shared.view.read();
        LastChange::committed(view.first_unflushed().map(|_| view.sequence))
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
        view.memtables()
            .map(|memtable| memtable.read().bytes())
            .sum()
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

    /// Returns the sequence number of the oldest commit that is not flushed yet.
    fn first_unflushed(&self) -> Option<u64> {
        let memtables = self.memtables();
        memtables
            .filter_map(|memtable| memtable.read().first_sequence())
            .min()
    }

    /// Returns the lowest main revision that is not flushed yet, or `NOTHING_PENDING`.
    fn pending_main_min(&self) -> i64 {
        self.frozen
            .iter()
            .chain([&self.active])
            .find_map(|memtable| memtable.read().first_revision())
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

    /// Begins a read transaction on the last snapshot and the memtables over it. After a failed read, it first recovers the file.
    /// The transaction sees only the rows that each memtable has now.
    pub(crate) fn read(&self) -> ReadTxn {
        let mut view = self.view.read();
        if needs_recovery(&view.snapshot) {
            drop(view);
            self.recover(&mut self.writer.lock());
            view = self.view.read();
        }
        let mut memtables = Vec::new();
        for memtable in view.frozen.iter().chain([&view.active]) {
            let data = memtable.read();
            if data.is_used() {
                memtables.push(MemtableView {
                    memtable: Arc::clone(memtable),
                    row_count: data.row_count(),
                });
            }
        }
        ReadTxn::new(
            Arc::clone(&view.snapshot),
            memtables,
            view.sequence,
            view.applied,
            Arc::clone(&self.passes),
            view.durable.rows_bytes,
        )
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
            // Readers compare against this bound without the lock, and skip the memtables for older revisions.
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
            let chunk_rows = view
                .snapshot
                .file()
                .pages()
                .thresholds()
                .memtable_chunk_rows;
            let active = std::mem::replace(&mut view.active, Arc::new(Memtable::new(chunk_rows)));
            view.frozen.push(active);
        }
        if view.frozen.is_empty() {
            return None;
        }
        let has_open_job = self.flush_open.swap(true, Ordering::AcqRel);
        if has_open_job {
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
