//! The stores of a member, as the limits read them.
use quorate_core::{CurrentStores, StoreHandles};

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
    pub(crate) fn quota_bytes(self) -> Option<u64> {
        self.handles.quota.limit_bytes().map(i64::unsigned_abs)
    }

    pub(crate) fn used_bytes(self) -> u64 {
        self.handles.backend.sizes().in_use_bytes
    }

    /// Returns true if the size in use, with some further bytes, reaches a percentage of the quota.
    pub(crate) fn reaches(self, percent: u64, further_bytes: i64) -> bool {
        let bytes = self.used_bytes().saturating_add_signed(further_bytes);
        self.quota_bytes()
            .is_some_and(|quota| bytes >= quota / 100 * percent)
    }
}
