//! Applied rows that are not in the file yet.

use crate::revision::{Revision, RevisionRow};
use crate::size_accounting::row_cost;
use crate::table::Table;
use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Estimated memory of a row without its key and value, in bytes.
const ROW_MEMORY_BYTES: u64 = 96;

/// A memtable. The view, readers that began while it existed, and the flush share it.
///
/// The active memtable is locked for writing only while the rows of one batch are moved into it. Only a
/// [`MaintenanceTxn`](crate::MaintenanceTxn) writes to a frozen memtable, and never during its flush.
pub(crate) struct Memtable {
    data: RwLock<MemtableData>,
}

/// Content of a memtable.
pub(crate) struct MemtableData {
    /// Revision rows; all chunks but the last are full. **Invariant:** revisions ascend strictly.
    chunks: Vec<Vec<RevisionRow>>,
    /// Number of rows in a full chunk.
    chunk_rows: usize,
    /// Rows of the other tables, indexed by [`Table::slot`]. The map of [`Table::Key`] stays empty.
    tables: [BTreeMap<Bytes, Versions>; Table::COUNT],
    /// Number of the first commit to the memtable, even of one without rows.
    first_sequence: Option<u64>,
    /// Memory use in bytes.
    bytes: u64,
    /// Upper limit of how much the rows will add to the size of the file, in bytes.
    logical_bytes: u64,
}

/// All values that the batches of a memtable wrote to one key.
struct Versions {
    newest: Version,
    /// **Invariant:** sequence numbers ascend and are smaller than the newest one.
    older: Vec<Version>,
}

struct Version {
    /// Number of the commit that wrote this version.
    sequence: u64,
    /// The value; `None` if the key was deleted.
    value: Option<Bytes>,
}

impl Versions {
    /// Returns the newest version that a commit up to number `sequence` wrote.
    fn visible(&self, sequence: u64) -> Option<&Version> {
        if self.newest.sequence <= sequence {
            return Some(&self.newest);
        }
        self.older
            .iter()
            .rev()
            .find(|version| version.sequence <= sequence)
    }
}

impl Memtable {
    pub(crate) fn new(chunk_rows: usize) -> Memtable {
        Memtable {
            data: RwLock::new(MemtableData {
                chunks: Vec::new(),
                chunk_rows,
                tables: Default::default(),
                first_sequence: None,
                bytes: 0,
                logical_bytes: 0,
            }),
        }
    }

    /// Locks the memtable for reading. Hold the lock only for lookups in memory.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, MemtableData> {
        self.data.read()
    }

    /// Moves the writes of one batch into the memtable. `sequence` is the number of the commit, by which readers that
    /// began earlier ignore its values.
    pub(crate) fn commit(
        &self,
        rows: Vec<RevisionRow>,
        writes: BTreeMap<(Table, Bytes), Option<Bytes>>,
        sequence: u64,
    ) {
        let mut data = self.data.write();
        data.first_sequence.get_or_insert(sequence);
        for row in rows {
            data.push(row);
        }
        for ((table, key), value) in writes {
            data.put(table, key, value, sequence);
        }
    }

    /// Writes a newer value of a key, or its deletion for `None`, as commit number `sequence`. Does nothing unless the
    /// memtable has the key.
    pub(crate) fn overwrite(
        &self,
        table: Table,
        key: &Bytes,
        value: Option<&Bytes>,
        sequence: u64,
    ) {
        let mut data = self.data.write();
        if data.tables[table.slot()].contains_key(key) {
            data.put(table, key.clone(), value.cloned(), sequence);
        }
    }
}

impl MemtableData {
    /// Returns true if a batch was committed to the memtable, even one without rows.
    pub(crate) fn is_used(&self) -> bool {
        self.first_sequence.is_some()
    }

    pub(crate) fn first_sequence(&self) -> Option<u64> {
        self.first_sequence
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns an upper limit of the bytes that the rows will add to the size of the database.
    pub(crate) fn logical_bytes(&self) -> u64 {
        self.logical_bytes
    }

    /// Appends a revision row, and counts its size.
    fn push(&mut self, row: RevisionRow) {
        debug_assert!(self.last_revision() < Some(row.rev));
        let key_bytes = row.table_key().as_bytes().len();
        self.bytes += memory_cost(key_bytes, row.record.len());
        self.logical_bytes += row_cost(key_bytes, row.record.len());
        match self.chunks.last_mut() {
            Some(chunk) if chunk.len() < self.chunk_rows => chunk.push(row),
            _ => {
                let mut chunk = Vec::with_capacity(self.chunk_rows);
                chunk.push(row);
                self.chunks.push(chunk);
            }
        }
    }

    /// Adds a version of a key, written by the commit with number `sequence`. A value of `None` is a deletion.
    fn put(&mut self, table: Table, key: Bytes, value: Option<Bytes>, sequence: u64) {
        let cost = |value: &Option<Bytes>| match value {
            Some(value) => row_cost(key.len(), value.len()),
            None => 0,
        };
        self.bytes += memory_cost(key.len(), value.as_ref().map_or(0, Bytes::len));
        self.logical_bytes += cost(&value);
        let newest = Version { sequence, value };
        match self.tables[table.slot()].get_mut(&key) {
            Some(versions) => {
                // Only the newest value reaches the file. The older ones stay in memory for open readers.
                self.logical_bytes -= cost(&versions.newest.value);
                let older = std::mem::replace(&mut versions.newest, newest);
                debug_assert!(older.sequence <= sequence);
                versions.older.push(older);
            }
            None => {
                let older = Vec::new();
                self.tables[table.slot()].insert(key, Versions { newest, older });
            }
        }
    }

    /// Returns the number of revision rows.
    pub(crate) fn row_count(&self) -> usize {
        match self.chunks.last() {
            Some(last) => (self.chunks.len() - 1) * self.chunk_rows + last.len(),
            None => 0,
        }
    }

    pub(crate) fn row(&self, at: usize) -> Option<&RevisionRow> {
        self.chunks
            .get(at / self.chunk_rows)?
            .get(at % self.chunk_rows)
    }

    /// Returns the revision rows in order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &RevisionRow> {
        self.chunks.iter().flatten()
    }

    pub(crate) fn first_revision(&self) -> Option<Revision> {
        self.row(0).map(|row| row.rev)
    }

    pub(crate) fn last_revision(&self) -> Option<Revision> {
        Some(self.chunks.last()?.last()?.rev)
    }

    /// Returns the position of the first row whose revision is not smaller than `rev`.
    pub(crate) fn lower_bound(&self, rev: Revision) -> usize {
        let chunk = self
            .chunks
            .partition_point(|chunk| chunk.last().is_some_and(|last| last.rev < rev));
        match self.chunks.get(chunk) {
            Some(rows) => chunk * self.chunk_rows + rows.partition_point(|row| row.rev < rev),
            None => self.row_count(),
        }
    }

    /// Finds the row of a revision among the first `count` rows.
    pub(crate) fn find(&self, rev: Revision, count: usize) -> Option<&RevisionRow> {
        let at = self.lower_bound(rev);
        self.row(at).filter(|row| row.rev == rev && at < count)
    }

    /// Returns the value of a key as of commit number `sequence`: `Some(None)` if the key was deleted, and `None` if no
    /// commit up to that one wrote it to this memtable.
    pub(crate) fn get(&self, table: Table, key: &[u8], sequence: u64) -> Option<Option<Bytes>> {
        let versions = self.tables[table.slot()].get(key)?;
        versions
            .visible(sequence)
            .map(|version| version.value.clone())
    }

    /// Returns the keys from a bound on that the commits up to number `sequence` wrote, in order, with their values as of that
    /// commit. A value of `None` is a deletion.
    pub(crate) fn range<'a>(
        &'a self,
        table: Table,
        from: Bound<&[u8]>,
        sequence: u64,
    ) -> impl Iterator<Item = (&'a Bytes, Option<&'a Bytes>)> + use<'a> {
        self.tables[table.slot()]
            .range::<[u8], _>((from, Bound::Unbounded))
            .filter_map(move |(key, versions)| {
                versions
                    .visible(sequence)
                    .map(|version| (key, version.value.as_ref()))
            })
    }

    /// Returns the keys of a table in order, with their newest values; `None` is a deletion. Revision rows are not included.
    pub(crate) fn newest(&self, table: Table) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        self.tables[table.slot()]
            .iter()
            .map(|(key, versions)| (key, versions.newest.value.as_ref()))
    }
}

fn memory_cost(key_bytes: usize, value_bytes: usize) -> u64 {
    key_bytes as u64 + value_bytes as u64 + ROW_MEMORY_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(main: i64) -> RevisionRow {
        RevisionRow {
            rev: Revision::new(main, 0),
            tombstone: false,
            record: Bytes::from_static(b"value"),
        }
    }

    #[test]
    fn rows_are_found_in_all_chunks() {
        let layer = Memtable::new(4);
        let count = 11;
        let rows = (0..count)
            .map(|at| row(i64::try_from(at).unwrap() * 2 + 2))
            .collect();
        layer.commit(rows, BTreeMap::new(), 1);
        let data = layer.read();
        assert_eq!(data.row_count(), count);
        for at in 0..count {
            let main = i64::try_from(at).unwrap() * 2 + 2;
            assert_eq!(data.lower_bound(Revision::new(main, 0)), at);
            assert_eq!(data.lower_bound(Revision::new(main - 1, 9)), at);
            assert!(data.find(Revision::new(main, 0), at + 1).is_some());
            assert!(data.find(Revision::new(main, 0), at).is_none());
            assert!(data.find(Revision::new(main + 1, 0), count).is_none());
        }
        assert_eq!(data.lower_bound(Revision::MAX), count);
        assert_eq!(data.rows().count(), count);
    }

    #[test]
    fn reader_sees_value_at_its_sequence_number() {
        let layer = Memtable::new(4);
        let write = |value: Option<&'static [u8]>, sequence| {
            let writes = [(
                (Table::Lease, Bytes::from_static(b"k")),
                value.map(Bytes::from_static),
            )];
            layer.commit(Vec::new(), writes.into(), sequence);
        };
        write(Some(b"a"), 3);
        write(None, 5);
        write(Some(b"bcd"), 9);
        let data = layer.read();
        let at = |sequence| data.get(Table::Lease, b"k", sequence);
        assert_eq!(at(2), None);
        assert_eq!(at(3), Some(Some(Bytes::from_static(b"a"))));
        assert_eq!(at(4), Some(Some(Bytes::from_static(b"a"))));
        assert_eq!(at(5), Some(None));
        assert_eq!(at(8), Some(None));
        assert_eq!(at(9), Some(Some(Bytes::from_static(b"bcd"))));
        assert_eq!(data.range(Table::Lease, Bound::Unbounded, 2).count(), 0);
        assert_eq!(data.logical_bytes(), row_cost(1, 3));
    }
}
