//! Union of key ranges, as disjoint intervals.

use std::collections::BTreeMap;

use crate::KeyRange;

/// A set of keys, stored as intervals. Overlapping and adjacent intervals are joined.
#[derive(Clone, Debug, Default)]
pub(crate) struct IntervalSet {
    /// Start to exclusive end; `None` is open-ended. **Invariant:** the intervals are not empty, do not overlap and are not
    /// adjacent.
    intervals: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

impl IntervalSet {
    /// Adds the keys of a range.
    pub(crate) fn insert(&mut self, range: &KeyRange) {
        if range.is_empty() {
            return;
        }
        let end = match range.end() {
            std::ops::Bound::Included(last) => Some([last, &[0]].concat()),
            std::ops::Bound::Excluded(end) => Some(end.to_vec()),
            std::ops::Bound::Unbounded => None,
        };
        self.insert_interval(range.start().to_vec(), end);
    }

    /// Returns true if the key is in one of the intervals.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        // Only the last interval that starts at or before the key can contain it.
        let up_to_key = (std::ops::Bound::Unbounded, std::ops::Bound::Included(key));
        let Some((_, end)) = self.intervals.range::<[u8], _>(up_to_key).next_back() else {
            return false;
        };
        end.as_ref().is_none_or(|end| key < &end[..])
    }

    /// Adds all keys of another set.
    pub(crate) fn merge(&mut self, mut other: IntervalSet) {
        // Inserting the smaller set into the larger one is less work.
        if self.intervals.len() < other.intervals.len() {
            std::mem::swap(self, &mut other);
        }
        for (start, end) in other.intervals {
            self.insert_interval(start, end);
        }
    }

    /// Adds an interval, and joins it with all intervals that overlap it or are adjacent to it.
    fn insert_interval(&mut self, mut start: Vec<u8>, mut end: Option<Vec<u8>>) {
        while let Some((other_start, other_end)) = self.last_starting_by(&end) {
            let ends_before_start = other_end
                .as_ref()
                .is_some_and(|other_end| *other_end < start);
            if ends_before_start {
                break;
            }
            self.intervals.remove(&other_start);
            start = start.min(other_start);
            end = match (end, other_end) {
                (Some(end), Some(other_end)) => Some(end.max(other_end)),
                _ => None,
            };
        }
        self.intervals.insert(start, end);
    }

    /// Returns start and end of the last interval that starts at or before `end`. An end of `None` is unbounded.
    fn last_starting_by(&self, end: &Option<Vec<u8>>) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        let found = match end {
            Some(end) => self.intervals.range::<Vec<u8>, _>(..=end).next_back(),
            None => self.intervals.last_key_value(),
        };
        found.map(|(start, end)| (start.clone(), end.clone()))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Bytes> {
        proptest::collection::vec(
            prop_oneof![Just(0_u8), Just(b'a'), Just(b'b'), Just(0xff)],
            0..4,
        )
        .prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn set_contains_exactly_keys_of_its_ranges(
            ranges in proptest::collection::vec((key(), key(), any::<bool>()), 0..12),
            probes in proptest::collection::vec(key(), 20),
        ) {
            let mut sets = [IntervalSet::default(), IntervalSet::default()];
            let mut all = Vec::new();
            for (start, end, second) in ranges {
                let range = KeyRange::from_wire(&start, &end);
                sets[usize::from(second)].insert(&range);
                all.push(range);
            }
            let [mut set, other] = sets;
            set.merge(other);
            for key in probes {
                prop_assert_eq!(set.contains(&key), all.iter().any(|range| range.contains(&key)), "{:?} in {:?}", key, all);
            }
            let ends: Vec<_> = set.intervals.iter().collect();
            for pair in ends.windows(2) {
                prop_assert!(pair[0].1.as_ref().is_some_and(|end| end < pair[1].0));
            }
        }
    }
}
