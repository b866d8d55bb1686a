//! The report that a member gives the others about its continuous backup.
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::MemberId;

/// Topic of the request for a report. It has no body, and the response is empty if the member has no backup.
pub(crate) const BACKUP_TOPIC: &str = "backup";

/// The report of this member. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct OwnReport {
    pub(crate) encoded: Arc<Mutex<Bytes>>,
    /// See `Report::diverged` of the archive.
    pub(crate) diverged: Arc<Mutex<Option<(u64, u64)>>>,
}

impl OwnReport {
    pub(crate) fn bytes(&self) -> Bytes {
        self.encoded.lock().clone()
    }

    /// Makes the writer distrust the bases that a member has stored up to an index.
    pub(crate) fn note_divergence(&self, id: MemberId, index: u64) {
        *self.diverged.lock() = Some((id.0, index));
    }
}
