//! Replies to the readers of committed entries. `feed.rs` describes the protocol.
use quorate_wal::LastCommitted;

use super::Member;
use crate::CommittedEntry;
use crate::feed::{FeedError, FeedId, FeedReply, Location, Subscriptions};
use crate::raft_conversion::wal_entry_from_raft;

impl Member {
    /// Opens a feed, and keeps the write-ahead log from the entry `first` on for it.
    ///
    /// The feed ends if the entries that were applied since, and that its reader still needs, exceed `lag_bytes_max` or a
    /// quarter of the room on the disk.
    ///
    /// # Errors
    /// [`FeedError::TooMany`], [`FeedError::Stopped`].
    pub fn open_feed(&mut self, first: u64, lag_bytes_max: u64) -> Result<FeedId, FeedError> {
        let applied = self.applying.applied().index;
        self.feeds().open(first, lag_bytes_max, applied)
    }

    /// Requests the entries from `next` on, and stops keeping earlier ones for this feed. [`Self::take_output`] returns
    /// one reply, once there is an entry or the feed has ended.
    pub fn request_feed(&mut self, id: FeedId, next: u64) {
        self.feeds().request(id, next);
    }

    /// Keeps the write-ahead log from the entry `first` on for a feed, without a request. A feed that has ended begins anew
    /// if `first` has advanced.
    pub fn keep_feed_from(&mut self, id: FeedId, first: u64) {
        let applied = self.applying.applied().index;
        self.feeds().keep_from(id, first, applied);
    }

    /// Closes a feed, also one that has ended. Its last request gets no reply.
    pub fn close_feed(&mut self, id: FeedId) {
        self.feeds().close(id);
    }

    /// Returns the next reply to [`Self::request_feed`], if there is one.
    pub(super) fn take_feed_reply(&mut self) -> Option<(FeedId, Result<FeedReply, FeedError>)> {
        let applied = self.applying.applied().index;
        let (id, first) = self.feeds().take_request(applied)?;
        Some((id, first.map(|first| FeedReply(self.locate_entries(first)))))
    }

    /// Ends the feeds that hold back too much of the log.
    pub(super) fn end_lagging_feeds(&mut self) {
        if self.feeds().is_active() {
            self.feeds.end_lagging(self.cx.log_room_bytes());
        }
    }

    /// Returns applied entries from `first` on if they are still in memory, up to the limits for one reply. Otherwise
    /// returns what the reader needs to get them from the write-ahead log.
    fn locate_entries(&self, first: u64) -> Location {
        let log = self.node.store();
        let applied = self.applying.applied();
        let entries_max = self.cx.settings.thresholds.feed_entries;
        let bytes_max = self.cx.settings.thresholds.feed_bytes;
        let digest_at = |index| {
            self.applying
                .digest_at(index)
                .or_else(|| self.feeds.digest_at(index))
        };
        if first < log.first_kept() {
            let indexes = (first..=applied.index).take(entries_max);
            let index = applied.index;
            let term = applied.term;
            return Location::Log {
                first,
                digests: indexes.map(digest_at).collect(),
                committed: LastCommitted { index, term },
                bytes_max,
            };
        }
        let mut entries = Vec::new();
        let mut bytes = 0;
        for entry in log.entries_between(first - 1, applied.index) {
            if entries.len() == entries_max || bytes >= bytes_max {
                break;
            }
            bytes += entry.data.len();
            entries.push(CommittedEntry {
                entry: wal_entry_from_raft(entry.clone()),
                digest: digest_at(entry.index),
            });
        }
        Location::Memory(entries)
    }

    /// Returns the feeds. All of them have ended if the member has failed.
    pub(super) fn feeds(&mut self) -> &mut Subscriptions {
        if self.cx.has_failed() {
            self.feeds.stop();
        }
        &mut self.feeds
    }
}
