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

/// A survey in steps. It is valid while the compact revision stays the same.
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
    /// Begins a survey of the current history.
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
        let now = self.revisions.1;
        for _ in 0..STEP_CHUNKS {
            let Some(range) = self.rest.take() else { break };
            let index = shared.index.read();
            let progress =
                index.visit_versions(&range, shared.options.index_chunk_keys, |key, versions| {
                    let changes = versions
                        .revisions()
                        .rev()
                        .map(|(revision, put)| (revision.main, put));
                    self.add_key(
                        key_parts_len(key) as u64,
                        changes.skip_while(|(main, _)| *main > now),
                    );
                });
            if let WalkProgress::After(key) = progress {
                self.rest = Some(range.after(&key));
            }
        }
        self.rest.is_none()
    }

    /// Returns about the lowest revision whose compaction frees `bytes`, if there is one.
    pub fn revision_to_free(&self, bytes: u64) -> Option<i64> {
        let (compact, now) = self.revisions;
        let mut freed = 0;
        let (count, _) = (1..).zip(&self.parts).find(|(_, part)| {
            freed += *part;
            freed >= bytes
        })?;
        Some(now.min(compact.saturating_add(self.part_revisions().saturating_mul(count))))
    }

    /// Adds the changes of a key, the newest first: each with its revision, and the size of a put.
    fn add_key(&mut self, key_bytes: u64, changes: impl Iterator<Item = (i64, Option<u32>)>) {
        let (compact, now) = self.revisions;
        let mut next = i64::MAX;
        let mut is_deleted = false;
        for (main, put) in changes {
            is_deleted |= put.is_none() && (main > self.since || main == compact);
            // A compaction keeps the deletions of its own revision.
            let (freed_at, bytes) = put.map_or((main.saturating_add(1), key_bytes), |bytes| {
                (next, bytes.into())
            });
            next = main;
            self.kept_bytes += u64::from(put.is_none() && main == now) * (ROW_BYTES + bytes);
            let part = freed_at.saturating_sub(compact + 1) / self.part_revisions();
            if let Some(part) = self
                .parts
                .get_mut(usize::try_from(part).unwrap_or(0))
                .filter(|_| freed_at <= now)
            {
                *part += ROW_BYTES + bytes;
                self.deleted_bytes += u64::from(is_deleted) * (ROW_BYTES + bytes);
            }
        }
    }

    fn part_revisions(&self) -> i64 {
        let (compact, now) = self.revisions;
        (now.abs_diff(compact) / PARTS as u64 + 1).cast_signed()
    }
}
