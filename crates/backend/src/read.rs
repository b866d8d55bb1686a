//! Read transactions: a consistent view of all tables.

use crate::error::Error;
use crate::memtable::{Memtable, MemtableData};
use crate::passes::{Pass, Passes};
use crate::redb_file::{Snapshot, owned_row};
use crate::revision::{Revision, RevisionRow};
use crate::size_accounting::row_cost;
use crate::state::Applied;
use crate::table::{CONSISTENT_INDEX_KEY, TERM_KEY, Table};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

/// A consistent view of all tables: everything that was committed before it began, and nothing after.
///
/// It neither waits for a flush nor delays one. But as long as it lives, the memory of its memtables, the pages of its commit and
/// the file itself stay in use. So do not keep it for long.
pub struct ReadTxn {
    snapshot: Arc<Snapshot>,
    /// Memtables, the oldest first. Their revisions follow those of the snapshot, in order.
    memtables: Vec<MemtableView>,
    sequence: u64,
    applied: Applied,
    passes: Arc<Passes>,
    /// Size of the rows in the file.
    rows_bytes: u64,
    pass: Option<Pass>,
}

/// The part of a memtable that was committed when the reader began.
pub(crate) struct MemtableView {
    pub(crate) memtable: Arc<Memtable>,
    pub(crate) row_count: usize,
}

/// Rows that one source contributes to a step of a scan.
struct Step {
    rows: Vec<(Bytes, Option<Bytes>)>,
    /// True if the source may have more rows after the last one.
    more: bool,
}

/// Revision rows up to a limit.
struct Batch {
    rows: Vec<RevisionRow>,
    max_rows: usize,
    bytes_left: usize,
    full: bool,
}

impl ReadTxn {
    pub(crate) fn new(
        snapshot: Arc<Snapshot>,
        memtables: Vec<MemtableView>,
        sequence: u64,
        applied: Applied,
        passes: Arc<Passes>,
        rows_bytes: u64,
    ) -> ReadTxn {
        ReadTxn {
            snapshot,
            memtables,
            sequence,
            applied,
            passes,
            rows_bytes,
            pass: None,
        }
    }

    /// Makes this transaction a pass with a name. Its progress is the part of the revision rows that have been visited.
    #[must_use]
    pub fn into_pass(mut self, name: &'static str) -> ReadTxn {
        self.pass = Some(self.passes.begin(name, self.rows_bytes));
        self
    }

    /// Returns the pass that [`into_pass`](Self::into_pass) has begun.
    #[must_use]
    pub fn pass(&self) -> Option<&Pass> {
        self.pass.as_ref()
    }

    fn count_visit(&self, record_len: usize) {
        if let Some(pass) = &self.pass {
            pass.advance(row_cost(Revision::KEY_BYTES, record_len));
        }
    }

    /// Returns the log position up to which this transaction sees applied entries.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.applied
    }

    /// Returns the value of a key, from the newest memtable that has it, or else from the file.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or [`Error::Io`] if the file cannot be read.
    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if table == Table::Key
            && let Some((rev, tombstone)) = Revision::from_table_key(key)
            && let Some(row) = self.pending_row(rev)
        {
            // The tombstone flag is a part of the key.
            return Ok((row.tombstone == tombstone).then_some(row.record));
        }
        if table == Table::Meta {
            for (applied_key, value) in self.applied_rows() {
                if applied_key == key {
                    return Ok(value);
                }
            }
        }
        for visible in self.memtables.iter().rev() {
            if let Some(value) = visible.memtable.read().get(table, key, self.sequence) {
                return Ok(value);
            }
        }
        self.snapshot.get(table, key)
    }

    /// Returns the record of a revision. Tombstones have a record, too.
    ///
    /// # Errors
    /// Same as [`get`](ReadTxn::get).
    pub fn value(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        match self.pending_row(rev) {
            Some(row) => Ok(Some(row.record)),
            None => self.snapshot.revision(rev),
        }
    }

    /// Returns the number of small rows that a scan should read at once.
    pub fn scan_step_rows(&self) -> usize {
        self.snapshot.file().pages().thresholds().scan_step_rows
    }

    /// Returns up to `max_rows` rows of a table from a bound on, ordered by key. It returns fewer only if the table ends.
    ///
    /// # Errors
    /// Same as [`get`](ReadTxn::get).
    pub fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        max_rows: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let mut out = Vec::new();
        let mut from = from.map(Bytes::copy_from_slice);
        let step_rows = self.scan_step_rows();
        while out.len() < max_rows {
            let limit = (max_rows - out.len()).min(step_rows);
            let steps = self.scan_steps(table, from.as_ref().map(Bytes::as_ref), limit)?;
            // If a source returned only a part of its rows, rows of other sources after its last row must wait for the next step.
            let boundary = steps
                .iter()
                .filter(|step| step.more)
                .filter_map(|step| step.rows.last())
                .map(|(key, _)| key.clone())
                .min();
            // The newer sources come later, and overwrite the older ones.
            let mut merged = BTreeMap::new();
            for (key, value) in steps.into_iter().flat_map(|step| step.rows) {
                if boundary.as_ref().is_none_or(|boundary| key <= *boundary) {
                    merged.insert(key, value);
                }
            }
            // A row without a value is a deletion.
            let live_rows = merged
                .into_iter()
                .filter_map(|(key, value)| Some((key, value?)));
            out.extend(live_rows);
            match boundary {
                Some(boundary) => from = Bound::Excluded(boundary),
                None => break,
            }
        }
        out.truncate(max_rows);
        Ok(out)
    }

    /// Returns the revision rows from `from` to `to`, without `to`, in order.
    ///
    /// Stops after `max_rows` rows, or when the records reach `max_bytes`. Returns at least one row if there is one and
    /// `max_rows` is not 0.
    ///
    /// # Errors
    /// Same as [`get`](ReadTxn::get).
    pub fn revisions(
        &self,
        from: Revision,
        to: Revision,
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<RevisionRow>, Error> {
        let mut batch = Batch {
            rows: Vec::new(),
            max_rows,
            bytes_left: max_bytes,
            full: max_rows == 0,
        };
        if !batch.full {
            self.snapshot
                .visit_revisions(from, to, |rev, tombstone, record| {
                    break_if(batch.push(owned_row(rev, tombstone, record)))
                })?;
        }
        for visible in &self.memtables {
            let data = visible.memtable.read();
            let mut rows = pending_rows(&data, visible.row_count, from, to);
            while !batch.full
                && let Some(row) = rows.next()
            {
                batch.push(row.clone());
            }
        }
        Ok(batch.rows)
    }

    /// Calls a function with each revision row from `from` to `to`, without `to`, in order, until the function breaks. It gets
    /// the revision, true for a tombstone, and the record, which is not copied and is valid only during the call.
    ///
    /// # Errors
    /// Same as [`get`](ReadTxn::get).
    pub fn visit_revisions(
        &self,
        from: Revision,
        to: Revision,
        mut visitor: impl FnMut(Revision, bool, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut has_stopped = false;
        self.snapshot
            .visit_revisions(from, to, |rev, tombstone, record| {
                self.count_visit(record.len());
                let flow = visitor(rev, tombstone, record);
                has_stopped = flow.is_break();
                flow
            })?;
        if !has_stopped {
            self.visit_pending(from, to, visitor);
        }
        Ok(())
    }

    /// Does the same as [`visit_revisions`](ReadTxn::visit_revisions), but does not read large values. The function gets a record
    /// that may lack its value, and the length of the whole record in bytes.
    ///
    /// # Errors
    /// Same as [`get`](ReadTxn::get).
    pub fn visit_heads(
        &self,
        from: Revision,
        to: Revision,
        mut visitor: impl FnMut(Revision, bool, &[u8], usize) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut has_stopped = false;
        self.snapshot
            .visit_heads(from, to, |rev, tombstone, head, record_len| {
                self.count_visit(record_len);
                let flow = visitor(rev, tombstone, head, record_len);
                has_stopped = flow.is_break();
                flow
            })?;
        if !has_stopped {
            self.visit_pending(from, to, |rev, tombstone, record| {
                visitor(rev, tombstone, record, record.len())
            });
        }
        Ok(())
    }

    /// Calls a function with the unflushed revision rows from `from` to `to`, without `to`, until the function breaks.
    fn visit_pending(
        &self,
        from: Revision,
        to: Revision,
        mut visitor: impl FnMut(Revision, bool, &[u8]) -> ControlFlow<()>,
    ) {
        for visible in &self.memtables {
            let first = visible.memtable.read().lower_bound(from);
            for at in first..visible.row_count {
                // The row is cloned, which is cheap, so that the function runs without the memtable's lock.
                let Some(row) = visible.memtable.read().row(at).cloned() else {
                    return;
                };
                if row.rev >= to || visitor(row.rev, row.tombstone, &row.record).is_break() {
                    return;
                }
            }
        }
    }

    /// Returns the row of a revision if one of this transaction's memtables has it.
    fn pending_row(&self, rev: Revision) -> Option<RevisionRow> {
        self.memtables.iter().rev().find_map(|visible| {
            visible
                .memtable
                .read()
                .find(rev, visible.row_count)
                .cloned()
        })
    }

    /// Returns the consistent index and its term as rows of table `meta`, with the value `None` for 0. They come from the
    /// transaction itself, not from a memtable.
    fn applied_rows(&self) -> [(&'static [u8], Option<Bytes>); 2] {
        [
            (CONSISTENT_INDEX_KEY, self.applied.index),
            (TERM_KEY, self.applied.term),
        ]
        .map(|(key, number)| {
            let value = (number != 0).then(|| Bytes::copy_from_slice(&number.to_be_bytes()));
            (key, value)
        })
    }

    /// Returns up to `limit` rows each from the file and from every memtable, the oldest of these sources first. For
    /// table `meta`, a last source has the consistent index and its term, which the memtables do not hold.
    fn scan_steps(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Step>, Error> {
        let mut rows = Vec::new();
        self.snapshot.visit(table, from, |key, value| {
            let row = (
                Bytes::copy_from_slice(key),
                Some(Bytes::copy_from_slice(value)),
            );
            rows.push(row);
            break_if(rows.len() >= limit)
        })?;
        let more = rows.len() >= limit;
        let mut steps = vec![Step { rows, more }];
        for visible in &self.memtables {
            let data = visible.memtable.read();
            let rows: Vec<_> = if table == Table::Key {
                scan_rows(&data, visible.row_count, from, limit)
            } else {
                data.range(table, from, self.sequence)
                    .take(limit)
                    .map(|(key, value)| (key.clone(), value.cloned()))
                    .collect()
            };
            let more = rows.len() >= limit;
            steps.push(Step { rows, more });
        }
        if table == Table::Meta {
            let rows = self
                .applied_rows()
                .into_iter()
                .filter(|(key, _)| match from {
                    Bound::Included(from) => *key >= from,
                    Bound::Excluded(from) => *key > from,
                    Bound::Unbounded => true,
                })
                .map(|(key, value)| (Bytes::from_static(key), value))
                .collect();
            let more = false;
            steps.push(Step { rows, more });
        }
        Ok(steps)
    }
}

impl Batch {
    /// Adds a row. Returns true if the batch is full then.
    fn push(&mut self, row: RevisionRow) -> bool {
        let bytes = row.record.len();
        self.rows.push(row);
        self.full = self.rows.len() >= self.max_rows || bytes >= self.bytes_left;
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.full
    }
}

fn break_if(stop: bool) -> ControlFlow<()> {
    if stop {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}

/// Returns the rows of a revision range among the first `count` rows of a memtable.
fn pending_rows(
    data: &MemtableData,
    count: usize,
    from: Revision,
    to: Revision,
) -> impl Iterator<Item = &RevisionRow> {
    (data.lower_bound(from)..count)
        .map_while(|at| data.row(at))
        .take_while(move |row| row.rev < to)
}

/// Returns up to `limit` of the first `count` revision rows of a memtable, from a bound on, as keys and values. The
/// bound may be any bytes.
fn scan_rows(
    data: &MemtableData,
    count: usize,
    from: Bound<&[u8]>,
    limit: usize,
) -> Vec<(Bytes, Option<Bytes>)> {
    let start = match from {
        Bound::Unbounded => 0,
        Bound::Included(bytes) => first_row(data, count, |key| key >= bytes),
        Bound::Excluded(bytes) => first_row(data, count, |key| key > bytes),
    };
    (start..count)
        .map_while(|at| data.row(at))
        .take(limit)
        .map(|row| {
            let key = Bytes::copy_from_slice(row.table_key().as_bytes());
            (key, Some(row.record.clone()))
        })
        .collect()
}

/// Returns the position of the first of `count` rows whose table key satisfies `passes`, or `count` if none does. All
/// later keys must satisfy it, too.
fn first_row(data: &MemtableData, count: usize, passes: impl Fn(&[u8]) -> bool) -> usize {
    let (mut low, mut high) = (0, count);
    while low < high {
        let middle = usize::midpoint(low, high);
        if data
            .row(middle)
            .is_some_and(|row| passes(row.table_key().as_bytes()))
        {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    low
}
