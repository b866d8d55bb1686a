//! Key index: the revisions of each key, in key order.

mod key_index;
mod oldest_keys;
mod packed_keys;
mod past_counts;
mod recent_changes;
mod tree;
mod versions;

pub(crate) use key_index::{KeyIndex, RestoredRow, WalkProgress};
pub(crate) use oldest_keys::OldestKey;
pub(crate) use packed_keys::KeyParts;
