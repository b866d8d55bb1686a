//! Restore of the key index and the store's revisions from the backend's rows.

mod key_ranges;
mod rows;

use bytes::Bytes;
use quorate_backend::{Backend, ReadTxn, Revision, Table, TableRow};
use quorate_proto::LeaseId;

pub use self::key_ranges::{RangeBatch, RangeIndexes, RangeScan};
use self::rows::{RowBatch, RowChecker, try_visit_heads};
use crate::compaction::{FINISHED_KEY, SCHEDULED_KEY, read_compact_revision};
use crate::index::KeyIndex;
use crate::{Error, Options};

/// State of the store, restored from the backend's tables.
pub(crate) struct Restored {
    pub(crate) index: KeyIndex,
    pub(crate) current: i64,
    pub(crate) compact: i64,
    /// Revision of the newest finished compaction; -1 if there is none.
    pub(crate) finished: i64,
    /// Lease of each key that has one, ordered by key.
    pub(crate) leases: Vec<(Bytes, LeaseId)>,
}

/// Restores the store's state. Uses the given index if it was built from the rows that the backend has. Otherwise it reads the
/// revision table once, in order, without large values. Besides the index, memory use is limited.
///
/// The current revision is the largest of 1, the newest row, and the revisions of the requested and the finished compaction. The
/// last two matter if the newest rows were tombstones that a compaction deleted.
///
/// Source: etcd v3.7.1 `server/storage/mvcc/kvstore.go` `restore`.
pub(crate) fn restore(
    backend: &Backend,
    options: &Options,
    index_builder: Option<KeyIndexBuilder>,
) -> Result<Restored, Error> {
    let txn = backend.read()?;
    let finished = read_compact_revision(&txn, FINISHED_KEY)?;
    let scheduled = read_compact_revision(&txn, SCHEDULED_KEY)?;
    let is_flushed = backend.durable() == backend.applied();
    let is_same = |passed: &KeyIndexBuilder| {
        is_flushed && Some(passed.checker.newest) == backend.flushed_revision()
    };
    let mut builder = match index_builder.filter(is_same) {
        Some(passed) => passed,
        None => KeyIndexBuilder::from_table(&txn, options)?,
    };
    builder.batch.insert_into(&mut builder.index)?;
    let compact = finished.max(scheduled).unwrap_or(-1);
    let current = builder.checker.newest.main.max(compact).max(1);
    builder.index.finish_restore(current);
    let mut leases: Vec<_> = builder
        .checker
        .leases
        .into_iter()
        .map(|(key, lease)| (key, LeaseId(lease)))
        .collect();
    leases.sort_unstable();
    Ok(Restored {
        index: builder.index,
        current,
        compact,
        finished: finished.unwrap_or(-1),
        leases,
    })
}

/// Builds a key index from rows while they are loaded into a new backend.
///
/// With it, [`Store::restore_with_index`](crate::Store::restore_with_index) need not read the rows again.
pub struct KeyIndexBuilder {
    index: KeyIndex,
    checker: RowChecker,
    batch: RowBatch,
    /// Most rows in a batch, and most bytes of keys. It is inserted in key order, so that neighbours follow each other.
    batch_max: (usize, usize),
}

// The only lock in the index guards a cache of searches, and a builder does not search.
impl std::panic::RefUnwindSafe for KeyIndexBuilder {}

impl std::fmt::Debug for KeyIndexBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyIndexBuilder")
            .field("newest", &self.checker.newest)
            .finish_non_exhaustive()
    }
}

impl KeyIndexBuilder {
    /// Creates a builder without rows.
    #[must_use]
    pub fn new(options: &Options) -> KeyIndexBuilder {
        KeyIndexBuilder {
            index: KeyIndex::new(0, options.recent_births_max),
            checker: RowChecker::new(),
            batch: RowBatch::default(),
            batch_max: options.restore_batch_max(),
        }
    }

    /// Adds the next rows. Rows of tables other than [`Table::Key`] are ignored.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a revision is invalid or not above the previous one, or a record does not decode.
    pub fn add_rows(&mut self, rows: &[TableRow]) -> Result<(), Error> {
        for (_, key, record) in rows.iter().filter(|(table, ..)| *table == Table::Key) {
            let (revision, tombstone) = Revision::from_table_key(key).ok_or(Error::Corrupt {
                main: self.checker.newest.main,
                sub: self.checker.newest.sub,
                expected: "a revision behind it",
            })?;
            self.add(revision, tombstone, record, record.len())?;
        }
        Ok(())
    }

    /// Creates a builder with all rows of table `key`, without reading large values.
    fn from_table(txn: &ReadTxn, options: &Options) -> Result<KeyIndexBuilder, Error> {
        let mut builder = KeyIndexBuilder::new(options);
        try_visit_heads(txn, |revision, tombstone, record, len| {
            builder.add(revision, tombstone, record, len)
        })?;
        Ok(builder)
    }

    /// Checks one row, and queues it for insertion into the index. A full batch is inserted at once. `len` is the size of the
    /// record with its value, which `bytes` may lack.
    fn add(
        &mut self,
        revision: Revision,
        tombstone: bool,
        bytes: &[u8],
        len: usize,
    ) -> Result<(), Error> {
        let (key, row) = self.checker.check(revision, tombstone, bytes, len)?;
        self.batch.push(key, row);
        if self.batch.is_full(self.batch_max) {
            self.batch.insert_into(&mut self.index)?;
        }
        Ok(())
    }
}
