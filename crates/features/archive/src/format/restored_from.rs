//! The row by which a restored state names its source. etcd and earlier releases keep the row, and ignore it.
//!
//! **Shape:** family, timeline and revision, in 8 bytes each, little-endian.
use bytes::{Buf as _, BufMut as _, Bytes};
use quorate_backend::{ReadTxn, Table};

use super::TimelineId;

/// Key of the row in the table `meta`.
pub(crate) const KEY: &[u8] = b"quorateRestoredFrom";

/// The moment of an archive from which a state comes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestoredFrom {
    pub(crate) family: TimelineId,
    pub(crate) timeline: TimelineId,
    pub(crate) revision: i64,
}

impl RestoredFrom {
    pub(crate) fn encode(self) -> Bytes {
        let mut bytes = Vec::new();
        bytes.put_u64_le(self.family.0);
        bytes.put_u64_le(self.timeline.0);
        bytes.put_i64_le(self.revision);
        bytes.into()
    }

    /// Reads the row. Returns `None` if it is absent, unreadable or malformed.
    pub(crate) fn read(txn: &ReadTxn) -> Option<Self> {
        let Ok(Some(mut bytes)) = txn.get(Table::Meta, KEY) else {
            return None;
        };
        let family = TimelineId(bytes.try_get_u64_le().ok()?);
        let timeline = TimelineId(bytes.try_get_u64_le().ok()?);
        let revision = bytes.try_get_i64_le().ok()?;
        (revision >= 0).then_some(Self {
            family,
            timeline,
            revision,
        })
    }
}
