//! Work of a write, which is counted while the write runs.
use std::cell::Cell;

use bytes::Bytes;
use quorate_backend::{ApplyTxn, Revision};

use crate::view::RecordSource;
use crate::{Error, EventRecord};

/// Work of finding a value in memory, without its copy.
const VALUE_WORK: usize = 8;
/// Work of a read of the database file, without the wait for the disk.
const FILE_READ_WORK: usize = 2_048;

/// Counts the work of a write, and interrupts the write at a limit. The unit is the visit of one key in the index.
#[derive(Debug)]
pub struct WorkMeter {
    /// **Invariant:** `done <= limit`.
    done: Cell<usize>,
    limit: usize,
    may_read_file: bool,
    needed_file: Cell<bool>,
}

impl WorkMeter {
    /// Work of an operation on one key: a lookup, a put or a deletion.
    pub const KEY_OPERATION: usize = 32;
    /// Number of bytes whose copy and checksum count as one unit.
    pub const COPIED_BYTES_PER_UNIT: usize = 64;

    /// Creates a meter for a thread that may wait for the database file.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            done: Cell::new(0),
            limit,
            may_read_file: true,
            needed_file: Cell::new(false),
        }
    }

    /// Creates a meter that never interrupts.
    #[must_use]
    pub fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    /// Creates a meter that also interrupts a write which needs a value from the database file.
    #[must_use]
    pub fn in_memory(limit: usize) -> Self {
        Self {
            may_read_file: false,
            ..Self::new(limit)
        }
    }

    /// Counts work.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if it exceeds the limit. It is not counted then.
    pub fn charge(&self, work: usize) -> Result<(), Error> {
        let done = self.done.get().saturating_add(work);
        if done > self.limit {
            return Err(Error::Interrupted);
        }
        self.done.set(done);
        Ok(())
    }

    /// Returns the work so far.
    pub fn done(&self) -> usize {
        self.done.get()
    }

    /// Returns true if a value was not in memory.
    pub fn needed_file(&self) -> bool {
        self.needed_file.get()
    }
}

/// Records as a write sees them: its own, those of its batch, and those of the backend.
#[derive(Clone, Copy)]
pub(super) struct MeteredRecords<'a> {
    /// Changes of the write so far, by sub revision.
    pub(super) own_events: &'a [EventRecord],
    pub(super) txn: &'a ApplyTxn,
    pub(super) meter: &'a WorkMeter,
}

impl<'a> MeteredRecords<'a> {
    /// Returns the records before a write.
    pub(super) fn new(txn: &'a ApplyTxn, meter: &'a WorkMeter) -> Self {
        Self {
            own_events: &[],
            txn,
            meter,
        }
    }

    /// Returns the records after these changes of the write.
    pub(super) fn after(self, own_events: &'a [EventRecord]) -> Self {
        Self { own_events, ..self }
    }

    /// Returns the record of a revision if this write has made it, or the backend has it in memory.
    fn in_memory(&self, revision: Revision) -> Option<Bytes> {
        let position = usize::try_from(revision.sub).ok()?;
        match self.own_events.get(position) {
            Some(event) if event.revision == revision => Some(event.record.clone()),
            _ => self.txn.value_in_memory(revision),
        }
    }
}

impl RecordSource for MeteredRecords<'_> {
    /// Reads a record from memory or, if the meter allows it, from the file, and counts the work.
    fn record(&self, revision: Revision) -> Result<Option<Bytes>, Error> {
        let mut record = self.in_memory(revision);
        if record.is_none() {
            self.meter.needed_file.set(true);
            if !self.meter.may_read_file {
                return Err(Error::Interrupted);
            }
            self.meter.charge(FILE_READ_WORK)?;
            record = self.txn.value(revision)?;
        }
        let len = record.as_ref().map_or(0, Bytes::len);
        let copy_work = len / WorkMeter::COPIED_BYTES_PER_UNIT;
        self.meter.charge(VALUE_WORK + copy_work)?;
        Ok(record)
    }

    /// Reads nothing: `None` makes the caller fetch each record with `record`, which counts the work.
    fn records(&self, revisions: &[Revision], _: usize) -> Result<Vec<Option<Bytes>>, Error> {
        Ok(vec![None; revisions.len()])
    }

    fn count_visited(&self, keys: usize) -> Result<(), Error> {
        self.meter.charge(keys)
    }
}
