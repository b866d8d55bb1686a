//! The mistake as a set of deletions: those after a target revision.
//!
//! A key comes back as it was just before its last deletion. Controllers dismantle an object of Kubernetes before they delete it. So
//! that comes back as it was at the target, unless a user has changed it since, outside a deletion of its namespace or definition.
use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use quorate_insight::deletions;
use quorate_kubernetes::{Container, Content, Encoding, Registry, is_terminating};
use quorate_proto::mvccpb::KeyValue;

use crate::change_file::{Change, ChangeFile};
use crate::difference::{Later, is_back, is_displaced, is_gone, is_opaque};
use crate::{Difference, FileError, TemporaryFile};

/// Most deletions of a key that are undone after a deletion was stopped. A controller that deletes it more often has a reason.
const DELETIONS_MAX: usize = 2;

/// The deletions that have been added so far.
pub struct DeletedKeys {
    registry: Registry,
    target: i64,
    /// Last revision whose deletions are undone.
    until: i64,
    keys: BTreeMap<Bytes, Deleted>,
    /// The last versions that are newer than the target.
    file: ChangeFile,
    /// Set once the keys have been written, if only the rest of a stopped deletion is undone.
    stopped: Option<Stopped>,
}

/// The past of a key that was deleted.
#[derive(Clone, Copy, Default)]
struct Deleted {
    /// Position of its last version in the file, if that is newer than the target.
    position: Option<u64>,
    /// Number of its deletions that have begun after the target, or after the stop.
    count: usize,
    /// Revision in which the first of the deleted objects was created; 0 if that is unknown.
    first_created: i64,
    /// True if it was created and deleted again after the last revision that is undone.
    is_deleted_again: bool,
}

/// The deletions of namespaces and definitions that the undo has stopped.
struct Stopped {
    containers: Vec<Container>,
    /// Revision at which they were still running.
    revision: i64,
}

impl DeletedKeys {
    /// Begins with no deletions. Those after the revision `target` are undone, up to `until` if it is given.
    #[must_use]
    pub fn new(
        registry: Registry,
        target: i64,
        until: Option<i64>,
        file: Box<dyn TemporaryFile>,
    ) -> Self {
        Self {
            registry,
            target,
            until: until.unwrap_or(i64::MAX),
            keys: BTreeMap::new(),
            file: ChangeFile::new(file),
            stopped: None,
        }
    }

    /// Takes in the next change of the selected keys after the target. The changes after `until` are needed too.
    ///
    /// # Errors
    /// The temporary file fails.
    pub fn add(&mut self, change: deletions::Change) -> Result<(), FileError> {
        let object = self.registry.parse(&change.kv.key);
        if !change.is_part_of_deletion() || object.is_some_and(|object| object.is_event()) {
            return Ok(());
        }
        let begins_deletion = change.begins_deletion();
        if change.kv.mod_revision > self.until {
            if let Some(deleted) = self.keys.get_mut(&change.kv.key) {
                deleted.is_deleted_again |= begins_deletion;
            }
            return Ok(());
        }
        // A copy of the key lets go of the response that it came in.
        let key = Bytes::copy_from_slice(&change.kv.key);
        let first_created = change.previous.as_ref().map_or(0, |kv| kv.create_revision);
        let deleted = self.keys.entry(key).or_insert(Deleted {
            first_created,
            ..Deleted::default()
        });
        deleted.count += usize::from(begins_deletion);
        let is_newer = |kv: &KeyValue| begins_deletion && kv.mod_revision > self.target;
        if let Some(last) = change.previous.filter(is_newer) {
            let stored = Change {
                old: Some(last),
                ..Change::default()
            };
            deleted.position = Some(self.file.append(&stored)?);
        }
        Ok(())
    }

    /// Limits all further comparisons to the rest of the deletions of these containers, which were still running at `revision`.
    /// Their controller finishes the pass that it has begun.
    pub fn follow_up(&mut self, containers: Vec<Container>, revision: i64) {
        for deleted in self.keys.values_mut() {
            deleted.count = 0;
        }
        self.stopped = Some(Stopped {
            containers,
            revision,
        });
    }

    /// Returns the smallest deleted key after `previous`.
    #[must_use]
    pub fn key_after(&self, previous: Option<&Bytes>) -> Option<Bytes> {
        let start = previous.map_or(Bound::Unbounded, Bound::Excluded);
        let mut later = self.keys.range::<Bytes, _>((start, Bound::Unbounded));
        later.next().map(|(key, _)| key.clone())
    }

    /// Compares a key at the target and now. Returns `None` if it was not deleted, or is back.
    ///
    /// # Errors
    /// The temporary file fails.
    pub fn compare(
        &mut self,
        key: Bytes,
        at_target: Option<KeyValue>,
        now: Option<KeyValue>,
    ) -> Result<Option<Difference>, FileError> {
        let Some(deleted) = self.keys.get(&key).copied() else {
            return Ok(self.compare_unmarked(key, at_target, now));
        };
        let last = match deleted.position {
            Some(position) => self.file.read_at(position)?.old,
            None => None,
        };
        let (old, is_rewound) = match (at_target, last) {
            (Some(old), Some(last)) if Encoding::of(&old.value).is_some() => {
                let content = Content::of(&old.value);
                let is_same = old.value == last.value
                    || (content.is_some() && content == Content::of(&last.value));
                // The last version of an opaque object may be the one that marks it as terminating.
                let is_reaction = !is_displaced(&old, &last) && (is_same || is_opaque(&old));
                match is_reaction || self.is_in_deleted_container(&key) {
                    true => (old, !is_same),
                    false => (last, false),
                }
            }
            (_, Some(old)) | (Some(old), None) => (old, false),
            (None, None) => return Ok(None),
        };
        if is_back(Some(&old), now.as_ref()) {
            return Ok(None);
        }
        let is_written = !is_gone(now.as_ref())
            || now
                .as_ref()
                .is_some_and(|now| now.mod_revision > self.until);
        // An object that has taken the name must be deleted before the old one can come back.
        let stays_deleted = deleted.is_deleted_again && Encoding::of(&old.value).is_none();
        let later = match &self.stopped {
            Some(stopped) if !stopped.has_deleted(&self.registry, &old, deleted) => {
                return Ok(None);
            }
            Some(_) if deleted.count > DELETIONS_MAX => Later::DeletedAgain,
            _ if is_written || stays_deleted => Later::Changed,
            _ => Later::Untouched,
        };
        let is_young = self.stopped.is_none() && old.create_revision > self.target;
        let difference = Difference::new(key, Some(old), now, later);
        Ok(difference.map(|difference| Difference {
            is_rewound,
            is_young,
            ..difference
        }))
    }

    /// Returns true if the namespace or the definition of an object is among the deleted keys.
    fn is_in_deleted_container(&self, key: &[u8]) -> bool {
        let object = self.registry.parse(key).into_iter();
        let mut containers =
            object.flat_map(|object| object.namespace().into_iter().chain(object.definition()));
        containers.any(|container| {
            self.keys
                .contains_key(self.registry.key_of(&container).as_bytes())
        })
    }

    /// Compares a key that shows no deletion. An opaque object cannot show its mark, so its change counts as one if its namespace or
    /// definition was being deleted.
    fn compare_unmarked(
        &self,
        key: Bytes,
        old: Option<KeyValue>,
        now: Option<KeyValue>,
    ) -> Option<Difference> {
        let may_be_marked = self.stopped.is_none()
            && old.as_ref().is_some_and(is_opaque)
            && now
                .as_ref()
                .is_some_and(|now| now.mod_revision <= self.until)
            && self.is_in_deleted_container(&key);
        Difference::new(key, old, now, Later::Untouched).filter(|_| may_be_marked)
    }
}

impl Stopped {
    /// Returns true if the deletion of a version may be the rest of these. Controllers also create and delete objects as usual again.
    fn has_deleted(&self, registry: &Registry, version: &KeyValue, deleted: Deleted) -> bool {
        let mut containers = self.containers.iter();
        let is_inside = containers.any(|container| registry.is_in(container, &version.key));
        let has_existed = deleted.first_created <= self.revision;
        is_inside && has_existed && !is_terminating(&version.value)
    }
}
