//! Operations of the key index: lookups, writes, walks over ranges, compaction and restore.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_backend::Revision;

use super::oldest_keys::OldestKeys;
use super::packed_keys::KeyParts;
use super::past_counts::PastCounts;
use super::recent_changes::RecentKeyChanges;
use super::tree::{Bounds, Tree, Upsert};
use super::versions::Versions;
use crate::KeyRange;
use crate::record::{KeyVersion, join_key};

/// In-memory index from keys to their revisions.
///
/// It may have revisions above the published one. Readers pass their revision and never see newer ones.
#[derive(Debug)]
pub(crate) struct KeyIndex {
    tree: Tree,
    recent_changes: RecentKeyChanges,
    /// Newest main revision in the index.
    newest_main: i64,
    pub(crate) oldest_keys: Mutex<OldestKeys>,
    pub(crate) past_counts: Mutex<PastCounts>,
}

/// A key that a deletion removed, and its last version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Removed<'a> {
    pub(crate) key: KeyParts<'a>,
    pub(crate) version: KeyVersion,
    pub(crate) tombstone: Revision,
}

/// Index data of a row of the revision table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RestoredRow {
    /// A put, and the size of its record.
    Put(KeyVersion, usize),
    Tombstone(Revision),
}

impl RestoredRow {
    pub(crate) fn revision(&self) -> Revision {
        match self {
            RestoredRow::Put(version, _) => version.revision,
            RestoredRow::Tombstone(revision) => *revision,
        }
    }
}

/// Progress of a walk over a range after one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WalkProgress {
    /// The whole range was visited, or the visitor stopped the walk.
    Done,
    /// The limit was reached. Continue after this key.
    After(Vec<u8>),
}

impl KeyIndex {
    /// Creates an empty index for a store at a revision. `recent_births_max` limits the recent key changes that are kept for
    /// counting.
    pub(crate) fn new(current: i64, recent_births_max: usize) -> KeyIndex {
        KeyIndex {
            tree: Tree::new(),
            recent_changes: RecentKeyChanges::new(current, recent_births_max),
            newest_main: current,
            oldest_keys: Mutex::default(),
            past_counts: Mutex::default(),
        }
    }

    /// Joins restored indexes of consecutive ranges of keys. `separators` has the start of each range but the first.
    pub(crate) fn join(
        parts: Vec<KeyIndex>,
        separators: &[Vec<u8>],
        recent_births_max: usize,
    ) -> KeyIndex {
        let newest_main = parts.iter().map(|part| part.newest_main).max();
        let trees = parts.into_iter().map(|part| part.tree).collect();
        KeyIndex {
            tree: Tree::join(trees, separators),
            newest_main: newest_main.unwrap_or_default(),
            ..KeyIndex::new(0, recent_births_max)
        }
    }

    /// Returns the version of a key at a main revision, or `None` if the key does not exist then.
    pub(crate) fn get(&self, key: &[u8], main: i64) -> Option<KeyVersion> {
        self.tree.find(key)?.at(main)
    }

    /// Returns all revisions of a key, also of a deleted one.
    pub(crate) fn versions(&self, key: &[u8]) -> Option<&Versions> {
        self.tree.find(key)
    }

    /// Adds a put. Returns the new version of the key, and the revision that it replaces if the key existed.
    /// `record_len` returns the size of the version's record. A new key is also noted in `recent_changes`, for `count`.
    pub(crate) fn put(
        &mut self,
        key: &[u8],
        revision: Revision,
        record_len: impl Fn(&KeyVersion) -> usize,
    ) -> (KeyVersion, Option<Revision>) {
        self.check_follows(revision);
        self.newest_main = revision.main;
        let (version, previous) = self.tree.upsert(key, |slot| match slot {
            Upsert::Found(versions) => {
                let previous = versions.is_live().then(|| versions.newest());
                let version = versions.put(revision);
                versions.set_newest_bytes(record_len(&version));
                (version, previous)
            }
            Upsert::Absent(slot) => {
                let version = KeyVersion {
                    revision,
                    create_revision: revision.main,
                    version: 1,
                    record_bytes: 0,
                };
                slot.insert(Versions::with_put(version))
                    .set_newest_bytes(record_len(&version));
                (version, None)
            }
        });
        if previous.is_none() {
            self.recent_changes.created(revision.main, (key, &[]));
        }
        (version, previous)
    }

    /// Deletes up to `keys_max` live keys of a range, in key order. The first deletion gets the revision `first`, and each
    /// further one the next sub revision. Calls `removed` for each key. Returns `Done`, or the key after which to continue.
    ///
    /// Each deletion is also noted in `recent_changes`, for `count`. A key is passed in two parts that are to be
    /// concatenated, so a whole key is `(key, &[])`.
    pub(crate) fn delete(
        &mut self,
        range: &KeyRange,
        first: Revision,
        keys_max: usize,
        mut removed: impl FnMut(Removed<'_>),
    ) -> WalkProgress {
        self.check_follows(first);
        let Self {
            tree,
            recent_changes: recent,
            newest_main,
            ..
        } = self;
        if let Some(key) = range.as_single() {
            let deleted = tree.upsert(key, |slot| match slot {
                Upsert::Found(versions) => versions.tombstone(first),
                Upsert::Absent(_) => None,
            });
            if let Some(version) = deleted {
                recent.deleted(first.main, (key, &[]));
                *newest_main = first.main;
                removed(Removed {
                    key: (key, &[]),
                    version,
                    tombstone: first,
                });
            }
            return WalkProgress::Done;
        }
        let mut tombstone = first;
        let mut left = keys_max;
        with_bounds(range, |bounds| {
            let flow = tree.visit_live_mut(bounds, |key, versions| {
                let version = versions
                    .tombstone(tombstone)
                    .expect("only live keys are visited");
                recent.deleted(tombstone.main, key);
                *newest_main = tombstone.main;
                removed(Removed {
                    key,
                    version,
                    tombstone,
                });
                tombstone.sub += 1;
                left -= 1;
                if left == 0 {
                    ControlFlow::Break([key.0, key.1].concat())
                } else {
                    ControlFlow::Continue(())
                }
            });
            WalkProgress::from(flow)
        })
    }

    /// Visits the keys of a range that exist at a main revision, in key order, until the visitor breaks or `keys_max`
    /// keys were examined. In the second case, the result has the key after which to continue.
    pub(crate) fn visit(
        &self,
        range: &KeyRange,
        main: i64,
        keys_max: usize,
        mut visitor: impl FnMut(KeyParts<'_>, KeyVersion) -> ControlFlow<()>,
    ) -> WalkProgress {
        // If nothing was written after the revision, whole subtrees without live keys can be skipped.
        let live_only = main >= self.newest_main;
        let mut keys_left = keys_max;
        with_bounds(range, |bounds| {
            let flow = self.tree.visit(bounds, live_only, |key, versions| {
                if let Some(version) = versions.at(main)
                    && visitor(key, version).is_break()
                {
                    return ControlFlow::Break(WalkProgress::Done);
                }
                keys_left -= 1;
                if keys_left == 0 {
                    return ControlFlow::Break(WalkProgress::After(join_key(key)));
                }
                ControlFlow::Continue(())
            });
            flow.break_value().unwrap_or(WalkProgress::Done)
        })
    }

    /// Visits up to `keys_max` keys of a range with all their revisions, also the deleted keys.
    pub(crate) fn visit_versions(
        &self,
        range: &KeyRange,
        keys_max: usize,
        mut visitor: impl FnMut(KeyParts<'_>, &Versions),
    ) -> WalkProgress {
        let live_only = false;
        let mut keys_left = keys_max;
        with_bounds(range, |bounds| {
            let flow = self.tree.visit(bounds, live_only, |key, versions| {
                visitor(key, versions);
                keys_left -= 1;
                if keys_left == 0 {
                    return ControlFlow::Break(join_key(key));
                }
                ControlFlow::Continue(())
            });
            WalkProgress::from(flow)
        })
    }

    /// Counts the keys of a range that exist at a main revision, without visiting them. Returns `None` for an interval if
    /// `recent_changes` no longer has all creations and deletions since that revision.
    pub(crate) fn count(&self, range: &KeyRange, main: i64) -> Option<usize> {
        if range.is_empty() {
            return Some(0);
        }
        if let Some(key) = range.as_single() {
            return Some(usize::from(self.get(key, main).is_some()));
        }
        // The tree counts only the keys that exist now. Subtracting the creations since `main`, less the deletions,
        // gives the count at that revision.
        let net_created = if main >= self.newest_main {
            0
        } else {
            self.recent_changes.net_created_after(main, range)?
        };
        let live_before_end = match range.end() {
            Bound::Excluded(end) | Bound::Included(end) => self.tree.live_before(end),
            Bound::Unbounded => self.tree.live_count(),
        };
        let count_now = live_before_end - self.tree.live_before(range.start());
        let count_then = i64::try_from(count_now).expect("a count of keys fits") - net_created;
        Some(usize::try_from(count_then).expect("no more keys were born than exist"))
    }

    /// Returns the key of a range at a main revision that has the highest create revision up to `created_max`; of several such
    /// keys, the first in key order. Returns `None` unless the newest `changes_max` changes up to `created_max` show both this
    /// key and an older one.
    pub(crate) fn youngest_of_several(
        &self,
        range: &KeyRange,
        main: i64,
        created_max: i64,
        changes_max: usize,
    ) -> Option<(Bytes, KeyVersion)> {
        let mut youngest: Option<(&[u8], KeyVersion)> = None;
        let changes = self.recent_changes.newest_up_to(created_max);
        for (changed_at, key) in changes.take(changes_max) {
            if !range.contains(key) {
                continue;
            }
            let Some(version) = self.get(key, main) else {
                continue;
            };
            // Only the change that created the key's version at `main` counts.
            if version.create_revision != changed_at {
                continue;
            }
            let Some((youngest_key, youngest_version)) = youngest else {
                youngest = Some((key, version));
                continue;
            };
            // The changes come newest first, so the first older key ends the search.
            if changed_at < youngest_version.create_revision {
                return Some((Bytes::copy_from_slice(youngest_key), youngest_version));
            }
            if key < youngest_key {
                youngest = Some((key, version));
            }
        }
        None
    }

    /// Compacts the keys of one leaf of the tree at revision `main`: the leaf to which the key `from` belongs. Returns
    /// the key at which to continue, or `None` if no later leaf needs it. Calls `removed` with each removed revision and its
    /// tombstone flag.
    pub(crate) fn compact_leaf(
        &mut self,
        from: &[u8],
        main: i64,
        mut removed: impl FnMut(Revision, bool),
    ) -> Option<Vec<u8>> {
        self.tree
            .retain_in_leaf_of(from, &mut |versions| versions.compact(main, &mut removed))
    }

    /// Adds a row that was read from the backend. Rows of one key must come in order.
    ///
    /// Returns false if the row's revision is not above the newest one of its key.
    pub(crate) fn restore(&mut self, key: &[u8], row: RestoredRow) -> bool {
        let revision = row.revision();
        self.newest_main = self.newest_main.max(revision.main);
        self.tree.upsert(key, |slot| match (slot, row) {
            (Upsert::Found(versions), _) if versions.newest() >= revision => false,
            (Upsert::Found(versions), RestoredRow::Put(_, bytes)) => {
                versions.put(revision);
                versions.set_newest_bytes(bytes);
                true
            }
            (Upsert::Found(versions), RestoredRow::Tombstone(_)) => {
                versions.restore_tombstone(revision);
                true
            }
            (Upsert::Absent(slot), RestoredRow::Put(version, bytes)) => {
                slot.insert(Versions::with_put(version))
                    .set_newest_bytes(bytes);
                true
            }
            (Upsert::Absent(slot), RestoredRow::Tombstone(_)) => {
                *slot = Some(Versions::with_tombstone(revision));
                true
            }
        })
    }

    /// Completes a restore after the last row, with the store at revision `current`. From then on, `count` can count
    /// intervals only at this revision and later ones.
    pub(crate) fn finish_restore(&mut self, current: i64) {
        self.newest_main = self.newest_main.max(current);
        self.recent_changes.set_floor(self.newest_main);
    }

    /// Returns the number of keys, including deleted ones, and the memory of the index in bytes.
    pub(crate) fn size(&self) -> (usize, usize) {
        let size = self.tree.size();
        (size.keys, size.allocated_bytes)
    }

    /// Returns the number of keys that exist now.
    pub(crate) fn live_count(&self) -> usize {
        self.tree.live_count()
    }

    /// Panics if the main revision is older than the newest one in the index.
    fn check_follows(&self, revision: Revision) {
        assert!(
            revision.main >= self.newest_main,
            "revision {revision:?} goes back behind {}",
            self.newest_main
        );
    }
}

impl From<ControlFlow<Vec<u8>>> for WalkProgress {
    fn from(flow: ControlFlow<Vec<u8>>) -> Self {
        match flow {
            ControlFlow::Continue(()) => WalkProgress::Done,
            ControlFlow::Break(key) => WalkProgress::After(key),
        }
    }
}

/// Calls `walk` with the bounds of a range, unless the range is empty.
fn with_bounds(range: &KeyRange, walk: impl FnOnce(Bounds<'_>) -> WalkProgress) -> WalkProgress {
    if range.is_empty() {
        return WalkProgress::Done;
    }
    let after_last;
    let upper = match range.end() {
        Bound::Unbounded => None,
        Bound::Excluded(end) => Some(end),
        Bound::Included(last) => {
            // The next possible key is this one with a zero byte appended.
            after_last = [last, &[0]].concat();
            Some(&after_last[..])
        }
    };
    walk(Bounds {
        lower: Some(range.start()),
        upper,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index_of(count: i64) -> KeyIndex {
        let mut index = KeyIndex::new(1, 64);
        for i in 0..count {
            index.put(
                format!("k{i:04}").as_bytes(),
                Revision {
                    main: i + 2,
                    sub: 0,
                },
                |_| 0,
            );
        }
        index
    }

    fn keys(index: &KeyIndex, range: &KeyRange, main: i64, chunk: usize) -> Vec<String> {
        let mut keys = Vec::new();
        let mut rest = range.clone();
        loop {
            let walk = index.visit(&rest, main, chunk, |(prefix, rest), _| {
                keys.push(String::from_utf8([prefix, rest].concat()).unwrap());
                ControlFlow::Continue(())
            });
            match walk {
                WalkProgress::Done => return keys,
                WalkProgress::After(key) => rest = range.after(&key),
            }
        }
    }

    #[test]
    fn walk_visits_same_keys_with_any_chunk_size() {
        let mut index = index_of(300);
        let range = KeyRange::from_wire(&"k0010".into(), &"k0250".into());
        let whole = keys(&index, &range, 301, 10_000);
        assert_eq!(whole.len(), 240);
        for chunk in [1, 7, 64, 240, 241] {
            assert_eq!(keys(&index, &range, 301, chunk), whole);
        }
        assert_eq!(
            keys(&index, &KeyRange::single("k0011".into()), 301, 5),
            ["k0011"]
        );
        // Deletions also work in chunks, and do not affect walks at an older revision.
        let mut removed = Vec::new();
        let mut rest = range.clone();
        let mut sub = 0;
        while let WalkProgress::After(key) =
            index.delete(&rest, Revision { main: 302, sub }, 100, |gone| {
                assert_eq!(gone.tombstone.sub, i64::try_from(removed.len()).unwrap());
                removed.push(String::from_utf8([gone.key.0, gone.key.1].concat()).unwrap());
            })
        {
            rest = range.after(&key);
            sub += 100;
        }
        assert_eq!(removed, whole);
        assert_eq!(keys(&index, &range, 301, 9), whole);
        assert!(keys(&index, &range, 302, 9).is_empty());
        assert_eq!(index.live_count(), 60);
    }

    #[test]
    fn key_count_is_exact_at_recent_revisions_and_otherwise_unknown() {
        let mut index = index_of(300);
        let range = KeyRange::from_wire(&"k0010".into(), &"\0".into());
        for main in 1..=301 {
            let walked = keys(&index, &range, main, 100).len();
            match index.count(&range, main) {
                Some(count) => assert_eq!(count, walked, "at {main}"),
                None => assert!(main < 301 - 32, "at {main}"),
            }
        }
        let empty = KeyRange::from_wire(&"z".into(), &"a".into());
        assert_eq!(index.count(&empty, 1), Some(0));
        index.delete(
            &KeyRange::all(),
            Revision { main: 302, sub: 0 },
            1000,
            |_| {},
        );
        assert_eq!(index.count(&range, 302), Some(0));
        // This many deletions at once remove the older key changes, so the count is not available.
        assert_eq!(index.count(&range, 301), None);
        assert_eq!(keys(&index, &range, 301, 100).len(), 290);
    }

    #[test]
    fn compaction_removes_deleted_keys_and_old_revisions() {
        let mut index = index_of(200);
        index.delete(
            &KeyRange::from_wire(&"k0100".into(), &"\0".into()),
            Revision { main: 202, sub: 0 },
            1000,
            |_| {},
        );
        for main in 203..303 {
            index.put(b"k0000", Revision { main, sub: 0 }, |_| 0);
        }
        let (_, before) = index.size();
        let mut removed = Vec::new();
        let mut note = |revision: Revision, tombstone| removed.push((revision.main, tombstone));
        let mut from = Vec::new();
        while let Some(next) = index.compact_leaf(&from, 302, &mut note) {
            from = next;
        }
        removed.sort_unstable();
        let puts = [2].into_iter().chain(102..=201).chain(203..=301);
        let mut expected = Vec::from_iter(puts.map(|main| (main, false)));
        expected.extend([(202, true); 100]);
        expected.sort_unstable();
        assert_eq!(removed, expected);
        let (keys, after) = index.size();
        assert_eq!(keys, 100);
        assert!(after < before);
        assert_eq!(index.get(b"k0000", 302).unwrap().version, 101);
        assert_eq!(index.get(b"k0150", 302), None);
    }

    #[test]
    fn restore_rejects_rows_in_wrong_revision_order() {
        let mut index = KeyIndex::new(1, 8);
        let put = |main| {
            RestoredRow::Put(
                KeyVersion {
                    revision: Revision { main, sub: 0 },
                    create_revision: 2,
                    version: 4,
                    record_bytes: 0,
                },
                0,
            )
        };
        assert!(index.restore(b"a", put(5)));
        assert!(!index.restore(b"a", put(5)));
        assert!(index.restore(b"b", RestoredRow::Tombstone(Revision { main: 6, sub: 0 })));
        assert!(index.restore(b"b", RestoredRow::Tombstone(Revision { main: 7, sub: 0 })));
        index.finish_restore(9);
        assert_eq!(index.get(b"a", 9).unwrap().version, 4);
        assert_eq!(index.get(b"b", 9), None);
        assert_eq!(index.count(&KeyRange::all(), 9), Some(1));
        assert_eq!(index.count(&KeyRange::all(), 8), None);
        let mut removed = Vec::new();
        index.compact_leaf(b"", 9, |revision, tombstone| {
            removed.push((revision.main, tombstone))
        });
        assert_eq!(removed, [(6, true), (7, true)]);
    }
}
