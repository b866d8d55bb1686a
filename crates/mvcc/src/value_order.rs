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
        let after_common = &value[common..];
        let next_len = after_common.len().min(COMPARED_BYTES);
        let mut next_bytes = [0; COMPARED_BYTES];
        next_bytes[..next_len].copy_from_slice(&after_common[..next_len]);
        // `Less` is -1 and `Greater` is 1.
        let sign = side as i64;
        Place {
            distance: sign * (i64::MAX - crate::range::to_i64(common)),
            next: (
                next_bytes,
                u8::try_from(next_len).expect("it is at most `COMPARED_BYTES`"),
            ),
        }
    }

    /// Returns true if this sort key covers the value to its end, so that all values with the same one are equal.
    fn is_exact(&self) -> bool {
        let (_, next_len) = self.next;
        usize::from(next_len) < COMPARED_BYTES
    }
}

/// A key during the sort.
struct SortKey {
    /// Place of its value in the last round that compared it.
    place: Place,
    /// Position in the input, which orders equal values.
    number: usize,
    revision: Revision,
    record_bytes: u32,
}

/// Sorts revisions, each with the length of its record, by the values of their records. Those with equal values keep
/// their order. The comment at the top of this file describes the rounds.
pub(crate) fn sort_by_value(
    view: &View<'_>,
    revisions: Vec<(Revision, u32)>,
    is_descending: bool,
) -> Result<impl Iterator<Item = (Revision, u32)>, ReadError> {
    let read_value = |revision| -> Result<Bytes, ReadError> {
        let record = view.record_to_compare(revision)?;
        Ok(record.slice(Record::parse_stored(&record, revision)?.value))
    };
    let numbered = revisions.into_iter().enumerate();
    let mut keys: Vec<_> = numbered
        .map(|(number, (revision, record_bytes))| SortKey {
            place: Place::default(),
            number,
            revision,
            record_bytes,
        })
        .collect();
    // Positions of the keys whose order among each other is not known yet.
    let mut groups: Vec<Range<usize>> = Vec::new();
    if keys.len() > 1 {
        groups.push(0..keys.len());
    }
    while let Some(positions) = groups.pop() {
        let mut start = positions.start;
        let group = &mut keys[positions];
        let pivot = read_value(group[group.len() / 2].revision)?;
        // The values are read in revision order, which is that of the file, so each page is read only once.
        group.sort_unstable_by_key(|key| key.revision);
        for key in &mut *group {
            key.place = Place::of(&read_value(key.revision)?, &pivot);
        }
        group.sort_unstable_by(|a, b| {
            let (first, second) = if is_descending { (b, a) } else { (a, b) };
            first.place.cmp(&second.place).then(a.number.cmp(&b.number))
        });
        for tied in group.chunk_by(|a, b| a.place == b.place) {
            if tied.len() > 1 && !tied[0].place.is_exact() {
                groups.push(start..start + tied.len());
            }
            start += tied.len();
        }
    }
    Ok(keys.into_iter().map(|key| (key.revision, key.record_bytes)))
}
