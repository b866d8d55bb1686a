//! Counts of keys at past revisions, as the last walks have found them.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::KeyRange;

/// Size at which the newer map is full, in bytes.
const MAP_BYTES_MAX: usize = 256 << 10;
/// Approximate memory of an entry without its keys, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// Cache of the numbers of keys in intervals at past revisions. Such a number never changes.
///
/// Each page of a listing has the count of all keys from its start to the end of the listing. With the count of an earlier page,
/// only the keys between the two starts must be visited.
///
/// The counts are in two maps. When the newer one is full, it replaces the older one.
#[derive(Debug, Default)]
pub(crate) struct PastCounts {
    newer: BTreeMap<Interval, usize>,
    older: BTreeMap<Interval, usize>,
    newer_bytes: usize,
}

/// An interval of keys at a main revision. The order of the fields sorts the pages of a listing by their start.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    main: i64,
    /// Exclusive; `None` if the interval is open-ended.
    end: Option<Bytes>,
    start: Bytes,
}

impl PastCounts {
    /// Finds the smallest known range at a main revision that has the end of `range` and contains it. Returns its count, and its
    /// part before `range`.
    pub(crate) fn enclosing(&self, range: &KeyRange, main: i64) -> Option<(usize, KeyRange)> {
        let wanted = Interval::new(range, main);
        // The closest earlier interval of either map encloses `wanted` if they differ only in their start.
        let in_newer = self.newer.range(..=&wanted).next_back();
        let in_older = self.older.range(..=&wanted).next_back();
        let (known, &count) = in_newer.max(in_older)?;
        if known.main != main || known.end != wanted.end {
            return None;
        }
        Some((count, KeyRange::between(known.start.clone(), wanted.start)))
    }

    /// Remembers the count of a range at a main revision. That revision must not get any more changes.
    pub(crate) fn insert(&mut self, range: &KeyRange, main: i64, count: usize) {
        if self.newer_bytes >= MAP_BYTES_MAX {
            self.older = std::mem::take(&mut self.newer);
            self.newer_bytes = 0;
        }
        let interval = Interval::new(range, main);
        let end_bytes = interval.end.as_ref().map_or(0, Bytes::len);
        self.newer_bytes += ENTRY_OVERHEAD_BYTES + interval.start.len() + end_bytes;
        self.newer.insert(interval, count);
    }
}

impl Interval {
    /// Copies the keys of a range, which may share their memory with a whole request.
    fn new(range: &KeyRange, main: i64) -> Interval {
        Interval {
            main,
            end: match range.end() {
                Bound::Included(last) => Some([last, &[0]].concat().into()),
                Bound::Excluded(end) => Some(Bytes::copy_from_slice(end)),
                Bound::Unbounded => None,
            },
            start: Bytes::copy_from_slice(range.start()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_counts_are_kept() {
        let mut counts = PastCounts::default();
        for main in 0..10_000 {
            counts.insert(&KeyRange::all(), main, 7);
        }
        let is_known = |main: &i64| counts.enclosing(&KeyRange::all(), *main).is_some();
        let known: Vec<i64> = (0..10_000).filter(is_known).collect();
        let least = MAP_BYTES_MAX / ENTRY_OVERHEAD_BYTES;
        assert!((least..=2 * least).contains(&known.len()));
        assert_eq!(known.last(), Some(&9_999));
    }
}
