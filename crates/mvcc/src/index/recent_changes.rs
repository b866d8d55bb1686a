//! Recently created and deleted keys, for counting the keys of a range at an earlier revision.

use std::ops::Range;

use crate::KeyRange;
use crate::record::KeyParts;

/// The newest creations and deletions of keys. With them, the number of keys at a recent revision follows from the current
/// number.
///
/// The changes are in two buffers. When the newer one is full, the older one is cleared and used next, so that no memory is
/// allocated.
#[derive(Debug)]
pub(super) struct RecentKeyChanges {
    arenas: [Arena; 2],
    active: usize,
    /// All changes with a main revision above this one are available.
    floor: i64,
    changes_max: usize,
}

#[derive(Debug, Default)]
struct Arena {
    changes: Vec<Change>,
    keys: Vec<u8>,
}

#[derive(Debug)]
struct Change {
    main: i64,
    key: Range<usize>,
    /// 1 if the key was created, -1 if it was deleted.
    delta: i64,
}

/// Most bytes of keys in a buffer. Longer keys fill it sooner.
const ARENA_BYTES_MAX: usize = 1 << 20;

impl RecentKeyChanges {
    pub(super) fn new(floor: i64, changes_max: usize) -> RecentKeyChanges {
        RecentKeyChanges {
            arenas: Default::default(),
            active: 0,
            floor,
            changes_max,
        }
    }

    /// Records that a key, given as prefix and suffix, was created at a main revision.
    pub(super) fn created(&mut self, main: i64, key: KeyParts<'_>) {
        self.push(main, key, 1);
    }

    /// Records that a key, given as prefix and suffix, was deleted at a main revision.
    pub(super) fn deleted(&mut self, main: i64, key: KeyParts<'_>) {
        self.push(main, key, -1);
    }

    /// Returns the number of keys in the range that were created after a main revision, minus the deleted ones. Returns `None` if
    /// these changes are no longer available.
    pub(super) fn net_created_after(&self, main: i64, range: &KeyRange) -> Option<i64> {
        if main < self.floor {
            return None;
        }
        let mut net_created = 0;
        for arena in self.arenas_newest_first() {
            for change in arena.changes.iter().rev() {
                if change.main <= main {
                    return Some(net_created);
                }
                if range.contains(&arena.keys[change.key.clone()]) {
                    net_created += change.delta;
                }
            }
        }
        Some(net_created)
    }

    /// Iterates over the available changes up to a main revision, the newest first. Each item is its main revision and key.
    pub(super) fn newest_up_to(&self, main: i64) -> impl Iterator<Item = (i64, &[u8])> {
        self.arenas_newest_first()
            .into_iter()
            .flat_map(move |arena| {
                let end = arena.changes.partition_point(|change| change.main <= main);
                let changes = arena.changes[..end].iter().rev();
                changes.map(|change| (change.main, &arena.keys[change.key.clone()]))
            })
    }

    /// Sets the oldest main revision for which `net_created_after` has a result.
    pub(super) fn set_floor(&mut self, floor: i64) {
        self.floor = floor;
    }

    fn arenas_newest_first(&self) -> [&Arena; 2] {
        [&self.arenas[self.active], &self.arenas[1 - self.active]]
    }

    /// Records a creation (`delta` is 1) or a deletion (-1). If the active buffer is full, the older changes in the
    /// other buffer are dropped to make room.
    fn push(&mut self, main: i64, key: KeyParts<'_>, delta: i64) {
        let (prefix, rest) = key;
        let active = &self.arenas[self.active];
        let is_full = active.changes.len() >= self.changes_max.div_ceil(2)
            || active.keys.len() >= ARENA_BYTES_MAX;
        if is_full {
            self.active = 1 - self.active;
            let reused = &mut self.arenas[self.active];
            if let Some(newest_dropped) = reused.changes.last() {
                self.floor = newest_dropped.main;
            }
            reused.changes.clear();
            reused.keys.clear();
            reused.keys.shrink_to(ARENA_BYTES_MAX);
        }
        let arena = &mut self.arenas[self.active];
        let start = arena.keys.len();
        arena.keys.extend_from_slice(prefix);
        arena.keys.extend_from_slice(rest);
        arena.changes.push(Change {
            main,
            key: start..arena.keys.len(),
            delta,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_of_created_keys_is_exact_or_unknown() {
        let all = KeyRange::all();
        let mut recent = RecentKeyChanges::new(1, 8);
        assert_eq!(recent.net_created_after(0, &all), None);
        for main in 2..40 {
            if main % 3 == 0 {
                recent.deleted(main, (b"", b"b"));
            } else {
                recent.created(main, (b"a", b"x"));
            }
            let mut known = 0;
            for since in 0..=main {
                let of_a = (since + 1..=main)
                    .filter(|main| *main >= 2 && main % 3 != 0)
                    .count();
                let of_b = (since + 1..=main)
                    .filter(|main| *main >= 2 && main % 3 == 0)
                    .count();
                let births = i64::try_from(of_a).unwrap() - i64::try_from(of_b).unwrap();
                if let Some(found) = recent.net_created_after(since, &all) {
                    assert_eq!(found, births, "since {since} at {main}");
                    known += 1;
                    let of_a_found =
                        recent.net_created_after(since, &KeyRange::single("ax".into()));
                    assert_eq!(of_a_found, i64::try_from(of_a).ok());
                }
            }
            assert!(known >= 5 || main < 6, "known {known} at {main}");
        }
    }
}
