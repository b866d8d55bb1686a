//! Feeds of committed entries, for backups and repairs.
//!
//! A feed is pulled. Its reader asks for the entries from an index on ([`Member::request_feed`]), which also says that it
//! needs no earlier ones. The member replies as soon as it has applied one of them. So a feed has no queue.
//!
//! | the entries are | the reply has | the reader |
//! |---|---|---|
//! | in the log in memory | the entries, which share their data with that log | takes them |
//! | only in the write-ahead log | their indexes and digests | reads them on its own thread: [`FeedReply::into_entries`] |
//! | in neither, or the reader is too far behind | an error for which [`FeedError::needs_image`] is true | takes a new image, and opens a feed after it |
//!
//! The write-ahead log keeps the segments that an open feed needs, up to the feed's limit. A feed ends with its member.
//!
//! [`Member::request_feed`]: crate::Member::request_feed
use quorate_wal::{LastCommitted, LogReader};

use crate::CommittedEntry;

mod subscriptions;

pub(crate) use subscriptions::Subscriptions;

/// Maximum number of open feeds of a member.
pub const FEEDS_MAX: usize = 64;

/// Name of an open feed. A member uses each only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedId(u64);

/// Reason why a feed hands out no entries.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The reader is further behind than its limit allows, or than the disk has room for. The feed has ended.
    #[error("the feed reader is more than {lag_bytes_max} bytes behind")]
    TooFarBehind {
        /// The limit that was exceeded.
        lag_bytes_max: u64,
    },
    /// The member does not have the entry: it was released before the feed was opened, or a snapshot took its place.
    #[error("entry {index} is not in the WAL")]
    Unavailable {
        /// Index of the entry.
        index: u64,
    },
    /// The write-ahead log cannot be read.
    #[error("cannot read the WAL: {0}")]
    Log(#[source] quorate_wal::Error),
    /// The member has [`FEEDS_MAX`] open feeds.
    #[error("too many feeds are open")]
    TooMany,
    /// The member has stopped or failed.
    #[error("the member has stopped")]
    Stopped,
}

impl FeedError {
    /// Returns true if the reader can only go on with a newer image.
    pub fn needs_image(&self) -> bool {
        matches!(self, Self::TooFarBehind { .. } | Self::Unavailable { .. })
    }
}

/// A member's reply to a request for entries.
#[derive(Debug)]
pub struct FeedReply(pub(crate) Location);

/// Place of the entries of a reply.
#[derive(Debug)]
pub(crate) enum Location {
    Memory(Vec<CommittedEntry>),
    Log {
        first: u64,
        /// Digests after the entries from `first` on. **Invariant:** not empty.
        digests: Vec<Option<u64>>,
        /// The last applied entry, which tells committed entries in the log from others.
        committed: LastCommitted,
        /// Size of data after which no further entry is read.
        bytes_max: usize,
    },
}

impl FeedReply {
    /// Returns the entries from the requested index on, at least one. May read files, so the raft loop must not call it.
    ///
    /// An entry has no digest if the member does not know it: see [`Member::digest_at`](crate::Member::digest_at). A feed
    /// keeps the digests of all entries that are applied while it is open.
    ///
    /// # Errors
    /// [`FeedError::Unavailable`], [`FeedError::Log`].
    pub fn into_entries(self, log: &mut LogReader) -> Result<Vec<CommittedEntry>, FeedError> {
        let (first, digests, committed, bytes_max) = match self.0 {
            Location::Memory(entries) => return Ok(entries),
            Location::Log {
                first,
                digests,
                committed,
                bytes_max,
            } => (first, digests, committed, bytes_max),
        };
        let last = first + (digests.len() as u64 - 1);
        match log.read(first..=last, bytes_max, committed) {
            Ok(entries) => {
                let entries = entries.into_iter().zip(digests);
                Ok(entries
                    .map(|(entry, digest)| CommittedEntry { entry, digest })
                    .collect())
            }
            Err(quorate_wal::Error::MissingEntries { .. }) => {
                Err(FeedError::Unavailable { index: first })
            }
            Err(error) => Err(FeedError::Log(error)),
        }
    }
}
