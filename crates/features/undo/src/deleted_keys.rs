//! The mistake as a set of deletions: those after a target revision.
//!
//! A key comes back as it was just before its last deletion. Controllers dismantle an object of Kubernetes before they delete it. So
//! that comes back as it was at the target, unless a user has changed it since, outside a deletion of its namespace or definition.
//! The objects that the garbage collector has deleted with their owners belong to the mistake, wherever they are.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use quorate_insight::acts;
use quorate_insight::revisions::Revisions;
use quorate_insight::selection::Selection;
use quorate_kubernetes::{Container, Content, Encoding, Identity, Registry, is_terminating};
use quorate_proto::mvccpb::KeyValue;

use crate::change_file::{Change, ChangeFile};
use crate::difference::{Later, is_back, is_displaced, is_gone, is_opaque};
use crate::pass::{PassProgress, Passes};
use crate::{Difference, FileError, TemporaryFile};

/// Most deletions of a key that are undone after a deletion was stopped. A controller that deletes it more often has a reason.
const DELETIONS_MAX: usize = 2;

/// The revisions whose deletions are undone.
#[derive(Clone, Debug, Default)]
pub struct Mistake {
    /// The revision before the first one.
    pub target: i64,
    /// The last one, unless all up to the present count.
    pub until: Option<i64>,
    /// Those between the two that do not count.
    pub except: Revisions,
}

/// The deletions that have been added so far.
pub struct DeletedKeys {
    registry: Registry,
    mistake: Mistake,
    /// UIDs of the deleted objects that are not back.
    owners: BTreeSet<String>,
    keys: BTreeMap<Bytes, Deleted>,
    /// The last versions that are newer than the target.
    file: ChangeFile,
    /// Set once the keys have been written, if only the rest of a stopped deletion is undone.
    stopped: Option<Stopped>,
    passes: Passes,
}

/// The past of a key that was deleted.
#[derive(Clone, Copy, Default)]
struct Deleted {
    /// Position of its last version in the file, unless the state at the target has that.
    position: Option<u64>,
    /// Number of its deletions that have begun after the target, or after the stop.
    count: usize,
    /// Revision in which the first of the deleted objects was created; 0 if that is unknown.
    first_created: i64,
    /// True if it was created and deleted again, in a revision that is not undone.
    is_deleted_again: bool,
    /// Revision after which a write of it is no part of the mistake.
    until: i64,
}

/// The deletions of namespaces and definitions that the undo has stopped.
struct Stopped {
    containers: Vec<Container>,
    /// Revision at which they were still running.
    revision: i64,
}

impl DeletedKeys {
    /// Begins with no deletions.
    #[must_use]
    pub fn new(registry: Registry, mistake: Mistake, file: Box<dyn TemporaryFile>) -> Self {
        Self {
            registry,
            mistake,
            owners: BTreeSet::new(),
            keys: BTreeMap::new(),
            file: ChangeFile::new(file),
            stopped: None,
            passes: Passes::default(),
        }
    }

    /// Takes in the next change after the target, up to the present. One outside `selection` counts only for an object with a deleted owner.
    ///
    /// # Errors
    /// The temporary file fails.
    pub fn add(&mut self, selection: &Selection, change: acts::Change) -> Result<(), FileError> {
        let object = self.registry.parse(&change.kv.key);
        if object.is_some_and(|object| object.is_event()) {
            return Ok(());
        }
        let is_selected = selection.contains(&change.kv.key);
        if let Some(object) = object.filter(|_| is_selected) {
            self.passes.add(object, &change);
        }
        let is_known = self.keys.contains_key(&change.kv.key);
        if !change.is_part_of_deletion() {
            if is_known && let Some(back) = Identity::of(&change.kv.value) {
                self.owners.remove(&back.uid);
            }
            return Ok(());
        }
        let begins_deletion = change.begins_deletion();
        let previous = change.previous.as_ref();
        let identity = previous.and_then(|kv| Identity::of(&kv.value));
        let revision = change.kv.mod_revision;
        // The garbage collector takes its time.
        let until = self.mistake.until.filter(|_| is_selected);
        let until = until.unwrap_or(i64::MAX);
        let mut owners = identity.iter().flat_map(|identity| &identity.owners);
        let is_mistake = match is_selected {
            true => revision <= until && !self.mistake.except.contains(revision),
            false => owners.any(|owner| self.owners.contains(owner)),
        };
        if !is_mistake {
            if let Some(deleted) = self.keys.get_mut(&change.kv.key) {
                deleted.is_deleted_again |= begins_deletion;
            }
            return Ok(());
        }
        self.owners.extend(identity.map(|identity| identity.uid));
        // A copy of the key lets go of the response that it came in.
        let key = Bytes::copy_from_slice(&change.kv.key);
        let first_created = change.previous.as_ref().map_or(0, |kv| kv.create_revision);
        let deleted = self.keys.entry(key).or_insert(Deleted {
            first_created,
            until,
            ..Deleted::default()
        });
        deleted.is_deleted_again &= !begins_deletion;
        deleted.count += usize::from(begins_deletion);
        // The state at the target has only the selected keys.
        let is_needed = |kv: &KeyValue| kv.mod_revision > self.mistake.target || !is_selected;
        if let Some(last) = change
            .previous
            .filter(|kv| begins_deletion && is_needed(kv))
        {
            let stored = Change {
                old: Some(last),
                ..Change::default()
            };
            deleted.position = Some(self.file.append(&stored)?);
        }
        Ok(())
    }

    /// Returns how far Kubernetes is with emptying the selected namespaces. Nothing should be written while a pass is running.
    #[must_use]
    pub fn passes(&self) -> PassProgress {
        self.passes.progress()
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
                .is_some_and(|now| now.mod_revision > deleted.until);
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
        let is_young = self.stopped.is_none() && old.create_revision > self.mistake.target;
        let is_lost = |pod| self.passes.is_of_stopped_namespace(pod, &key);
        let is_missed = self.stopped.is_none() && self.registry.parse(&key).is_some_and(is_lost);
        let difference = Difference::new(key, Some(old), now, later);
        Ok(difference.map(|difference| Difference {
            is_rewound,
            is_young,
            is_missed,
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
            && now.as_ref().is_some_and(|now| {
                self.mistake
                    .until
                    .is_none_or(|until| now.mod_revision <= until)
            })
            && self.is_in_deleted_container(&key);
        let difference = Difference::new(key, old, now, Later::Untouched)?;
        may_be_marked.then_some(Difference {
            is_rewound: true,
            ..difference
        })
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
