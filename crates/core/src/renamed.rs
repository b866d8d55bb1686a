//! Former names of public items, for programs that still use them. A trait has no alias, the variants of an enum cannot be
//! imported through one, and it is no value of a unit struct, so all of these are exported a second time.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{Backend, TableRow};
use quorate_disk::Disk;
use quorate_mvcc::ReadLimit;
use quorate_proto::{MemberId, raftpb};

use crate::{
    APPLY_BOUNDS, BatchPipeline, BboltEncoder, BboltSizer, BulkLoad, Cluster, ClusterMember,
    CorruptionMonitor, Counter, CurrentStores, DigestComparison, Error, ExponentialHistogram,
    ImageError, InitialMember, Member, MemberMetrics, MemberStatus, OpCounts, PromotionMetrics,
    Quota, REQUEST_BOUNDS, RecoveredLog, RestoreConfig, RowDecoder, RowEncoder, RowSnapshotInfo,
    SnapshotInfo, StoreHandles, SubmitResult,
};

/// Former name of [`ApplyResult`](crate::ApplyResult).
#[doc(hidden)]
pub use crate::ApplyResult as Applied;
/// Former name of [`AuthResponse`](crate::AuthResponse).
#[doc(hidden)]
pub use crate::AuthResponse as AuthAnswer;
/// Former name of [`BatchPipeline`].
#[doc(hidden)]
pub use crate::BatchPipeline as Carrier;
/// Former name of [`LogEvent`](crate::LogEvent).
#[doc(hidden)]
pub use crate::LogEvent as Notice;
/// Former name of [`ROWS_SUFFIX`](crate::ROWS_SUFFIX).
#[doc(hidden)]
pub use crate::ROWS_SUFFIX as RECEIVED_SUFFIX;
/// Former name of [`RejectReason`](crate::RejectReason).
#[doc(hidden)]
pub use crate::RejectReason as Refusal;
/// Former name of [`ReplySink`](crate::ReplySink).
#[doc(hidden)]
pub use crate::ReplySink as Outlet;
/// Former name of [`RequestQueue`](crate::RequestQueue).
#[doc(hidden)]
pub use crate::RequestQueue as Intake;
/// Former name of [`Sequential`](crate::Sequential).
#[doc(hidden)]
pub use crate::Sequential as InTurn;
/// Former name of [`SubmitResult`].
#[doc(hidden)]
pub use crate::SubmitResult as Outcome;
/// Former name of [`install_rows`](crate::install_rows).
#[doc(hidden)]
pub use crate::install_rows as install_received;
/// Former name of [`rows_file`](crate::rows_file).
#[doc(hidden)]
pub use crate::rows_file as received_file;

/// Former name of [`DigestComparison`].
#[doc(hidden)]
#[deprecated(note = "renamed to `DigestComparison`")]
pub type Comparison = DigestComparison;

/// Former name of [`Counter`].
#[doc(hidden)]
#[deprecated(note = "renamed to `Counter`")]
pub type Count = Counter;

/// Former name of [`StoreHandles`].
#[doc(hidden)]
#[deprecated(note = "renamed to `StoreHandles`")]
pub type Current = StoreHandles;

/// Former name of [`ExponentialHistogram`].
#[doc(hidden)]
#[deprecated(note = "renamed to `ExponentialHistogram`")]
pub type Doubling<const BOUNDS: usize> = ExponentialHistogram<BOUNDS>;

/// Former name of [`BulkLoad`].
#[doc(hidden)]
#[deprecated(note = "renamed to `BulkLoad`")]
pub type Filling = BulkLoad;

/// Former name of [`InitialMember`].
#[doc(hidden)]
#[deprecated(note = "renamed to `InitialMember`")]
pub type FoundingMember = InitialMember;

/// Former name of [`SnapshotInfo`].
#[doc(hidden)]
#[deprecated(note = "renamed to `SnapshotInfo`")]
pub type ImageFacts = SnapshotInfo;

/// Former name of [`BboltSizer`].
#[doc(hidden)]
#[deprecated(note = "renamed to `BboltSizer`")]
pub type ImageMeasure = BboltSizer;

/// Former name of [`BboltEncoder`].
#[doc(hidden)]
#[deprecated(note = "renamed to `BboltEncoder`")]
pub type ImageStream = BboltEncoder;

/// Former name of [`OpCounts`].
#[doc(hidden)]
#[deprecated(note = "renamed to `OpCounts`")]
pub type KeyWork = OpCounts;

/// Former name of [`CurrentStores`].
#[doc(hidden)]
#[deprecated(note = "renamed to `CurrentStores`")]
pub type LiveStores = CurrentStores;

/// Former name of [`RecoveredLog`].
#[doc(hidden)]
#[deprecated(note = "renamed to `RecoveredLog`")]
pub type LogStart = RecoveredLog;

/// Former name of [`PromotionMetrics`].
#[doc(hidden)]
#[deprecated(note = "renamed to `PromotionMetrics`")]
pub type Promotions = PromotionMetrics;

/// Former name of [`RowSnapshotInfo`].
#[doc(hidden)]
#[deprecated(note = "renamed to `RowSnapshotInfo`")]
pub type ReceivedState = RowSnapshotInfo;

/// Former name of [`RestoreConfig`].
#[doc(hidden)]
#[deprecated(note = "renamed to `RestoreConfig`")]
pub type Restore = RestoreConfig;

/// Former name of [`RowDecoder`].
#[doc(hidden)]
#[deprecated(note = "renamed to `RowDecoder`")]
pub type StateReader = RowDecoder;

/// Former name of [`RowEncoder`].
#[doc(hidden)]
#[deprecated(note = "renamed to `RowEncoder`")]
pub type StateStream = RowEncoder;

/// Former name of [`CorruptionMonitor`].
#[doc(hidden)]
#[deprecated(note = "renamed to `CorruptionMonitor`")]
pub type Suspicion = CorruptionMonitor;

/// Former name of [`MemberMetrics`].
#[doc(hidden)]
#[deprecated(note = "renamed to `MemberMetrics`")]
pub type Tally = MemberMetrics;

/// Former name of [`MemberStatus`].
#[doc(hidden)]
#[deprecated(note = "renamed to `MemberStatus`")]
pub type View = MemberStatus;

/// Former name of [`DIVERGED_MESSAGE`](crate::DIVERGED_MESSAGE).
#[doc(hidden)]
#[deprecated(note = "renamed to `DIVERGED_MESSAGE`")]
pub const DIVERGED: &str = crate::DIVERGED_MESSAGE;

/// Former name of [`ROWS_SUFFIX`](crate::ROWS_SUFFIX).
#[doc(hidden)]
#[deprecated(note = "renamed to `ROWS_SUFFIX`")]
pub const RECEIVED_END: &str = crate::ROWS_SUFFIX;

/// Former name of [`response_limit`](crate::response_limit).
#[doc(hidden)]
#[deprecated(note = "renamed to `response_limit`")]
pub fn answer_limit(max_request_bytes: usize) -> ReadLimit {
    crate::response_limit(max_request_bytes)
}

/// Former name of [`install_image_with`](crate::install_image_with).
///
/// # Errors
/// Those of [`install_image_with`](crate::install_image_with).
#[doc(hidden)]
#[deprecated(note = "renamed to `install_image_with`")]
pub fn install_image_by(
    disk: &Arc<dyn Disk>,
    snap_dir: &Path,
    index: u64,
    options: quorate_backend::Options,
    pipeline: &mut dyn BatchPipeline,
) -> Result<Backend, ImageError> {
    crate::install_image_with(disk, snap_dir, index, options, pipeline)
}

/// Former name of [`update_snapshot_metadata`](crate::update_snapshot_metadata).
#[doc(hidden)]
#[deprecated(note = "renamed to `update_snapshot_metadata`")]
pub fn align_snapshot(
    message: &mut raftpb::Message,
    index: u64,
    term: u64,
    conf_state: raftpb::ConfState,
) -> bool {
    crate::update_snapshot_metadata(message, index, term, conf_state)
}

impl BulkLoad {
    /// Former name of [`persist`](Self::persist).
    ///
    /// # Errors
    /// Those of [`persist`](Self::persist).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `persist`")]
    pub fn keep(self, info: RowSnapshotInfo) -> Result<PathBuf, ImageError> {
        self.persist(info)
    }
}

impl Cluster {
    /// Former name of [`member_context`](Self::member_context).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `member_context`")]
    pub fn founding_context(member: &ClusterMember) -> Bytes {
        Self::member_context(member)
    }
}

impl DigestComparison {
    /// Former name of [`add_digest`](Self::add_digest).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `add_digest`")]
    pub fn meet(&mut self, index: u64, own: u64, theirs: u64) {
        self.add_digest(index, own, theirs);
    }

    /// Former name of [`compare_index`](Self::compare_index).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `compare_index`")]
    #[must_use]
    pub fn place(&self) -> Option<u64> {
        self.compare_index()
    }
}

impl ImageError {
    /// Former name of [`is_backend_error`](Self::is_backend_error).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_backend_error`")]
    #[must_use]
    pub fn is_of_database(&self) -> bool {
        self.is_backend_error()
    }

    /// Former name of [`from_io_error`](Self::from_io_error).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `from_io_error`")]
    #[must_use]
    pub fn in_read(error: &io::Error) -> Option<&Self> {
        Self::from_io_error(error)
    }
}

impl Member {
    /// Former name of [`pending_counts`](Self::pending_counts).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `pending_counts`")]
    pub fn waiting(&self) -> [(&'static str, usize); 13] {
        self.pending_counts()
    }

    /// Former name of [`handle_snapshot_rejected`](Self::handle_snapshot_rejected).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `handle_snapshot_rejected`")]
    pub fn handle_image_refused(&mut self, index: u64) {
        self.handle_snapshot_rejected(index);
    }

    /// Former name of [`set_active_peers`](Self::set_active_peers).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `set_active_peers`")]
    pub fn set_links(&mut self, active_since_ms: BTreeMap<MemberId, u64>) {
        self.set_active_peers(active_since_ms);
    }

    /// Former name of [`has_transferred_leadership`](Self::has_transferred_leadership).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_transferred_leadership`")]
    pub fn has_handed_over(&self) -> bool {
        self.has_transferred_leadership()
    }

    /// Former name of [`is_single_member`](Self::is_single_member).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_single_member`")]
    pub fn is_alone(&self) -> bool {
        self.is_single_member()
    }

    /// Former name of [`current_stores`](Self::current_stores).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `current_stores`")]
    pub fn live(&self) -> CurrentStores {
        self.current_stores()
    }

    /// Former name of [`status`](Self::status).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `status`")]
    pub fn view(&self) -> Arc<MemberStatus> {
        self.status()
    }
}

impl MemberMetrics {
    /// Former name of [`apply_durations`](Self::apply_durations).
    ///
    /// # Panics
    ///
    /// Panics if there is no such kind.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `apply_durations`")]
    pub fn applies(&self, op: usize, succeeded: bool) -> &ExponentialHistogram<APPLY_BOUNDS> {
        self.apply_durations(op, succeeded)
    }

    /// Former name of [`own_request_durations`](Self::own_request_durations).
    ///
    /// # Panics
    ///
    /// Panics if there is no such kind.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `own_request_durations`")]
    pub fn own_requests(
        &self,
        op: usize,
        was_accepted: bool,
    ) -> &ExponentialHistogram<REQUEST_BOUNDS> {
        self.own_request_durations(op, was_accepted)
    }
}

impl MemberStatus {
    /// Former name of [`messages_rejected`](Self::messages_rejected).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `messages_rejected`")]
    pub fn messages_refused(&self) -> u64 {
        self.messages_rejected()
    }

    /// Former name of [`metrics`](Self::metrics).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `metrics`")]
    pub fn tally(&self) -> &MemberMetrics {
        self.metrics()
    }
}

impl PromotionMetrics {
    /// Former name of [`record_outcome`](Self::record_outcome).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `record_outcome`")]
    pub fn count(&self, outcome: &SubmitResult) {
        self.record_outcome(outcome);
    }

    /// Former name of [`record_failure`](Self::record_failure).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `record_failure`")]
    pub fn refused(&self, error: &Error) {
        self.record_failure(error);
    }
}

impl Quota {
    /// Former name of [`check_room`](Self::check_room).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_room`")]
    pub fn has_room(&self, cost_bytes: i64) -> bool {
        self.check_room(cost_bytes)
    }
}

impl RowDecoder {
    /// Former name of [`PREFIX_BYTES`](Self::PREFIX_BYTES).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `PREFIX_BYTES`")]
    pub const BEGIN_BYTES: usize = Self::PREFIX_BYTES;

    /// Former name of [`with_batch_rows_max`](Self::with_batch_rows_max).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_batch_rows_max`")]
    #[must_use]
    pub fn in_batches_of(rows: usize) -> Self {
        Self::with_batch_rows_max(rows)
    }

    /// Former name of [`is_row_format`](Self::is_row_format).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_row_format`")]
    #[must_use]
    pub fn is_state(prefix: &[u8]) -> bool {
        Self::is_row_format(prefix)
    }

    /// Former name of [`next_batch`](Self::next_batch).
    ///
    /// # Errors
    /// Those of [`next_batch`](Self::next_batch).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `next_batch`")]
    pub fn batch(&mut self) -> Result<Option<Vec<TableRow>>, ImageError> {
        self.next_batch()
    }
}
