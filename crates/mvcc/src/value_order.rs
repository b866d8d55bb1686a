//! Sorts keys by their values, with only two values in memory at a time.
//!
//! Each round compares a group of values with one of them, the pivot, and sorts the group by the place and the bytes at which
//! they differ from it. Values that are equal in these form a group for the next round. Most values are read only once.
use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use quorate_backend::Revision;

use crate::record::Record;
use crate::view::{ReadError, View};

/// Number of bytes that a round compares, from the first one that differs from the pivot.
const COMPARED_BYTES: usize = 15;

/// Place of a value relative to a pivot. Values with different places are ordered like their places.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// 0 for the pivot, negative below it and positive above it. A longer common prefix is closer to 0.
    distance: i64,
    /// The bytes after the common prefix, padded with zeros, and their number.
    next: ([u8; COMPARED_BYTES], u8),
}

impl Place {
    /// Returns the sort key of a value, from the offset and the bytes at which it first differs from the pivot.
    fn of(value: &[u8], pivot: &[u8]) -> Place {
        let side = value.cmp(pivot);
        if side == Ordering::Equal {
            return Place::default();
        }
        let common = value.iter().zip(pivot).take_while(|(a, b)| a == b).count();
        let mut next = ([0; COMPARED_BYTES], 0);
        for (slot, byte) in next.0.iter_mut().zip(&value[common..]) {
            *slot = *byte;
            next.1 += 1;
        }
        Place {
            distance: side as i64 * (i64::MAX - crate::range::to_i64(common)),
            next,
        }
    }

    /// Returns true if this sort key covers the value to its end, so that all values with the same one are equal.
    fn is_exact(&self) -> bool {
        usize::from(self.next.1) < COMPARED_BYTES
    }
}

/// Sorts revisions, each with the length of its record, by the values of their records. Those with equal values keep their order.
pub(crate) fn sort_by_value(
    view: &View<'_>,
    revisions: Vec<(Revision, u32)>,
    is_descending: bool,
) -> Result<impl Iterator<Item = (Revision, u32)>, ReadError> {
    let value = |(revision, _)| -> Result<Bytes, ReadError> {
        let record = view.record_to_compare(revision)?;
        Ok(record.slice(Record::parse_stored(&record, revision)?.value))
    };
    let numbered = revisions.into_iter().enumerate();
    let mut keys: Vec<_> = numbered
        .map(|(number, revision)| (Place::default(), number, revision))
        .collect();
    let mut groups: Vec<Range<usize>> = Vec::from_iter((keys.len() > 1).then_some(0..keys.len()));
    while let Some(group) = groups.pop() {
        let mut start = group.start;
        let group = &mut keys[group];
        let pivot = value(group[group.len() / 2].2)?;
        // In the order of the file, each page is read once, however small the caches are.
        group.sort_unstable_by_key(|(_, _, revision)| *revision);
        for (place, _, revision) in &mut *group {
            *place = Place::of(&value(*revision)?, &pivot);
        }
        group.sort_unstable_by(|a, b| {
            let (first, second) = if is_descending { (b, a) } else { (a, b) };
            first.0.cmp(&second.0).then(a.1.cmp(&b.1))
        });
        for equal in group.chunk_by(|a, b| a.0 == b.0) {
            if equal.len() > 1 && !equal[0].0.is_exact() {
                groups.push(start..start + equal.len());
            }
            start += equal.len();
        }
    }
    Ok(keys.into_iter().map(|(_, _, revision)| revision))
}
