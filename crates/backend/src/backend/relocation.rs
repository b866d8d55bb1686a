//! Relocation: moves the surviving values out of sparse chunks, so that the file reuses their space.
//!
//! A chunk does not know its rows. So the job reads the use of all chunks, scans the heads to find the runs
//! ([`ChunkUsage`]), and scans them again to move the values. It stores no progress, because each commit only replaces rows by
//! equal ones.
//!
//! Each compaction ends with a relocation. If the unused space in chunks exceeds a quarter of the size in use, it moves the values of the
//! sparsest chunks into new ones, apart from new values. Each step is an ordinary commit that changes no record. The throttle paces it, and
//! a waiting compaction ends it. An open reader prevents the reuse of pages, so a relocation ends early if the file has grown by a quarter
//! of the free space.
//!
//! The file is therefore bounded by `1.25 × U + 2 × R + 16 MiB`. `U` is the largest size in use, and `R` is the part of it outside
//! chunks, whose pages redb keeps at least a third full. In addition, an open reader keeps the pages that were freed since it began, and
//! each flush since the last compaction may leave half a chunk unused. `tests/it/relocation.rs` asserts the bound.

use super::{Backend, Shared};
use crate::chunk_usage::ChunkUsage;
use crate::error::Error;
use crate::redb_file::{RedbFile, Snapshot, ValuePlace};
use crate::revision::{Revision, RevisionKey};
use crate::row_head::CHUNK_BYTES;
use crate::table::Table;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Weak};

/// A relocation begins when the unused bytes in chunks exceed the size in use, divided by this number.
const BEGIN_DIVISOR: u64 = 4;
/// It lowers them to the size in use, divided by this number. The margin keeps the scans rare.
const END_DIVISOR: u64 = 5;
/// A commit moves at most the size in use, divided by this number. The file holds these values twice until two commits later.
const STEP_DIVISOR: u64 = 64;
/// Lower bound of the share that `STEP_DIVISOR` gives, for a small database.
const STEP_SHARE_BYTES_MIN: usize = 16 * CHUNK_BYTES;
/// A relocation ends when the file has grown by the disk's free space, divided by this number.
const GROWTH_DIVISOR: u64 = 4;

/// A relocation in small steps. Reads, flushes and other writes may run between them, and the job may be dropped at any time.
pub struct RelocationJob {
    backend: Backend,
    /// The file to which the numbers of the chunks belong.
    file: Weak<RedbFile>,
    /// Newest row that the scans read.
    last: Option<Revision>,
    /// Row at which the running scan continues.
    from: Revision,
    /// Bytes of values after which the next commit follows, if the thresholds allow as many. It grows with each commit, more
    /// slowly than the space that the earlier ones have freed.
    step_bytes: usize,
    /// Space that the file took at the start; `None` if it may fill the disk.
    disk_bytes: Option<u64>,
    phase: Phase,
}

enum Phase {
    Counting(ChunkUsage),
    Linking(ChunkUsage),
    Moving { sparse: BTreeSet<u64>, batch: Batch },
    Done,
}

/// The rows of the next commit.
#[derive(Default)]
struct Batch {
    keys: Vec<RevisionKey>,
    bytes: usize,
    chunks: BTreeSet<u64>,
}

impl Backend {
    /// Creates the job that should follow a deletion of rows. After it, the unused space in chunks is at most a quarter of the
    /// size in use, plus 1 MiB.
    #[must_use]
    pub fn relocate(&self) -> RelocationJob {
        RelocationJob {
            backend: self.clone(),
            file: Arc::downgrade(self.snapshot().file()),
            last: self.flushed_revision(),
            from: Revision::MIN,
            step_bytes: usize::MAX,
            disk_bytes: self.disk_bytes().ok(),
            phase: Phase::Counting(ChunkUsage::default()),
        }
    }
}

impl RelocationJob {
    /// Adapts the job to a full disk: it begins with the smallest commits, which free the space for larger ones, and
    /// does not stop because the file grows.
    pub(super) fn for_full_disk(self) -> Self {
        Self {
            step_bytes: 1,
            disk_bytes: None,
            ..self
        }
    }

    /// Runs one step, and returns true if more are needed. The job ends early if the file is damaged, was replaced,
    /// or is filling its disk.
    ///
    /// # Errors
    /// Same as [`MaintenanceTxn::commit`](crate::MaintenanceTxn::commit), or the file is unreadable.
    ///
    /// # Durability
    /// A step commits at most once. After a crash, each value is at its old place or at its new one.
    pub fn step(&mut self) -> Result<bool, Error> {
        let phase = std::mem::replace(&mut self.phase, Phase::Done);
        let snapshot = self.backend.snapshot();
        if self.backend.has_damage() {
            return Ok(false);
        }
        let is_replaced = self.file.as_ptr() != Arc::as_ptr(snapshot.file());
        if is_replaced {
            return Ok(false);
        }
        let next = match phase {
            Phase::Counting(usage) => self.count(snapshot.file(), usage),
            Phase::Linking(usage) => self.link(&snapshot, usage),
            Phase::Moving { sparse, batch } => self.move_values(&snapshot, sparse, batch),
            Phase::Done => Ok(Phase::Done),
        };
        self.phase = match next {
            Err(error) if self.backend.gets_around(&error) => Phase::Done,
            next => next?,
        };
        Ok(!matches!(self.phase, Phase::Done))
    }

    /// Reads the use of the next chunks. After the last one, decides whether enough is unused for a relocation.
    fn count(&self, file: &RedbFile, mut usage: ChunkUsage) -> Result<Phase, Error> {
        let unused_bytes_max =
            self.rows_bytes() / BEGIN_DIVISOR + file.pages().thresholds().unused_bytes_min;
        let has_more = file.read_chunk_usage(&mut usage)?;
        Ok(if has_more {
            Phase::Counting(usage)
        } else if usage.unused_bytes() > unused_bytes_max {
            Phase::Linking(usage)
        } else {
            Phase::Done
        })
    }

    /// Records which chunks are linked by a value of the next rows that spans them, since such chunks can only be
    /// emptied together. After the last row, chooses the chunks to empty, and restarts the scan for moving their
    /// values.
    fn link(&mut self, snapshot: &Snapshot, mut usage: ChunkUsage) -> Result<Phase, Error> {
        let has_more = self.scan(snapshot, |place| {
            usage.link(place.chunks);
            true
        })?;
        if has_more {
            return Ok(Phase::Linking(usage));
        }
        self.from = Revision::MIN;
        Ok(Phase::Moving {
            sparse: usage.sparsest(self.rows_bytes() / END_DIVISOR),
            batch: Batch::default(),
        })
    }

    /// Adds the next rows whose values lie in `sparse` chunks to the batch. Commits it if it is full, or if the scan has ended.
    /// Returns `Done` at the end of the scan, or early if the file is filling its disk.
    fn move_values(
        &mut self,
        snapshot: &Snapshot,
        sparse: BTreeSet<u64>,
        mut batch: Batch,
    ) -> Result<Phase, Error> {
        let limits = snapshot.file().pages().thresholds();
        let share_of_rows = usize::try_from(self.rows_bytes() / STEP_DIVISOR)
            .unwrap_or(usize::MAX)
            .max(STEP_SHARE_BYTES_MIN);
        let worthwhile_bytes = self.backend.worthwhile_commit_bytes();
        let worthwhile_bytes = usize::try_from(worthwhile_bytes).unwrap_or(usize::MAX);
        let bytes_max = self
            .step_bytes
            .min(share_of_rows)
            .min(limits.relocation_step_bytes.max(worthwhile_bytes));
        let chunks_max = limits
            .relocation_step_chunks
            .max(worthwhile_bytes / CHUNK_BYTES);
        let has_room = |batch: &Batch| batch.bytes < bytes_max && batch.chunks.len() < chunks_max;
        let has_more = self.scan(snapshot, |place| {
            if !place.chunks.is_empty() && sparse.contains(&place.chunks.start) {
                batch.keys.push(place.key);
                batch.bytes += place.record_len;
                batch.chunks.extend(place.chunks);
            }
            has_room(&batch)
        })?;
        let is_batch_complete = !has_more || !has_room(&batch);
        if is_batch_complete && !batch.keys.is_empty() {
            self.backend.shared.rewrite(&batch.keys)?;
            batch = Batch::default();
            // The commit has freed space, so the next one may be a little larger.
            self.step_bytes = bytes_max + bytes_max / 8 + CHUNK_BYTES / 4;
            if self.is_filling_disk(snapshot.file()) {
                return Ok(Phase::Done);
            }
        }
        if !has_more {
            return Ok(Phase::Done);
        }
        Ok(Phase::Moving { sparse, batch })
    }

    /// Visits the next rows while `visit` returns true, up to the limit of a step. Returns false at the end of the
    /// scan, which leaves out rows that were flushed after the job began.
    fn scan(
        &mut self,
        snapshot: &Snapshot,
        mut visit: impl FnMut(ValuePlace) -> bool,
    ) -> Result<bool, Error> {
        let mut rows_left = snapshot.file().pages().thresholds().scan_step_rows;
        let next = snapshot.visit_places(self.from, |place| {
            rows_left -= 1;
            visit(place) && rows_left > 0
        })?;
        let Some(next) = next else {
            return Ok(false);
        };
        self.from = next;
        Ok(self.last.is_some_and(|last| next <= last))
    }

    /// Returns true if the file has grown by much of the free space, as it does while a slow reader keeps the old pages.
    fn is_filling_disk(&self, file: &RedbFile) -> bool {
        let growth = match (self.disk_bytes, self.backend.disk_bytes()) {
            (Some(at_start), Ok(now)) => now.saturating_sub(at_start),
            _ => 0,
        };
        let Ok(Some(free)) = self.backend.shared.disk.free_space(file.pages().path()) else {
            return false;
        };
        growth > free.bytes / GROWTH_DIVISOR
    }

    fn rows_bytes(&self) -> u64 {
        self.backend.shared.view.read().durable.rows_bytes
    }
}

impl Shared {
    /// Writes the values of rows into new chunks. Their records stay the same, so a running defragmentation
    /// does not need to know.
    fn rewrite(&self, keys: &[RevisionKey]) -> Result<(), Error> {
        // The rows are read under the lock, or a deleted one could come back.
        let mut writer = self.writer.lock();
        let old_snapshot = Arc::clone(&self.view.read().snapshot);
        let mut rows = Vec::with_capacity(keys.len());
        for key in keys {
            if let Some(record) = old_snapshot.get(Table::Key, key.as_bytes())? {
                rows.push((*key, record));
            }
        }
        let (guard, snapshot) =
            self.write_file(&mut writer, |file, state| file.rewrite(&rows, state))?;
        self.view.write().snapshot = snapshot;
        guard.disarm();
        Ok(())
    }
}

impl fmt::Debug for RelocationJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RelocationJob")
            .field("from", &self.from)
            .finish_non_exhaustive()
    }
}
