//! History of one key in the index: its revisions, generations and tombstones.

use std::num::NonZeroU32;

use quorate_backend::Revision;

use crate::record::KeyVersion;

/// All revisions of a key that the store still has.
///
/// A key with a single put, by far the most common case, needs no separate allocation.
///
/// **Invariant:** there is at least one revision, and revisions ascend.
#[derive(Clone, Debug)]
pub(crate) enum Versions {
    /// A single put.
    One {
        main: i64,
        /// Difference between `main` and the create revision.
        age: u32,
        sub: u32,
        version: NonZeroU32,
        bytes: u32,
    },
    /// Several revisions, or a tombstone.
    Many(Box<KeyHistory>),
}

const _: () = assert!(
    size_of::<Versions>() == 24,
    "the index is as small as its slots"
);

/// Several revisions of a key, or a tombstone.
///
/// **Shape**: `entries` ascend. A generation is a sequence of entries that begins with a put. Every generation but the last ends
/// with a tombstone; the last one does if `dead` is set. Compaction may have removed the beginning of the first generation, or
/// all of it but the tombstone. A restored generation may also have only a tombstone.
///
/// Source: etcd v3.7.1 `server/storage/mvcc/key_index.go` `keyIndex`.
#[derive(Clone, Debug)]
pub(crate) struct KeyHistory {
    entries: Vec<Entry>,
    last: Generation,
    dead: bool,
    older: Vec<Generation>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    main: i64,
    sub: u32,
    /// Size of its record.
    bytes: u32,
}

#[derive(Clone, Copy, Debug)]
struct Generation {
    /// Position of its first entry.
    start: usize,
    create_revision: i64,
    /// Version number of its first entry.
    first_version: i64,
}

impl Versions {
    /// Creates the history of a key that begins with a put. For restored records, the put's version may be above 1.
    pub(crate) fn with_put(put: KeyVersion) -> Versions {
        match age_and_version(put) {
            Some((age, version)) => Versions::One {
                main: put.revision.main,
                age,
                sub: sub(put.revision),
                version,
                bytes: 0,
            },
            None => Versions::Many(Box::new(KeyHistory {
                entries: vec![Entry::new(put.revision)],
                last: Generation {
                    start: 0,
                    create_revision: put.create_revision,
                    first_version: put.version,
                },
                dead: false,
                older: Vec::new(),
            })),
        }
    }

    /// Creates the history of a key that begins with a tombstone, because its puts were compacted.
    pub(crate) fn with_tombstone(revision: Revision) -> Versions {
        Versions::Many(Box::new(KeyHistory {
            entries: vec![Entry::new(revision)],
            last: Generation {
                start: 0,
                create_revision: 0,
                first_version: 0,
            },
            dead: true,
            older: Vec::new(),
        }))
    }

    /// Returns true if the key exists now.
    pub(crate) fn is_live(&self) -> bool {
        match self {
            Versions::One { .. } => true,
            Versions::Many(history) => !history.dead,
        }
    }

    /// Returns false for a single put, of which no compaction removes anything.
    pub(crate) fn has_history(&self) -> bool {
        matches!(self, Versions::Many(_))
    }

    /// Returns the newest revision, which may be a tombstone.
    pub(crate) fn newest(&self) -> Revision {
        match self {
            Versions::One { main, sub, .. } => Revision {
                main: *main,
                sub: i64::from(*sub),
            },
            Versions::Many(history) => history.entries[history.entries.len() - 1].revision(),
        }
    }

    /// Returns the version of the key at a main revision, or `None` if the key does not exist then.
    pub(crate) fn at(&self, main: i64) -> Option<KeyVersion> {
        match self {
            Versions::One {
                main: put_main,
                age,
                sub,
                version,
                bytes,
            } => (*put_main <= main).then(|| KeyVersion {
                revision: Revision {
                    main: *put_main,
                    sub: i64::from(*sub),
                },
                create_revision: put_main - i64::from(*age),
                version: i64::from(version.get()),
                record_bytes: *bytes,
            }),
            Versions::Many(history) => history.at(main),
        }
    }

    /// Adds a put and returns the new version of the key.
    pub(crate) fn put(&mut self, revision: Revision) -> KeyVersion {
        let history = self.history_mut();
        history.check_ascends(revision);
        history.entries.push(Entry::new(revision));
        if history.dead {
            // A put after a deletion begins a new generation.
            history.older.push(history.last);
            history.dead = false;
            history.last = Generation {
                start: history.entries.len() - 1,
                create_revision: revision.main,
                first_version: 1,
            };
        }
        history.version_of(history.entries.len() - 1)
    }

    /// Sets the size of the newest revision's record, if that is a put.
    pub(crate) fn set_newest_bytes(&mut self, len: usize) {
        let newest = match self {
            Versions::One { bytes, .. } => Some(bytes),
            Versions::Many(history) => history.entries.last_mut().map(|entry| &mut entry.bytes),
        };
        if let Some(bytes) = newest {
            *bytes = u32::try_from(len).unwrap_or(u32::MAX);
        }
    }

    /// Returns all revisions in ascending order, each with the size of its record, or `None` for a tombstone.
    pub(crate) fn revisions(&self) -> impl DoubleEndedIterator<Item = (Revision, Option<u32>)> {
        self.revisions_from(Revision::MIN)
    }

    /// Returns those of [`revisions`](Self::revisions) that are not before `first`.
    pub(crate) fn revisions_from(
        &self,
        first: Revision,
    ) -> impl DoubleEndedIterator<Item = (Revision, Option<u32>)> {
        let count = match self {
            Versions::One { .. } => 1,
            Versions::Many(history) => history.entries.len(),
        };
        let (_, count_before) = self.before(first);
        (count_before..count).map(|position| match self {
            Versions::One { bytes, .. } => (self.newest(), Some(*bytes)),
            Versions::Many(history) => (
                history.entries[position].revision(),
                history.put_bytes(position),
            ),
        })
    }

    /// Returns the state of the key just before `revision`: the size of its record, or `None` if the key does not exist
    /// then, and the number of its earlier revisions, including tombstones.
    pub(crate) fn before(&self, revision: Revision) -> (Option<u32>, usize) {
        match self {
            Versions::One { bytes, .. } if self.newest() < revision => (Some(*bytes), 1),
            Versions::One { .. } => (None, 0),
            Versions::Many(history) => {
                let count = history
                    .entries
                    .partition_point(|entry| entry.revision() < revision);
                match count.checked_sub(1) {
                    Some(last) => (history.put_bytes(last), count),
                    None => (None, 0),
                }
            }
        }
    }

    /// Adds a tombstone and returns the deleted version, or `None` if the key does not exist.
    pub(crate) fn tombstone(&mut self, revision: Revision) -> Option<KeyVersion> {
        if !self.is_live() {
            return None;
        }
        let history = self.history_mut();
        history.check_ascends(revision);
        let deleted = history.version_of(history.entries.len() - 1);
        history.entries.push(Entry::new(revision));
        history.dead = true;
        Some(deleted)
    }

    /// Adds a stored tombstone. If the key does not exist, it forms a generation of its own, so that a compaction deletes its row.
    pub(crate) fn restore_tombstone(&mut self, revision: Revision) {
        if !self.is_live() {
            // The last entry of a dead key is a tombstone.
            self.put(revision);
            self.history_mut().dead = true;
            return;
        }
        self.tombstone(revision);
    }

    /// Compacts the key at a main revision: removes all revisions at or below it except the newest one, and also that one if it
    /// is a tombstone below the compact revision.
    ///
    /// A tombstone at exactly the compact revision stays, so that a watcher that starts there still gets the deletion.
    ///
    /// Source: etcd v3.7.1 `server/storage/mvcc/key_index.go` `compact`. Differs from etcd: if one transaction deletes a key and
    /// puts it again, and the compaction is at its revision, etcd keeps the tombstone and loses the put. Here the put stays.
    ///
    /// Calls `removed` with each removed revision and its tombstone flag. Returns false if none is left: the key must then be removed
    /// from the index.
    pub(crate) fn compact(&mut self, main: i64, mut removed: impl FnMut(Revision, bool)) -> bool {
        let Versions::Many(history) = self else {
            return true;
        };
        let count = history.compacted_count(main);
        for position in 0..count {
            let revision = history.entries[position].revision();
            removed(revision, history.is_tombstone(position));
        }
        if count == history.entries.len() {
            return false;
        }
        history.drop_before(count);
        // A history that has shrunk to a single put needs no allocation any more.
        if let Some(put) = history.as_one_put() {
            let bytes = history.entries[0].bytes;
            *self = Versions::with_put(put);
            self.set_newest_bytes(bytes as usize);
        }
        true
    }

    /// Returns the allocated memory of the key's revisions in bytes, without the slot itself.
    pub(crate) fn allocated_bytes(&self) -> usize {
        match self {
            Versions::One { .. } => 0,
            Versions::Many(history) => {
                size_of::<KeyHistory>()
                    + history.entries.capacity() * size_of::<Entry>()
                    + history.older.capacity() * size_of::<Generation>()
            }
        }
    }

    /// Returns the key's history, after converting a single put to `Many` if needed.
    fn history_mut(&mut self) -> &mut KeyHistory {
        if let Versions::One {
            main,
            age,
            sub,
            version,
            bytes,
        } = *self
        {
            let mut entries = Vec::with_capacity(2);
            entries.push(Entry { main, sub, bytes });
            let first_version = i64::from(version.get());
            *self = Versions::Many(Box::new(KeyHistory {
                entries,
                last: Generation {
                    start: 0,
                    create_revision: main - i64::from(age),
                    first_version,
                },
                dead: false,
                older: Vec::new(),
            }));
        }
        match self {
            Versions::Many(history) => history,
            Versions::One { .. } => unreachable!("a single put was turned into a history above"),
        }
    }
}

impl Entry {
    fn new(revision: Revision) -> Entry {
        Entry {
            main: revision.main,
            sub: sub(revision),
            bytes: 0,
        }
    }

    fn revision(self) -> Revision {
        Revision {
            main: self.main,
            sub: i64::from(self.sub),
        }
    }
}

impl KeyHistory {
    /// Does `Versions::at` for a history.
    fn at(&self, main: i64) -> Option<KeyVersion> {
        let newest = self.entries.len() - 1;
        let position = if self.entries[newest].main <= main {
            newest
        } else {
            let count_up_to_main = self.entries.partition_point(|entry| entry.main <= main);
            count_up_to_main.checked_sub(1)?
        };
        (!self.is_tombstone(position)).then(|| self.version_of(position))
    }

    /// Returns the size of the record of the entry at a position, or `None` if it is a tombstone.
    fn put_bytes(&self, position: usize) -> Option<u32> {
        (!self.is_tombstone(position)).then_some(self.entries[position].bytes)
    }

    /// Returns true if the entry at a position is a deletion, which is the last entry of its generation.
    fn is_tombstone(&self, position: usize) -> bool {
        if position + 1 == self.entries.len() {
            return self.dead;
        }
        // Any other entry is a tombstone if a generation begins right after it.
        let next = position + 1;
        if next == self.last.start && !self.older.is_empty() {
            return true;
        }
        let search = self
            .older
            .binary_search_by_key(&next, |generation| generation.start);
        search.is_ok()
    }

    /// Returns the generation to which the entry at a position belongs.
    fn generation_of(&self, position: usize) -> Generation {
        if position >= self.last.start {
            return self.last;
        }
        let after = self
            .older
            .partition_point(|generation| generation.start <= position);
        assert!(after > 0, "the oldest generation starts at the first entry");
        self.older[after - 1]
    }

    /// Returns the revision, create revision and version number of the entry at a position.
    fn version_of(&self, position: usize) -> KeyVersion {
        let generation = self.generation_of(position);
        let offset =
            i64::try_from(position - generation.start).expect("a key has fewer than 2^63 versions");
        KeyVersion {
            revision: self.entries[position].revision(),
            create_revision: generation.create_revision,
            version: generation.first_version + offset,
            record_bytes: self.entries[position].bytes,
        }
    }

    fn check_ascends(&self, revision: Revision) {
        let newest = self.entries[self.entries.len() - 1].revision();
        assert!(
            revision > newest,
            "revision {revision:?} of a key does not follow {newest:?}"
        );
    }

    /// Returns the number of entries that a compaction at `main` removes. They are the oldest ones.
    fn compacted_count(&self, main: i64) -> usize {
        let count = self.entries.partition_point(|entry| entry.main <= main);
        let Some(newest) = count.checked_sub(1) else {
            return 0;
        };
        let stays = !self.is_tombstone(newest) || self.entries[newest].main == main;
        if stays { newest } else { count }
    }

    /// Removes the entries before a position, and the generations that ended there.
    fn drop_before(&mut self, first: usize) {
        if first == 0 {
            return;
        }
        let version = self.version_of(first).version;
        let begun_count = self
            .older
            .partition_point(|generation| generation.start <= first);
        if first >= self.last.start {
            self.older.clear();
            self.last.first_version = version;
        } else {
            // The generation of the first remaining entry stays, but loses its beginning.
            self.older.drain(..begun_count - 1);
            self.older[0].first_version = version;
        }
        self.entries.drain(..first);
        for generation in self.older.iter_mut().chain([&mut self.last]) {
            generation.start = generation.start.saturating_sub(first);
        }
        self.entries.shrink_to_fit();
        self.older.shrink_to_fit();
    }

    /// Returns the only entry if it is a put that `Versions::One` can hold.
    fn as_one_put(&self) -> Option<KeyVersion> {
        if self.entries.len() != 1 || self.dead {
            return None;
        }
        let put = self.version_of(0);
        age_and_version(put).is_some().then_some(put)
    }
}

/// Returns the `age` and `version` fields of `Versions::One` for a put, or `None` if they do not fit those types.
fn age_and_version(put: KeyVersion) -> Option<(u32, NonZeroU32)> {
    let age = put.revision.main.checked_sub(put.create_revision)?;
    let age = u32::try_from(age).ok()?;
    let version = u32::try_from(put.version).ok()?;
    Some((age, NonZeroU32::new(version)?))
}

/// Returns the sub revision as a `u32`.
fn sub(revision: Revision) -> u32 {
    u32::try_from(revision.sub)
        .expect("a transaction has fewer than 2^32 changes, and restored ones are checked")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(main: i64, sub: i64) -> Revision {
        Revision { main, sub }
    }

    /// Returns a key with these revisions: put 2, put 3, tombstone 5, put 8 (the first of two in its transaction), put 8.1,
    /// tombstone 13.
    fn example() -> Versions {
        let mut versions = Versions::with_put(KeyVersion {
            revision: revision(2, 0),
            create_revision: 2,
            version: 1,
            record_bytes: 0,
        });
        versions.put(revision(3, 4));
        assert!(versions.tombstone(revision(5, 0)).is_some());
        assert!(versions.tombstone(revision(6, 0)).is_none());
        versions.put(revision(8, 0));
        versions.put(revision(8, 1));
        versions.tombstone(revision(13, 0));
        versions
    }

    fn all(versions: &Versions) -> Vec<Option<(i64, i64, i64, i64)>> {
        (1..=14)
            .map(|main| {
                let at = versions.at(main)?;
                Some((
                    at.revision.main,
                    at.revision.sub,
                    at.create_revision,
                    at.version,
                ))
            })
            .collect()
    }

    #[test]
    fn lookup_returns_newest_version_at_given_revision() {
        let first = Some((2, 0, 2, 1));
        let second = Some((3, 4, 2, 2));
        let again = Some((8, 1, 8, 2));
        assert_eq!(
            all(&example()),
            [
                None, first, second, second, None, None, None, again, again, again, again, again,
                None, None
            ]
        );
    }

    /// Compacts the key, and returns the oldest revision that is left.
    fn oldest_after_compaction(versions: &mut Versions, main: i64) -> Option<Revision> {
        let is_left = versions.compact(main, |_, _| {});
        is_left.then(|| match versions {
            Versions::One { main, sub, .. } => revision(*main, i64::from(*sub)),
            Versions::Many(history) => history.entries[0].revision(),
        })
    }

    #[test]
    fn compaction_changes_nothing_at_or_above_its_revision() {
        let before = all(&example());
        for main in 0..=14 {
            let mut versions = example();
            if oldest_after_compaction(&mut versions, main).is_none() {
                assert_eq!(main, 14);
                continue;
            }
            let from = usize::try_from(main - 1).unwrap_or(0);
            assert_eq!(
                all(&versions)[from..],
                before[from..],
                "compacted at {main}"
            );
            // Compacting in two steps has the same result as in one.
            for later in main..=14 {
                let mut twice = versions.clone();
                let mut once = example();
                assert_eq!(
                    oldest_after_compaction(&mut twice, later),
                    oldest_after_compaction(&mut once, later),
                    "compacted at {main}, then {later}"
                );
            }
        }
    }

    #[test]
    fn faults_24_tombstone_at_compact_revision_stays_until_next_compaction() {
        let mut versions = example();
        let mut compact = |main| oldest_after_compaction(&mut versions, main);
        assert_eq!(compact(5), Some(revision(5, 0)));
        assert!(compact(6) > Some(revision(6, 0)));
        assert_eq!(compact(13), Some(revision(13, 0)));
        assert_eq!(compact(14), None);
    }

    #[test]
    fn put_after_delete_in_same_txn_survives_compaction() {
        let mut versions = Versions::with_put(KeyVersion {
            revision: revision(2, 0),
            create_revision: 2,
            version: 1,
            record_bytes: 0,
        });
        versions.tombstone(revision(3, 0));
        versions.put(revision(3, 1));
        let oldest = oldest_after_compaction(&mut versions, 3);
        assert_eq!(oldest, Some(revision(3, 1)));
        assert_eq!(
            versions.at(3),
            Some(KeyVersion {
                revision: revision(3, 1),
                create_revision: 3,
                version: 1,
                record_bytes: 0,
            })
        );
    }

    #[test]
    fn key_with_single_version_allocates_no_memory() {
        let mut versions = Versions::with_put(KeyVersion {
            revision: revision(2, 0),
            create_revision: 2,
            version: 1,
            record_bytes: 0,
        });
        for main in 3..100 {
            versions.put(revision(main, 0));
        }
        assert!(versions.allocated_bytes() > 0);
        versions.compact(99, |_, _| {});
        assert_eq!(versions.allocated_bytes(), 0);
        assert_eq!(
            versions.at(99),
            Some(KeyVersion {
                revision: revision(99, 0),
                create_revision: 2,
                version: 98,
                record_bytes: 0,
            })
        );
    }

    #[test]
    fn version_numbers_can_exceed_32_bits() {
        let many = i64::from(u32::MAX);
        let mut versions = Versions::with_put(KeyVersion {
            revision: revision(9, 0),
            create_revision: 2,
            version: many,
            record_bytes: 0,
        });
        assert_eq!(versions.put(revision(10, 0)).version, many + 1);
        versions.compact(10, |_, _| {});
        assert_eq!(versions.at(10).unwrap().version, many + 1);
        assert_eq!(versions.put(revision(11, 0)).version, many + 2);
    }

    #[test]
    fn put_after_restored_tombstone_starts_new_generation() {
        let mut versions = Versions::with_tombstone(revision(7, 2));
        assert_eq!(versions.at(7), None);
        assert_eq!(
            versions.put(revision(9, 0)),
            KeyVersion {
                revision: revision(9, 0),
                create_revision: 9,
                version: 1,
                record_bytes: 0,
            }
        );
        assert_eq!(versions.at(8), None);
    }
}
