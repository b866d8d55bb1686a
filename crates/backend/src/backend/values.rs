//! Reads the records of revisions from the memtables and the file.
//!
//! The file is ordered by revision, so the keys of a range are scattered. A list therefore first hints all pages of a batch, so that the
//! disk works on them together. Single records are read without redb (`redb_file/records.rs`), and history scans use redb.

use super::{Backend, FileAccess, Shared};
use crate::error::Error;
use crate::paged_file::ReadMode;
use crate::redb_file::Snapshot;
use crate::revision::Revision;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A pass over the records that are still missing: the modes for their rows, and for their large values.
struct Pass {
    rows: ReadMode,
    values: ReadMode,
}

/// The passes of a reader that may wait. Each waits for the hints of the one before, so that the disk gets many reads at once.
const WAITING_PASSES: [Pass; 3] = [
    Pass {
        rows: ReadMode::Hint,
        values: ReadMode::Hint,
    },
    Pass {
        rows: ReadMode::Wait,
        values: ReadMode::Hint,
    },
    Pass {
        rows: ReadMode::Wait,
        values: ReadMode::Wait,
    },
];

const CACHED_PASS: Pass = Pass {
    rows: ReadMode::CachedOnly,
    values: ReadMode::CachedOnly,
};

/// The records of many revisions, while they are read.
struct Batch {
    records: Vec<Option<Bytes>>,
    /// Revisions to read from the file, ascending, each with its position in `records`.
    missing: Vec<(Revision, usize)>,
    bytes_left: usize,
}

impl Backend {
    /// Returns the record of a revision, from a memtable, the cache or the file. Tombstones have a record, too.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or [`Error::Io`] if the file cannot be read.
    pub fn value(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        match self.access {
            FileAccess::Allowed => self.shared.value(rev),
            FileAccess::Denied => {
                let record = self.shared.value_in_memory(rev);
                record.map(Some).ok_or(Error::WouldBlock)
            }
        }
    }

    /// Returns the records of many revisions, in the given order, like [`value`](Backend::value). Reads them in the order of the
    /// file, and lets the disk fetch many at once.
    ///
    /// Stops reading the file before the records exceed `bytes_max` bytes. So `None` does not mean that a revision has no record:
    /// read those revisions again with [`value`](Backend::value).
    ///
    /// # Errors
    /// Same as [`value`](Backend::value).
    pub fn values(
        &self,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let mut batch = Batch::begin(&self.shared, revisions, bytes_max);
        if batch.missing.is_empty() {
            return Ok(batch.records);
        }
        let snapshot = self.snapshot();
        // A memory-only handle reads only what is cached. With known damage, all reads are left to redb below.
        if self.access == FileAccess::Denied {
            batch.read(&snapshot, &CACHED_PASS);
        } else if !has_damage(&snapshot) {
            for pass in &WAITING_PASSES {
                batch.read(&snapshot, pass);
            }
        }
        // redb reads the records that no pass has got, and reports their errors.
        for (rev, at) in batch.missing {
            self.access.check()?;
            let record = self.shared.read_file(|snapshot| snapshot.revision(rev))?;
            let len = record.as_ref().map_or(0, Bytes::len);
            let Some(bytes_left) = batch.bytes_left.checked_sub(len) else {
                break;
            };
            batch.bytes_left = bytes_left;
            batch.records[at] = record;
        }
        Ok(batch.records)
    }

    /// Returns the lengths of the records of many revisions in bytes, in the given order; `None` if a revision has no record. Reads
    /// no large value, and leaves the cache as it is.
    ///
    /// # Errors
    /// Same as [`value`](Backend::value).
    pub fn value_lens(&self, revisions: &[Revision]) -> Result<Vec<Option<usize>>, Error> {
        let len = |rev: &Revision| match self.shared.unflushed_value(*rev) {
            Some(value) => Ok(Some(value.len())),
            None => {
                self.access.check()?;
                self.shared.read_file(|snapshot| snapshot.record_len(*rev))
            }
        };
        revisions.iter().map(len).collect()
    }
}

impl Shared {
    /// Returns the record of a revision, from a memtable, the cache or the file.
    pub(crate) fn value(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        if let Some(record) = self.unflushed_value(rev) {
            return Ok(Some(record));
        }
        self.read_file(|snapshot| {
            // The first attempt bypasses redb. In a damaged file, it must not wait for the disk: see `has_damage`.
            let mode = if has_damage(snapshot) {
                ReadMode::CachedOnly
            } else {
                ReadMode::Wait
            };
            match snapshot.records().record(rev, mode) {
                Some(record) => Ok(Some(record)),
                // Only redb can tell a missing row from a failed read.
                None => snapshot.revision(rev),
            }
        })
    }

    /// Returns the record of a revision if that needs no wait for the disk.
    pub(crate) fn value_in_memory(&self, rev: Revision) -> Option<Bytes> {
        self.unflushed_value(rev).or_else(|| {
            let snapshot = Arc::clone(&self.view.read().snapshot);
            snapshot.records().record(rev, ReadMode::CachedOnly)
        })
    }

    /// Returns the record of a revision if a memtable has it. A snapshot that is taken afterwards has all other rows.
    fn unflushed_value(&self, rev: Revision) -> Option<Bytes> {
        if rev.main < self.pending_main_min.load(Ordering::Acquire) {
            return None;
        }
        let view = self.view.read();
        view.memtables().find_map(|memtable| {
            let data = memtable.read();
            Some(data.find(rev, usize::MAX)?.record.clone())
        })
    }
}

impl Batch {
    /// Begins a batch with the records that the memtables have. All other revisions are listed in `missing`.
    fn begin(shared: &Shared, revisions: &[Revision], bytes_max: usize) -> Batch {
        let mut batch = Batch {
            records: Vec::with_capacity(revisions.len()),
            missing: Vec::new(),
            bytes_left: bytes_max,
        };
        for (at, rev) in revisions.iter().enumerate() {
            let record = shared.unflushed_value(*rev);
            match &record {
                Some(record) => batch.bytes_left = batch.bytes_left.saturating_sub(record.len()),
                None => batch.missing.push((*rev, at)),
            }
            batch.records.push(record);
        }
        batch.missing.sort_unstable();
        batch
    }

    /// Reads the missing records that the pass can get, and leaves the others in `missing`. From the first record that
    /// exceeds the limit of bytes on, all are dropped from `missing` and stay `None`.
    fn read(&mut self, snapshot: &Snapshot, pass: &Pass) {
        let mut reader = snapshot.records();
        let mut still_missing = Vec::new();
        // Unlike `self.bytes_left`, this also counts the values that have only got their hints.
        let mut pass_bytes_left = self.bytes_left;
        for &(rev, at) in &self.missing {
            let Some(row) = reader.row(rev, pass.rows) else {
                still_missing.push((rev, at));
                continue;
            };
            let len = row.record_len().unwrap_or(0);
            if len > pass_bytes_left {
                break;
            }
            pass_bytes_left -= len;
            self.records[at] = reader.assemble(row, pass.values);
            match self.records[at] {
                Some(_) => self.bytes_left -= len,
                None => still_missing.push((rev, at)),
            }
        }
        self.missing = still_missing;
    }
}

/// Returns true if the file is damaged or has unreadable pages. Reads from the disk must then go through redb, whose
/// path records failures, so that a bad block is not tried again and again.
fn has_damage(snapshot: &Snapshot) -> bool {
    snapshot.file().pages().damage().is_present()
}
