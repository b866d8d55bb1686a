//! Hashes for `Hash` and `HashKV`, computed as in etcd, and the hashes of recent compactions.

use std::ops::{Bound, ControlFlow};

use parking_lot::Mutex;
use quorate_backend::{ReadTxn, Revision, Table, crc32c_append};

use crate::index::KeyParts;
use crate::record::KeyVersion;
use crate::shared::Shared;
use crate::view::{ReadError, View};
use crate::visible_revisions::RevisionPin;
use crate::{Error, KeyRange};

/// Hash of the store's history, with the revisions that it depends on.
///
/// Two members have the same data if they have the same `hash` for the same `hash_revision` and `compact_revision`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    /// CRC-32C over the rows.
    pub hash: u32,
    /// Compact revision at the time of the hash. For the hash of a compaction, the compact revision before it.
    pub compact_revision: i64,
    /// Revision up to which the hash covers rows.
    pub hash_revision: i64,
    /// Current revision of the store at the time of the request.
    pub revision: i64,
}

/// Hash that a finished compaction has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionHash {
    /// CRC-32C over the rows.
    pub hash: u32,
    /// Compact revision before that compaction.
    pub compact_revision: i64,
    /// Compact revision after that compaction.
    pub revision: i64,
}

/// Hashes of the newest compactions.
#[derive(Debug, Default)]
pub(crate) struct StoredHashes {
    /// The hashes, ordered by revision.
    hashes: Mutex<Vec<CompactionHash>>,
}

/// Most hashes of compactions that are stored.
///
/// Source: etcd v3.7.1 `server/storage/mvcc/hash.go` `hashStorageMaxSize`.
const STORED_HASHES_MAX: usize = 10;

/// Keys of the `meta` table that differ between members with the same data. The last one may come from a snapshot.
///
/// Source: etcd v3.7.1 `server/storage/schema/bucket.go` `DefaultIgnores`.
const IGNORED_META_KEYS: [&[u8]; 4] = [
    b"consistent_index",
    b"term",
    b"storageVersion",
    b"quorateDigest",
];

impl StoredHashes {
    /// Adds the hash of a compaction. Drops the oldest hash if there are more than `STORED_HASHES_MAX`.
    pub(crate) fn store(&self, hash: CompactionHash) {
        let mut hashes = self.hashes.lock();
        let position = hashes.partition_point(|stored| stored.revision <= hash.revision);
        hashes.insert(position, hash);
        if hashes.len() > STORED_HASHES_MAX {
            hashes.remove(0);
        }
    }

    pub(crate) fn all(&self) -> Vec<CompactionHash> {
        self.hashes.lock().clone()
    }

    fn of_revision(&self, revision: i64) -> Option<CompactionHash> {
        self.hashes
            .lock()
            .iter()
            .find(|hash| hash.revision == revision)
            .copied()
    }
}

/// Incremental hash over the rows of table `key`.
///
/// **Shape**: CRC-32C over the table's name, then over the table key and the record of each included row, in order.
///
/// Source: etcd v3.7.1 `server/storage/mvcc/hash.go` `kvHasher`.
#[derive(Clone, Debug)]
struct KvHasher {
    crc: u32,
    /// Rows up to this revision are included only if the compaction keeps them.
    compact: i64,
    any_kept: bool,
}

/// Hash of a compaction, which learns only from its rows whether it keeps any.
#[derive(Debug)]
pub(crate) struct CompactionHasher {
    if_any_kept: KvHasher,
    /// `None` from the first kept row on.
    if_none_kept: Option<KvHasher>,
}

/// Revisions at or below the compact revision that the compaction keeps. They must be queried in ascending order.
#[derive(Clone, Debug)]
struct KeptRows {
    /// The revisions, ascending.
    revisions: Vec<Revision>,
    next: usize,
}

impl KeptRows {
    fn new(mut revisions: Vec<Revision>) -> KeptRows {
        revisions.sort_unstable();
        revisions.dedup();
        KeptRows { revisions, next: 0 }
    }

    fn is_empty(&self) -> bool {
        self.revisions.is_empty()
    }

    /// Skips the kept revisions before `revision`, and returns true if it is kept itself. Each call must pass a later revision.
    fn advance_to(&mut self, revision: Revision) -> bool {
        while self
            .revisions
            .get(self.next)
            .is_some_and(|kept| *kept < revision)
        {
            self.next += 1;
        }
        self.revisions.get(self.next) == Some(&revision)
    }
}

impl KvHasher {
    /// Starts the hash of a store with the compact revision `compact`. If the compaction keeps no rows, all rows at or below
    /// `compact` are included, because etcd does not distinguish an empty set from a missing one.
    fn new(compact: i64, any_kept: bool) -> KvHasher {
        let crc = crc32c_append(0, Table::Key.name().as_bytes());
        KvHasher {
            crc,
            compact,
            any_kept,
        }
    }

    /// Hashes the next row, unless the compaction removes it or it is a tombstone at the compact revision. `is_kept` says
    /// whether the compaction keeps the row, and is called only if that matters.
    fn add(
        &mut self,
        revision: Revision,
        tombstone: bool,
        record: &[u8],
        is_kept: impl FnOnce() -> bool,
    ) {
        if revision.main <= self.compact && self.any_kept && !is_kept() {
            return;
        }
        if revision.main == self.compact && tombstone {
            return;
        }
        self.crc = add_row(self.crc, revision, tombstone, record);
    }

    fn finish(&self) -> u32 {
        self.crc
    }
}

impl CompactionHasher {
    /// Starts the hash of a store that was compacted at `previous` before.
    pub(crate) fn new(previous: i64) -> CompactionHasher {
        CompactionHasher {
            if_any_kept: KvHasher::new(previous, true),
            if_none_kept: Some(KvHasher::new(previous, false)),
        }
    }

    /// Adds the next row.
    pub(crate) fn add(
        &mut self,
        revision: Revision,
        tombstone: bool,
        record: &[u8],
        is_kept: bool,
    ) {
        if is_kept {
            self.if_none_kept = None;
        }
        self.if_any_kept
            .add(revision, tombstone, record, || is_kept);
        if let Some(hasher) = &mut self.if_none_kept {
            hasher.add(revision, tombstone, record, || is_kept);
        }
    }

    pub(crate) fn finish(&self) -> u32 {
        let hasher = self.if_none_kept.as_ref().unwrap_or(&self.if_any_kept);
        hasher.finish()
    }
}

/// Returns the hash of the history up to a revision; 0 means the current one.
///
/// The result equals that of an etcd member that has finished its physical compaction, whether this member has finished its own
/// or not.
///
/// Source: etcd v3.7.1 `server/storage/mvcc/hash.go` `HashByRev`, `kvstore.go` `hashByRev`. Differs from etcd: if one transaction
/// deletes a key and puts it again, and the compaction is at exactly that revision, etcd loses the put, so its hash does not
/// include that row. Here the row exists and is included.
pub(crate) fn hash_kv(shared: &Shared, revision: i64) -> Result<HashKv, Error> {
    // A compaction at revision 0 stores a hash, too. As in etcd, a request for revision 0 returns it if it exists.
    if let Some(stored) = shared.hashes.of_revision(revision) {
        return Ok(HashKv {
            hash: stored.hash,
            compact_revision: stored.compact_revision,
            hash_revision: stored.revision,
            revision: shared.revisions.current(),
        });
    }
    shared.read_pinned(&shared.backend, |view, pin| {
        if revision > 0 && revision < pin.compact {
            return Err(Error::Compacted.into());
        }
        if revision > pin.current {
            return Err(Error::FutureRevision.into());
        }
        let at = if revision == 0 { pin.current } else { revision };
        let hash = hash_at(shared, view, pin, at)?;
        Ok(HashKv {
            hash,
            compact_revision: pin.compact,
            hash_revision: at,
            revision: pin.current,
        })
    })
}

/// Hashes the rows up to main revision `at`, as if the compaction at `pin.compact` had finished.
///
/// Of the rows up to the compact revision, etcd hashes only those that are still the current version of a key at `at`.
/// If no key exists at `at`, that set is empty, and etcd hashes all rows that the compaction has left.
fn hash_at(
    shared: &Shared,
    view: &View<'_>,
    pin: &RevisionPin<'_>,
    at: i64,
) -> Result<u32, ReadError> {
    let (mut kept, any_key_exists) = live_revisions(view, at, pin.compact)?;
    if !any_key_exists {
        // After a finished compaction, the rows up to the compact revision are the keys that existed then, and deletions at
        // that revision, which the hash skips. All of these are included.
        (kept, _) = live_revisions(view, pin.compact, pin.compact)?;
    }
    if kept.is_empty() {
        // No row up to the compact revision is included. An empty set would include all of them, even those that the
        // compaction has yet to delete. So the set gets a revision that no row has.
        kept.push(Revision {
            main: i64::MAX,
            sub: i64::MAX,
        });
    }
    let mut kept = KeptRows::new(kept);
    let mut hasher = KvHasher::new(pin.compact, !kept.is_empty());
    let to = Revision {
        main: at.saturating_add(1).max(0),
        sub: 0,
    };
    let txn = shared
        .backend
        .read()
        .map_err(Error::from)?
        .into_pass("hash");
    let add = |revision: Revision, tombstone: bool, record: &[u8]| {
        hasher.add(revision, tombstone, record, || kept.advance_to(revision));
        ControlFlow::Continue(())
    };
    txn.visit_revisions(Revision::MIN, to, add)
        .map_err(Error::from)?;
    Ok(hasher.finish())
}

fn add_row(crc: u32, revision: Revision, tombstone: bool, record: &[u8]) -> u32 {
    let crc = crc32c_append(crc, revision.table_key(tombstone).as_bytes());
    crc32c_append(crc, record)
}

/// Returns the revision that each existing key has at main revision `at`, if that is at or below `compact`. Also returns
/// whether any key exists at `at`.
fn live_revisions(
    view: &View<'_>,
    at: i64,
    compact: i64,
) -> Result<(Vec<Revision>, bool), ReadError> {
    let mut revisions = Vec::new();
    let mut any_key_exists = false;
    let visitor = |_: KeyParts<'_>, version: KeyVersion| {
        any_key_exists = true;
        // Without a compaction there are no revisions to collect.
        if compact <= 0 {
            return ControlFlow::Break(());
        }
        if version.revision.main <= compact {
            revisions.push(version.revision);
        }
        ControlFlow::Continue(())
    };
    view.walk(&KeyRange::all(), at, visitor, || {
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((revisions, any_key_exists))
}

/// Returns a hash of all tables, and the current revision.
///
/// Source: etcd v3.7.1 `server/storage/backend/backend.go` `Hash`.
pub(crate) fn hash(shared: &Shared) -> Result<(u32, i64), Error> {
    let txn = shared.backend.read()?.into_pass("hash");
    let revision = shared.revisions.current();
    let mut crc = 0;
    for table in Table::ALL {
        crc = crc32c_append(crc, table.name().as_bytes());
        if table == Table::Key {
            txn.visit_revisions(
                Revision::MIN,
                Revision::MAX,
                |revision, tombstone, record| {
                    crc = add_row(crc, revision, tombstone, record);
                    ControlFlow::Continue(())
                },
            )?;
        } else {
            crc = add_table(shared, &txn, table, crc)?;
        }
    }
    Ok((crc, revision))
}

/// Extends `crc` with the keys and values of a table, except `IGNORED_META_KEYS`, and returns the result.
fn add_table(shared: &Shared, txn: &ReadTxn, table: Table, mut crc: u32) -> Result<u32, Error> {
    let mut last: Option<bytes::Bytes> = None;
    loop {
        let from = last
            .as_ref()
            .map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        let rows = txn.scan(table, from, shared.options.scan_batch_rows)?;
        let Some((key, _)) = rows.last() else {
            return Ok(crc);
        };
        last = Some(key.clone());
        for (key, value) in &rows {
            if table == Table::Meta && IGNORED_META_KEYS.contains(&&key[..]) {
                continue;
            }
            crc = crc32c_append(crc, key);
            crc = crc32c_append(crc, value);
        }
    }
}
