//! Access of one read to the index and the records, within its limit of keys and memory.

use std::cell::Cell;
use std::ops::ControlFlow;

use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard};
use quorate_backend::{Backend, Revision};

use crate::index::{KeyIndex, KeyParts, WalkProgress};
use crate::record::KeyVersion;
use crate::visible_revisions::VisibleRevisions;
use crate::{Error, KeyRange, Options};

/// The store as one reader sees it: the index and the source of the records.
///
/// The index lock is never held during I/O, and only for a chunk of keys at a time.
pub(crate) struct View<'a> {
    pub(crate) index: &'a RwLock<KeyIndex>,
    pub(crate) record_source: &'a dyn RecordSource,
    pub(crate) options: &'a Options,
    /// Revisions to check for a compaction that overtakes the reader; `None` if a pin blocks compactions.
    pub(crate) overtaken_by: Option<&'a VisibleRevisions>,
    /// Remaining budget of the read; `None` if it has no limit.
    pub(crate) budget: Option<&'a Budget>,
}

/// Source of the records that a view reads.
pub(crate) trait RecordSource {
    /// Returns the record of a revision, or `None` if there is none.
    fn record(&self, revision: Revision) -> Result<Option<Bytes>, Error>;

    /// Returns the records of many revisions, in their order, up to about `bytes_max` bytes. `None` does not mean that a record
    /// is missing: read it with [`record`](RecordSource::record).
    fn records(
        &self,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Bytes>>, Error>;

    /// Notes that the view has visited keys in the index. An error ends the read.
    fn count_visited(&self, _keys: usize) -> Result<(), Error> {
        Ok(())
    }
}

impl RecordSource for Backend {
    fn record(&self, revision: Revision) -> Result<Option<Bytes>, Error> {
        Ok(Backend::value(self, revision)?)
    }

    fn records(
        &self,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        Ok(Backend::values(self, revisions, bytes_max)?)
    }
}

/// Approximate memory of a record in a response without its own bytes.
const RECORD_OVERHEAD_BYTES: usize = 64;
/// Largest record, in bytes, that is copied again when the response is encoded.
const COPIED_RECORD_BYTES_MAX: usize = 256;
/// Records that are read only for a compare are charged as keys: one key per this many bytes.
const COMPARED_BYTES_PER_KEY: usize = 1024;

/// Limit for the keys and the memory of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimit {
    /// Most keys to examine. A large value that is only compared counts as more than one.
    pub keys_max: usize,
    /// Most bytes of memory for the response, approximately.
    pub bytes_max: usize,
}

impl ReadLimit {
    /// No limit.
    pub const NONE: ReadLimit = ReadLimit {
        keys_max: usize::MAX,
        bytes_max: usize::MAX,
    };
}

/// Remaining part of a [`ReadLimit`].
#[derive(Clone)]
pub(crate) struct Budget {
    keys: Cell<usize>,
    bytes: Cell<usize>,
    is_out_of_keys: Cell<bool>,
}

impl Budget {
    pub(crate) fn new(limit: ReadLimit) -> Budget {
        Budget {
            keys: Cell::new(limit.keys_max),
            bytes: Cell::new(limit.bytes_max),
            is_out_of_keys: Cell::new(false),
        }
    }

    /// Returns true if a read has failed because of the limit of keys.
    pub(crate) fn is_out_of_keys(&self) -> bool {
        self.is_out_of_keys.get()
    }

    /// Returns the remaining bytes.
    pub(crate) fn bytes_left(&self) -> usize {
        self.bytes.get()
    }
}

/// Subtracts `amount` from the remaining budget `left`. Fails with `TooLarge` if too little is left.
fn charge(left: &Cell<usize>, amount: usize) -> Result<(), ReadError> {
    let rest = left.get().checked_sub(amount).ok_or(Error::TooLarge)?;
    left.set(rest);
    Ok(())
}

/// Reason why a read has no result.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// A compaction overtook the read. The caller reads again with a pin.
    Overtaken,
    /// The read failed.
    Failed(Error),
}

impl From<Error> for ReadError {
    fn from(error: Error) -> Self {
        ReadError::Failed(error)
    }
}

impl ReadError {
    /// Returns the error of a pinned read, which a compaction cannot overtake.
    pub(crate) fn into_error(self) -> Error {
        match self {
            ReadError::Failed(error) => error,
            ReadError::Overtaken => unreachable!("a pinned read is never overtaken"),
        }
    }
}

impl View<'_> {
    /// Returns the version of a key at a main revision, or `None` if the key does not exist then.
    pub(crate) fn get(&self, key: &[u8], main: i64) -> Result<Option<KeyVersion>, ReadError> {
        Ok(self.lock(main)?.get(key, main))
    }

    /// Reads the record of a revision in the index, and charges its memory to the budget of the response.
    pub(crate) fn record(&self, revision: Revision) -> Result<Bytes, ReadError> {
        let record = self.load(revision)?;
        self.charge_record(&record)?;
        Ok(record)
    }

    /// Reads the record of a revision in the index for a compare or a sort. Its size is charged as keys, not as memory.
    pub(crate) fn record_to_compare(&self, revision: Revision) -> Result<Bytes, ReadError> {
        let record = self.load(revision)?;
        self.charge_keys(record.len() / COMPARED_BYTES_PER_KEY)?;
        Ok(record)
    }

    /// Reads the records of many revisions, as far as they fit into one read of the backend, without counting them against the
    /// budget. Each `None` must be read with [`load`](View::load).
    pub(crate) fn read_ahead(
        &self,
        revisions: &[Revision],
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        let bytes_max = self.options.scan_batch_bytes;
        Ok(self.record_source.records(revisions, bytes_max)?)
    }

    /// Reads the record of a revision in the index, without counting it against the budget. If it is missing, fails with
    /// `Overtaken` for a view without a pin, and with `Corrupt` otherwise.
    pub(crate) fn load(&self, revision: Revision) -> Result<Bytes, ReadError> {
        match self.record_source.record(revision)? {
            Some(record) => Ok(record),
            None if self.overtaken_by.is_some() => Err(ReadError::Overtaken),
            None => Err(ReadError::Failed(Error::Corrupt {
                main: revision.main,
                sub: revision.sub,
                expected: "a record, since the index knows the revision",
            })),
        }
    }

    /// Appends the records of revisions in the index to `out`, in their order, and charges their memory to the budget.
    /// A few records are read one by one, and more of them in batches.
    pub(crate) fn records(
        &self,
        revisions: impl ExactSizeIterator<Item = Revision>,
        out: &mut Vec<Bytes>,
    ) -> Result<(), ReadError> {
        out.reserve(revisions.len());
        if revisions.len() < self.options.records_per_read_min() {
            for revision in revisions {
                out.push(self.record(revision)?);
            }
            return Ok(());
        }
        let mut revisions = revisions.peekable();
        let mut batch = Vec::with_capacity(revisions.len().min(self.options.records_per_read()));
        while revisions.peek().is_some() {
            batch.clear();
            batch.extend(revisions.by_ref().take(self.options.records_per_read()));
            let bytes_left = self.budget.map_or(usize::MAX, Budget::bytes_left);
            let bytes_max = bytes_left.min(self.options.scan_batch_bytes);
            let records = self.record_source.records(&batch, bytes_max)?;
            for (revision, record) in batch.iter().zip(records) {
                match record {
                    Some(record) => {
                        self.charge_record(&record)?;
                        out.push(record);
                    }
                    // The batch read has left this one out.
                    None => out.push(self.record(*revision)?),
                }
            }
        }
        Ok(())
    }

    /// Fails with `TooLarge` if the budget has fewer than `bytes` left, so that records which cannot fit are not read.
    pub(crate) fn check_bytes(&self, bytes: usize) -> Result<(), ReadError> {
        match self.budget {
            Some(budget) if budget.bytes_left() < bytes => Err(Error::TooLarge.into()),
            _ => Ok(()),
        }
    }

    /// Charges bytes that the read keeps in memory for its response.
    pub(crate) fn charge_bytes(&self, bytes: usize) -> Result<(), ReadError> {
        self.budget
            .map_or(Ok(()), |budget| charge(&budget.bytes, bytes))
    }

    /// Charges the memory that a record needs in the response.
    pub(crate) fn charge_record(&self, record: &Bytes) -> Result<(), ReadError> {
        let len = record.len();
        // A small record is copied into the encoded response, so it is in memory twice.
        let copied = if len <= COPIED_RECORD_BYTES_MAX {
            len
        } else {
            0
        };
        self.charge_bytes(RECORD_OVERHEAD_BYTES + len + copied)
    }

    /// Counts examined keys against the budget of the read.
    fn charge_keys(&self, keys: usize) -> Result<(), ReadError> {
        self.budget.map_or(Ok(()), |budget| {
            charge(&budget.keys, keys).inspect_err(|_| budget.is_out_of_keys.set(true))
        })
    }

    /// Visits the keys of a range that exist at a main revision, in key order, until the visitor breaks. The visitor runs with
    /// the index lock held. `after_chunk` runs after each chunk without the lock, and may also stop the walk. The
    /// examined keys are charged to the budget and to the work meter of a write; either can end the walk with an error.
    pub(crate) fn walk(
        &self,
        range: &KeyRange,
        main: i64,
        mut visitor: impl FnMut(KeyParts<'_>, KeyVersion) -> ControlFlow<()>,
        mut after_chunk: impl FnMut() -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<(), ReadError> {
        let chunk_keys = self.options.index_chunk_keys;
        let mut after_last_chunk = None;
        loop {
            let unvisited = after_last_chunk.as_ref().unwrap_or(range);
            let mut visited = 0;
            let counting_visitor = |key: KeyParts<'_>, version: KeyVersion| {
                visited += 1;
                visitor(key, version)
            };
            let progress = self
                .lock(main)?
                .visit(unvisited, main, chunk_keys, counting_visitor);
            // A full chunk has examined `chunk_keys` keys, including those that did not exist then.
            let examined = match progress {
                WalkProgress::Done => visited,
                WalkProgress::After(_) => chunk_keys,
            };
            self.charge_keys(examined)?;
            self.record_source.count_visited(examined)?;
            if after_chunk()?.is_break() {
                return Ok(());
            }
            match progress {
                WalkProgress::Done => return Ok(()),
                WalkProgress::After(key) => after_last_chunk = Some(range.after(&key)),
            }
        }
    }

    /// Counts the keys of a range that exist at a main revision.
    pub(crate) fn count(&self, range: &KeyRange, main: i64) -> Result<usize, ReadError> {
        if let Some(count) = self.lock(main)?.count(range, main) {
            return Ok(count);
        }
        // The index cannot count directly at a revision that is so old, so the keys must be visited. The count at a
        // past revision never changes and is cached. If a range with the same end and an earlier start is cached, as
        // for the previous page of a listing, only the keys between the two starts are visited.
        let enclosing = self.lock(main)?.past_counts.lock().enclosing(range, main);
        let count = match enclosing {
            Some((enclosing_count, before_range)) => {
                enclosing_count - self.count_by_walk(&before_range, main)?
            }
            None => self.count_by_walk(range, main)?,
        };
        self.lock(main)?
            .past_counts
            .lock()
            .insert(range, main, count);
        Ok(count)
    }

    fn count_by_walk(&self, range: &KeyRange, main: i64) -> Result<usize, ReadError> {
        let mut count = 0;
        let visitor = |_: KeyParts<'_>, _| {
            count += 1;
            ControlFlow::Continue(())
        };
        self.walk(range, main, visitor, || Ok(ControlFlow::Continue(())))?;
        Ok(count)
    }

    /// Locks the index for a read at revision `main`. Fails with `Overtaken` if the view has no pin and that revision
    /// is compacted.
    pub(crate) fn lock(&self, main: i64) -> Result<RwLockReadGuard<'_, KeyIndex>, ReadError> {
        let index = self.index.read();
        // A compaction changes the index only after it has moved the compact revision. So if the revision is not compacted
        // now, the index still has all of it.
        if self
            .overtaken_by
            .is_some_and(|revisions| revisions.compact() > main)
        {
            return Err(ReadError::Overtaken);
        }
        Ok(index)
    }
}
