//! History of a hub that defers events. A revision that is too large for the memory is never read as a whole.
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::deferred::{DeferredEvents, revision_after};
use super::encode::EventBatch;
use super::history::History;
use super::hub::WatchHub;
use super::interval_tree::Ranges as _;
use super::watcher::Watcher;
use crate::{Error, EventKind, EventRecord, Revision, RevisionEvents};

/// Most watchers that each search a large revision for their events. For more, the hub searches it once.
const SEARCHING_WATCHERS_MAX: usize = 4;

/// Result of a read of the backend.
pub(super) enum HistoryRead {
    /// Whole revisions.
    Revisions(Vec<Arc<RevisionEvents>>),
    /// The first revision, which is this one, is too large.
    Large { main: i64 },
}

/// Sub revisions from the first to the last event that a group watches, by the group and whether the events are puts.
type GroupSpans = BTreeMap<(u32, bool), Range<i64>>;

impl<H: History> WatchHub<H> {
    /// Reads a limited number of whole revisions from `from` to `to`, without `to`, from the backend. Returns `Large`
    /// instead if the hub defers events and the first revision exceeds its limit.
    pub(super) fn read_history(&self, from: i64, to: i64) -> Result<HistoryRead, Error> {
        let Some(bytes_max) = self.response_bytes_max else {
            let (rows_max, bytes_max) = (self.options.stretch_rows, self.options.stretch_bytes);
            let revisions = self.source.history(from, to, rows_max, bytes_max)?;
            return Ok(HistoryRead::Revisions(revisions));
        };
        let mut events = self.read_events(start_of(from)..start_of(to))?;
        let main = events.last().map_or(to, |last| last.revision.main);
        let complete = events.partition_point(|event| event.revision.main < main);
        if complete > 0 {
            events.truncate(complete);
        } else {
            let mut bytes = 0;
            while let Some(last) = events.last() {
                let more = self.read_events(revision_after(last)..start_of(main + 1))?;
                if more.is_empty() {
                    break;
                }
                let memory = |event: &EventRecord| size_of_val(event) + event.record.len();
                bytes += more.iter().map(memory).sum::<usize>();
                if bytes > bytes_max {
                    return Ok(HistoryRead::Large { main });
                }
                events.extend(more);
            }
        }
        Ok(HistoryRead::Revisions(into_revisions(events)))
    }

    /// Queues the large revision `main` as deferred events for the unsynced watchers whose next revision is in
    /// `from..=main`. Returns the revision at which the next catch-up step begins.
    pub(super) fn catch_up_large(&mut self, from: i64, main: i64) -> Result<i64, Error> {
        let chosen = self.unsynced.range((from, 0)..(main + 1, 0));
        let chosen: Vec<(i64, u32)> = chosen.copied().collect();
        let spans = (chosen.len() > SEARCHING_WATCHERS_MAX).then(|| self.find_spans(main));
        let spans = spans.transpose()?;
        if from < self.source.compact_revision() {
            // The next step cancels the watchers whose history is compacted.
            return Ok(from);
        }
        for (next, watcher) in chosen {
            let Watcher { group, filter, .. } = self.watchers[watcher];
            let revisions = match &spans {
                None => Some(start_of(main)..start_of(main + 1)),
                Some(spans) => [EventKind::Put, EventKind::Delete]
                    .into_iter()
                    .filter(|&kind| filter.wants(kind))
                    .filter_map(|kind| spans.get(&(group, kind == EventKind::Put)).cloned())
                    .reduce(|a, b| a.start.min(b.start)..a.end.max(b.end))
                    .map(|subs| {
                        Revision {
                            main,
                            sub: subs.start,
                        }..Revision {
                            main,
                            sub: subs.end,
                        }
                    }),
            };
            let events = revisions.map_or_else(EventBatch::default, |revisions| {
                let range = self.groups.range(group).clone();
                EventBatch::deferred(DeferredEvents {
                    range,
                    filter,
                    revisions,
                })
            });
            if self.send_or_make_victim(watcher, next, &events) {
                self.leave_state(watcher);
                self.enter_state(watcher, main + 1);
            }
        }
        Ok(main + 1)
    }

    /// Returns, for each group of watchers, the ranges of sub revisions of `main` that contain its puts and deletions.
    fn find_spans(&self, main: i64) -> Result<GroupSpans, Error> {
        let mut spans = GroupSpans::new();
        let mut next = start_of(main);
        loop {
            let events = self.read_events(next..start_of(main + 1))?;
            for event in &events {
                let (sub, is_put) = (event.revision.sub, event.kind == EventKind::Put);
                self.groups.for_each_containing(&event.key, |group| {
                    spans.entry((group, is_put)).or_insert(sub..sub).end = sub + 1;
                });
            }
            match events.last() {
                Some(last) => next = revision_after(last),
                None => return Ok(spans),
            }
        }
    }

    /// Reads the first events in a range of revisions from the backend, up to about `stretch_rows` and `stretch_bytes`.
    fn read_events(&self, revisions: Range<Revision>) -> Result<Vec<EventRecord>, Error> {
        let (rows_max, bytes_max) = (self.options.stretch_rows, self.options.stretch_bytes);
        self.source.events(revisions, rows_max, bytes_max)
    }
}

fn start_of(main: i64) -> Revision {
    Revision { main, sub: 0 }
}

/// Groups ordered events by their main revision.
fn into_revisions(events: Vec<EventRecord>) -> Vec<Arc<RevisionEvents>> {
    let mut revisions: Vec<RevisionEvents> = Vec::new();
    for event in events {
        let main = event.revision.main;
        match revisions.last_mut().filter(|last| last.main == main) {
            Some(last) => last.events.push(event),
            None => revisions.push(RevisionEvents {
                main,
                events: vec![event],
            }),
        }
    }
    revisions.into_iter().map(Arc::new).collect()
}
