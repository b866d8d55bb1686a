//! Time and size of the preallocation of the next segment.

use super::Wal;
use crate::options::inline_len;
use crate::segment::{PrepareJob, PreparedSegment, segment_len};

/// The next segment is preallocated when one part in this number of the active segment is used.
const PREPARE_AT_PART: u64 = 4;
/// Maximum size of a preallocated segment in bytes.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

impl Wal {
    /// Returns a job that preallocates the next segment, or `None` if none is needed now. There is one job per active segment,
    /// available once a quarter of it is used, and once the job before has delivered or was dropped.
    ///
    /// The job may run on another thread while the log is written. If it fails or is dropped, the log creates a segment during an
    /// append. That segment has at most 8 MiB, so that the append does not wait long.
    pub fn take_prepare_job(&mut self) -> Option<PrepareJob> {
        self.take_prepare_job_within(self.options.segment_bytes)
    }

    /// Does the same for a log that grows slowly. Its segment has at most 8 MiB, because more zeros would lie unused for long.
    pub fn take_small_prepare_job(&mut self) -> Option<PrepareJob> {
        self.take_prepare_job_within(inline_len(&self.options))
    }

    /// Does `take_prepare_job` for a segment of at most `segment_bytes`.
    fn take_prepare_job_within(&mut self, segment_bytes: u64) -> Option<PrepareJob> {
        let is_early = self.active.position < self.active.capacity / PREPARE_AT_PART;
        // An earlier job counts as running while it, or the segment that it has prepared, holds `liveness`.
        let is_running = self
            .job
            .as_ref()
            .is_some_and(|(_, liveness)| liveness.strong_count() > 0);
        let has_next = self.is_job_pending || is_running || self.prepared.is_some();
        if self.poisoned || has_next || is_early {
            return None;
        }
        self.is_job_pending = true;
        // Each segment is twice as large as the one before, up to the limit.
        let len_max = segment_bytes.min(SEGMENT_BYTES_MAX);
        let active_len = self.active.capacity.max(inline_len(&self.options));
        let wanted_len = active_len.saturating_mul(2).min(len_max);
        let len = segment_len(self.fit_to_disk(wanted_len), 0);
        // The file of a job that has failed or was dropped is reused first.
        let abandoned = self.job.take().map(|(path, _)| path);
        let spare = abandoned.or_else(|| self.recycled.take());
        let sequence = self.active.sequence + 1;
        let job = PrepareJob::plan_preallocation(&self.disk, &self.dir, sequence, spare, len);
        self.job = Some(job.path_and_liveness());
        Some(job.only_reserving(self.active.has_large_appends()))
    }

    /// Stores a preallocated segment. The log uses it when the active segment is full.
    pub fn accept_prepared(&mut self, prepared: PreparedSegment) {
        self.prepared = Some(prepared);
        self.job = None;
        self.is_job_pending = false;
    }
}
