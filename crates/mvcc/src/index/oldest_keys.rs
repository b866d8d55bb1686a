//! The oldest keys of ranges, as the last walks have found them.

use std::collections::VecDeque;

use bytes::Bytes;

/// Most ranges that are remembered.
const RANGES_MAX: usize = 256;
/// Most bytes of a range's start, its end and its oldest key together.
const ENTRY_BYTES_MAX: usize = 4096;

/// Cache of the key with the lowest create revision in a range. Keys that are created later are younger, so a key stays the
/// oldest until it is deleted.
#[derive(Debug, Default)]
pub(crate) struct OldestKeys {
    /// The newest entry first, each with the `key` and `range_end` of its range.
    entries: VecDeque<([Box<[u8]>; 2], OldestKey)>,
}

/// The oldest key of a range.
#[derive(Clone, Debug)]
pub(crate) struct OldestKey {
    pub(crate) key: Bytes,
    pub(crate) create_revision: i64,
    /// Revision at which it was the oldest. **Invariant:** above `create_revision`, so that no key of the same age can follow.
    pub(crate) found_at: i64,
}

impl OldestKeys {
    /// Returns the key that was the oldest of a range at revision `at` or before.
    pub(crate) fn get(&self, range: [&[u8]; 2], at: i64) -> Option<OldestKey> {
        let (_, oldest) = &self.entries[self.position(range)?];
        (oldest.found_at <= at).then(|| oldest.clone())
    }

    /// Remembers the oldest key of a range, and forgets the range that was added first if there are too many. Ignores
    /// an entry that is too large, or whose key was created at `found_at`: that revision may still create more keys.
    pub(crate) fn insert(&mut self, range: [&[u8]; 2], oldest: OldestKey) {
        let [start, end] = range;
        let entry_bytes = start.len() + end.len() + oldest.key.len();
        let keeps_invariant = oldest.found_at > oldest.create_revision;
        if entry_bytes > ENTRY_BYTES_MAX || !keeps_invariant {
            return;
        }
        if let Some(at) = self.position(range) {
            self.entries.remove(at);
        }
        self.entries.push_front((range.map(Box::from), oldest));
        self.entries.truncate(RANGES_MAX);
    }

    fn position(&self, range: [&[u8]; 2]) -> Option<usize> {
        let mut ranges = self.entries.iter().map(|(known, _)| known);
        ranges.position(|[start, end]| [&**start, &**end] == range)
    }
}
