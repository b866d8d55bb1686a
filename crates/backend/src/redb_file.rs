//! The database file. Only this module and [`crate::redb_storage`] work with redb.

use crate::error::Error;
use crate::maintenance::MaintenanceWork;
use crate::memtable::{Memtable, MemtableData};
use crate::node_cache::NodeCache;
use crate::options::Options;
use crate::paged_file::{PagedFile, corrupt, io_error};
use crate::redb_storage::RedbStorage;
use crate::revision::Revision;
use crate::size_accounting::{database_bytes, row_cost};
use crate::state::{Applied, StateRow};
use crate::superblock::CHUNKS_VERSION;
use crate::table::{CONSISTENT_INDEX_KEY, TERM_KEY, Table};
use bytes::Bytes;
use quorate_disk::Disk;
use quorate_disk::replace::finish_replacement;
use redb::{
    Builder, Database, ReadableDatabase, StorageBackend, TableDefinition, WriteTransaction,
};
use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

mod chunks;
mod copy;
mod file_txn;
mod records;
mod relocate;
mod shrink;
mod snapshot;

use chunks::{CHUNKS, ChunkWriter, LIVE_BYTES};
pub(crate) use chunks::{CHUNKS_TABLE, LIVE_BYTES_TABLE};
use file_txn::FileTxn;
pub(crate) use snapshot::{Snapshot, ValuePlace, owned_row};

/// Name of the table of the state row.
pub(crate) const STATE_TABLE: &str = "quorate";
/// Key of the state row.
pub(crate) const STATE_KEY: &[u8] = b"state";
/// Key of the row of the digest, in the same table.
pub(crate) const DIGEST_KEY: &[u8] = b"digest";
/// Key in the same table that exists once damage was found. **Shape**: the table keys of the damaged values, 17 bytes each.
const DAMAGE_KEY: &[u8] = b"damage";
/// Suffix of the file name while the file is being created.
const TEMPORARY_SUFFIX: &str = ".new";
/// Progress that a repair reports only before it falls back to an older commit. Source: redb 4.4.0 `src/db.rs` `do_repair`.
const FALLBACK_PROGRESS: Range<f64> = 0.1..0.5;

/// A redb database in a file. The caller must not write from two threads at once.
pub(crate) struct RedbFile {
    database: Database,
    storage: RedbStorage,
    /// It is handed on to the database that follows this one.
    pub(crate) nodes: Arc<NodeCache>,
    /// True if the opening had to rebuild redb's map of free pages.
    pub(crate) was_rebuilt: bool,
}

/// An opened file and the state that was read from it.
pub(crate) struct Opened {
    pub(crate) file: Arc<RedbFile>,
    pub(crate) snapshot: Snapshot,
    pub(crate) state: StateRow,
    pub(crate) last_revision: Option<Revision>,
}

/// Returns redb's definition of the table with this name, whose keys and values are bytes.
fn definition(name: &str) -> TableDefinition<'_, &'static [u8], &'static [u8]> {
    TableDefinition::new(name)
}

impl RedbFile {
    /// Opens the file. Creates it if it does not exist and the options allow it.
    ///
    /// | found | action |
    /// |---|---|
    /// | the file | open it |
    /// | only the complete copy of a defragmentation | rename it, and open it |
    /// | no file | create it under a temporary name, sync it, rename it |
    /// | the temporary name | overwrite it: a crash or an error interrupted the creation of the file |
    pub(crate) fn open(disk: &dyn Disk, path: &Path, options: &Options) -> Result<Opened, Error> {
        let not_found = match PagedFile::open(disk, path, options) {
            Err(error @ Error::NotFound { .. }) => error,
            found => return RedbFile::open_database(found?, options),
        };
        let io = |source| io_error(path, source);
        let target = disk.resolve(path).map_err(io)?;
        if !finish_replacement(disk, &target).map_err(io)? {
            if !options.create {
                return Err(not_found);
            }
            RedbFile::create(disk, path, options)?;
        }
        RedbFile::open_database(PagedFile::open(disk, path, options)?, options)
    }

    /// Creates an empty database under a temporary name, and renames it to `path`, durably.
    fn create(disk: &dyn Disk, path: &Path, options: &Options) -> Result<(), Error> {
        let mut temporary_path = path.as_os_str().to_owned();
        temporary_path.push(TEMPORARY_SUFFIX);
        let temporary_path = PathBuf::from(temporary_path);
        if let Err(error) = RedbFile::create_and_rename(disk, &temporary_path, path, options) {
            // If another process is creating the file, it is locked and must stay.
            if !matches!(error, Error::Locked { .. }) {
                let _ = disk.remove_file(&temporary_path);
            }
            return Err(error);
        }
        let parent = path.parent().filter(|parent| *parent != Path::new(""));
        disk.sync_dir(parent.unwrap_or(Path::new(".")))
            .map_err(|source| io_error(path, source))
    }

    /// Creates an empty database at `temporary_path`, closes it, and renames it to `path`.
    fn create_and_rename(
        disk: &dyn Disk,
        temporary_path: &Path,
        path: &Path,
        options: &Options,
    ) -> Result<(), Error> {
        let pages = PagedFile::create(disk, temporary_path, options.identity)?;
        let file = RedbFile::with_pages(Arc::new(pages), options)?;
        file.make_tables()?;
        drop(file);
        disk.resolve(path)
            .and_then(|target| disk.rename(temporary_path, &target))
            .map_err(|source| io_error(path, source))
    }

    /// Opens or creates the redb database in a paged file.
    pub(crate) fn with_pages(pages: Arc<PagedFile>, options: &Options) -> Result<RedbFile, Error> {
        let storage = RedbStorage::new(pages);
        RedbFile::with_storage(storage.clone(), storage, options)
    }

    /// Opens or creates the redb database. redb does its I/O through `backend`, which is `storage` or a wrapper of it.
    fn with_storage(
        storage: RedbStorage,
        backend: impl StorageBackend,
        options: &Options,
    ) -> Result<RedbFile, Error> {
        let was_rebuilt = Arc::new(AtomicBool::new(false));
        let repair_flag = Arc::clone(&was_rebuilt);
        let database = Builder::new()
            .set_cache_size(options.page_cache_bytes)
            // redb repairs only after an interrupted `shrink`. The repair is aborted if it would fall back to an older
            // commit, because that would lose writes without the operator's consent.
            .set_repair_callback(move |repair| {
                repair_flag.store(true, Ordering::Relaxed);
                if FALLBACK_PROGRESS.contains(&repair.progress()) {
                    repair.abort();
                }
            })
            .create_with_backend(backend)
            .map_err(|error| storage.convert_error(error))?;
        Ok(RedbFile {
            database,
            storage,
            nodes: Arc::new(NodeCache::new(options.value_cache_bytes)),
            was_rebuilt: was_rebuilt.load(Ordering::Relaxed),
        })
    }

    /// Opens the same file again, at its last commit. Reads of this one must have failed, and no write may be in progress.
    pub(crate) fn reopen(&self, options: &Options) -> Result<Arc<RedbFile>, Error> {
        assert!(self.has_failed(), "two databases use one file");
        let mut file = RedbFile::with_pages(Arc::clone(&self.storage.pages), options)?;
        file.nodes = Arc::clone(&self.nodes);
        Ok(Arc::new(file))
    }

    /// Returns true if a read has failed. Only [`reopen`](Self::reopen) helps then.
    pub(crate) fn has_failed(&self) -> bool {
        self.storage.has_failed()
    }

    /// Creates the tables of a new file, and returns its state.
    fn make_tables(&self) -> Result<StateRow, Error> {
        let state = StateRow {
            high_water_bytes: database_bytes(0),
            ..StateRow::default()
        };
        self.write(|txn| {
            for table in Table::ALL {
                txn.open_table(definition(table.name()))?;
            }
            txn.open_table(CHUNKS)?;
            txn.open_table(LIVE_BYTES)?;
            let mut table = txn.open_table(definition(STATE_TABLE))?;
            table.insert(STATE_KEY, state.encode().as_slice())?;
            Ok(())
        })?;
        Ok(state)
    }

    /// Opens the database in a paged file and reads its state. Fails if the state row and table `meta` differ in the consistent
    /// index or its term.
    fn open_database(pages: PagedFile, options: &Options) -> Result<Opened, Error> {
        let file = Arc::new(RedbFile::with_pages(Arc::new(pages), options)?);
        let snapshot = file.snapshot()?;
        let state = file.read_state()?;
        let consistent = Applied {
            index: snapshot.read_u64(CONSISTENT_INDEX_KEY)?,
            term: snapshot.read_u64(TERM_KEY)?,
            digest: state.applied.digest,
        };
        if consistent != state.applied {
            return Err(corrupt(
                file.pages().path(),
                None,
                format!(
                    "table meta says {consistent:?}, state row {:?}",
                    state.applied
                ),
            ));
        }
        let last_revision = snapshot.last_revision()?;
        Ok(Opened {
            file,
            snapshot,
            state,
            last_revision,
        })
    }

    pub(crate) fn pages(&self) -> &PagedFile {
        &self.storage.pages
    }

    /// Closes the database, and returns its file.
    pub(crate) fn close(self) -> Arc<PagedFile> {
        self.storage.pages
    }

    /// Returns true if the format of the file has heads and chunks.
    fn has_chunks(&self) -> bool {
        self.pages().format_version() >= CHUNKS_VERSION
    }

    /// Reads the state row of the last commit, together with its digest.
    pub(crate) fn read_state(&self) -> Result<StateRow, Error> {
        let read = || -> Result<_, redb::Error> {
            let txn = self.database.begin_read()?;
            let table = txn.open_table(definition(STATE_TABLE))?;
            let row = table.get(STATE_KEY)?;
            let state = row.and_then(|row| StateRow::decode(row.value()));
            let digest = table.get(DIGEST_KEY)?;
            let digest = digest.as_ref().map_or(&[][..], |row| row.value());
            Ok(state.map(|state| state.with_digest(digest)))
        };
        read()
            .map_err(|error| self.storage.convert_error(error))?
            .ok_or_else(|| corrupt(self.pages().path(), None, "bad state row".to_owned()))
    }

    /// Returns the revisions that the file lists as damaged; `None` if no damage was ever found in it.
    pub(crate) fn read_damaged_revisions(&self) -> Result<Option<Vec<Revision>>, Error> {
        let decode = |row: &[u8]| {
            let key_len = Revision::MIN.table_key(false).as_bytes().len();
            let keys = row.chunks(key_len);
            let revisions = keys.filter_map(Revision::from_table_key);
            revisions.map(|(revision, _)| revision).collect()
        };
        let read = || -> Result<_, redb::Error> {
            let txn = self.database.begin_read()?;
            let row = txn.open_table(definition(STATE_TABLE))?.get(DAMAGE_KEY)?;
            Ok(row.map(|row| decode(row.value())))
        };
        read().map_err(|error| self.storage.convert_error(error))
    }

    /// Replaces the list of damaged revisions, durably.
    pub(crate) fn write_damaged_revisions(&self, revisions: &[Revision]) -> Result<(), Error> {
        let mut row = Vec::new();
        for revision in revisions {
            row.extend_from_slice(revision.table_key(false).as_bytes());
        }
        self.write(|txn| {
            let mut table = txn.open_table(definition(STATE_TABLE))?;
            table.insert(DAMAGE_KEY, row.as_slice())?;
            Ok(())
        })
    }

    /// Runs one durable transaction.
    ///
    /// # Durability
    /// All writes are on disk when this returns, except during a bulk load. If it fails before the commit, none are; if the
    /// commit itself fails, either is possible.
    fn write(
        &self,
        body: impl FnOnce(&mut FileTxn<'_>) -> Result<(), redb::Error>,
    ) -> Result<(), Error> {
        let run = || -> Result<(), redb::Error> {
            let mut txn = FileTxn::begin(&self.database)?;
            body(&mut txn)?;
            txn.commit()
        };
        let result = run();
        // Closing the database would commit the parts that this write has finished, so all further writes are blocked.
        // After a failed read that is not needed, since this database cannot write any more.
        if result.is_err() && !self.has_failed() {
            self.pages().block_writes();
        }
        result.map_err(|error| self.storage.convert_error(error))
    }

    /// Writes frozen memtables, the oldest first, together with the log position after them. Returns the new state row.
    pub(crate) fn flush(
        &self,
        memtables: &[Arc<Memtable>],
        applied: Applied,
        before: StateRow,
    ) -> Result<StateRow, Error> {
        // The first flush ends a bulk load, so that its sync makes the whole file durable.
        self.pages().set_bulk_loading(false);
        let mut state = StateRow { applied, ..before };
        self.write(|txn| {
            for memtable in memtables {
                self.write_memtable(txn, &memtable.read(), &mut state)?;
            }
            self.write_applied(txn, &mut state)?;
            write_state(txn, &mut state)
        })?;
        Ok(state)
    }

    /// Writes the changes of a maintenance transaction. Returns the new state row.
    pub(crate) fn maintain(
        &self,
        work: &MaintenanceWork,
        before: StateRow,
    ) -> Result<StateRow, Error> {
        // Like a flush, this ends a bulk load.
        self.pages().set_bulk_loading(false);
        let mut state = before;
        self.write(|txn| {
            for table in Table::ALL {
                let writes = work.writes_of(table);
                self.write_rows(txn, table, writes, &mut state)?;
            }
            let deleted = work.deleted.iter();
            let deleted = deleted.map(|(rev, tombstone)| (rev.table_key(*tombstone), None));
            self.write_rows(txn, Table::Key, deleted, &mut state)?;
            if work.reset_high_water {
                // `write_state` raises it again to the size in use.
                state.high_water_bytes = 0;
            }
            write_state(txn, &mut state)
        })?;
        Ok(state)
    }

    /// Writes the revision rows of a memtable, and its newest values of the other tables.
    fn write_memtable(
        &self,
        txn: &mut FileTxn<'_>,
        memtable: &MemtableData,
        state: &mut StateRow,
    ) -> Result<(), redb::Error> {
        if memtable.row_count() > 0 {
            // Revisions only grow, so the rows are appended to the end of the table.
            let rows = memtable.rows().map(|row| (row.table_key(), &row.record));
            self.append_rows(txn, Table::Key, rows, state)?;
        }
        for table in Table::ALL {
            self.write_rows(txn, table, memtable.newest(table), state)?;
        }
        Ok(())
    }

    /// Appends rows to the end of their table, in parts that fit into redb's write buffer.
    fn append_rows<'a>(
        &self,
        txn: &mut FileTxn<'_>,
        table: Table,
        rows: impl Iterator<Item = (impl AsRef<[u8]>, &'a Bytes)>,
        state: &mut StateRow,
    ) -> Result<(), redb::Error> {
        let mut rows = rows.peekable();
        loop {
            self.append_part(txn, table, &mut rows, state)?;
            if rows.peek().is_none() {
                return Ok(());
            }
            txn.end_part()?;
        }
    }

    /// Appends the next rows to the end of their table, until they reach `append_part_bytes`, and adds their size to
    /// `state`. Large values go into chunks. The rows are inserted through a cursor, which fills page after page.
    fn append_part<'a>(
        &self,
        txn: &WriteTransaction,
        table: Table,
        rows: impl Iterator<Item = (impl AsRef<[u8]>, &'a Bytes)>,
        state: &mut StateRow,
    ) -> Result<(), redb::Error> {
        let part_end = state.rows_bytes + self.pages().thresholds().append_part_bytes;
        let mut chunks = self.chunk_writer(txn, table)?;
        let mut stored = txn.open_table(definition(table.name()))?;
        let mut end = stored.upper_bound_mut(Bound::<&[u8]>::Unbounded)?;
        for (key, value) in rows {
            let key = key.as_ref();
            let row = match &mut chunks {
                Some(chunks) => chunks.store(value)?,
                None => value,
            };
            end.insert_before(key, row).map_err(|error| match error {
                redb::CursorError::Storage(error) => redb::Error::from(error),
                other => redb::Error::Corrupted(format!("key {key:02x?}: {other}")),
            })?;
            state.rows_bytes += row_cost(key.len(), value.len());
            if state.rows_bytes >= part_end {
                break;
            }
        }
        end.close()?;
        chunks.map_or(Ok(()), ChunkWriter::finish)
    }

    /// Sets or deletes (`None`) rows anywhere in a table, and updates the size in `state`. No key may be set twice.
    fn write_rows<'a>(
        &self,
        txn: &WriteTransaction,
        table: Table,
        rows: impl Iterator<Item = (impl AsRef<[u8]>, Option<&'a Bytes>)>,
        state: &mut StateRow,
    ) -> Result<(), redb::Error> {
        let mut rows = rows.peekable();
        if rows.peek().is_none() {
            return Ok(());
        }
        let mut chunks = self.chunk_writer(txn, table)?;
        let mut stored = txn.open_table(definition(table.name()))?;
        for (key, value) in rows {
            let key = key.as_ref();
            let old_row = match (value, &mut chunks) {
                (Some(value), Some(chunks)) => stored.insert(key, chunks.store(value)?)?,
                (Some(value), None) => stored.insert(key, value.as_ref())?,
                (None, _) => stored.remove(key)?,
            };
            let mut removed = 0;
            if let Some(old_row) = old_row {
                // The old row may be a head, whose value becomes unused in the chunks.
                let old_len = match &mut chunks {
                    Some(chunks) => chunks.release(old_row.value())?,
                    None => old_row.value().len(),
                };
                removed = row_cost(key.len(), old_len);
            }
            let added = value.map_or(0, |value| row_cost(key.len(), value.len()));
            state.rows_bytes = (state.rows_bytes + added).saturating_sub(removed);
        }
        chunks.map_or(Ok(()), ChunkWriter::finish)
    }

    /// Opens a writer for large values. Returns `None` unless the table is `key` and the file's format has chunks.
    fn chunk_writer<'txn>(
        &self,
        txn: &'txn WriteTransaction,
        table: Table,
    ) -> Result<Option<ChunkWriter<'txn>>, redb::Error> {
        if table != Table::Key || !self.has_chunks() {
            return Ok(None);
        }
        if self.pages().damage().is_found() {
            // Changing the chunks could make redb read a damaged page, so new values stay in their rows.
            return Ok(Some(ChunkWriter::read_only()));
        }
        let large_value_bytes = self.pages().thresholds().large_value_bytes;
        ChunkWriter::open(txn, large_value_bytes).map(Some)
    }

    /// Writes the consistent index and its term. Like etcd, it never stores a zero.
    fn write_applied(
        &self,
        txn: &WriteTransaction,
        state: &mut StateRow,
    ) -> Result<(), redb::Error> {
        let Applied { index, term, .. } = state.applied;
        let rows = [(CONSISTENT_INDEX_KEY, index), (TERM_KEY, term)].map(|(key, number)| {
            let value = (number != 0).then(|| Bytes::copy_from_slice(&number.to_be_bytes()));
            (key, value)
        });
        let rows = rows.iter().filter(|(_, value)| value.is_some());
        let rows = rows.map(|(key, value)| (key, value.as_ref()));
        self.write_rows(txn, Table::Meta, rows, state)
    }
}

/// Raises the high-water mark of `state` to the size in use, and stores the state row.
fn write_state(txn: &WriteTransaction, state: &mut StateRow) -> Result<(), redb::Error> {
    let in_use = database_bytes(state.rows_bytes);
    state.high_water_bytes = state.high_water_bytes.max(in_use);
    let mut rows = txn.open_table(definition(STATE_TABLE))?;
    rows.insert(STATE_KEY, state.encode().as_slice())?;
    rows.insert(DIGEST_KEY, state.encode_digest().as_slice())?;
    Ok(())
}
