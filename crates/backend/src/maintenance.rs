//! Transactions for bootstrap and compaction.

use crate::backend::Shared;
use crate::error::Error;
use crate::revision::Revision;
use crate::table::{Table, is_consistent_index_key};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Writes that do not come from applied log entries: bootstrap, compaction marks and the deletion of compacted revisions.
///
/// Nothing is written before [`commit`](MaintenanceTxn::commit); dropping the transaction discards it. The commit writes directly
/// to the file and is durable at once, while applied batches still wait for their flush. It cannot change the consistent index.
pub struct MaintenanceTxn {
    shared: Arc<Shared>,
    work: MaintenanceWork,
}

/// Writes of a maintenance transaction.
#[derive(Default)]
pub(crate) struct MaintenanceWork {
    pub(crate) writes: BTreeMap<(Table, Bytes), Option<Bytes>>,
    pub(crate) deleted: Vec<(Revision, bool)>,
    pub(crate) reset_high_water: bool,
}

impl MaintenanceWork {
    /// Returns the revisions whose rows it deletes or writes.
    pub(crate) fn changed_revisions(&self) -> impl Iterator<Item = Revision> {
        let written = self.writes_of(Table::Key);
        let written = written.filter_map(|(key, _)| Revision::from_table_key(key));
        self.deleted
            .iter()
            .copied()
            .chain(written)
            .map(|(revision, _)| revision)
    }

    /// Returns the writes to one table in key order; a value of `None` is a deletion.
    pub(crate) fn writes_of(&self, table: Table) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        self.writes
            .range((table, Bytes::new())..)
            .take_while(move |((other, _), _)| *other == table)
            .map(|((_, key), value)| (key, value.as_ref()))
    }

    /// Returns the largest revision that is written to [`Table::Key`].
    pub(crate) fn last_revision(&self) -> Option<Revision> {
        let (key, _) = self
            .writes_of(Table::Key)
            .filter(|(_, value)| value.is_some())
            .last()?;
        Revision::from_table_key(key).map(|(rev, _)| rev)
    }
}

impl MaintenanceTxn {
    pub(crate) fn new(shared: Arc<Shared>) -> MaintenanceTxn {
        MaintenanceTxn {
            shared,
            work: MaintenanceWork::default(),
        }
    }

    /// Sets the value of a key.
    ///
    /// # Panics
    /// The key is the consistent index or its term, or the table is [`Table::Key`] and the key is not a revision.
    pub fn put(&mut self, table: Table, key: &[u8], value: Bytes) {
        self.write(table, key, Some(value));
    }

    /// Deletes a key. A key that does not exist is no error.
    ///
    /// # Panics
    /// Same as [`put`](MaintenanceTxn::put).
    pub fn delete(&mut self, table: Table, key: &[u8]) {
        self.write(table, key, None);
    }

    /// Deletes the row of a revision. A row that does not exist is no error.
    ///
    /// A [`Backend::value`](crate::Backend::value) that runs during the commit may still return the old row once, and leave it in
    /// the cache. Revisions never change, so the row is not wrong; but callers must not read compacted revisions.
    ///
    /// # Panics
    /// The revision is newer than [`Backend::flushed_revision`](crate::Backend::flushed_revision). The next flush would write its
    /// row again, so compaction waits until the revisions that it deletes are flushed.
    pub fn delete_revision(&mut self, rev: Revision, tombstone: bool) {
        assert!(
            Some(rev) <= self.shared.flushed_revision(),
            "revision {rev} is deleted before it is flushed"
        );
        self.work.deleted.push((rev, tombstone));
    }

    /// Resets the size that quotas use to the size in use now, as a defragmentation of etcd's file does.
    pub fn reset_high_water(&mut self) {
        self.work.reset_high_water = true;
    }

    /// Commits all writes in one transaction.
    ///
    /// # Errors
    /// [`Error::Poisoned`] after an earlier failure. Any other error poisons the backend. After the next open, the file has
    /// either all of this transaction or none of it.
    ///
    /// # Panics
    /// The transaction writes rows to [`Table::Key`] while rows of applied batches are not flushed. Only bootstrap writes such
    /// rows.
    ///
    /// # Durability
    /// Everything is on disk when this returns.
    pub fn commit(mut self) -> Result<(), Error> {
        self.work.deleted.sort_unstable();
        self.shared.maintain(&self.work)
    }

    /// Records a put, or a deletion if `value` is `None`.
    fn write(&mut self, table: Table, key: &[u8], value: Option<Bytes>) {
        assert!(
            !is_consistent_index_key(table, key),
            "maintenance writes the consistent index"
        );
        assert!(
            table != Table::Key || Revision::from_table_key(key).is_some(),
            "a key of table key is no revision"
        );
        let key = Bytes::copy_from_slice(key);
        self.work.writes.insert((table, key), value);
    }
}
