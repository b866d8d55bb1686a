//! Reads for people who look into a store: the sizes of its keys, and the versions of one.
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_backend::Revision;

use crate::index::WalkProgress;
use crate::reader::event_of;
use crate::record::{join_key, key_parts_len};
use crate::{Error, EventRecord, KeyRange, Reader};

/// Sizes of the records of one key, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeySizes {
    /// Size of its current version; 0 if it is deleted.
    pub live: i64,
    /// Size of all its records.
    pub stored: i64,
    /// Value that `live` had at the earlier revision.
    pub live_before: i64,
    /// Size of the records after that revision.
    pub written: i64,
}

/// A key at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyState {
    /// Size of its version in bytes; 0 if it does not exist.
    pub live: i64,
    /// Number of its earlier versions and deletions that are not compacted.
    pub old_versions: usize,
}

/// Main revision of a change, and the record of a put.
pub type KeyChange = (i64, Option<Bytes>);

impl Reader {
    /// Returns a key as it was just before a revision. It reads only the index.
    pub fn key_state(&self, key: &[u8], before: Revision) -> KeyState {
        let index = self.shared.index.read();
        let Some(versions) = index.versions(key) else {
            return KeyState::default();
        };
        let (live_bytes, revision_count) = versions.before(before);
        KeyState {
            live: live_bytes.map_or(0, i64::from),
            old_versions: revision_count - usize::from(live_bytes.is_some()),
        }
    }

    /// Returns the revision of the last compaction that has removed all its history; -1 if there is none.
    pub fn finished_compact_revision(&self) -> i64 {
        self.shared.finished_compaction.load(Ordering::Acquire)
    }

    /// Returns true if a read holds up a compaction at this revision.
    pub fn is_pinned_below(&self, revision: i64) -> bool {
        self.shared.revisions.is_pinned_below(revision)
    }

    /// Examines the next chunk of keys of a range. Returns those that are deleted at the current revision, each with
    /// the revision of its deletion, and the rest of the range, or `None` at its end.
    pub fn deleted_keys(&self, range: &KeyRange) -> (Vec<(Vec<u8>, i64)>, Option<KeyRange>) {
        let shared = &self.shared;
        let current = self.current_revision();
        let chunk_keys = shared.options.index_chunk_keys;
        let mut deleted = Vec::new();
        let index = shared.index.read();
        let progress = index.visit_versions(range, chunk_keys, |key, versions| {
            let mut newest_first = versions.revisions().rev();
            let newest = newest_first.find(|(revision, _)| revision.main <= current);
            // A revision without a record size is a tombstone.
            if let Some((revision, None)) = newest {
                deleted.push((join_key(key), revision.main));
            }
        });
        match progress {
            WalkProgress::Done => (deleted, None),
            WalkProgress::After(key) => (deleted, Some(range.clone().after(&key))),
        }
    }

    /// Visits the keys of a range in order, as they are at the revision `now`, and were at `before`. It reads only the index.
    pub fn visit_sizes(
        &self,
        range: &KeyRange,
        before: i64,
        now: i64,
        mut visitor: impl FnMut(&[u8], KeySizes),
    ) {
        let shared = &self.shared;
        let chunk_keys = shared.options.index_chunk_keys;
        let mut unvisited = range.clone();
        let mut whole_key = Vec::new();
        loop {
            let index = shared.index.read();
            let progress = index.visit_versions(&unvisited, chunk_keys, |key, versions| {
                let mut sizes = KeySizes::default();
                for (revision, put_bytes) in versions.revisions() {
                    if revision.main > now {
                        break;
                    }
                    let record_bytes = match put_bytes {
                        Some(bytes) => i64::from(bytes),
                        // The record of a tombstone has only the key.
                        None => i64::try_from(key_parts_len(key)).unwrap_or(0),
                    };
                    sizes.live = put_bytes.map_or(0, i64::from);
                    sizes.stored += record_bytes;
                    if revision.main <= before {
                        sizes.live_before = sizes.live;
                    } else {
                        sizes.written += record_bytes;
                    }
                }
                let (prefix, suffix) = key;
                whole_key.clear();
                whole_key.extend_from_slice(prefix);
                whole_key.extend_from_slice(suffix);
                visitor(&whole_key, sizes);
            });
            drop(index);
            match progress {
                WalkProgress::Done => return,
                WalkProgress::After(key) => unvisited = unvisited.after(&key),
            }
        }
    }

    /// Returns the stored events from revision `from` up to, but excluding, main revision `end`. Because of the limits,
    /// the result may end in the middle of a main revision.
    ///
    /// # Errors
    /// `from` is compacted, or the backend fails.
    pub fn events(
        &self,
        from: Revision,
        end: i64,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<EventRecord>, Error> {
        let txn = self.backend.read()?;
        // The compact revision moves before any row is removed. It is checked after the transaction has begun, so the
        // transaction has all rows from `from` on.
        if from.main < self.compact_revision() {
            return Err(Error::Compacted);
        }
        let rows = txn.revisions(from, Revision { main: end, sub: 0 }, rows_max, bytes_max)?;
        rows.into_iter()
            .map(|row| event_of(row.rev, row.tombstone, row.record))
            .collect()
    }

    /// Returns the changes of a key up to a revision, the newest first, and whether there are more. It stops after `count_max`
    /// changes, or once their records reach `bytes_max`, but the latter never before the second change.
    ///
    /// # Errors
    /// The backend fails.
    pub fn changes_of_key(
        &self,
        key: Bytes,
        up_to: i64,
        count_max: usize,
        bytes_max: usize,
    ) -> Result<(Vec<KeyChange>, bool), Error> {
        let shared = &self.shared;
        let up_to = up_to.min(self.current_revision());
        let _pin = shared.revisions.pin();
        let mut revisions = Vec::new();
        let index = shared.index.read();
        index.visit_versions(&KeyRange::single(key), 1, |_, versions| {
            let newest_first = versions
                .revisions()
                .rev()
                .skip_while(|(revision, _)| revision.main > up_to);
            // One more than the limit shows that there are more.
            revisions.extend(newest_first.take(count_max.saturating_add(1)));
        });
        drop(index);
        let mut changes = Vec::new();
        let mut bytes = 0;
        for (revision, put_bytes) in revisions {
            let has_enough_bytes = changes.len() >= 2 && bytes >= bytes_max;
            if changes.len() == count_max || has_enough_bytes {
                return Ok((changes, true));
            }
            let mut record = None;
            if put_bytes.is_some() {
                record = self.backend.value(revision)?;
                if record.is_none() {
                    // A compaction that began before the pin has removed it.
                    break;
                }
            }
            bytes += record.as_ref().map_or(0, Bytes::len);
            changes.push((revision.main, record));
        }
        Ok((changes, false))
    }
}
