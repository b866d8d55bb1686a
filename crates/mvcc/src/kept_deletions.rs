//! The size of the deletions in the newest revision. No compaction frees them until there is a later one. Only the index is read.

use crate::index::WalkProgress;
use crate::record::key_parts_len;
use crate::{KeyRange, Reader};

/// Size of a row without its record, as the quota counts it: its revision, and bbolt's leaf element.
const ROW_BYTES: u64 = 17 + 16;
/// Number of index chunks in one step.
const STEP_CHUNKS: usize = 128;

/// A survey of the key index, in steps, for the keys that one revision has deleted.
#[derive(Debug)]
pub struct KeptDeletions {
    revision: i64,
    bytes: u64,
    /// Keys that are not surveyed yet.
    rest: Option<KeyRange>,
}

impl KeptDeletions {
    /// Begins a survey for the current revision.
    pub fn new(revision: i64) -> Self {
        Self {
            revision,
            bytes: 0,
            rest: Some(KeyRange::all()),
        }
    }

    /// Returns the revision that is surveyed.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Surveys some more keys. Returns the size of the deletions in bytes once all are done.
    pub fn step(&mut self, reader: &Reader) -> Option<u64> {
        let shared = &reader.shared;
        let chunk_keys = shared.options.index_chunk_keys;
        for _ in 0..STEP_CHUNKS {
            let Some(range) = self.rest.take() else { break };
            let index = shared.index.read();
            let progress = index.visit_versions(&range, chunk_keys, |key, versions| {
                for (revision, put_bytes) in versions.revisions() {
                    if revision.main == self.revision && put_bytes.is_none() {
                        self.bytes += ROW_BYTES + key_parts_len(key) as u64;
                    }
                }
            });
            if let WalkProgress::After(key) = progress {
                self.rest = Some(range.after(&key));
            }
        }
        self.rest.is_none().then_some(self.bytes)
    }
}
