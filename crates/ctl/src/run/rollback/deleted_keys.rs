//! The keys that were deleted after the target of a rollback, each with the version that it had just before.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use quorate_insight::deletions;
use quorate_insight::selection::Selection;
use quorate_kubernetes::Registry;
use quorate_proto::mvccpb::KeyValue;

use super::change_file::{Change, ChangeFile};
use crate::failure::{Failure, Outcome};
use crate::run::backup::opened::Location;
use crate::run::invocation::Connected;
use crate::run::past::{Past, Visitor};
use crate::run::selection::registry;

/// The deletions so far. The versions are in a temporary file.
pub(super) struct DeletedKeys {
    registry: Registry,
    target: i64,
    /// Last revision whose deletions are undone.
    until: i64,
    /// Last revision that was read, if any was.
    read_until: Option<i64>,
    keys: BTreeMap<Bytes, Deleted>,
    /// Number of deletions that are left out, because their keys had a lease.
    pub(super) with_lease: u64,
    file: ChangeFile,
    /// The first error of the file while changes were visited.
    failure: Option<Failure>,
}

/// The past of a key that was deleted.
#[derive(Clone, Copy, Default)]
pub(super) struct Deleted {
    /// Position of its last version in the file, if that is newer than the target.
    position: Option<u64>,
    /// Number of its deletions that have begun after the target, or since [`DeletedKeys::count_anew`].
    pub(super) count: usize,
    /// Revision in which the first of the deleted objects was created; 0 if that is unknown.
    pub(super) first_created: i64,
    /// True if it was created and deleted again after the last revision that is undone.
    pub(super) is_deleted_again: bool,
}

impl Visitor for DeletedKeys {
    fn visit(&mut self, change: deletions::Change) {
        if !change.is_part_of_deletion() {
            return;
        }
        let begins_deletion = change.begins_deletion();
        if change.kv.mod_revision > self.until {
            if let Some(deleted) = self.keys.get_mut(&change.kv.key) {
                deleted.is_deleted_again |= begins_deletion;
            }
            return;
        }
        // A released lock must not come back.
        if change.is_routine(&self.registry) {
            self.keys.remove(&change.kv.key);
            self.with_lease += 1;
            return;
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
        let (Some(last), None) = (change.previous.filter(is_newer), &self.failure) else {
            return;
        };
        let stored = Change {
            old: Some(last),
            ..Change::default()
        };
        match self.file.append(&stored) {
            Ok(position) => deleted.position = Some(position),
            Err(failure) => self.failure = Some(failure),
        }
    }
}

impl DeletedKeys {
    /// Begins with no deletions. Those after the revision `target` are wanted, up to `until` if it is given.
    pub(super) fn new(ctx: &Connected, target: i64, until: Option<i64>) -> Self {
        Self {
            registry: registry(&ctx.flags),
            target,
            until: until.unwrap_or(i64::MAX),
            read_until: None,
            keys: BTreeMap::new(),
            with_lease: 0,
            file: ChangeFile::default(),
            failure: None,
        }
    }

    /// Reads the changes up to the present. Also returns a warning if some that follow the wanted ones cannot be read.
    pub(super) async fn read_on(
        self,
        ctx: &Connected,
        selection: &Selection,
    ) -> Outcome<(Self, Option<String>)> {
        let location = Location::of(&ctx.flags)?;
        let past = Past::open(ctx, selection).await?;
        let next = self.read_until.unwrap_or(self.target) + 1;
        let (mut deleted, reach) = past.read_from(next, location.as_ref(), 0, self).await?;
        if let Some(failure) = deleted.failure {
            return Err(failure);
        }
        deleted.read_until = Some(past.revision());
        let Some(gap) = past.describe_missing(&reach).await else {
            return Ok((deleted, None));
        };
        if reach
            .missing
            .is_some_and(|(first, _)| first <= deleted.until)
        {
            return Err(Failure::error(format!(
                "to bring back only deleted keys, all changes after revision {} are needed. {gap}",
                deleted.target
            )));
        }
        let warning = format!("keys that were deleted again later may come back too. {gap}");
        Ok((deleted, Some(warning)))
    }

    /// Returns the last revision that was read.
    pub(super) fn read_until(&self) -> Option<i64> {
        self.read_until
    }

    /// Counts the deletions of each key from now on.
    pub(super) fn count_anew(&mut self) {
        for deleted in self.keys.values_mut() {
            deleted.count = 0;
        }
    }

    /// Returns the smallest key after `previous`.
    pub(super) fn key_after(&self, previous: Option<&Bytes>) -> Option<Bytes> {
        let start = previous.map_or(Bound::Unbounded, Bound::Excluded);
        let (key, _) = self
            .keys
            .range::<Bytes, _>((start, Bound::Unbounded))
            .next()?;
        Some(key.clone())
    }

    pub(super) fn find(&self, key: &Bytes) -> Option<Deleted> {
        self.keys.get(key).copied()
    }

    /// Returns the version before the last deletion of a key, unless that is the one at the target.
    pub(super) fn last_version(&mut self, deleted: Deleted) -> Outcome<Option<KeyValue>> {
        match deleted.position {
            Some(position) => Ok(self.file.read_at(position)?.old),
            None => Ok(None),
        }
    }
}
