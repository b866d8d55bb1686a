//! The earlier states of the selected keys, and what they say about each key.

use bytes::Bytes;
use quorate_archive::Target;
use quorate_insight::selection::Selection;
use quorate_kubernetes::{Identity, is_encrypted, is_terminating};
use quorate_proto::mvccpb::KeyValue;

use super::arguments::Wanted;
use super::deleted_keys::{Deleted, DeletedKeys};
use super::last_deletion::LastDeletion;
use super::pages::{Origin, Pages};
use super::report::Report;
use super::{old_state, snapshot_file};
use crate::failure::{Failure, Outcome};
use crate::run::invocation::Connected;

/// Most deletions of a key that are undone after a deletion was stopped. A controller that deletes it more often has a reason.
const DELETIONS_MAX: usize = 2;

/// The earlier states that are compared with the current one.
pub(super) struct Earlier<'a> {
    pub(super) old: Pages<'a>,
    /// Last revision whose changes are undone, unless all are.
    pub(super) until_revision: Option<i64>,
    /// True if only deleted keys come back.
    pub(super) only_deleted: bool,
    /// The state at `until_revision`, unless only deleted keys come back.
    until: Option<Pages<'a>>,
    /// The deletions, if only these are undone. A snapshot file has none.
    deleted: Option<DeletedKeys>,
    /// Set once the keys have been written, if only the rest of a stopped deletion is undone.
    stopped: Option<Stopped>,
    /// The key that was judged last.
    previous: Option<Bytes>,
}

/// The deletions of namespaces and definitions that the command has stopped.
struct Stopped {
    /// The keys of each.
    containers: Vec<Selection>,
    /// Revision at which they were still running.
    revision: i64,
}

/// The decision about a key.
pub(super) enum Verdict {
    /// There is nothing to undo.
    Unchanged,
    /// It was changed again, and stays as it is.
    Superseded,
    /// It is deleted each time that it comes back, or a controller has created another object with its name.
    Abandoned,
    /// It goes back to this version, or is deleted if there is none.
    Restore(Option<KeyValue>),
}

impl<'a> Earlier<'a> {
    /// Finds the selected keys in the wanted state, and at `--until-revision`.
    pub(super) async fn open(
        ctx: &'a Connected,
        selection: &Selection,
        wanted: Wanted,
        report: &Report,
    ) -> Outcome<Self> {
        let flags = &ctx.flags;
        let only_deleted =
            flags.bool("only-deleted") || matches!(wanted, Wanted::BeforeDeletion(..));
        let (target, until_revision, location) = match wanted {
            Wanted::Snapshot(path, revision) => {
                let (revision, reader) = snapshot_file::open(report.text, path, revision).await?;
                let old = Pages::new(ctx, Origin::Snapshot(reader), selection, revision);
                return Ok(Self::new(old, None, only_deleted));
            }
            Wanted::Moment(target, location) => {
                let until = flags
                    .is_given("until-revision")
                    .then(|| flags.int("until-revision"));
                (target, until, location)
            }
            Wanted::BeforeDeletion(registry, container, location) => {
                let deletion =
                    LastDeletion::find(ctx, &registry, &container, location.as_deref()).await?;
                report.text.line(&deletion.describe(&container));
                (
                    Target::Revision(deletion.begun - 1),
                    deletion.ended,
                    location,
                )
            }
        };
        let old = old_state::find(ctx, selection, target, location.clone()).await?;
        if until_revision.is_some_and(|revision| revision < old.revision()) {
            return Err(Failure::bad_args(
                "--until-revision is earlier than the rollback target",
            ));
        }
        let mut earlier = Self::new(old, until_revision, only_deleted);
        if only_deleted {
            earlier.deleted = Some(DeletedKeys::new(
                ctx,
                earlier.old.revision(),
                until_revision,
            ));
        } else if let Some(revision) = until_revision {
            let until = old_state::find(ctx, selection, Target::Revision(revision), location);
            earlier.until = Some(until.await?);
        }
        Ok(earlier)
    }

    fn new(old: Pages<'a>, until_revision: Option<i64>, only_deleted: bool) -> Self {
        Self {
            old,
            until_revision,
            only_deleted,
            until: None,
            deleted: None,
            stopped: None,
            previous: None,
        }
    }

    /// Begins again with other keys.
    pub(super) fn select(self, selection: &Selection) -> Self {
        Self {
            old: self.old.select(selection),
            until: self.until.map(|until| until.select(selection)),
            previous: None,
            ..self
        }
    }

    /// Returns true if the deletions up to the present are undone, so that [`Self::follow_up`] finds new ones.
    pub(super) fn can_follow_up(&self) -> bool {
        self.deleted.is_some() && self.until_revision.is_none()
    }

    /// Limits all further comparisons to the rest of the deletions of these namespaces and definitions.
    pub(super) fn follow_up(&mut self, containers: Vec<Selection>) {
        self.old.follows_writes = true;
        if let Some(deleted) = &mut self.deleted
            && let Some(revision) = deleted.read_until()
        {
            deleted.count_anew();
            self.stopped = Some(Stopped {
                containers,
                revision,
            });
        }
    }

    /// Returns the current state: that at the last deletion that was read, or else the newest one.
    pub(super) fn current(&self, ctx: &'a Connected, selection: &Selection) -> Pages<'a> {
        let read_until = self.deleted.as_ref().and_then(DeletedKeys::read_until);
        let revision = read_until.unwrap_or(0);
        Pages::new(ctx, Origin::Current, selection, revision)
    }

    /// Reads the deletions up to the present, if only these are undone. Returns the warnings about those that are left out.
    pub(super) async fn read_deletions(
        &mut self,
        ctx: &Connected,
        selection: &Selection,
    ) -> Outcome<Vec<String>> {
        let Some(deleted) = self.deleted.take() else {
            return Ok(Vec::new());
        };
        let (deleted, gap) = deleted.read_on(ctx, selection).await?;
        let mut warnings = Vec::from_iter(gap);
        if deleted.with_lease > 0 && self.stopped.is_none() {
            let count = deleted.with_lease;
            warnings.push(format!(
                "deleted keys with a lease, such as locks, are left out: {count}"
            ));
        }
        self.deleted = Some(deleted);
        Ok(warnings)
    }

    /// Returns the smallest key that is not judged yet, in any earlier state or in the state `now`.
    pub(super) async fn next_key(&mut self, now: &mut Pages<'a>) -> Outcome<Option<Bytes>> {
        let deleted = self.deleted.as_ref();
        let mut keys =
            Vec::from_iter(deleted.and_then(|deleted| deleted.key_after(self.previous.as_ref())));
        for state in [Some(&mut self.old), self.until.as_mut(), Some(now)]
            .into_iter()
            .flatten()
        {
            keys.extend(state.peek().await?);
        }
        Ok(keys.into_iter().min())
    }

    /// Judges the next key, whose current version is `now`. Fails if an earlier version comes from a shadow's archive, and the current one
    /// cannot descend from it.
    pub(super) fn judge(&mut self, key: &Bytes, now: Option<&KeyValue>) -> Outcome<Verdict> {
        self.previous = Some(key.clone());
        let old = self.old.take_checked(key, now)?;
        if self.only_deleted {
            return self.judge_deletion(key, old, now);
        }
        let undone = match &mut self.until {
            Some(until) => until.take_checked(key, now)?,
            None => now.cloned(),
        };
        let undone = contents(undone.as_ref());
        Ok(
            if [contents(now), undone].contains(&contents(old.as_ref())) {
                Verdict::Unchanged
            } else if undone != contents(now) {
                Verdict::Superseded
            } else {
                Verdict::Restore(old)
            },
        )
    }

    /// Brings a key back as it was before its last deletion, unless somebody has written it since. `old` is its version at the target.
    fn judge_deletion(
        &mut self,
        key: &Bytes,
        mut old: Option<KeyValue>,
        now: Option<&KeyValue>,
    ) -> Outcome<Verdict> {
        let is_gone = now.is_none_or(|kv| is_terminating(&kv.value));
        let deleted = match &mut self.deleted {
            Some(deleted_keys) => {
                let deleted = deleted_keys.find(key);
                // The last version of an encrypted object may be the one that marks it as terminating.
                if let Some(deleted) = deleted
                    && !old.as_ref().is_some_and(|kv| is_encrypted(&kv.value))
                {
                    old = deleted_keys.last_version(deleted)?.or(old);
                }
                deleted
            }
            None => is_gone.then(Deleted::default),
        };
        let old = old.filter(|old| contents(Some(old)) != contents(now));
        let (Some(deleted), Some(old)) = (deleted, old) else {
            return Ok(Verdict::Unchanged);
        };
        let until = self.until_revision.unwrap_or(i64::MAX);
        let is_displaced = now.is_some_and(|now| self.is_another_object(&old, now));
        let is_written = !is_gone || now.is_some_and(|now| now.mod_revision > until);
        let is_superseded = is_displaced || is_written || deleted.is_deleted_again;
        Ok(match &self.stopped {
            None if is_superseded => Verdict::Superseded,
            Some(stopped) if !stopped.has_deleted(&old, deleted) => Verdict::Unchanged,
            Some(_) if is_displaced || deleted.count > DELETIONS_MAX => Verdict::Abandoned,
            Some(_) if is_superseded => Verdict::Unchanged,
            _ => Verdict::Restore(Some(old)),
        })
    }

    /// Returns true if a `later` version only has the name of the `old` one: the key has been deleted and created again.
    pub(super) fn is_another_object(&self, old: &KeyValue, later: &KeyValue) -> bool {
        match (Identity::of(&old.value), Identity::of(&later.value)) {
            (Some(old), Some(later)) => old.uid != later.uid,
            _ => later.create_revision > self.old.revision().max(old.mod_revision),
        }
    }

    /// Returns true if a version comes back although its key was created after the target.
    pub(super) fn is_young(&self, old: &KeyValue) -> bool {
        self.deleted.is_some()
            && self.stopped.is_none()
            && old.create_revision > self.old.revision()
    }
}

impl Stopped {
    /// Returns true if the deletion of a version may be the rest of these. Controllers also create and delete objects as usual again.
    fn has_deleted(&self, version: &KeyValue, deleted: Deleted) -> bool {
        let is_inside = self
            .containers
            .iter()
            .any(|keys| keys.contains(&version.key));
        let has_existed = deleted.first_created <= self.revision;
        is_inside && has_existed && !is_terminating(&version.value)
    }
}

/// Returns the value and the lease of a key that exists.
pub(super) fn contents(kv: Option<&KeyValue>) -> Option<(&[u8], i64)> {
    kv.map(|kv| (&kv.value[..], kv.lease))
}
