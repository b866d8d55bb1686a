//! Positions in a history.
//!
//! Neither the cluster id nor index and term identify a history: a restored, forced or copied cluster may have the same. But an
//! entry with a request has a unique id, so it occurs in only one history, and raft's log matching then holds for all entries
//! before it. A position hashes the entries from the last such entry on. Every member can compute that from its own log.
use quorate_backend::crc32c_append;
use quorate_random::SplitMix64;
use quorate_wal::Entry;
use serde::{Deserialize, Serialize};

/// Entry type of a request, or of an empty entry.
const NORMAL: u8 = 0;

/// The state after an entry. Equal positions have equal histories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// Index of the entry.
    pub index: u64,
    /// Hash of the entries from the anchor up to it.
    pub hash: u64,
}

/// End of an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The last entry.
    pub position: Position,
    /// Index of the last entry with a request. It is 0 if the writer did not have that entry, and the hash is random.
    pub anchor: u64,
    /// Highest revision that the entries are known to reach.
    pub revision: i64,
    /// Time at which that revision was current, in milliseconds since 1970.
    pub time_ms: u64,
}

impl Position {
    /// Returns the position after `entry`, which must be the next entry in the log.
    #[must_use]
    pub fn after(self, entry: &Entry) -> Self {
        // An entry with a request is a new anchor, so the hash starts over.
        let hash_before = if is_distinctive(entry) { 0 } else { self.hash };
        let data_len = entry.data.len() as u64;
        let data_crc = u64::from(crc32c_append(0, &entry.data));
        let len_and_crc = data_len << 32 | data_crc;
        let fields = [entry.index, entry.term, entry.kind.into(), len_and_crc];
        Self {
            index: entry.index,
            hash: fields.into_iter().fold(hash_before, mix),
        }
    }
}

impl Checkpoint {
    /// Advances position and anchor over the next entry.
    pub(crate) fn advance(&mut self, entry: &Entry) {
        self.position = self.position.after(entry);
        if is_distinctive(entry) {
            self.anchor = entry.index;
        }
    }
}

/// Returns true if the entry has a request.
pub(crate) fn is_distinctive(entry: &Entry) -> bool {
    entry.kind == NORMAL && !entry.data.is_empty()
}

pub(crate) fn mix(hash: u64, value: u64) -> u64 {
    SplitMix64::new(hash ^ value).next_u64()
}
