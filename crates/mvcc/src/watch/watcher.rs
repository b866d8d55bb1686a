//! Fields and states of a watcher.

use super::catch_up_queue::Subject;
use super::indexes::{GroupIndex, StreamIndex};
use super::watcher_group::WatchFilter;

/// A watcher on a stream.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) watch_id: i64,
    pub(super) stream: StreamIndex,
    /// Group of the watchers with the same range.
    pub(super) group: GroupIndex,
    pub(super) filter: WatchFilter,
    /// The requested start revision, or the store's revision at the creation if that is later; 0 for events from now on. Revisions
    /// up to it may share a response. No progress is reported before it.
    pub(super) live_revision: i64,
    /// True if large responses may be split.
    pub(super) fragment: bool,
    /// True if the client wants periodic progress notifications.
    pub(super) notify: bool,
    /// True if no events were sent since the last periodic progress notification.
    pub(super) quiet: bool,
    /// True if the key index cannot serve its current catch-up.
    pub(super) needs_scan: bool,
    pub(super) state: State,
}

impl Watcher {
    /// Returns the subject under which it catches up: its own range with the key index, and otherwise all events.
    pub(super) fn subject(&self, uses_index: bool) -> Subject {
        let group = self.group;
        let no_put = self.filter.no_put;
        match uses_index {
            true => Subject::Range { group, no_put },
            false => Subject::All,
        }
    }
}

/// State of a watcher. `next` is the first revision whose events have not been sent to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Has been sent all events up to the hub's cursor. `position` is its position in its filter group.
    Synced { position: u32 },
    /// Waits for `next`, which is at least two revisions after the hub's cursor.
    Future { next: i64 },
    /// Needs history from `next` on, which is not after the hub's cursor.
    Unsynced { next: i64, uses_index: bool },
    /// Was canceled because revisions that it needs are compacted. It keeps its watch id until the client cancels it.
    Compacted,
}
