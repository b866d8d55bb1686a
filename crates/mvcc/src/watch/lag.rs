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
    /// Returns the range of a group.
    fn watched_range(&self, group: GroupIndex) -> WatchedRange<'_> {
        let range = self.groups.range(group);
        if let Some(key) = range.as_single() {
            return (key, &[]);
        }
        let (start, end) = range.bounds();
        (start, end.unwrap_or(&[0]))
    }

    /// Returns the range of a watcher.
    pub fn range_of(&self, stream: StreamId, watch_id: i64) -> Option<WatchedRange<'_>> {
        let stream = self.streams.at(self.streams.resolve(stream)?);
        let &at = stream.watchers.get(&watch_id)?;
        let watcher = self.watchers.get(at)?;
        Some(self.watched_range(watcher.group))
    }

    /// Returns the range of the watcher of a stream that is furthest behind, and by how many revisions it is. Returns
    /// `None` if the stream is closed or has no unsynced watcher.
    pub fn lag_of(&self, stream: StreamId) -> Option<(WatchedRange<'_>, i64)> {
        let stream = self.streams.at(self.streams.resolve(stream)?);
        if stream.slow_count == 0 {
            return None;
        }
        let cursor_if_unsynced = |watcher: &Watcher| match watcher.state {
            State::Unsynced { next, .. } => Some((next, watcher.group)),
            _ => None,
        };
        let watchers = stream
            .watchers
            .values()
            .filter_map(|&at| self.watchers.get(at));
        let (next, group) = watchers.filter_map(cursor_if_unsynced).min()?;
        let last = self.source.event_log().last_revision();
        Some((self.watched_range(group), last + 1 - next))
    }
}
