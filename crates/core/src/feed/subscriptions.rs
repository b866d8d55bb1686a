//! The open feeds of a member: how far each has come, and how much of the log they hold back.
use std::collections::{BTreeMap, VecDeque};

use quorate_backend::Applied;

use super::{FEEDS_MAX, FeedError, FeedId};
use crate::digest;
use crate::parts::raft_node::memory_log::STORED_OVERHEAD_BYTES;

/// The open feeds.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    open: BTreeMap<FeedId, Subscription>,
    opened: u64,
    /// Number of open feeds that have not ended.
    active: usize,
    history: FeedDigests,
    /// Index up to which the member wants to release the log, if a feed or a follower has prevented that.
    deferred_release: Option<u64>,
    /// Index up to which the log may be released, as of the last decision.
    released: u64,
    is_stopped: bool,
}

#[derive(Debug)]
struct Subscription {
    /// Index of the first entry that the reader still needs. **Invariant:** at least 1.
    next: u64,
    /// Applied index when the feed was opened. Entries up to it were on the disk anyway, and do not count as lag.
    opened_at: u64,
    lag_bytes_max: u64,
    /// True if the reader waits for a reply.
    is_waiting: bool,
    end: Option<End>,
}

/// Reason why a feed has ended.
#[derive(Clone, Copy, Debug)]
enum End {
    TooFarBehind { lag_bytes_max: u64 },
    Unavailable { index: u64 },
    Stopped,
}

/// Digests and sizes of the entries that were applied while feeds were open, as far as these need them. The feeds' limits
/// bound it to a quarter of their size.
#[derive(Debug, Default)]
struct FeedDigests {
    /// Index of the first of `entries`.
    first: u64,
    /// The digest after each entry, and `total_bytes` before it.
    entries: VecDeque<(u64, u64)>,
    total_bytes: u64,
}

impl Subscriptions {
    /// Opens a feed that needs the entries from `first` on. `applied` is the member's applied index. The feed ends once
    /// its reader lacks more than `lag_bytes_max` of the entries after that index.
    pub(crate) fn open(
        &mut self,
        first: u64,
        lag_bytes_max: u64,
        applied: u64,
    ) -> Result<FeedId, FeedError> {
        if self.is_stopped {
            return Err(FeedError::Stopped);
        }
        if self.open.len() >= FEEDS_MAX {
            return Err(FeedError::TooMany);
        }
        self.opened += 1;
        let subscription = Subscription {
            next: first.max(1),
            opened_at: applied,
            lag_bytes_max,
            is_waiting: false,
            end: None,
        };
        self.open.insert(FeedId(self.opened), subscription);
        self.active += 1;
        Ok(FeedId(self.opened))
    }

    /// Records that a reader waits for the entries from `next` on. Ignores a feed that is not open.
    pub(crate) fn request(&mut self, id: FeedId, next: u64) {
        if let Some(subscription) = self.open.get_mut(&id) {
            subscription.next = next.max(1);
            subscription.is_waiting = true;
            self.forget_unneeded();
        }
    }

    /// Records that a reader needs only the entries from `first` on. A feed that has ended becomes active again if
    /// `first` has advanced; its lag then counts from `applied`, the member's applied index. Ignores a feed that is not
    /// open.
    pub(crate) fn keep_from(&mut self, id: FeedId, first: u64, applied: u64) {
        let Some(subscription) = self.open.get_mut(&id) else {
            return;
        };
        if subscription.end.is_some() && first > subscription.next && !self.is_stopped {
            subscription.end = None;
            subscription.opened_at = applied;
        }
        subscription.next = first.max(1);
        self.forget_unneeded();
    }

    pub(crate) fn close(&mut self, id: FeedId) {
        self.open.remove(&id);
        self.forget_unneeded();
    }

    /// Takes one waiting request that can be answered at the index `applied`. Returns its feed, with the index of the first
    /// entry to return or the reason why the feed has ended.
    pub(crate) fn take_request(
        &mut self,
        applied: u64,
    ) -> Option<(FeedId, Result<u64, FeedError>)> {
        let (id, subscription) = self.open.iter_mut().find(|(_, subscription)| {
            let has_reply = subscription.end.is_some() || subscription.next <= applied;
            subscription.is_waiting && has_reply
        })?;
        subscription.is_waiting = false;
        let result = match subscription.end {
            None => Ok(subscription.next),
            Some(End::TooFarBehind { lag_bytes_max }) => {
                Err(FeedError::TooFarBehind { lag_bytes_max })
            }
            Some(End::Unavailable { index }) => Err(FeedError::Unavailable { index }),
            Some(End::Stopped) => Err(FeedError::Stopped),
        };
        Some((*id, result))
    }

    /// Returns true if a feed is open and has not ended.
    pub(crate) fn is_active(&self) -> bool {
        self.active > 0
    }

    /// Records an applied entry with `data_bytes` of data, if a feed is active.
    pub(crate) fn record(&mut self, applied: Applied, data_bytes: usize) {
        if self.is_active() {
            self.history
                .push(applied, data_bytes as u64 + STORED_OVERHEAD_BYTES);
        }
    }

    /// Returns the digest after an entry, if it was recorded and is known.
    pub(crate) fn digest_at(&self, index: u64) -> Option<u64> {
        let (digest, _) = self.history.get(index)?;
        digest::known(digest)
    }

    /// Ends the feeds that are further behind than their limit, or than `room_bytes`, the disk space that feeds may
    /// use.
    pub(crate) fn end_lagging(&mut self, room_bytes: u64) {
        for subscription in self.open.values_mut() {
            let lag_bytes_max = subscription.lag_bytes_max.min(room_bytes);
            if self.history.bytes_from(subscription.first_counted()) > lag_bytes_max {
                subscription
                    .end
                    .get_or_insert(End::TooFarBehind { lag_bytes_max });
            }
        }
        self.forget_unneeded();
    }

    /// Ends the feeds that need an entry which the installed snapshot at `index` covers. Drops the recorded digests,
    /// because they must be of consecutive entries.
    pub(crate) fn skip_to(&mut self, index: u64) {
        for subscription in self.open.values_mut().filter(|s| s.next <= index) {
            let index = subscription.next;
            subscription.end.get_or_insert(End::Unavailable { index });
        }
        self.history = FeedDigests::default();
        self.forget_unneeded();
    }

    /// Ends all feeds, and opens no more.
    pub(crate) fn stop(&mut self) {
        self.is_stopped = true;
        for subscription in self.open.values_mut() {
            subscription.end.get_or_insert(End::Stopped);
        }
        self.forget_unneeded();
    }

    /// Limits the release of WAL segments to what the active feeds no longer need. Returns the index up to which the WAL may
    /// be released now, or `None` if there is nothing new to release.
    ///
    /// `wanted` is a new index up to which the member itself no longer needs the WAL. Followers need it after `kept_after`. The part that
    /// they or the feeds still need is remembered, and released by later calls. Nothing is released after a stop, because the readers
    /// resume at the next start.
    pub(crate) fn hold_back(&mut self, wanted: Option<u64>, kept_after: u64) -> Option<u64> {
        let target = wanted
            .or(self.deferred_release)
            .filter(|_| !self.is_stopped)?;
        let needed_after = self.active().map(|s| s.next - 1).min();
        let index = target.min(needed_after.unwrap_or(u64::MAX));
        let index = index.min(kept_after);
        self.deferred_release = (index < target).then_some(target);
        let is_news = wanted.is_some() || index > self.released;
        self.released = index;
        is_news.then_some(index)
    }

    fn active(&self) -> impl Iterator<Item = &Subscription> {
        self.open.values().filter(|s| s.end.is_none())
    }

    /// Counts the active feeds, and drops the history that none of them needs.
    fn forget_unneeded(&mut self) {
        self.active = self.active().count();
        match self.active().map(Subscription::first_counted).min() {
            Some(first) => self.history.drop_before(first),
            None => self.history = FeedDigests::default(),
        }
    }
}

impl Subscription {
    /// Returns the index of the first entry that counts as lag.
    fn first_counted(&self) -> u64 {
        self.next.max(self.opened_at + 1)
    }
}

impl FeedDigests {
    /// Appends the digest of the next applied entry, whose size in the WAL is `bytes`.
    fn push(&mut self, applied: Applied, bytes: u64) {
        if self.entries.is_empty() {
            self.first = applied.index;
        }
        self.entries.push_back((applied.digest, self.total_bytes));
        self.total_bytes += bytes;
    }

    /// Returns the digest after the entry at `index`, and the total size of the entries recorded before it.
    fn get(&self, index: u64) -> Option<(u64, u64)> {
        let offset = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.entries.get(offset).copied()
    }

    /// Returns the size of the recorded entries from `index` on, in bytes.
    fn bytes_from(&self, index: u64) -> u64 {
        let entry = self.get(index.max(self.first));
        entry.map_or(0, |(_, bytes_before)| self.total_bytes - bytes_before)
    }

    fn drop_before(&mut self, index: u64) {
        while self.first < index && self.entries.pop_front().is_some() {
            self.first += 1;
        }
    }
}
