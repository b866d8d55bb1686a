//! Input and output types of the log.

use bytes::Bytes;
use std::fmt;
use std::path::PathBuf;

/// Owner of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Identity {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of the member.
    pub member_id: u64,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "member {:x} of cluster {:x}",
            self.member_id, self.cluster_id
        )
    }
}

/// One entry of the raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Term of the leader that created the entry.
    pub term: u64,
    /// Index in the raft log, starting at 1.
    pub index: u64,
    /// Number of the raft entry type. The log does not interpret it.
    pub kind: u8,
    /// Payload. The log does not interpret it.
    pub data: Bytes,
}

/// Raft's hard state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    /// Latest term that the member has seen.
    pub term: u64,
    /// Member that received this member's vote in that term; 0 if none.
    pub vote: u64,
    /// Highest index known to be committed.
    pub commit: u64,
}

/// Index and term of a snapshot that is stored durably outside the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SnapshotMark {
    /// Last index that the snapshot covers.
    pub index: u64,
    /// Term of the entry at that index, which may be lower than the current term.
    pub term: u64,
}

/// Data of one raft `Ready` that the log persists. After a crash a batch is either complete or absent.
///
/// A batch is written in this order: snapshot mark, entries, hard state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Batch {
    /// Number that the caller gives the batch. [`Synced::ticket`] returns it.
    pub ticket: u64,
    /// Entries in order of index, without gaps. The first one replaces the log's entry at the same index and all later ones.
    pub entries: Vec<Entry>,
    /// Hard state. It is written only if it differs from the last one written.
    pub hard_state: Option<HardState>,
    /// Mark of a durable snapshot. If the log has no entry with this index and term, the log restarts after the mark,
    /// and all its entries are discarded. That is rejected if the entry at this index is committed.
    pub snapshot: Option<SnapshotMark>,
    /// True if the batch must be durable when `append` returns. A batch with a snapshot mark always is.
    pub must_sync: bool,
}

/// Proof that batches were written. It proves durability **only for those with [`Batch::must_sync`]**, and for the ones before them.
/// Only [`Wal::append`](crate::Wal::append) creates it.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "what waits for durability takes this token"]
pub struct Synced {
    pub(crate) ticket: u64,
}

impl Synced {
    /// Returns the ticket of the last appended batch. All batches up to it that had `must_sync` set are durable.
    #[must_use]
    pub fn ticket(&self) -> u64 {
        self.ticket
    }
}

/// Content of a log when it was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// Owner of the log.
    pub identity: Identity,
    /// Last hard state written. **Invariant:** `commit` is at most the last index.
    pub hard_state: HardState,
    /// Newest snapshot mark.
    pub snapshot: Option<SnapshotMark>,
    /// Entries after the snapshot mark, without gaps. The first has the index after the mark, or 1 without a mark.
    pub entries: Vec<Entry>,
    /// Bytes that opening removed because the last write was incomplete.
    pub torn_tail: Option<TornTail>,
}

/// Bytes of an append that never became durable, removed when the log was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    /// Path of the segment.
    pub path: PathBuf,
    /// Byte offset of the end of the last complete batch.
    pub offset: u64,
    /// Number of bytes from that offset on that were overwritten with zeros.
    pub bytes: u64,
}
