//! The space that a compaction would free, by its revision. Only the index is read.

use crate::index::WalkProgress;
use crate::record::key_parts_len;
use crate::{KeyRange, Reader};

/// Number of parts into which the history is divided.
const PARTS: usize = 4_096;
/// Size of a row without its record, as the quota counts it: its revision, and bbolt's leaf element.
const ROW_BYTES: u64 = 17 + 16;
/// Number of index chunks in one step.
const STEP_CHUNKS: usize = 128;

/// An estimate of the bytes that a compaction at each revision would free. It is computed in steps, by a survey of the
/// key index, and is valid while the compact revision stays the same.
#[doc(hidden)]
#[derive(Debug)]
pub struct CompactionGain {
    /// The compact revision and the current one at its start.
    pub revisions: (i64, i64),
    /// Bytes of the keys that were deleted after `since`, with their old versions, and of the deletions that the last compaction has kept.
    pub deleted_bytes: u64,
    /// Bytes of the deletions in the current revision. No compaction frees them until there is a later revision.
    pub kept_bytes: u64,
    since: i64,
    /// Bytes that become free in each part of the history.
    parts: Vec<u64>,
    /// Keys that are not surveyed yet.
    rest: Option<KeyRange>,
}

impl CompactionGain {
    /// Begins a survey of the current history. Keys deleted after revision `since` count for `deleted_bytes`.
    pub fn new(reader: &Reader, since: i64) -> Self {
        Self {
            revisions: (reader.compact_revision(), reader.current_revision()),
            deleted_bytes: 0,
            kept_bytes: 0,
            since,
            parts: vec![0; PARTS],
            rest: Some(KeyRange::all()),
        }
    }

    /// Surveys some more keys. Returns true when all are done.
    pub fn step(&mut self, reader: &Reader) -> bool {
        let shared = &reader.shared;
        let (_, current) = self.revisions;
        let chunk_keys = shared.options.index_chunk_keys;
        for _ in 0..STEP_CHUNKS {
            let Some(range) = self.rest.take() else { break };
            let index = shared.index.read();
            let progress = index.visit_versions(&range, chunk_keys, |key, versions| {
                let newest_first = versions.revisions().rev();
                let changes = newest_first.map(|(revision, put_bytes)| (revision.main, put_bytes));
                // Changes after the start of the survey do not count.
                let changes = changes.skip_while(|(main, _)| *main > current);
                self.add_key(key_parts_len(key) as u64, changes);
            });
            if let WalkProgress::After(key) = progress {
                self.rest = Some(range.after(&key));
            }
        }
        self.rest.is_none()
    }

    /// Returns about the lowest revision whose compaction frees `bytes`, if there is one.
    pub fn revision_to_free(&self, bytes: u64) -> Option<i64> {
        let (compact, current) = self.revisions;
        let mut freed = 0;
        for (part_count, part_bytes) in (1..).zip(&self.parts) {
            freed += *part_bytes;
            if freed >= bytes {
                let revision_count = self.part_revisions().saturating_mul(part_count);
                return Some(compact.saturating_add(revision_count).min(current));
            }
        }
        None
    }

    /// Adds the size of each row of a key to the part of the history whose compaction frees it, and to `deleted_bytes` or
    /// `kept_bytes` where they apply. `key_bytes` is the encoded size of the key field, which is the record of a deletion.
    ///
    /// `changes` are the newest first. Each has its main revision and the size of its record, or `None` for a deletion.
    fn add_key(&mut self, key_bytes: u64, changes: impl Iterator<Item = (i64, Option<u32>)>) {
        let (compact, current) = self.revisions;
        let mut replaced_at = i64::MAX;
        // True from a deletion that counts for `deleted_bytes` on, so also for the older versions.
        let mut counts_as_deleted = false;
        for (main, put_bytes) in changes {
            let is_deletion = put_bytes.is_none();
            counts_as_deleted |= is_deletion && (main > self.since || main == compact);
            let (freed_at, record_bytes) = match put_bytes {
                Some(bytes) => (replaced_at, u64::from(bytes)),
                // A compaction keeps the deletions of its own revision.
                None => (main.saturating_add(1), key_bytes),
            };
            replaced_at = main;
            let row_bytes = ROW_BYTES + record_bytes;
            if is_deletion && main == current {
                self.kept_bytes += row_bytes;
            }
            // No compaction can free this row yet: it is the key's current version, or a deletion in `current`.
            if freed_at > current {
                continue;
            }
            let part = freed_at.saturating_sub(compact + 1) / self.part_revisions();
            let part = usize::try_from(part).unwrap_or(0);
            if let Some(part_bytes) = self.parts.get_mut(part) {
                *part_bytes += row_bytes;
                if counts_as_deleted {
                    self.deleted_bytes += row_bytes;
                }
            }
        }
    }

    /// Returns the number of revisions in each part of the history.
    fn part_revisions(&self) -> i64 {
        let (compact, now) = self.revisions;
        (now.abs_diff(compact) / PARTS as u64 + 1).cast_signed()
    }
}
