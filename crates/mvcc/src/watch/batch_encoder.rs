//! Encoding of chosen events for watchers, within a budget of bytes.

use std::collections::BTreeMap;
use std::ops::Range;

use super::deferred::{DeferredEvents, EncodeBudget, revision_after};
use super::encode::{BatchBuilder, EventBatch};
use super::history::{History, PrevKvCache};
use super::indexed_events::{IndexedEvents, Selection};
use super::packed_range::PackedRange;
use super::watcher_group::WatchFilter;
use crate::{Error, EventRecord, Revision};

/// Encodes sets of events from one list. Once its budget is spent, it defers them.
#[derive(Debug)]
pub(super) struct BatchEncoder {
    prev_kvs: PrevKvCache,
    budget: EncodeBudget,
}

/// Encodes the events of ranges from [`IndexedEvents`]. Each set of events is encoded only once, and a deferred set is not
/// even visited.
#[derive(Debug)]
pub(super) struct IndexedEncoder {
    pub(super) events: IndexedEvents,
    encoder: BatchEncoder,
    /// Batches with the main revision of their last event, by their events and whether they include previous key-values.
    batches: BTreeMap<(Selection, bool), (EventBatch, i64)>,
}

impl BatchEncoder {
    pub(super) fn new(response_bytes_max: Option<usize>) -> BatchEncoder {
        BatchEncoder {
            prev_kvs: PrevKvCache::default(),
            budget: EncodeBudget::new(response_bytes_max),
        }
    }

    /// Encodes the events at the positions in `wanted`, which must not be empty; `event_at` returns the event at a
    /// position. If they exceed the budget, returns a deferred batch instead. It only names their revisions, with the
    /// watcher's `range` and `filter`, and its events are read when the client has room for them.
    pub(super) fn encode<'a>(
        &mut self,
        source: &impl History,
        event_at: impl Fn(u32) -> &'a EventRecord,
        wanted: &[u32],
        range: &PackedRange,
        filter: WatchFilter,
    ) -> Result<EventBatch, Error> {
        let first = event_at(wanted[0]);
        let last = event_at(wanted[wanted.len() - 1]);
        let span = first.revision..revision_after(last);
        let bytes = wanted
            .iter()
            .map(|&at| BatchBuilder::event_bytes_max(event_at(at)))
            .sum();
        if self.budget.defers(source, bytes, span.start) {
            return Ok(defer(source, range, filter, span));
        }
        let mut builder = BatchBuilder::with_capacity(bytes);
        for &at in wanted {
            // `bytes` lacks the previous key-values, so the batch may still outgrow the budget.
            if self.budget.defers(source, builder.len_bytes(), span.start) {
                self.budget.spend(builder.len_bytes());
                return Ok(defer(source, range, filter, span));
            }
            // This adds the event to `builder`, with its previous key-value if the filter asks for it.
            self.prev_kvs
                .push(source, filter, at, event_at(at), &mut builder)?;
        }
        self.budget.spend(builder.len_bytes());
        Ok(builder.finish())
    }
}

impl IndexedEncoder {
    pub(super) fn new(events: IndexedEvents, response_bytes_max: Option<usize>) -> IndexedEncoder {
        IndexedEncoder {
            events,
            encoder: BatchEncoder::new(response_bytes_max),
            batches: BTreeMap::new(),
        }
    }

    /// Encodes or defers the events in a range that pass a filter. Returns them with the main revision of the last one, or
    /// `None` if there is none. Adds the number of events that it visits to `work`.
    pub(super) fn encode(
        &mut self,
        source: &impl History,
        range: &PackedRange,
        filter: WatchFilter,
        work: &mut usize,
    ) -> Result<Option<(EventBatch, i64)>, Error> {
        let events = &self.events;
        let selection = events.select(range, filter);
        *work += SELECTION_WORK;
        // Different ranges and filters may select the same events, and then share one batch.
        if let Some(batch) = self.batches.get(&(selection, filter.prev_kv)) {
            return Ok(Some(batch.clone()));
        }
        let Some(span) = events.span(selection, work) else {
            return Ok(None);
        };
        let revision = span.end.main;
        let bytes = events.bytes_max(selection);
        let batch = if self.encoder.budget.defers(source, bytes, span.start) {
            defer(source, range, filter, span)
        } else {
            *work += selection.len();
            let wanted = events.positions(selection);
            let event_at = |at| events.event(at);
            self.encoder
                .encode(source, event_at, &wanted, range, filter)?
        };
        self.batches
            .insert((selection, filter.prev_kv), (batch.clone(), revision));
        Ok(Some((batch, revision)))
    }
}

/// Number of events that are matched or encoded in the time that the search for the events of a range takes.
const SELECTION_WORK: usize = 8;

/// Returns a batch that only names the events in `revisions` that are in the range and pass the filter.
pub(super) fn defer(
    source: &impl History,
    range: &PackedRange,
    filter: WatchFilter,
    revisions: Range<Revision>,
) -> EventBatch {
    EventBatch::deferred(DeferredEvents {
        range: range.clone(),
        filter,
        revisions,
        _log_hold: source.event_log().hold(),
    })
}
