//! Snapshot of the leases in memory, for listing them on another thread.

use quorate_proto::LeaseId;

use crate::record;
use crate::slab::Slab;
use crate::table::Lease;

/// All leases at one moment. It shares its memory with the lessor, and any thread can list it.
#[derive(Debug)]
pub struct LeaseSnapshot {
    leases: Slab<Lease>,
    primary: bool,
}

impl LeaseSnapshot {
    pub(crate) fn new(leases: Slab<Lease>, primary: bool) -> Self {
        Self { leases, primary }
    }

    /// Returns the leases in the order of [`Lessor::leases`](crate::Lessor::leases).
    pub fn leases(&self) -> Vec<LeaseId> {
        let rank = |lease: &Lease| {
            let (end_ms, sequence) = if self.primary {
                (lease.end_ms, { lease.expiry_sequence }.get())
            } else {
                (0, 0)
            };
            (end_ms, sequence, record::key(lease.id))
        };
        let mut all: Vec<_> = self.leases.iter().map(|(_, lease)| rank(lease)).collect();
        all.sort_unstable();
        let ids = all.into_iter().map(|(_, _, key)| i64::from_be_bytes(key));
        ids.map(LeaseId).collect()
    }
}
