//! Writer of the log.

use crate::encoder::Encoder;
use crate::io_context::io_context;
use crate::log_extent::LogExtent;
use crate::options::inline_len;
use crate::recovery::{self, Listing, Opened};
use crate::segment::{
    PrepareJob, PreparedSegment, UnnamedSegment, recycled_name, segment_len, segment_name,
};
use crate::segment_header::{SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::{Batch, Error, HardState, Identity, Options, Recovered, SnapshotMark, Synced};
use quorate_disk::{Disk, File, create_dir_durable};
use std::collections::VecDeque;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

mod open_or_create;
mod plan;
mod preallocation;

use plan::Plan;

/// Divisor of the disk's free space. The quotient is the largest size of a new segment, unless it is below
/// [`TIGHT_SEGMENT_BYTES`].
const FREE_SPACE_DIVISOR: u64 = 8;
const TIGHT_SEGMENT_BYTES: u64 = 1 << 20;
/// Mean size of appends in bytes from which on segments are only reserved. Filling them with zeros would double the traffic to
/// the disk, and save little of the time of such an append.
const LARGE_APPEND_BYTES: u64 = 32 << 10;
/// Maximum capacity of the scratch buffer that is kept between appends, in bytes.
const SCRATCH_BYTES_KEPT: usize = 1 << 20;

/// Log that is open for writing.
pub struct Wal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    identity: Identity,
    active: ActiveSegment,
    /// Segments before the active one, oldest first.
    closed: VecDeque<ClosedSegment>,
    extent: LogExtent,
    hard_state: HardState,
    prepared: Option<PreparedSegment>,
    /// File of a released segment that can be reused for the next one.
    recycled: Option<PathBuf>,
    /// File of the job that has not delivered yet. The reference is dead if the job has failed or was dropped.
    job: Option<(PathBuf, Weak<()>)>,
    /// True if a job was handed out for the active segment and has not delivered yet.
    is_job_pending: bool,
    ticket: u64,
    poisoned: bool,
    scratch: Vec<u8>,
}

/// Segment that receives appends.
struct ActiveSegment {
    file: Box<dyn File>,
    path: PathBuf,
    sequence: u64,
    seed: u32,
    capacity: u64,
    /// End of the last record, and the checksum of that record. **Invariant:** `synced_to <= position <= capacity`.
    position: u64,
    chain: u32,
    synced_to: u64,
    /// Highest index of the entries in the segment.
    max_index: u64,
    /// Number of appends and of their bytes, since the segment was created or opened.
    appends: u64,
    appended_bytes: u64,
}

struct ClosedSegment {
    path: PathBuf,
    sequence: u64,
    max_index: u64,
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wal")
            .field("dir", &self.dir)
            .field("identity", &self.identity)
            .field("segment", &self.active.sequence)
            .field("position", &self.active.position)
            .field("poisoned", &self.poisoned)
            .finish_non_exhaustive()
    }
}

impl Wal {
    /// Returns true if the directory contains a file with the name of a segment, even one of etcd.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn exists(disk: &dyn Disk, dir: &Path) -> Result<bool, Error> {
        Ok(!Listing::read(disk, dir)?.segments.is_empty())
    }

    /// Creates an empty log, and its directory if needed.
    ///
    /// # Errors
    /// [`Error::AlreadyExists`], [`Error::Io`]. After an error there is either no log or a complete empty one.
    ///
    /// # Durability
    /// The empty log is durable if the parent of its directory is.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        identity: Identity,
        options: Options,
    ) -> Result<Wal, Error> {
        let result = create_dir_durable(&*disk, dir);
        // The result is false if a parent directory could not be synced. The caller chose the location and is responsible for
        // that.
        let _is_durable = result.map_err(io_context("create", dir))?;
        let listing = Listing::read(&*disk, dir)?;
        if !listing.segments.is_empty() {
            return Err(Error::AlreadyExists {
                dir: dir.to_owned(),
            });
        }
        listing.remove_temporary(&*disk)?;
        let header = SegmentHeader {
            identity,
            sequence: 1,
            next_index: 1,
            snapshot: SnapshotMark::default(),
            hard_state: HardState::default(),
            previous_end: 0,
            previous_chain: 0,
        };
        let len = segment_len(inline_len(&options), 0);
        let prepared = PrepareJob::plan_inline(&disk, dir, header.sequence, len).run()?;
        let active = ActiveSegment::make(&*disk, dir, &header, prepared.write_header(&header)?)?;
        Ok(Wal {
            disk,
            dir: dir.to_owned(),
            options,
            identity,
            active,
            closed: VecDeque::new(),
            extent: LogExtent::new(SnapshotMark::default(), 1),
            hard_state: HardState::default(),
            prepared: None,
            recycled: None,
            job: None,
            is_job_pending: false,
            ticket: 0,
            poisoned: false,
            scratch: Vec::new(),
        })
    }

    /// Opens a log, truncates a torn tail and returns the content. Of the segments that a snapshot mark covers, it may read only
    /// the headers.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::InUse`], [`Error::NotALog`], [`Error::NewerFormat`], [`Error::ForeignIdentity`],
    /// [`Error::MissingSegment`], [`Error::MissingEntries`], [`Error::Corrupt`]: nothing was changed on disk.
    /// [`Error::Io`]: the caller may open the log again.
    ///
    /// # Durability
    /// All returned data is durable. This includes data that an earlier process wrote without a sync, or with a failed one.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
    ) -> Result<(Wal, Recovered), Error> {
        let Opened {
            recovered,
            extent,
            mut segments,
            file,
            seed,
            position,
            chain,
            capacity,
        } = recovery::open(&*disk, dir, options.identity)?;
        let Some((sequence, path, max_index)) = segments.pop() else {
            return Err(Error::NotFound {
                dir: dir.to_owned(),
            });
        };
        let closed = segments
            .into_iter()
            .map(|(sequence, path, max_index)| ClosedSegment {
                path,
                sequence,
                max_index,
            });
        let wal = Wal {
            disk,
            dir: dir.to_owned(),
            options,
            identity: recovered.identity,
            active: ActiveSegment {
                file,
                path,
                sequence,
                seed,
                capacity,
                position,
                chain,
                synced_to: position,
                max_index,
                appends: 0,
                appended_bytes: 0,
            },
            closed: closed.collect(),
            extent,
            hard_state: recovered.hard_state,
            prepared: None,
            recycled: None,
            job: None,
            is_job_pending: false,
            ticket: 0,
            poisoned: false,
            scratch: Vec::new(),
        };
        Ok((wal, recovered))
    }

    /// Appends all batches with one vectored write and at most one sync. If they do not fit in the active segment, first
    /// switches to a new one, which takes further syncs.
    ///
    /// # Errors
    /// - [`Error::OutOfOrder`], [`Error::TooLarge`]: nothing was written and the log stays usable. Each batch after which
    ///   [`Wal::open`] would fail is out of order.
    /// - [`Error::Io`] while a new segment is created: the same, so the caller can wait until the disk has space.
    ///   [`Wal::is_poisoned`] returns false in this case.
    /// - Any other [`Error::Io`] poisons the log. After a restart the batches may or may not be there. All later calls return
    ///   [`Error::Poisoned`].
    ///
    /// # Durability
    /// If one of the batches must be synced, everything appended so far is durable. Otherwise the batches survive a crash of the
    /// process but not a power loss. After a crash each batch is either complete or absent, and a batch is never there without
    /// all earlier ones.
    pub fn append(&mut self, batches: &[Batch]) -> Result<Synced, Error> {
        if self.poisoned {
            return Err(Error::Poisoned);
        }
        let plan = self.plan(batches)?;
        if plan.len_max > 0 {
            self.make_room(plan.len_max)?;
            self.write(&plan)?;
        }
        if plan.must_sync {
            self.sync()?;
        }
        self.extent = plan.extent;
        self.hard_state = plan.hard_state;
        self.active.max_index = self.active.max_index.max(plan.max_index);
        if let Some(batch) = batches.last() {
            self.ticket = batch.ticket;
        }
        Ok(Synced {
            ticket: self.ticket,
        })
    }

    /// Makes the next append begin a new segment, so that the open one can be released.
    pub fn cut(&mut self) {
        self.active.capacity = self.active.position;
    }

    /// Removes the oldest segments whose entries are all covered by both `index` and the newest snapshot mark. Keeps one removed
    /// segment under another name, to reuse it as the next segment. If a mark has discarded entries, their segments and the one
    /// before them stay until a mark covers their indexes.
    ///
    /// # Errors
    /// [`Error::Io`]: some of these segments may remain; the caller may call again. [`Error::Poisoned`].
    ///
    /// # Durability
    /// Each removal is durable before the next, so that a crash leaves no gap.
    pub fn release_to(&mut self, index: u64) -> Result<(), Error> {
        self.release_to_with(index, &mut |_, _| {})
    }

    /// Does the same as `release_to`, and calls `before_removal` with each file that it removes. If the callback keeps
    /// the file open, the system does not free its blocks yet, which can take as long as a hundred appends.
    ///
    /// # Errors
    /// Same as [`Wal::release_to`].
    pub fn release_to_with(
        &mut self,
        index: u64,
        before_removal: &mut dyn FnMut(&dyn Disk, &Path),
    ) -> Result<(), Error> {
        if self.poisoned {
            return Err(Error::Poisoned);
        }
        let index = index.min(self.extent.releasable());
        while let Some(oldest) = self.closed.front()
            && oldest.max_index <= index
        {
            let recycled_path = self.dir.join(recycled_name(oldest.sequence));
            let keep = self.recycled.is_none();
            let result = if keep {
                self.disk.rename(&oldest.path, &recycled_path)
            } else {
                before_removal(&*self.disk, &oldest.path);
                self.disk.remove_file(&oldest.path)
            };
            let is_kept = match result {
                Ok(()) => keep,
                // An earlier call removed the file and then failed.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => false,
                Err(error) => return Err(io_context("remove", &oldest.path)(error)),
            };
            self.disk
                .sync_dir(&self.dir)
                .map_err(io_context("sync", &self.dir))?;
            // The file may be overwritten only now, after the directory sync. If its old name reappeared after a crash, it would
            // have to lead to the unchanged segment.
            self.recycled = self
                .recycled
                .take()
                .or(Some(recycled_path).filter(|_| is_kept));
            self.closed.pop_front();
        }
        Ok(())
    }

    /// Returns true if a write or sync has failed. The log then rejects all appends.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        self.poisoned
    }

    /// Returns the owner of the log.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the directory of the log.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the paths of the segments before the open one.
    pub fn closed_segments(&self) -> impl Iterator<Item = &Path> {
        self.closed.iter().map(|segment| segment.path.as_path())
    }

    /// Returns the number of segments.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.closed.len() + 1
    }

    /// Returns the number of free bytes in the active segment.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.active.capacity - self.active.position
    }

    /// Returns the size for a new segment in bytes: `wanted`, or less if that would take much of the disk's free space.
    fn fit_to_disk(&self, wanted: u64) -> u64 {
        let free = self.disk.free_space(&self.dir).ok().flatten();
        let share = free.map_or(u64::MAX, |free| free.bytes / FREE_SPACE_DIVISOR);
        wanted.min(share.max(TIGHT_SEGMENT_BYTES))
    }

    /// Switches to a new segment if the active one has less than `len_max` free bytes. Uses the preallocated segment if
    /// it is large enough, and otherwise creates one now. A failure to sync the old segment or to name the new one
    /// poisons the log.
    fn make_room(&mut self, len_max: u64) -> Result<(), Error> {
        let active = &self.active;
        if active.position.saturating_add(len_max) <= active.capacity {
            return Ok(());
        }
        let fits = |prepared: &PreparedSegment| prepared.len >= SEGMENT_HEADER_BYTES + len_max;
        let sequence = active.sequence + 1;
        let prepared = match self.prepared.take() {
            Some(prepared) if fits(&prepared) => prepared,
            too_small => {
                // There is no preallocated segment, or the append is too large for it. The append gets a segment of its own,
                // and a preallocated one is used later.
                self.prepared = too_small;
                let len = segment_len(self.fit_to_disk(inline_len(&self.options)), len_max);
                let job = PrepareJob::plan_inline(&self.disk, &self.dir, sequence, len);
                job.only_reserving(active.has_large_appends()).run()?
            }
        };
        // The header of the new segment contains the end of this one, so this one must be durable first.
        if self.active.synced_to < self.active.position {
            self.sync()?;
        }
        let header = SegmentHeader {
            identity: self.identity,
            sequence,
            next_index: self.extent.next(),
            snapshot: self.extent.mark(),
            hard_state: self.hard_state,
            previous_end: self.active.position,
            previous_chain: self.active.chain,
        };
        let segment = prepared.write_header(&header)?;
        let result = ActiveSegment::make(&*self.disk, &self.dir, &header, segment);
        // Once the name may have changed, the log must not continue in the old segment: two segments could then both claim to be
        // the last one.
        self.poisoned = result.is_err();
        let old = std::mem::replace(&mut self.active, result?);
        // The new active segment may get a preallocation job of its own.
        self.is_job_pending = false;
        self.closed.push_back(ClosedSegment {
            path: old.path,
            sequence: old.sequence,
            max_index: old.max_index,
        });
        Ok(())
    }

    /// Encodes the planned records and writes them to the active segment, without a sync. A failure poisons the log.
    fn write(&mut self, plan: &Plan<'_>) -> Result<(), Error> {
        let active = &mut self.active;
        let mut encoder = Encoder::new(
            &mut self.scratch,
            plan.items.len(),
            active.seed,
            active.position,
            active.chain,
            active.synced_to,
        );
        for (item, last_of_batch) in &plan.items {
            encoder.add(*item, *last_of_batch);
        }
        let (slices, position, chain) = encoder.finish(active.file.block_bytes().max(1));
        assert!(
            position <= active.capacity,
            "records take at most what was planned"
        );
        let written = active.file.write_all_vectored_at(&slices, active.position);
        self.poisoned = written.is_err();
        written.map_err(io_context("append to", &active.path))?;
        active.appends += 1;
        active.appended_bytes += position - active.position;
        active.position = position;
        active.chain = chain;
        // The buffer of an unusually large append is freed.
        if self.scratch.capacity() > SCRATCH_BYTES_KEPT {
            self.scratch = Vec::new();
        }
        Ok(())
    }

    /// Syncs the active segment if it has unsynced records. A failure poisons the log.
    fn sync(&mut self) -> Result<(), Error> {
        if self.active.synced_to == self.active.position {
            return Ok(());
        }
        let synced = self.active.file.sync_data();
        self.poisoned = synced.is_err();
        synced.map_err(io_context("sync", &self.active.path))?;
        self.active.synced_to = self.active.position;
        Ok(())
    }
}

impl ActiveSegment {
    /// Gives a segment its name, and makes it the active one. After an error it may have that name.
    fn make(
        disk: &dyn Disk,
        dir: &Path,
        header: &SegmentHeader,
        segment: UnnamedSegment,
    ) -> Result<ActiveSegment, Error> {
        let path = dir.join(segment_name(header.sequence, header.next_index));
        let capacity = segment.prepared.len;
        let crc = segment.header_crc;
        let file = segment.rename(disk, &path)?;
        Ok(ActiveSegment {
            file,
            path,
            sequence: header.sequence,
            seed: header.seed(),
            capacity,
            position: SEGMENT_HEADER_BYTES,
            chain: crc,
            synced_to: SEGMENT_HEADER_BYTES,
            max_index: 0,
            appends: 0,
            appended_bytes: 0,
        })
    }

    /// Returns true if the appends so far were so large that the next segment is only reserved.
    fn has_large_appends(&self) -> bool {
        self.appended_bytes > self.appends * LARGE_APPEND_BYTES
    }
}
