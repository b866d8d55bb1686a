//! Ranges of watchers, and the watchers that are behind.
use super::history::History;
use super::hub::WatchHub;
use super::indexes::GroupIndex;
use super::interval_tree::Ranges as _;
use super::message::StreamId;
use super::watcher::{State, Watcher};

/// Key and end of a watcher's range, as a request has them.
type WatchedRange<'a> = (&'a [u8], &'a [u8]);

impl<H: History> WatchHub<H> {
    fn watched_range(&self, group: GroupIndex) -> WatchedRange<'_> {
        let range = self.groups.range(group);
        match (range.as_single(), range.bounds()) {
            (Some(key), _) => (key, &[]),
            (None, (key, end)) => (key, end.unwrap_or(&[0])),
        }
    }

    /// Returns the range of a watcher.
    #[doc(hidden)]
    pub fn range_of(&self, stream: StreamId, watch_id: i64) -> Option<WatchedRange<'_>> {
        let at = self
            .streams
            .at(self.streams.resolve(stream)?)
            .watchers
            .get(&watch_id)?;
        Some(self.watched_range(self.watchers.get(*at)?.group))
    }

    /// Returns the range of the watcher of a stream that is furthest behind, and by how many revisions it is.
    #[doc(hidden)]
    pub fn lag_of(&self, stream: StreamId) -> Option<(WatchedRange<'_>, i64)> {
        let stream = Some(self.streams.at(self.streams.resolve(stream)?))
            .filter(|stream| stream.slow_count > 0)?;
        let next = |watcher: &Watcher| match watcher.state {
            State::Unsynced { next, .. } => Some((next, watcher.group)),
            _ => None,
        };
        let (next, group) = stream
            .watchers
            .values()
            .filter_map(|at| next(self.watchers.get(*at)?))
            .min()?;
        let last = self.source.event_log().last_revision();
        Some((self.watched_range(group), last + 1 - next))
    }
}
