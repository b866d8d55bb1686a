//! Turns committed entries into state, without raft.
//!
//! [`ApplyBatch`] is the only way of an entry into the [`Stores`](crate::Stores). A [`Member`](crate::Member) adds raft, callers and
//! threads for the disk to it (`member/apply.rs`). An [`Applier`](crate::Applier) has none of these.

mod auth;
mod batch;
mod error;
mod long_write;
mod read_ahead;
mod request;

pub(crate) use batch::{AppliedChange, ApplyBatch, EntryOutcome, LocalContext, StorageVersion};
pub use error::ApplyError;
pub(crate) use long_write::LongWrite;
pub use long_write::{LongWriteJob, LongWriteResult};
pub(crate) use read_ahead::ReadAhead;
pub(crate) use request::Effects;

/// A committed entry, with the running digest after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// Index, term, type and data.
    pub entry: quorate_wal::Entry,
    /// Digest after the entry; `None` if its source does not know it.
    pub digest: Option<u64>,
}
