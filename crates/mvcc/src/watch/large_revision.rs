//! Catch-up with large revisions, in steps. A hub that defers events never reads one as a whole if it is too large for the memory.
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::batch_encoder::{IndexedEncoder, defer};
use super::deferred::revision_after;
use super::encode::EventBatch;
use super::history::History;
use super::hub::WatchHub;
use super::indexed_events::IndexedEvents;
use super::interval_tree::Ranges as _;
use super::span_search::SpanSearch;
use super::watcher::{State, Watcher};
use crate::{Error, EventRecord, Revision, RevisionEvents};

/// Most encoders that are kept: one for a revision from the log, and one for a revision from the backend.
const ENCODERS_MAX: usize = 2;

/// Most watchers that each search a large revision for their events. For more, the hub searches it once.
const SEARCHING_WATCHERS_MAX: usize = 4;

/// Result of a read of the backend.
pub(super) enum HistoryRead {
    /// Whole revisions.
    Revisions(Vec<Arc<RevisionEvents>>),
    /// The first revision, which is this one, is too large.
    Large { main: i64 },
}

/// Work on large revisions that continues in the next step.
#[derive(Debug, Default)]
pub(super) struct LargeRevisions {
    /// Encoders of revisions in memory, with their main revision, the newest encoder first.
    encoders: VecDeque<(i64, IndexedEncoder)>,
    search: Option<Box<WatchersSearch>>,
}

/// Search of a revision in the backend for unsynced watchers.
#[derive(Debug)]
struct WatchersSearch {
    /// First revision that one of the watchers needs. No events lie between it and the large revision.
    from: i64,
    /// Numbers of the watchers. They may belong to other watchers by the end of the search.
    watchers: Vec<u32>,
    spans: SpanSearch,
}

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
            // The last revision may be incomplete. It is read again with the next events, unless nothing follows it.
            let rest = revision_after(&events[events.len() - 1])..start_of(to);
            if main + 1 < to || !self.source.events(rest, 1, 0)?.is_empty() {
                events.truncate(complete);
            }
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

    /// Sends a large revision in memory to the first unsynced watchers whose next revision is from `from` up to it. Returns the
    /// revision at which the next catch-up step begins.
    pub(super) fn catch_up_in_memory(
        &mut self,
        from: i64,
        revision: &Arc<RevisionEvents>,
    ) -> Result<i64, Error> {
        let (main, encoders) = (revision.main, &mut self.large_revisions.encoders);
        let kept = encoders.iter().position(|(kept, _)| *kept == main);
        let (_, mut encoder) = kept.and_then(|at| encoders.remove(at)).unwrap_or_else(|| {
            let events = IndexedEvents::new(vec![Arc::clone(revision)]);
            (main, IndexedEncoder::new(events, self.response_bytes_max))
        });
        let mut work = 0;
        while let Some(&(next, watcher)) = self.unsynced.range((from, 0)..(main + 1, 0)).next() {
            if work >= self.options.step_work_max() {
                self.large_revisions.encoders.push_front((main, encoder));
                self.large_revisions.encoders.truncate(ENCODERS_MAX);
                return Ok(from);
            }
            let Watcher { group, filter, .. } = self.watchers[watcher];
            let watched = (self.groups.range(group), filter);
            let encoded = encoder.encode(&self.source, watched, &mut work)?;
            let (events, _) = encoded.unwrap_or_default();
            self.send_revision(watcher, next, main, &events);
        }
        Ok(main + 1)
    }

    /// Queues the large revision `main` as deferred events for the unsynced watchers whose next revision is in
    /// `from..=main`, or begins a search for them if they are many. Returns the revision at which the next catch-up step begins.
    pub(super) fn catch_up_large(&mut self, from: i64, main: i64) -> i64 {
        let chosen = self.unsynced.range((from, 0)..(main + 1, 0));
        let chosen: Vec<(i64, u32)> = chosen.take(self.options.step_work_max()).copied().collect();
        if chosen.len() > SEARCHING_WATCHERS_MAX {
            let watchers: Vec<u32> = chosen.iter().map(|&(_, watcher)| watcher).collect();
            let range = |&watcher: &u32| self.groups.range(self.watchers[watcher].group);
            let spans = SpanSearch::new(main, watchers.iter().map(range), self.options.seed);
            self.large_revisions.search = Some(Box::new(WatchersSearch {
                from,
                watchers,
                spans,
            }));
            return main + 1;
        }
        for (next, watcher) in chosen {
            let Watcher { group, filter, .. } = self.watchers[watcher];
            let whole = start_of(main)..start_of(main + 1);
            let events = defer(&self.source, self.groups.range(group), filter, whole);
            self.send_revision(watcher, next, main, &events);
        }
        main + 1
    }

    /// Continues the search of a large revision, and at its end queues deferred events for its watchers. Returns false if
    /// there is no search.
    pub(super) fn step_search(&mut self) -> Result<bool, Error> {
        let Some(mut search) = self.large_revisions.search.take() else {
            return Ok(false);
        };
        let main = search.spans.next.main;
        let events = match self.read_events(search.spans.next..start_of(main + 1)) {
            Ok(events) => events,
            Err(error) => return self.cancel_at_damage(search.from, error).map(|()| true),
        };
        if search.from < self.source.compact_revision() {
            // The next step cancels the watchers whose history is compacted.
            return Ok(true);
        }
        if !events.is_empty() {
            search.spans.add(events);
            self.large_revisions.search = Some(search);
            return Ok(true);
        }
        for &watcher in &search.watchers {
            let Some(&Watcher {
                group,
                filter,
                state: State::Unsynced { next },
                ..
            }) = self.watchers.get(watcher)
            else {
                continue;
            };
            let range = self.groups.range(group);
            if (search.from..=main).contains(&next)
                && let Some(span) = search.spans.span(range, filter)
            {
                let events = span.map(|span| defer(&self.source, range, filter, span));
                self.send_revision(watcher, next, main, &events.unwrap_or_default());
            }
        }
        Ok(true)
    }

    /// Drops the work on large revisions that no unsynced watcher needs.
    pub(super) fn forget_large_revisions(&mut self) {
        let oldest = self.unsynced.first().map_or(i64::MAX, |&(next, _)| next);
        let LargeRevisions { encoders, search } = &mut self.large_revisions;
        encoders.retain(|(main, _)| *main >= oldest);
        search.take_if(|search| search.spans.next.main < oldest);
    }

    /// Queues the events that an unsynced watcher has in the revisions `next..=main`, and moves its cursor past them. If its
    /// stream is full, the watcher becomes a victim instead.
    fn send_revision(&mut self, watcher: u32, next: i64, main: i64, events: &EventBatch) {
        if self.send_or_make_victim(watcher, next, main, events) {
            self.leave_state(watcher);
            self.enter_state(watcher, main + 1);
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
pub(super) fn into_revisions(events: Vec<EventRecord>) -> Vec<Arc<RevisionEvents>> {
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
