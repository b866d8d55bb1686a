//! The job that removes compacted revisions from the index and the backend, and the stored compact revisions.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_backend::{LastChange, Pass, ReadTxn, RelocationJob, Revision, Table};

use crate::Error;
use crate::hash::{CompactionHash, CompactionHasher};
use crate::shared::Shared;

/// Key in the `meta` table of the newest requested compaction.
///
/// **Shape**: a revision with sub 0, encoded in 17 bytes.
///
/// Source: etcd v3.7.1 `server/storage/schema/meta.go` `ScheduledCompactKeyName`.
pub(crate) const SCHEDULED_KEY: &str = "scheduledCompactRev";

/// Key in the `meta` table of the newest finished compaction. It has the same shape.
///
/// Source: etcd v3.7.1 `server/storage/schema/meta.go` `FinishedCompactKeyName`.
pub(crate) const FINISHED_KEY: &str = "finishedCompactRev";

/// Most keys in a leaf of the index. It gives the cost of compacting a leaf.
const LEAF_KEYS_MAX: usize = 64;

/// Number of index chunks that one step compacts. The lock is released after each chunk.
const INDEX_CHUNKS_PER_STEP: usize = 16;

/// Bytes that the file writes to delete a row that is far from the other ones.
const PAGE_BYTES: u64 = 4096;

/// Most bytes that a record takes among the rows. A larger value lies apart from them, and its deletion does not write it.
const ROW_BYTES_MAX: usize = 512;

/// Physical compaction in small steps, in parallel to reads and writes.
///
/// The store has already set the new compact revision when it creates the job. The job only frees memory and disk space, and adds
/// to [`Reader::compaction_hashes`](crate::Reader::compaction_hashes). Run jobs one after another, in the order in which they
/// were created. Any other order removes the same rows, but spoils these hashes.
///
/// # Durability
/// The requested compact revision is stored with the batch that requested it. If a restart interrupts the job,
/// [`Store::pending_compaction`](crate::Store::pending_compaction) creates it again, until its last step has stored that it is
/// finished:
///
/// | state found at restart | cause | action |
/// |---|---|---|
/// | scheduled = finished, or both absent | the job had finished, or there was none | none |
/// | scheduled > finished | the job was interrupted | run the whole job again; rows that are already deleted do no harm |
/// | newest row below either mark | the newest rows were compacted tombstones | start the revision counter at the mark |
#[derive(Debug)]
pub struct CompactionJob {
    shared: Arc<Shared>,
    revision: i64,
    previous: i64,
    /// True if all rows that the compaction's hash covers still exist, and can be read.
    keeps_hash: bool,
    /// False if the job ends without a relocation.
    relocates: bool,
    state: State,
    read_rows: usize,
    deleted_rows: u64,
    /// Counts the deleted rows, once the index has yielded them.
    pass: Option<Pass>,
}

/// Result of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionProgress {
    /// More steps are needed.
    More,
    /// The job must wait for the flush of the batch that requested it, or for a reader. Try again later.
    Blocked,
    /// The job has finished, and that is durable. In a file with a damaged page of rows, it has left rows for a later job. So has
    /// a job that had to wait after its store was dropped.
    Done(CompactionSummary),
}

/// Summary of a finished compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionSummary {
    /// The new compact revision.
    pub revision: i64,
    /// Number of deleted rows.
    pub deleted_rows: u64,
    /// Hash of the history before this compaction, as etcd logs it. `None` if the previous compaction had not finished in time, if
    /// a value could not be read, or if it was given up.
    pub hash: Option<u32>,
}

#[derive(Debug)]
enum State {
    /// Waits until the new compact revision is published, no reader needs older revisions, and all rows up to it are in the file.
    Waiting {
        request: LastChange,
    },
    /// Compacts the index, which yields the obsolete rows.
    Index {
        from: Vec<u8>,
    },
    /// Reads rows, and deletes the obsolete ones in batches.
    Rows {
        from: Revision,
        hasher: CompactionHasher,
        batch: Batch,
    },
    /// Frees the space that the deleted values share with others, and then stores that the compaction has finished.
    Relocating {
        hash: u32,
        job: Box<RelocationJob>,
    },
    Ended(CompactionSummary),
}

/// Size of the obsolete rows that have been read, and are not deleted yet.
#[derive(Debug, Default)]
struct Batch {
    rows: usize,
    /// Estimate of the part of the file that their deletion changes.
    changed_bytes: u64,
    /// Size of the kept rows after the last obsolete one.
    gap_bytes: u64,
}

impl Batch {
    /// Counts the next row.
    fn add(&mut self, record_bytes: usize, is_obsolete: bool) {
        let bytes = (Revision::KEY_BYTES + record_bytes.min(ROW_BYTES_MAX)) as u64;
        if is_obsolete {
            self.rows += 1;
            self.changed_bytes += bytes + self.gap_bytes.min(PAGE_BYTES);
            self.gap_bytes = 0;
        } else {
            self.gap_bytes += bytes;
        }
    }

    /// Returns true if the last obsolete row is on an earlier page, probably.
    fn is_in_gap(&self) -> bool {
        self.gap_bytes >= PAGE_BYTES
    }
}

impl CompactionJob {
    /// Creates the job that compacts at `revision`. `previous` is the compact revision before, `keeps_hash` asks to store a
    /// hash, and `request` is the transaction that must be durable before the job begins.
    pub(crate) fn new(
        shared: Arc<Shared>,
        revision: i64,
        previous: i64,
        keeps_hash: bool,
        request: LastChange,
    ) -> CompactionJob {
        let state = State::Waiting { request };
        CompactionJob {
            shared,
            revision,
            previous,
            keeps_hash,
            relocates: true,
            state,
            read_rows: 0,
            deleted_rows: 0,
            pass: None,
        }
    }

    /// Returns the new compact revision.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Gives up the hash, so that the job reads no large value, and only the rows near those that it deletes.
    pub fn skip_hash(&mut self) {
        self.keeps_hash = false;
    }

    /// Gives up the relocation, or the rest of it.
    pub fn skip_relocation(&mut self) {
        self.relocates = false;
    }

    /// Returns the number of full batches of rows that it has read. etcd pauses after each.
    pub fn finished_batches(&self) -> usize {
        self.read_rows / self.shared.options.compaction_batch_rows.max(1)
    }

    /// Does a limited part of the compaction, and returns whether the job has more to do, must wait or has finished.
    ///
    /// # Errors
    /// - [`Error::Poisoned`]: the transaction that requested the compaction was dropped. Nothing is removed.
    /// - The backend fails. Finished steps stay done, and this can be called again; but after a failed write the backend must be
    ///   opened again.
    pub fn step(&mut self) -> Result<CompactionProgress, Error> {
        match &mut self.state {
            State::Waiting { request } if request.is_dropped() => return Err(Error::Poisoned),
            State::Waiting { .. } => match self.wait() {
                // Without its writer, such as after a snapshot has replaced it, nobody publishes or flushes the store.
                CompactionProgress::Blocked if self.shared.is_closed.load(Ordering::Relaxed) => {
                    self.give_up();
                }
                progress => return Ok(progress),
            },
            State::Index { .. } => self.compact_index(),
            // The rows cannot be scanned past a damaged page of the file, so they are left to a later compaction.
            State::Rows { .. } if self.shared.backend.damaged_page().is_some() => self.give_up(),
            State::Rows { .. } => self.compact_rows()?,
            State::Relocating { hash, job } => {
                let hash = *hash;
                // The relocation's `step` returns true while it has more to do.
                if !self.relocates || !job.step()? {
                    self.finish(hash)?;
                }
            }
            State::Ended(_) => {}
        }
        match self.state {
            State::Ended(summary) => Ok(CompactionProgress::Done(summary)),
            _ => Ok(CompactionProgress::More),
        }
    }

    /// Runs steps until the job has finished or must wait.
    ///
    /// # Errors
    /// Same as [`CompactionJob::step`].
    pub fn run(&mut self) -> Result<CompactionProgress, Error> {
        loop {
            match self.step()? {
                CompactionProgress::More => {}
                end => return Ok(end),
            }
        }
    }

    /// Moves on to compacting the index if the compact revision is published and durable, and no reader pins an older
    /// one. Otherwise returns `Blocked`.
    fn wait(&mut self) -> CompactionProgress {
        let State::Waiting { request } = &self.state else {
            unreachable!("called in this state only");
        };
        let revisions = &self.shared.revisions;
        if revisions.compact() < self.revision || revisions.is_pinned_below(self.revision) {
            return CompactionProgress::Blocked;
        }
        if !self.shared.backend.has_flushed(request) {
            return CompactionProgress::Blocked;
        }
        // The hash covers all rows only if the previous compaction has no rows left to delete. Differs from etcd: there the
        // previous compaction must have finished when this one is requested, which depends on its speed.
        let finished = self.shared.finished_compaction.load(Ordering::Acquire);
        self.keeps_hash &= finished == self.previous;
        self.state = State::Index { from: Vec::new() };
        CompactionProgress::More
    }

    /// Ends the job early. The stored marks still ask for this compaction, and the next one deletes its rows too.
    fn give_up(&mut self) {
        self.state = State::Ended(CompactionSummary {
            revision: self.revision,
            deleted_rows: self.deleted_rows,
            hash: None,
        });
    }

    /// Compacts the next part of the key index, and notes the rows that it no longer has. After the last part, moves on to the rows of
    /// the backend.
    fn compact_index(&mut self) {
        let State::Index { from } = &mut self.state else {
            unreachable!("called in this state only");
        };
        let mut obsolete = self.shared.obsolete_rows.lock();
        for _ in 0..INDEX_CHUNKS_PER_STEP {
            let mut index = self.shared.index.write();
            for _ in 0..self.shared.options.index_chunk_keys.div_ceil(LEAF_KEYS_MAX) {
                let removed = |revision, tombstone| obsolete.add(revision, tombstone);
                let Some(next) = index.compact_leaf(from, self.revision, removed) else {
                    drop(index);
                    let rows = obsolete.starting_at(Revision::MIN).len() as u64;
                    self.pass = Some(self.shared.backend.passes().begin("compaction", rows));
                    self.state = State::Rows {
                        from: Revision::MIN,
                        hasher: CompactionHasher::new(self.previous),
                        batch: Batch::default(),
                    };
                    return;
                };
                *from = next;
            }
        }
    }

    /// Reads the next rows up to the compact revision, and deletes the obsolete ones once they fill a batch. Moves on to `Relocating`
    /// if no row is left.
    fn compact_rows(&mut self) -> Result<(), Error> {
        let end = Revision::new(self.revision.saturating_add(1), 0);
        self.read_next_rows(end)?;
        let State::Rows {
            from,
            hasher,
            batch,
        } = &mut self.state
        else {
            unreachable!("called in this state only");
        };
        // A commit waits for the disk twice, and writes more in a larger file. So it pays to delete many rows at once.
        let is_full = batch.rows >= self.shared.options.compaction_batch_rows.max(1)
            && batch.changed_bytes >= self.shared.backend.worthwhile_commit_bytes();
        if is_full || *from == end {
            self.deleted_rows += delete_obsolete_rows(&self.shared, *from)?;
            *batch = Batch::default();
            if let Some(pass) = &self.pass {
                pass.set_done(self.deleted_rows);
            }
        }
        if *from == end {
            let hash = hasher.finish();
            let job = Box::new(self.shared.backend.relocate());
            self.state = State::Relocating { hash, job };
        }
        Ok(())
    }

    /// Reads the next rows before `end`, and adds them to the hash and to the batch. Without a hash, it jumps over rows that are far
    /// from an obsolete one. Only the hash needs large values, so it is given up if one is damaged.
    fn read_next_rows(&mut self, end: Revision) -> Result<(), Error> {
        let State::Rows {
            from,
            hasher,
            batch,
        } = &mut self.state
        else {
            unreachable!("called in this state only");
        };
        let mut obsolete_rows = self.shared.obsolete_rows.lock();
        let obsolete = obsolete_rows.starting_at(*from);
        let mut obsolete = obsolete.map(|(revision, _)| revision).peekable();
        let mut rows_left = self.shared.options.compaction_batch_rows.max(1);
        let mut bytes_left = self.shared.options.scan_batch_bytes.max(1);
        let txn = self.shared.backend.read()?;
        while *from < end && rows_left > 0 && bytes_left > 0 {
            if !self.keeps_hash && batch.is_in_gap() {
                *from = obsolete.peek().map_or(end, |next| end.min(*next));
            }
            let start = *from;
            let mut flow = ControlFlow::Continue(());
            let mut visitor = |revision: Revision, tombstone: bool, record: &[u8], len: usize| {
                *from = Revision::new(revision.main, revision.sub.saturating_add(1));
                let mut is_obsolete = false;
                while let Some(next) = obsolete.next_if(|next| *next <= revision) {
                    is_obsolete = next == revision;
                }
                if self.keeps_hash {
                    hasher.add(revision, tombstone, record, !is_obsolete);
                }
                batch.add(len, is_obsolete);
                self.read_rows += 1;
                rows_left -= 1;
                bytes_left = bytes_left.saturating_sub(len);
                if rows_left == 0 || bytes_left == 0 || (!self.keeps_hash && batch.is_in_gap()) {
                    flow = ControlFlow::Break(());
                }
                flow
            };
            let scanned = if self.keeps_hash {
                txn.visit_revisions(start, end, |revision, tombstone, record| {
                    visitor(revision, tombstone, record, record.len())
                })
            } else {
                txn.visit_heads(start, end, visitor)
            };
            match scanned {
                Ok(()) if flow.is_break() => {}
                Ok(()) => *from = end,
                // The next step reads only heads. That can fail in the same way, when another reader finds a damaged value
                // meanwhile, and is then retried too.
                Err(error) if self.shared.backend.gets_around(&error) => {
                    self.keeps_hash = false;
                    return Ok(());
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Stores that the compaction has finished, and stores its hash if `keeps_hash` is set.
    fn finish(&mut self, hash: u32) -> Result<(), Error> {
        // If jobs ran out of order, a later one has already stored a higher revision, which must not go back.
        if self.shared.finished_compaction.load(Ordering::Acquire) < self.revision {
            let mut txn = self.shared.backend.maintenance()?;
            txn.put(
                Table::Meta,
                FINISHED_KEY.as_bytes(),
                encode_compact_revision(self.revision),
            );
            txn.commit()?;
        }
        self.shared
            .finished_compaction
            .fetch_max(self.revision, Ordering::AcqRel);
        if self.keeps_hash {
            let revision = self.revision;
            let compact_revision = self.previous;
            self.shared.hashes.store(CompactionHash {
                hash,
                compact_revision,
                revision,
            });
        }
        self.state = State::Ended(CompactionSummary {
            revision: self.revision,
            deleted_rows: self.deleted_rows,
            hash: self.keeps_hash.then_some(hash),
        });
        Ok(())
    }
}

/// Deletes all obsolete rows before `end` in one commit, and returns their number.
fn delete_obsolete_rows(shared: &Shared, end: Revision) -> Result<u64, Error> {
    let mut obsolete_rows = shared.obsolete_rows.lock();
    let mut txn = shared.backend.maintenance()?;
    let mut count = 0;
    let rows = obsolete_rows.starting_at(Revision::MIN);
    for (revision, tombstone) in rows.take_while(|(revision, _)| *revision < end) {
        txn.delete_revision(revision, tombstone);
        count += 1;
    }
    if count > 0 {
        txn.commit()?;
        obsolete_rows.forget_before(end);
    }
    Ok(count)
}

/// Encodes a compact revision for the `meta` table.
pub(crate) fn encode_compact_revision(revision: i64) -> Bytes {
    Bytes::copy_from_slice(
        Revision {
            main: revision,
            sub: 0,
        }
        .table_key(false)
        .as_bytes(),
    )
}

/// Reads a compact revision from the `meta` table. Returns `None` if the key is absent, and `CorruptMeta` for a damaged value.
pub(crate) fn read_compact_revision(
    txn: &ReadTxn,
    key: &'static str,
) -> Result<Option<i64>, Error> {
    let Some(bytes) = txn.get(Table::Meta, key.as_bytes())? else {
        return Ok(None);
    };
    match Revision::from_table_key(&bytes) {
        Some((revision, false)) if revision.main >= 0 => Ok(Some(revision.main)),
        _ => Err(Error::CorruptMeta {
            key,
            found_len: bytes.len(),
        }),
    }
}
