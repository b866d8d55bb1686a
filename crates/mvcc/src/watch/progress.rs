//! Progress notifications, both periodic and requested.

use std::ops::Bound;

use super::history::History;
use super::hub::WatchHub;
use super::indexes::StreamIndex;
use super::message::WatchResponse;
use super::watcher::State;

/// Periodic progress notifications of a stream that are being sent.
#[derive(Debug)]
pub(super) struct ProgressRound {
    pub(super) stream: StreamIndex,
    /// Id of the last watcher that was handled.
    pub(super) after: Option<i64>,
}

impl<H: History> WatchHub<H> {
    /// Continues to send periodic progress notifications. A watcher gets one if it is synced, has reached its start revision, and
    /// was sent no events since the last notifications. As in etcd, no notifications are sent on a full stream.
    ///
    /// Source: etcd v3.7.1 `server/etcdserver/api/v3rpc/watch.go` `sendLoop`.
    pub(super) fn step_progress(&mut self) {
        let mut watchers_left = self.options.watchers_per_step;
        while watchers_left > 0 {
            let Some(round) = self.progress_rounds.front_mut() else {
                return;
            };
            let stream = round.stream;
            let from = round.after.map_or(Bound::Unbounded, Bound::Excluded);
            let notified = &self.streams.at(stream).notified;
            let Some((&watch_id, &watcher)) = notified.range((from, Bound::Unbounded)).next()
            else {
                // The round has handled all watchers of the stream.
                self.streams.at_mut(stream).in_progress_round = false;
                self.progress_rounds.pop_front();
                continue;
            };
            round.after = Some(watch_id);
            watchers_left -= 1;
            let watcher = &mut self.watchers[watcher];
            let is_synced = matches!(watcher.state, State::Synced { .. })
                && watcher.live_revision <= self.synced_revision;
            if watcher.quiet && is_synced && self.streams.has_room(stream) {
                let response = WatchResponse {
                    watch_id,
                    revision: self.synced_revision,
                    ..WatchResponse::default()
                };
                self.streams.push(stream, response);
            }
            // The next interval begins. Sending events to the watcher clears this flag.
            watcher.quiet = true;
        }
    }

    /// Answers the requests for progress whose revision the hub has reached.
    pub(super) fn answer_progress_requests(&mut self) {
        if self.large_delivery.is_some() {
            return;
        }
        for (stream, revision) in std::mem::take(&mut self.progress_requests) {
            if revision > self.synced_revision {
                self.progress_requests.insert(stream, revision);
            } else if let Some(at) = self.streams.resolve(stream) {
                self.send_progress_if_synced(at);
            }
        }
    }

    /// Queues the progress response that the client has requested for a whole stream, if the stream has room and watchers, and
    /// all of them are synced and have reached their start revision.
    ///
    /// Source: etcd v3.7.1 `server/storage/mvcc/watchable_store.go` `progressIfSync`.
    fn send_progress_if_synced(&mut self, at: StreamIndex) {
        let revision = self.synced_revision;
        let stream = self.streams.at_mut(at);
        let all_synced = stream.slow_count == 0
            && stream.compacted == 0
            && stream.remove_reached_starts(revision);
        if !stream.watchers.is_empty() && all_synced && self.streams.has_room(at) {
            let watch_id = WatchResponse::NO_WATCH_ID;
            self.streams.push(
                at,
                WatchResponse {
                    watch_id,
                    revision,
                    ..WatchResponse::default()
                },
            );
        }
    }
}
