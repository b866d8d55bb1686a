//! The way of a stored row into the key index: its check, and its batch.

use std::ops::ControlFlow;

use bytes::Bytes;
use hashbrown::HashMap;
use quorate_backend::{ReadTxn, Revision};

use crate::Error;
use crate::index::{KeyIndex, RestoredRow};
use crate::record::{KeyVersion, Record};

/// Calls `visit` with the head of each revision row and the size of its record, until that fails.
pub(super) fn try_visit_heads(
    txn: &ReadTxn,
    mut visit: impl FnMut(Revision, bool, &[u8], usize) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut result = Ok(());
    txn.visit_heads(
        Revision::MIN,
        Revision::MAX,
        |revision, tombstone, head, len| {
            result = visit(revision, tombstone, head, len);
            if result.is_ok() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        },
    )?;
    result
}

/// Checks rows in the order of their revisions, and collects the leases of their keys.
pub(super) struct RowChecker {
    pub(super) newest: Revision,
    /// Lease of each key that has one. They are sorted at the end.
    pub(super) leases: HashMap<Bytes, i64>,
}

impl RowChecker {
    pub(super) fn new() -> RowChecker {
        RowChecker {
            newest: Revision { main: 0, sub: -1 },
            leases: HashMap::new(),
        }
    }

    /// Checks the next row, and returns its key and its data for the index. A tombstone, or a put without a lease, removes the key's
    /// earlier lease. `len` is the size of the record with its value, which `bytes` may lack.
    pub(super) fn check<'a>(
        &mut self,
        revision: Revision,
        tombstone: bool,
        bytes: &'a [u8],
        len: usize,
    ) -> Result<(&'a [u8], RestoredRow), Error> {
        if revision <= self.newest {
            return Err(corrupt(revision, "a revision above the one before it"));
        }
        if revision.main < 0 || u32::try_from(revision.sub).is_err() {
            let expected = "a revision with a main of 0 or more and a sub below 2^32";
            return Err(corrupt(revision, expected));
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
        if tombstone {
            return Ok((key, RestoredRow::Tombstone(revision)));
        }
        let version = KeyVersion {
            revision,
            create_revision: record.create_revision,
            version: record.version,
            record_bytes: 0,
        };
        Ok((key, RestoredRow::Put(version, len)))
    }
}

/// Rows that wait for their insertion into an index.
#[derive(Debug, Default)]
pub(super) struct RowBatch {
    keys: Vec<u8>,
    rows: Vec<BatchRow>,
}

#[derive(Debug)]
struct BatchRow {
    /// Position of the key in `keys`.
    start: usize,
    end: usize,
    row: RestoredRow,
}

impl RowBatch {
    pub(super) fn push(&mut self, key: &[u8], row: RestoredRow) {
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        let end = self.keys.len();
        self.rows.push(BatchRow { start, end, row });
    }

    /// Returns true if it has that many rows, or that many bytes of keys.
    pub(super) fn is_full(&self, (rows_max, key_bytes_max): (usize, usize)) -> bool {
        self.rows.len() >= rows_max || self.keys.len() >= key_bytes_max
    }

    /// Moves the rows into an index, in key order. Fails with `Corrupt` if the index rejects a row because its key already has that
    /// revision or a later one.
    pub(super) fn insert_into(&mut self, index: &mut KeyIndex) -> Result<(), Error> {
        let keys = &self.keys;
        // The sort is stable, so the rows of one key stay in order.
        self.rows
            .sort_by(|a, b| keys[a.start..a.end].cmp(&keys[b.start..b.end]));
        for &BatchRow { start, end, row } in &self.rows {
            if !index.restore(&keys[start..end], row) {
                let expected = "a revision above those of the same key";
                return Err(corrupt(row.revision(), expected));
            }
        }
        self.rows.clear();
        self.keys.clear();
        Ok(())
    }
}

fn corrupt(revision: Revision, expected: &'static str) -> Error {
    Error::Corrupt {
        main: revision.main,
        sub: revision.sub,
        expected,
    }
}
