//! Merged key ranges of permissions, and the check that they cover a requested range.

use quorate_proto::authpb::Permission;

use crate::KeyRange;
use crate::key_range::{RangeBound, range_bound};

/// The ranges of a list of permissions. Ranges that overlap or touch are merged.
///
/// **Shape**: ascending, with a gap between any two ranges.
#[derive(Debug, Default)]
pub(crate) struct KeyRangeSet {
    ranges: Vec<MergedRange>,
    /// True if one of the permissions has an invalid range, which contains no key. Grants reject such ranges.
    has_invalid: bool,
}

#[derive(Debug)]
struct MergedRange {
    start: Box<[u8]>,
    /// Exclusive. Empty if the range has no end.
    end: Box<[u8]>,
}

impl KeyRangeSet {
    /// Merges the ranges of the permissions. Invalid ranges contain no key, so they are left out and only set
    /// `has_invalid`.
    pub(crate) fn new<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Self {
        let mut ranges: Vec<KeyRange<'_>> = permissions
            .map(|permission| KeyRange::new(&permission.key, &permission.range_end))
            .collect();
        #[cfg(test)]
        JOINED.set(JOINED.get() + ranges.len());
        let has_invalid = !ranges.iter().all(|range| range.is_grantable());
        ranges.retain(|range| range.is_grantable());
        ranges.sort_unstable_by_key(|range| range.key);
        let mut merged: Vec<MergedRange> = Vec::new();
        for range in ranges {
            let end = range.end();
            match merged.last_mut() {
                // The range overlaps or touches the last one, and may extend it.
                Some(last) if range_bound(range.key) <= range_bound(&last.end) => {
                    if range_bound(&end) > range_bound(&last.end) {
                        last.end = end.into();
                    }
                }
                _ => merged.push(MergedRange {
                    start: range.key.into(),
                    end: end.into(),
                }),
            }
        }
        Self {
            ranges: merged,
            has_invalid,
        }
    }

    /// Returns the end of the range that contains `from`, or `None` if no range does.
    fn covered_until(&self, from: RangeBound<'_>) -> Option<RangeBound<'_>> {
        let next = self
            .ranges
            .partition_point(|range| range_bound(&range.start) <= from);
        let last_started = self.ranges[..next].last()?;
        let end = range_bound(&last_started.end);
        (end > from).then_some(end)
    }
}

#[cfg(test)]
thread_local! {
    /// Number of permissions that were merged on this thread, as a measure of work.
    pub(crate) static JOINED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Returns whether the union of several sets covers a range. A single key always gets a result. Any other range gets `None` if
/// it is empty or a set has an invalid range, since etcd's result then depends on the shape of its tree: see
/// [`RangeTree`](crate::range_tree::RangeTree).
pub(crate) fn union_covers(sets: &[&KeyRangeSet], range: KeyRange<'_>) -> Option<bool> {
    let covered_until = |from| sets.iter().filter_map(|set| set.covered_until(from)).max();
    let mut reached = range_bound(range.key);
    if range.range_end.is_empty() {
        return Some(covered_until(reached).is_some());
    }
    let end = range.end();
    let end = range_bound(&end);
    if reached >= end || sets.iter().any(|set| set.has_invalid) {
        return None;
    }
    // Each step moves `reached` to the furthest end of a range that contains it, until there is a gap.
    while reached < end {
        let Some(next) = covered_until(reached) else {
            return Some(false);
        };
        reached = next;
    }
    Some(true)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::range_tree::RangeTree;

    fn permission((key, range_end): &(Vec<u8>, Vec<u8>)) -> Permission {
        Permission {
            perm_type: 0,
            key: key.clone().into(),
            range_end: range_end.clone().into(),
        }
    }

    /// Distributes the permissions over a number of sets, and calls [`union_covers`] with them.
    fn union_covers_range(
        permissions: &[Permission],
        sets: usize,
        span: KeyRange<'_>,
    ) -> Option<bool> {
        let sets = (0..sets).map(|n| KeyRangeSet::new(permissions.iter().skip(n).step_by(sets)));
        let sets: Vec<KeyRangeSet> = sets.collect();
        union_covers(&sets.iter().collect::<Vec<_>>(), span)
    }

    #[test]
    fn union_covers_ranges_that_no_single_set_covers() {
        let spans = [("a", "c"), ("c", "e"), ("b", "d"), ("x", ""), ("x\0", "\0")];
        let permissions = spans.map(|(key, end)| permission(&(key.into(), end.into())));
        for sets in 1..4 {
            let covers = |key: &str, end: &str| {
                union_covers_range(
                    &permissions,
                    sets,
                    KeyRange::new(key.as_bytes(), end.as_bytes()),
                )
            };
            for (key, end) in [("a", "e"), ("b", ""), ("x", "\0"), ("x", ""), ("x", "x\0")] {
                assert_eq!(covers(key, end), Some(true), "{key} {end}");
            }
            for (key, end) in [("a", "f"), ("e", ""), ("a", "\0"), ("w", "z"), ("", "")] {
                assert_eq!(covers(key, end), Some(false), "{key} {end}");
            }
            assert_eq!(covers("c", "a"), None);
        }
    }

    /// Short keys that are close to each other, and the empty key.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(vec![0, b'a', b'b', 0xff]), 0..3)
    }

    proptest! {
        #[test]
        fn union_covers_same_ranges_as_range_tree(
            spans in prop::collection::vec((key(), key()), 0..10),
            sets in 1..4_usize,
            asked in (key(), key()),
        ) {
            let permissions: Vec<Permission> = spans.iter().map(permission).collect();
            let asked = KeyRange::new(&asked.0, &asked.1);
            if let Some(held) = union_covers_range(&permissions, sets, asked) {
                let spans = permissions.iter().map(|p| KeyRange::new(&p.key, &p.range_end));
                prop_assert_eq!(held, RangeTree::new(spans).covers(asked), "{:?}", asked);
            }
        }
    }
}
