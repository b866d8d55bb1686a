//! The stores of a member, as the limits read them.
use quorate_core::{CurrentStores, StoreHandles};

use crate::usage::Usage;

/// The current stores of a member.
#[derive(Clone, Copy)]
pub struct Stores<'a> {
    /// Number of times that they were replaced.
    pub generation: u64,
    /// Their handles.
    pub handles: &'a StoreHandles,
}

impl Stores<'_> {
    /// Runs `work` with the stores that a member has now.
    pub fn with<T>(live: &CurrentStores, work: impl FnOnce(Stores<'_>) -> T) -> T {
        work(Stores {
            generation: live.generation(),
            handles: &live.current(),
        })
    }

    /// Returns a value that changes whenever the index has changed without events.
    pub(crate) fn index_state(self) -> (u64, i64) {
        (
            self.generation,
            self.handles.reader.finished_compact_revision(),
        )
    }

    /// Returns `None` if there is no quota.
    pub(crate) fn usage(self) -> Option<Usage> {
        Some(Usage {
            quota_bytes: self.handles.quota.limit_bytes()?.unsigned_abs(),
            bytes: self.handles.backend.sizes().in_use_bytes,
        })
    }
}
