//! The applied entries before the log in memory that followers can still get from the WAL. Only their terms and sizes are in memory.
use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::Entry;

use super::{EntryId, stored_bytes};

/// Size from which a span takes no further entry. It is the precision of [`Retained::bytes_after`].
const SPAN_BYTES: u64 = 1 << 20;

/// The entries that are only in the WAL.
#[derive(Debug)]
pub(crate) struct Retained {
    /// Id of the entry before the first one.
    base: EntryId,
    /// **Invariant:** each begins after the one before it, and the first after `base`.
    spans: VecDeque<Span>,
    /// Size of all entries that were ever pushed.
    total_bytes: u64,
    /// The entries that were last read for each follower.
    batches: BTreeMap<u64, Vec<Entry>>,
}

/// Consecutive entries of one term.
#[derive(Debug)]
struct Span {
    last: EntryId,
    /// Value of `total_bytes` before the first entry.
    bytes_before: u64,
}

impl Retained {
    pub(super) fn new(base: EntryId) -> Self {
        Self {
            base,
            spans: VecDeque::new(),
            total_bytes: 0,
            batches: BTreeMap::new(),
        }
    }

    /// Returns the id of the entry before the first one.
    pub(crate) fn base(&self) -> EntryId {
        self.base
    }

    fn last(&self) -> EntryId {
        self.spans.back().map_or(self.base, |span| span.last)
    }

    /// Returns true if it has the entry at this index.
    pub(crate) fn contains(&self, index: u64) -> bool {
        self.base.index < index && index <= self.last().index
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Adds the next entry, which leaves the memory.
    pub(super) fn push(&mut self, entry: &Entry) {
        let last = EntryId::of(entry);
        let bytes_before = self.total_bytes;
        self.total_bytes += stored_bytes(entry);
        match self.spans.back_mut() {
            Some(span)
                if span.last.term == last.term && bytes_before - span.bytes_before < SPAN_BYTES =>
            {
                span.last = last;
            }
            _ => self.spans.push_back(Span { last, bytes_before }),
        }
    }

    /// Gives up the entries up to and including `index`.
    pub(crate) fn drop_until(&mut self, index: u64) {
        while let Some(span) = self.spans.pop_front_if(|span| span.last.index <= index) {
            self.base = span.last;
        }
        if let Some(span) = self.spans.front()
            && index > self.base.index
        {
            self.base = EntryId { index, ..span.last };
        }
    }

    fn span_of(&self, index: u64) -> Option<&Span> {
        let before = self.spans.partition_point(|span| span.last.index < index);
        self.spans.get(before)
    }

    /// Returns the term of one of the entries, or of the one before them.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        let span = self.span_of(index).filter(|_| self.contains(index))?;
        Some(span.last.term)
    }

    /// Returns the size of the entries after an index, or up to a span more.
    pub(super) fn bytes_after(&self, index: u64) -> u64 {
        let span = self.span_of(index.saturating_add(1));
        span.map_or(0, |span| self.total_bytes - span.bytes_before)
    }

    /// Stores consecutive entries that were read for a follower, in place of its earlier ones.
    pub(crate) fn set_batch(&mut self, follower: u64, entries: Vec<Entry>) {
        self.batches.insert(follower, entries);
    }

    /// Drops the batch of each follower that has no use for it. `next_index` returns the entry that a follower gets next.
    pub(crate) fn drop_batches(&mut self, next_index: impl Fn(u64) -> Option<u64>) {
        self.batches.retain(|follower, entries| {
            next_index(*follower).is_some_and(|index| tail_from(entries, index).is_some())
        });
    }

    pub(crate) fn batch_count(&self) -> usize {
        self.batches.len()
    }

    /// Returns the entries from `index` on that have been read, if there are any.
    pub(crate) fn batch_from(&self, index: u64) -> Option<&[Entry]> {
        let mut batches = self.batches.values();
        batches.find_map(|entries| tail_from(entries, index))
    }
}

/// Returns those of the consecutive `entries` that begin with the one at `index`, if that is among them.
fn tail_from(entries: &[Entry], index: u64) -> Option<&[Entry]> {
    let offset = index.checked_sub(entries.first()?.index)?;
    let tail = entries.get(usize::try_from(offset).ok()?..)?;
    (!tail.is_empty()).then_some(tail)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the entries from 11 on, with these terms. Each fills half a span.
    fn retained(terms: &[u64]) -> Retained {
        let mut retained = Retained::new(EntryId { index: 10, term: 1 });
        for (index, &term) in (11..).zip(terms) {
            retained.push(&Entry {
                index,
                term,
                data: vec![0; usize::try_from(SPAN_BYTES / 2).unwrap()].into(),
                ..Entry::default()
            });
        }
        retained
    }

    #[test]
    fn terms_stay_known_down_to_the_entry_before_the_first() {
        let mut retained = retained(&[1, 2, 2, 2, 4]);
        let terms =
            |retained: &Retained| Vec::from_iter((9..=16).map(|i| retained.term(i).unwrap_or(0)));
        assert_eq!(terms(&retained), [0, 1, 1, 2, 2, 2, 4, 0]);
        retained.drop_until(12);
        assert_eq!(terms(&retained), [0, 0, 0, 2, 2, 2, 4, 0]);
        assert!(!retained.contains(12) && retained.contains(13));
        retained.drop_until(u64::MAX);
        assert_eq!(terms(&retained), [0, 0, 0, 0, 0, 0, 4, 0]);
        assert!(retained.is_empty());
    }

    #[test]
    fn size_is_counted_in_whole_spans() {
        let retained = retained(&[1, 1, 1, 1]);
        let spans = (10..=14).map(|index| retained.bytes_after(index) / SPAN_BYTES);
        assert_eq!(Vec::from_iter(spans), [2, 2, 1, 1, 0]);
    }
}
