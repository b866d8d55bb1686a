//! Events: the puts and deletions of keys, grouped by revision.

use bytes::Bytes;
use quorate_backend::Revision;

/// Kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// A value was written.
    Put,
    /// The key was deleted.
    Delete,
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventRecord {
    /// Kind of the change.
    pub kind: EventKind,
    /// The key, usually a slice of `record`.
    pub key: Bytes,
    /// The encoded `mvccpb.KeyValue` as stored. That of a deletion has only the key.
    pub record: Bytes,
    /// Revision of the change.
    pub revision: Revision,
    /// Main revision of the put that created the key; 0 for a deletion.
    pub create_revision: i64,
}

/// All changes of a main revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionEvents {
    /// The main revision.
    pub main: i64,
    /// The changes, ordered by sub revision; never empty.
    pub events: Vec<EventRecord>,
}
