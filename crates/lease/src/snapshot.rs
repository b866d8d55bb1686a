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
        let sort_key = |lease: &Lease| {
            let table_key = record::key(lease.id);
            if !self.primary {
                // Leases have no end here, so only their ids order them.
                return (0, 0, table_key);
            }
            let sequence = lease.expiry_sequence;
            (lease.end_ms, sequence.get(), table_key)
        };
        let mut sorted: Vec<_> = self
            .leases
            .iter()
            .map(|(_, lease)| sort_key(lease))
            .collect();
        sorted.sort_unstable();
        let ids = sorted
            .into_iter()
            .map(|(_, _, table_key)| i64::from_be_bytes(table_key));
        ids.map(LeaseId).collect()
    }
}
