//! Transaction for applied log entries.

use crate::backend::{Backend, Shared};
use crate::checksum::crc32c_append;
use crate::error::Error;
use crate::last_change::Fate;
use crate::revision::{Revision, RevisionRow};
use crate::state::Applied;
use crate::table::{Table, is_consistent_index_key};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All changes of one batch of log entries, together with the log position after it.
///
/// Writes stay in this transaction until [`commit`](ApplyTxn::commit), which makes all of them and the new [`Applied`] visible
/// atomically. They become durable, also atomically, when their memtable is flushed. Dropping the transaction discards its
/// writes, and poisons the stores that it has changed: see
/// [the crate's page](crate#a-transaction-that-is-dropped).
pub struct ApplyTxn {
    shared: Arc<Shared>,
    index: u64,
    term: u64,
    /// **Invariant:** revisions ascend strictly and are newer than all committed ones.
    rows: Vec<RevisionRow>,
    last_revision: Option<Revision>,
    /// CRC-32C of the records since the last [`take_content`](ApplyTxn::take_content).
    content: u32,
    writes: BTreeMap<(Table, Bytes), Option<Bytes>>,
    fate: Arc<Fate>,
}

impl ApplyTxn {
    pub(crate) fn new(shared: Arc<Shared>, index: u64, term: u64) -> ApplyTxn {
        let last_revision = shared.last_revision();
        ApplyTxn {
            shared,
            index,
            term,
            rows: Vec::new(),
            last_revision,
            content: 0,
            writes: BTreeMap::new(),
            fate: Arc::default(),
        }
    }

    pub(crate) fn fate(&self) -> &Arc<Fate> {
        &self.fate
    }

    /// Returns true if the transaction was begun by this backend, or by one of its clones.
    #[must_use]
    pub fn belongs_to(&self, backend: &Backend) -> bool {
        backend.has_state(&self.shared)
    }

    /// Returns the log index of the last entry in this batch.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the term of the last entry in this batch.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Lets the batch end at an earlier entry than the one that it was begun with.
    ///
    /// # Panics
    /// That entry is later, or is before the batch.
    pub fn end_at(&mut self, index: u64, term: u64) {
        assert!(
            (self.shared.applied().index..=self.index).contains(&index),
            "entry {index} is not in the batch"
        );
        self.index = index;
        self.term = term;
    }

    /// Sets the value of a key.
    ///
    /// # Panics
    /// The table is [`Table::Key`], which accepts only [`put_revision`](ApplyTxn::put_revision), or the key is the consistent
    /// index or its term, which only the commit writes.
    pub fn put(&mut self, table: Table, key: &[u8], value: Bytes) {
        self.write(table, key, Some(value));
    }

    /// Deletes a key. A key that does not exist is no error.
    ///
    /// # Panics
    /// Same as [`put`](ApplyTxn::put).
    pub fn delete(&mut self, table: Table, key: &[u8]) {
        self.write(table, key, None);
    }

    /// Appends a row to [`Table::Key`], and adds its record to the checksum that `take_content` returns. The record is
    /// shared, not copied.
    ///
    /// # Panics
    /// The revision is not newer than all earlier ones, or a part of it is negative.
    pub fn put_revision(&mut self, rev: Revision, tombstone: bool, record: Bytes) {
        assert!(rev.main >= 0 && rev.sub >= 0, "revision {rev} is negative");
        assert!(
            self.last_revision < Some(rev),
            "revision {rev} follows {:?}",
            self.last_revision
        );
        self.last_revision = Some(rev);
        self.content = crc32c_append(self.content, &record);
        self.rows.push(RevisionRow {
            rev,
            tombstone,
            record,
        });
    }

    /// Returns a checksum of the records appended since the last call. Called after each log entry, it covers that entry's effect
    /// on the keys, however the entries are grouped into batches.
    pub fn take_content(&mut self) -> u32 {
        std::mem::take(&mut self.content)
    }

    /// Returns the record of a revision, from this transaction or the backend. Tombstones have a record, too.
    ///
    /// # Errors
    /// Same as [`Backend::value`](crate::Backend::value).
    pub fn value(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        match self.rows.binary_search_by_key(&rev, |row| row.rev) {
            Ok(at) => Ok(Some(self.rows[at].record.clone())),
            Err(_) => self.shared.value(rev),
        }
    }

    /// Returns the record of a revision if this transaction, a memtable or the caches have it. Never waits for the disk.
    #[must_use]
    pub fn value_in_memory(&self, rev: Revision) -> Option<Bytes> {
        match self.rows.binary_search_by_key(&rev, |row| row.rev) {
            Ok(at) => Some(self.rows[at].record.clone()),
            Err(_) => self.shared.value_in_memory(rev),
        }
    }

    /// Returns the value of a key, from this transaction or the backend. The consistent index still has its value from before the
    /// transaction.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or [`Error::Io`] if the file cannot be read.
    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if table == Table::Key
            && let Some((rev, tombstone)) = Revision::from_table_key(key)
            && let Ok(at) = self.rows.binary_search_by_key(&rev, |row| row.rev)
        {
            // The tombstone flag is a part of the key.
            let row = &self.rows[at];
            return Ok((row.tombstone == tombstone).then(|| row.record.clone()));
        }
        // `writes` is often empty. Then no key needs to be allocated for the lookup.
        if !self.writes.is_empty()
            && let Some(value) = self.writes.get(&(table, Bytes::copy_from_slice(key)))
        {
            return Ok(value.clone());
        }
        self.shared.read().get(table, key)
    }

    /// Makes the writes visible, together with the index, the term and the digest after this batch.
    ///
    /// # Durability
    /// None yet. A [`FlushJob`](crate::FlushJob) makes the batch durable; until then the log keeps it.
    pub fn commit(mut self, digest: u64) {
        let applied = Applied {
            index: self.index,
            term: self.term,
            digest,
        };
        let rows = std::mem::take(&mut self.rows);
        let writes = std::mem::take(&mut self.writes);
        let sequence = self.shared.commit(rows, writes, applied);
        self.fate.set_committed(sequence);
    }

    /// Records a put, or a deletion if `value` is `None`.
    fn write(&mut self, table: Table, key: &[u8], value: Option<Bytes>) {
        assert!(table != Table::Key, "table key takes revisions only");
        assert!(
            !is_consistent_index_key(table, key),
            "the consistent index is written by the commit"
        );
        let key = Bytes::copy_from_slice(key);
        self.writes.insert((table, key), value);
    }
}

impl Drop for ApplyTxn {
    fn drop(&mut self) {
        self.fate.end();
        self.shared.end_apply();
    }
}
