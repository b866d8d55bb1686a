//! A change of a key, and the facts about it that decide its act.
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use bytes::Bytes;
use prost::Message as _;
use quorate_kubernetes::{
    Encoding, Identity, Origin, Registry, is_edit, is_same_content, is_terminating,
};
use quorate_proto::mvccpb::KeyValue;

use super::Kind;
use crate::users::User;

/// A put or a deletion of a key.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// The key with its new value. After a deletion, its version is 0, and it has only the key and the revision.
    pub kv: KeyValue,
    /// The version before it, if there is one that is not compacted.
    pub previous: Option<KeyValue>,
    /// Its approximate time in milliseconds since 1970, if that is known.
    pub unix_ms: Option<u64>,
    /// The user of its revision.
    pub user: User,
    /// True if a client has deleted several keys in its revision. [`Change::mark_bulk`] sets it.
    pub is_bulk: bool,
}

/// The version before a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Before {
    /// It is compacted, or was not read.
    #[default]
    Unknown,
    /// No deletion of it had begun.
    Intact,
    /// It was an object that is marked for deletion.
    Terminating,
}

/// A change that is part of an act.
#[derive(Clone, Debug, Default)]
pub struct Step {
    /// Its key.
    pub key: Bytes,
    /// Number of the keys with the same parent that it stands for.
    pub count: u64,
    /// Its revision.
    pub revision: i64,
    /// Its approximate time in milliseconds since 1970, if that is known.
    pub unix_ms: Option<u64>,
    /// The user of its revision.
    pub user: User,
    /// True if it has deleted its key.
    pub is_deletion: bool,
    /// True if a client has deleted several keys in its revision.
    pub is_bulk: bool,
    /// State of the version before it.
    pub before: Before,
    /// Revision that has made what it destroys; 0 if that is unknown.
    pub made_revision: i64,
    /// True if an undo skips its key, because that had a lease or is derived by a controller.
    pub is_skipped: bool,
    /// [Hash](hash_of) of the UID of its object, and those of the owners.
    pub uid: Option<u64>,
    /// See `uid`.
    pub owners: Vec<u64>,
}

/// Returns a number that stands for a UID or a name.
#[must_use]
pub fn hash_of(name: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

impl Change {
    /// Decodes the stored records of a change, and of the version before it. The result has neither a time nor a user.
    #[must_use]
    pub fn of_records(revision: i64, record: Bytes, previous: Option<Bytes>) -> Self {
        let decode = |record: Bytes| KeyValue::decode(record).unwrap_or_default();
        Self {
            kv: KeyValue {
                mod_revision: revision,
                ..decode(record)
            },
            previous: previous.map(decode),
            ..Self::default()
        }
    }

    /// Marks the changes of one revision if they delete several keys. Keys that all had the same lease have ended with it instead.
    pub fn mark_bulk(changes: &mut [Self]) {
        let deletions = changes.iter().filter(|change| change.is_deletion());
        let leases = Vec::from_iter(deletions.map(Self::previous_lease));
        let is_bulk = Self::is_bulk_of(&leases);
        for change in changes {
            change.is_bulk = is_bulk;
        }
    }

    /// Returns true if a client has deleted several keys in a revision whose deleted keys had these leases.
    #[must_use]
    pub fn is_bulk_of(leases: &[i64]) -> bool {
        let is_other = |lease: &i64| *lease == 0 || *lease != leases[0];
        leases.len() > 1 && leases.iter().any(is_other)
    }

    fn previous_lease(&self) -> i64 {
        self.previous.as_ref().map_or(0, |kv| kv.lease)
    }

    /// Returns true if it has deleted its key.
    #[must_use]
    pub fn is_deletion(&self) -> bool {
        self.kv.version == 0
    }

    /// Returns true if its key has a lease, had one and was not deleted in bulk, or is an event of Kubernetes. Such keys come and go all the time.
    #[must_use]
    pub fn is_routine(&self, registry: &Registry) -> bool {
        let had_lease = self.previous_lease() != 0 && !self.is_bulk;
        let object = registry.parse(&self.kv.key);
        self.kv.lease != 0 || had_lease || object.is_some_and(|object| object.is_event())
    }

    /// Returns true if it has changed nothing but the status of an object of Kubernetes.
    #[must_use]
    pub fn is_status_update(&self) -> bool {
        let has_same_content = |old: &KeyValue| is_same_content(&old.value, &self.kv.value);
        !self.is_part_of_deletion() && self.previous.as_ref().is_some_and(has_same_content)
    }

    /// Returns true if it has deleted a key, or has left an object of Kubernetes terminating.
    #[must_use]
    pub fn is_part_of_deletion(&self) -> bool {
        self.is_deletion() || is_terminating(&self.kv.value)
    }

    /// Returns true if the version before it is known, and is the last one before a deletion began.
    #[must_use]
    pub fn begins_deletion(&self) -> bool {
        let was_intact = |kv: &KeyValue| !is_terminating(&kv.value);
        self.is_part_of_deletion() && self.previous.as_ref().is_some_and(was_intact)
    }

    /// Returns its facts, if it is part of an act of this kind.
    pub(super) fn step(&self, kind: Kind, registry: &Registry) -> Option<Step> {
        if self.is_routine(registry) {
            return None;
        }
        let previous = self.previous.as_ref();
        let made_revision = match kind {
            Kind::Deletion if self.is_part_of_deletion() => {
                previous.map_or(0, |kv| kv.create_revision)
            }
            Kind::Change if !self.is_deletion() => {
                let old = previous.filter(|old| is_edit(&old.key, &old.value, &self.kv.value))?;
                // Controllers write the status of an object between the steps of an act.
                Encoding::of(&old.value).map_or(old.mod_revision, |_| old.create_revision)
            }
            _ => return None,
        };
        let identity = previous.and_then(|kv| Identity::of(&kv.value));
        let is_derived =
            previous.is_some_and(|kv| registry.origin(&kv.key, &kv.value) == Origin::Derived);
        if kind == Kind::Change && is_derived {
            return None;
        }
        let owners = identity.iter().flat_map(|identity| &identity.owners);
        Some(Step {
            key: self.kv.key.clone(),
            count: 1,
            revision: self.kv.mod_revision,
            unix_ms: self.unix_ms,
            user: self.user,
            is_deletion: self.is_deletion(),
            is_bulk: self.is_bulk,
            before: match (previous, &identity) {
                (None, _) => Before::Unknown,
                (_, Some(identity)) if identity.is_terminating => Before::Terminating,
                _ => Before::Intact,
            },
            made_revision,
            is_skipped: self.previous_lease() != 0 || is_derived,
            uid: identity.as_ref().map(|own| hash_of(own.uid.as_bytes())),
            owners: owners.map(|uid| hash_of(uid.as_bytes())).collect(),
        })
    }
}
