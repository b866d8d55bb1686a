//! Defragmentation: a copy replaces the file while reads and writes continue.
//!
//! The copy is incremental, and ends with a rename. `Backend::release_path` prevents that rename when a Raft snapshot is about to replace
//! the database. Without free space for a copy, a closed file can be shrunk in place (`redb_file/shrink.rs`).

use super::file_writer::{ChangedRows, FileWriter, PoisonGuard};
use super::replaced_file::ReplacedFile;
use super::{Backend, Shared};
use crate::error::Error;
use crate::paged_file::{corrupt, io_error};
use crate::redb_file::{RedbFile, Snapshot};
use crate::size_accounting::Sizes;
use crate::state::StateRow;
use crate::superblock::FORMAT_VERSION;
use crate::table::{Table, TableRow, is_consistent_index_key};
use bytes::Bytes;
use quorate_disk::replace::{self, ReplaceError};
use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Suffix of the file name of the copy that a defragmentation writes.
pub const COPY_SUFFIX: &str = ".defrag";
/// Order in which the tables are copied. [`Table::Key`] comes last: it grows at its end, so the copy also reaches the rows that
/// are appended meanwhile.
const COPY_ORDER: [Table; Table::COUNT] = [
    Table::Alarm,
    Table::Auth,
    Table::AuthRoles,
    Table::AuthUsers,
    Table::Cluster,
    Table::Lease,
    Table::Members,
    Table::MembersRemoved,
    Table::Meta,
    Table::Key,
];

/// Options of a defragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefragmentOptions {
    /// Bytes of rows that one step copies.
    pub step_bytes: usize,
    /// Smallest gain in bytes. The file is copied only if its space on the disk exceeds 1.25 times the bytes in use by at least
    /// this amount, or if it has an older format or damage.
    pub gain_bytes_min: u64,
}

impl Default for DefragmentOptions {
    fn default() -> DefragmentOptions {
        DefragmentOptions {
            step_bytes: 1 << 20,
            gain_bytes_min: 1 << 20,
        }
    }
}

/// Result of a defragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefragmentResult {
    /// Sizes before the defragmentation.
    pub before: Sizes,
    /// Sizes after the defragmentation.
    pub after: Sizes,
    /// True if the file was copied. A file with little to gain is not.
    pub copied: bool,
}

/// Result of one step of a [`DefragmentJob`].
pub enum DefragmentStep {
    /// More steps are needed.
    More(DefragmentJob),
    /// The defragmentation is complete.
    Done(DefragmentResult),
}

/// A defragmentation in steps: it copies the rows into a new file, which then replaces the old one.
///
/// Applying, reading and flushing continue during the steps. Only the step that renames delays a flush, for about as long as a flush
/// takes. Readers that began before the end continue to read the old file. Dropping the job cancels the defragmentation; the
/// database does not change then.
///
/// Each step reads the newest commit, updates the copied rows that changed since the last step, and copies the next rows. So
/// after each step the copy equals the file up to the cursor. After the rename, further steps free the space of the old file.
pub struct DefragmentJob {
    shared: Arc<Shared>,
    options: DefragmentOptions,
    before: Sizes,
    copy: Option<FileCopy>,
    /// The old file, after the copy has replaced it.
    replaced: Option<ReplacedFile>,
    /// True while the backend records changed rows for this job.
    records_changes: bool,
    pass: crate::Pass,
}

/// The new file.
struct FileCopy {
    path: PathBuf,
    file: Arc<RedbFile>,
    state: StateRow,
    cursor: Cursor,
    /// True if the last step reached the end of the rows.
    at_end: bool,
    /// Most bytes of rows that the last step copies while flushes wait. It doubles with each attempt, so that one succeeds.
    final_step_bytes_max: usize,
}

/// Position up to which the rows are copied.
#[derive(Clone, Default)]
struct Cursor {
    /// Position in [`COPY_ORDER`].
    table: usize,
    /// Last key of that table that was copied.
    key: Option<Bytes>,
}

/// Keys of changed rows.
type ChangedKeys = Vec<(Table, Bytes)>;

impl Backend {
    /// Creates a job that defragments the file. The work begins with its first step.
    ///
    /// # Errors
    /// [`Error::Poisoned`] after an earlier failure; [`Error::Defragmenting`] if a defragmentation is already in progress.
    pub fn defragment(&self, options: DefragmentOptions) -> Result<DefragmentJob, Error> {
        if self.is_poisoned() {
            return Err(Error::Poisoned);
        }
        let mut writer = self.shared.writer.lock();
        if writer.changed_rows.is_some() {
            return Err(Error::Defragmenting);
        }
        writer.changed_rows = Some(ChangedRows::new(&writer.file));
        drop(writer);
        let before = self.sizes();
        Ok(DefragmentJob {
            shared: Arc::clone(&self.shared),
            options,
            before,
            copy: None,
            replaced: None,
            records_changes: true,
            pass: self.passes().begin("defragmentation", before.in_use_bytes),
        })
    }

    /// Gives up the path of the file, because another file is about to replace it. From now on, a defragmentation that has to
    /// copy the file fails with [`Error::Replaced`]. If one is just renaming its copy, this waits for it.
    pub fn release_path(&self) {
        *self.shared.owns_path.lock() = false;
    }
}

impl DefragmentJob {
    /// Runs one step.
    ///
    /// # Errors
    /// - [`Error::Replaced`], [`Error::Overtaken`], [`Error::Poisoned`].
    /// - [`Error::Io`] and [`Error::Corrupt`] if the file cannot be read or the copy cannot be written, for example because the
    ///   disk is full.
    ///
    /// After an error the database is unchanged and continues to work. There is one exception: if it is uncertain which of
    /// the two files has the name, the backend is poisoned, as after a failed flush.
    ///
    /// # Durability
    /// After a crash, [`Backend::open`] finds either the old file or the complete copy. Both have everything that was flushed.
    pub fn step(mut self) -> Result<DefragmentStep, Error> {
        match self.advance()? {
            None => Ok(DefragmentStep::More(self)),
            Some(copied) => Ok(DefragmentStep::Done(DefragmentResult {
                before: self.before,
                after: self.backend().sizes(),
                copied,
            })),
        }
    }

    /// Sets the bytes of rows that the next steps copy.
    pub fn set_step_bytes(&mut self, step_bytes: usize) {
        self.options.step_bytes = step_bytes;
    }

    /// Returns true if the copy has begun, and has not replaced the file yet.
    #[must_use]
    pub fn is_copying(&self) -> bool {
        self.copy.is_some()
    }

    /// Returns true if the copy has replaced the file, and readers still use the old one. Steps then do nothing. After 300 of
    /// them the job ends, and the last reader frees all space of the old file at once.
    #[must_use]
    pub fn old_file_has_readers(&self) -> bool {
        self.replaced
            .as_ref()
            .is_some_and(ReplacedFile::has_readers)
    }

    /// Returns the result as soon as the copy has replaced the file. Further steps only free the space of the old one.
    #[must_use]
    pub fn early_result(&self) -> Option<DefragmentResult> {
        self.replaced.as_ref().map(|_| DefragmentResult {
            before: self.before,
            after: self.backend().sizes(),
            copied: true,
        })
    }

    /// Returns the shortest pause before the next step that does not delay the writes to other files.
    #[must_use]
    pub fn pause_min(&self) -> std::time::Duration {
        self.replaced
            .as_ref()
            .map(|_| quorate_disk::removed_file::STEP_PAUSE)
            .unwrap_or_default()
    }

    /// Runs all steps.
    ///
    /// # Errors
    /// Same as [`DefragmentJob::step`].
    pub fn run(mut self) -> Result<DefragmentResult, Error> {
        loop {
            match self.step()? {
                DefragmentStep::More(more) => self = more,
                DefragmentStep::Done(done) => return Ok(done),
            }
        }
    }

    /// Runs one step: creates the copy, or copies the next rows and updates those that have changed, or renames the
    /// finished copy over the file, or frees a part of the old file's space.
    ///
    /// Returns `None` if more steps are needed, and otherwise whether the file was copied.
    fn advance(&mut self) -> Result<Option<bool>, Error> {
        if let Some(replaced) = self.replaced.take() {
            self.replaced = replaced.step();
            return Ok(self.result_after_rename());
        }
        let Some(copy) = &mut self.copy else {
            return self.begin();
        };
        let shared = Arc::clone(&self.shared);
        let mut writer = shared.writer.lock();
        let (changed_keys, snapshot) = shared.take_changes(&mut writer, &copy.cursor)?;
        // After the copy has reached the end, this step tries to be the final one. Only then does it keep the lock, so that the
        // file stays as it is in the snapshot.
        let writer = copy.at_end.then_some(writer);
        let bytes_max = match writer {
            Some(_) => copy.final_step_bytes_max,
            None => self.options.step_bytes,
        };
        let new_rows = copy.next_rows(&snapshot, bytes_max)?;
        let changed_rows = read_changed(&snapshot, changed_keys)?;
        drop(snapshot);
        if let Some(mut writer) = writer {
            // `next_rows` has updated `at_end`: it is still true if this step has read all remaining rows.
            if copy.at_end {
                let old_snapshot =
                    shared.replace_file(&mut writer, copy, &changed_rows, &new_rows)?;
                // `replace_file` has stopped the recording of changes, and the copy must not be removed on drop.
                self.records_changes = false;
                self.copy = None;
                drop(writer);
                self.replaced = ReplacedFile::new(Arc::clone(old_snapshot.file()));
                drop(old_snapshot);
                return Ok(self.result_after_rename());
            }
            // Too many rows were appended since the last step. The next attempt may copy more.
            drop(writer);
            copy.final_step_bytes_max = copy.final_step_bytes_max.saturating_mul(2);
        }
        copy.state = copy.file.copy(&changed_rows, &new_rows, None, copy.state)?;
        self.pass.set_done(copy.state.rows_bytes);
        Ok(None)
    }

    /// Returns the result of `advance` after the rename: `None` while the space of the old file is still being freed.
    fn result_after_rename(&self) -> Option<bool> {
        self.replaced.is_none().then_some(true)
    }

    /// Runs the first step: creates the empty copy and returns `None`. If a copy would gain too little, only resets the
    /// size that quotas use, and returns `Some(false)`. A file with an older format or with damage is always copied.
    fn begin(&mut self) -> Result<Option<bool>, Error> {
        let backend = self.backend();
        let in_use_bytes = self.before.in_use_bytes;
        let disk_bytes_min = in_use_bytes + in_use_bytes / 4 + self.options.gain_bytes_min;
        let is_current_and_intact =
            backend.format_version() == FORMAT_VERSION && !backend.has_damage();
        if is_current_and_intact && backend.disk_bytes()? < disk_bytes_min {
            let mut txn = backend.maintenance()?;
            txn.reset_high_water();
            txn.commit()?;
            return Ok(Some(false));
        }
        if !*self.shared.owns_path.lock() {
            return Err(Error::Replaced);
        }
        let original = Arc::clone(&self.shared.writer.lock().file);
        let mut path = original.pages().path().as_os_str().to_owned();
        path.push(COPY_SUFFIX);
        let path = PathBuf::from(path);
        let result = original.begin_copy(&*self.shared.disk, &path, &self.shared.options);
        let (file, state) = result.inspect_err(|_| self.remove(&path))?;
        self.copy = Some(FileCopy {
            path,
            file: Arc::new(file),
            state,
            cursor: Cursor::default(),
            at_end: false,
            final_step_bytes_max: self.options.step_bytes,
        });
        Ok(None)
    }

    fn backend(&self) -> Backend {
        Backend {
            shared: Arc::clone(&self.shared),
            access: super::FileAccess::Allowed,
        }
    }

    /// Removes the copy, unless it was staged under another name. An error is ignored: a file that stays does no harm, and the
    /// next defragmentation overwrites it.
    fn remove(&self, path: &Path) {
        let _ = self.shared.disk.remove_file(path);
    }
}

impl Drop for DefragmentJob {
    fn drop(&mut self) {
        if let Some(copy) = self.copy.take() {
            // Closing the database would otherwise write to the abandoned copy.
            copy.file.pages().block_writes();
            self.remove(&copy.path);
        }
        // The next job may begin after this. Its copy has the same path, so the old copy is removed first.
        if self.records_changes {
            self.shared.writer.lock().changed_rows = None;
        }
    }
}

impl Shared {
    /// Takes the keys that changed since the last step and that the copy has already passed. Returns them with the snapshot
    /// that contains exactly these changes. Fails if the backend is poisoned or has released its path, or if too many rows
    /// changed.
    fn take_changes(
        &self,
        writer: &mut FileWriter,
        cursor: &Cursor,
    ) -> Result<(ChangedKeys, Arc<Snapshot>), Error> {
        if self.poisoned.load(Ordering::Acquire) {
            return Err(Error::Poisoned);
        }
        if !*self.owns_path.lock() {
            return Err(Error::Replaced);
        }
        // After a failed read, this opens the file again, so that the snapshot below is usable.
        self.recover(writer);
        let empty = ChangedRows::new(&writer.file);
        let changed = writer.changed_rows.replace(empty).unwrap_or_default();
        if changed.overflowed {
            return Err(Error::Overtaken);
        }
        // Rows after the cursor are read when the copy reaches them.
        let rows = changed.rows.into_iter();
        let copied = rows.filter(|(table, key)| cursor.has_passed(*table, key));
        Ok((copied.collect(), Arc::clone(&self.view.read().snapshot)))
    }

    /// Writes the last `changed` and new `rows` to the copy, checks its size, and renames it over the file, durably.
    /// Then switches the writer and new readers to the copy. Returns the last snapshot of the old file.
    fn replace_file(
        &self,
        writer: &mut FileWriter,
        copy: &FileCopy,
        changed: &[(Table, Bytes, Option<Bytes>)],
        rows: &[TableRow],
    ) -> Result<Arc<Snapshot>, Error> {
        let applied = writer.state.applied;
        let state = copy.file.copy(changed, rows, Some(applied), copy.state)?;
        let path = writer.file.pages().path().to_path_buf();
        let found = state.rows_bytes;
        let expected = writer.state.rows_bytes;
        if found != expected {
            let what =
                format!("copied {found} bytes of rows, but the state row records {expected}");
            return Err(corrupt(&path, None, what));
        }
        let snapshot = Arc::new(copy.file.snapshot()?);
        let owns_path = self.owns_path.lock();
        if !*owns_path {
            return Err(Error::Replaced);
        }
        let io = |source| io_error(&path, source);
        let target = self.disk.resolve(&path).map_err(io)?;
        // Until the new name is durable, a start may find the old file or the copy, so neither may get further writes.
        let guard = PoisonGuard::new(self, &writer.file);
        match replace::replace_file(&*self.disk, &copy.path, &target) {
            Ok(()) => {}
            Err(ReplaceError::Unchanged(source)) => {
                guard.disarm();
                return Err(io(source));
            }
            Err(ReplaceError::InDoubt(source)) => return Err(io(source)),
        }
        drop(owns_path);
        let old_file = std::mem::replace(&mut writer.file, Arc::clone(&copy.file));
        writer.state = state;
        writer.changed_rows = None;
        let mut view = self.view.write();
        let old_snapshot = std::mem::replace(&mut view.snapshot, snapshot);
        view.durable = state;
        drop(view);
        guard.disarm();
        // Closing the old file would write to it, although it has no name any more.
        old_file.pages().block_writes();
        Ok(old_snapshot)
    }
}

impl FileCopy {
    /// Reads about `bytes_max` bytes of rows after the cursor, without the consistent index and its term. Moves the cursor past
    /// them, and sets `at_end` if it has reached the end of the last table.
    fn next_rows(&mut self, snapshot: &Snapshot, bytes_max: usize) -> Result<Vec<TableRow>, Error> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        loop {
            let table = COPY_ORDER[self.cursor.table];
            let from = self.cursor.key.take();
            let bound = from.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let mut last = None;
            snapshot.visit(table, bound, |key, value| {
                let key = Bytes::copy_from_slice(key);
                last = Some(key.clone());
                // The last step writes the consistent index itself.
                if !is_consistent_index_key(table, &key) {
                    bytes += key.len() + value.len();
                    rows.push((table, key, Bytes::copy_from_slice(value)));
                }
                if bytes >= bytes_max {
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            })?;
            self.cursor.key = last.or(from);
            let is_full = bytes >= bytes_max;
            let is_last_table = self.cursor.table + 1 == COPY_ORDER.len();
            self.at_end = !is_full && is_last_table;
            if is_full || is_last_table {
                return Ok(rows);
            }
            self.cursor = Cursor {
                table: self.cursor.table + 1,
                key: None,
            };
        }
    }
}

impl Cursor {
    /// Returns true if the copy has passed this key.
    fn has_passed(&self, table: Table, key: &Bytes) -> bool {
        let position = COPY_ORDER.iter().position(|other| *other == table);
        match position.cmp(&Some(self.table)) {
            std::cmp::Ordering::Less => true,
            std::cmp::Ordering::Equal => self.key.as_ref().is_some_and(|last| key <= last),
            std::cmp::Ordering::Greater => false,
        }
    }
}

/// Reads the current value of each changed key; `None` if the key was deleted.
fn read_changed(
    snapshot: &Snapshot,
    keys: ChangedKeys,
) -> Result<Vec<(Table, Bytes, Option<Bytes>)>, Error> {
    let read = |(table, key): (Table, Bytes)| {
        let value = snapshot.get(table, &key)?;
        Ok((table, key, value))
    };
    keys.into_iter().map(read).collect()
}
