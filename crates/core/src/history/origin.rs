//! The state with which a history begins.
use std::ops::Bound;

use bytes::Bytes;
use quorate_backend::{Backend, Error, Table};
use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

use super::{Branch, Moment};
use crate::ids::first_u64;

/// Fingerprint of the state before the first leader. It is the same for all members that were restored from one backup, by
/// whichever program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// Hash of the newest revision with its record, and of the names of leases, users and roles; 0 if there are none.
    pub id: u64,
    /// The newest revision.
    pub revision: i64,
}

impl Origin {
    /// Returns the fingerprint of a database without unflushed changes. It hashes the newest revision with its record,
    /// and the keys of all leases, users and roles.
    ///
    /// # Errors
    /// The database cannot be read.
    pub fn of(backend: &Backend) -> Result<Self, Error> {
        let txn = backend.read()?;
        let newest = backend.flushed_revision();
        let mut hash = Sha1::new();
        let mut is_empty = newest.is_none();
        if let Some(newest) = newest {
            hash.update(newest.table_key(false).as_bytes());
            hash.update(txn.value(newest)?.unwrap_or_default());
        }
        for table in [Table::Lease, Table::AuthUsers, Table::AuthRoles] {
            let mut from: Bound<Bytes> = Bound::Unbounded;
            loop {
                let rows = txn.scan(
                    table,
                    from.as_ref().map(Bytes::as_ref),
                    txn.scan_step_rows(),
                )?;
                let Some((last, _)) = rows.last() else { break };
                for (key, _) in &rows {
                    hash.update(key);
                }
                from = Bound::Excluded(last.clone());
                is_empty = false;
            }
        }
        let id = first_u64(&hash.finalize());
        Ok(Self {
            // The id 0 is reserved for an empty database.
            id: if is_empty { 0 } else { id.max(1) },
            revision: newest.map_or(1, |newest| newest.main),
        })
    }

    /// Returns true for the state of a new cluster.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.id == 0
    }

    /// Returns a branch without entries that stands for this origin in reports. Its first index is 0.
    pub(super) fn as_branch(self) -> Branch {
        let begun = Moment {
            revision: self.revision,
            unix_ms: 0,
        };
        Branch {
            id: self.id,
            begun,
            ..Branch::default()
        }
    }
}
