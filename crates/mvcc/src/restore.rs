//! Restore of the key index and the store's revisions from the backend's rows.

use std::ops::ControlFlow;

use bytes::Bytes;
use hashbrown::HashMap;
use quorate_backend::{Backend, ReadTxn, Revision, Table, TableRow};
use quorate_proto::LeaseId;

use crate::compaction::{FINISHED_KEY, SCHEDULED_KEY, read_compact_revision};
use crate::index::{KeyIndex, RestoredRow};
use crate::record::{KeyVersion, Record};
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
    let is_same =
        |passed: &KeyIndexBuilder| is_flushed && Some(passed.newest) == backend.flushed_revision();
    let mut builder = match index_builder.filter(is_same) {
        Some(passed) => passed,
        None => KeyIndexBuilder::from_table(&txn, options)?,
    };
    builder.insert_batch()?;
    let compact = finished.max(scheduled).unwrap_or(-1);
    let current = builder.newest.main.max(compact).max(1);
    builder.index.finish_restore(current);
    let mut leases: Vec<_> = builder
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
    newest: Revision,
    /// Lease of each key that has one. They are sorted at the end.
    leases: HashMap<Bytes, i64>,
    keys: Vec<u8>,
    batch: Vec<BatchRow>,
    /// Most rows in a batch, and most bytes of keys. It is inserted in key order, so that neighbours follow each other.
    batch_max: (usize, usize),
}

// The only lock in the index guards a cache of searches, and a builder does not search.
impl std::panic::RefUnwindSafe for KeyIndexBuilder {}

impl std::fmt::Debug for KeyIndexBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyIndexBuilder")
            .field("newest", &self.newest)
            .finish_non_exhaustive()
    }
}

struct BatchRow {
    /// Position of the key in `keys`.
    start: usize,
    end: usize,
    row: RestoredRow,
}

impl KeyIndexBuilder {
    /// Creates a builder without rows.
    #[must_use]
    pub fn new(options: &Options) -> KeyIndexBuilder {
        KeyIndexBuilder {
            index: KeyIndex::new(0, options.recent_births_max),
            newest: Revision { main: 0, sub: -1 },
            leases: HashMap::new(),
            keys: Vec::new(),
            batch: Vec::new(),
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
                main: self.newest.main,
                sub: self.newest.sub,
                expected: "a revision behind it",
            })?;
            self.add(revision, tombstone, record, record.len())?;
        }
        Ok(())
    }

    /// Creates a builder with all rows of table `key`, without reading large values.
    fn from_table(txn: &ReadTxn, options: &Options) -> Result<KeyIndexBuilder, Error> {
        let mut builder = KeyIndexBuilder::new(options);
        let mut result = Ok(());
        txn.visit_heads(
            Revision::MIN,
            Revision::MAX,
            |revision, tombstone, record, len| {
                result = builder.add(revision, tombstone, record, len);
                if result.is_ok() {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            },
        )?;
        result.map(|()| builder)
    }

    /// Checks one row, records the lease of its key, and queues the row for insertion into the index. A tombstone, or a
    /// put without a lease, removes the key's earlier lease. A full batch is inserted at once. `len` is the size of the
    /// record with its value, which `bytes` may lack.
    fn add(
        &mut self,
        revision: Revision,
        tombstone: bool,
        bytes: &[u8],
        len: usize,
    ) -> Result<(), Error> {
        let corrupt = |expected| Error::Corrupt {
            main: revision.main,
            sub: revision.sub,
            expected,
        };
        if revision <= self.newest {
            return Err(corrupt("a revision above the one before it"));
        }
        if revision.main < 0 || u32::try_from(revision.sub).is_err() {
            return Err(corrupt(
                "a revision with a main of 0 or more and a sub below 2^32",
            ));
        }
        self.newest = revision;
        let record = Record::parse_stored(bytes, revision)?;
        let key = &bytes[record.key.clone()];
        if tombstone || record.lease == 0 {
            if !self.leases.is_empty() {
                self.leases.remove(key);
            }
        } else {
            self.leases
                .insert(Bytes::copy_from_slice(key), record.lease);
        }
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        let row = if tombstone {
            RestoredRow::Tombstone(revision)
        } else {
            RestoredRow::Put(
                KeyVersion {
                    revision,
                    create_revision: record.create_revision,
                    version: record.version,
                    record_bytes: 0,
                },
                len,
            )
        };
        self.batch.push(BatchRow {
            start,
            end: self.keys.len(),
            row,
        });
        if self.batch.len() >= self.batch_max.0 || self.keys.len() >= self.batch_max.1 {
            self.insert_batch()?;
        }
        Ok(())
    }

    /// Inserts the queued rows into the index, in key order. Fails with `Corrupt` if the index rejects a row because
    /// its key already has that revision or a later one.
    fn insert_batch(&mut self) -> Result<(), Error> {
        let keys = &self.keys;
        // The sort is stable, so the rows of one key stay in order.
        self.batch
            .sort_by(|a, b| keys[a.start..a.end].cmp(&keys[b.start..b.end]));
        for &BatchRow { start, end, row } in &self.batch {
            if !self.index.restore(&keys[start..end], row) {
                let revision = row.revision();
                let expected = "a revision above those of the same key";
                return Err(Error::Corrupt {
                    main: revision.main,
                    sub: revision.sub,
                    expected,
                });
            }
        }
        self.batch.clear();
        self.keys.clear();
        Ok(())
    }
}
