//! The cancellation of watchers whose client may no longer read their keys.
use std::collections::BTreeSet;

use super::history::History;
use super::hub::WatchHub;
use super::interval_tree::Ranges as _;
use super::message::{StreamId, WatchResponse};
use super::watcher::State;

impl<H: History> WatchHub<H> {
    /// Cancels the watchers of a stream for whose key and range end `may_read` returns false, and drops their queued events.
    ///
    /// A cancellation has the `reason`, and no revision, because the client has not got all events up to any.
    pub fn revoke(
        &mut self,
        stream: StreamId,
        reason: &'static str,
        may_read: impl Fn(&[u8], &[u8]) -> bool,
    ) {
        let Some(at) = self.streams.resolve(stream) else {
            return;
        };
        let mut revoked = Vec::new();
        for (&watch_id, &index) in &self.streams.at(at).watchers {
            let watcher = &self.watchers[index];
            let (key, range_end) = self.groups.range(watcher.group).to_wire();
            if !may_read(key, range_end) {
                revoked.push((watch_id, index, watcher.state == State::Compacted));
            }
        }
        if revoked.is_empty() {
            return;
        }
        let watch_ids = BTreeSet::from_iter(revoked.iter().map(|(watch_id, ..)| *watch_id));
        self.streams.discard_where(at, |response| {
            let is_of_revoked = watch_ids.contains(&response.watch_id);
            (is_of_revoked && !response.created && !response.canceled)
                || response.is_stream_progress()
        });
        for (watch_id, index, is_canceled) in revoked {
            self.remove_watcher(index);
            if !is_canceled {
                let response = WatchResponse {
                    watch_id,
                    canceled: true,
                    cancel_reason: reason.into(),
                    ..WatchResponse::default()
                };
                self.streams.push(at, response);
            }
        }
        self.resume_stream(at);
    }
}
