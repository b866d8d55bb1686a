//! The earlier states of the selected keys, and what they say about each key.

use bytes::Bytes;
use quorate_archive::Target;
use quorate_insight::selection::Selection;
use quorate_kubernetes::{Identity, is_terminating};
use quorate_proto::mvccpb::KeyValue;

use super::arguments::Wanted;
use super::deleted_keys::DeletedKeys;
use super::last_deletion::LastDeletion;
use super::pages::{Origin, Pages};
use super::report::Report;
use super::{old_state, snapshot_file};
use crate::failure::{Failure, Outcome};
use crate::run::invocation::Connected;

/// Most deletions of a key that one command undoes. A controller that deletes it more often has a reason.
const DELETIONS_MAX: usize = 3;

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
    /// True if the keys have been written once, and only the rest of a stopped deletion is undone.
    is_follow_up: bool,
    /// The key that was judged last.
    previous: Option<Bytes>,
}

/// The decision about a key.
pub(super) enum Verdict {
    /// There is nothing to undo.
    Unchanged,
    /// It was changed again, and stays as it is.
    Superseded,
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
            )?);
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
            is_follow_up: false,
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

    /// Begins again, for the keys of the target that have been deleted since the last comparison.
    pub(super) fn follow_up(self, selection: &Selection) -> Self {
        Self {
            is_follow_up: true,
            ..self.select(selection)
        }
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
        if deleted.with_lease > 0 && !self.is_follow_up {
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
        let mut is_deleted_again = false;
        if let Some(deleted_keys) = &mut self.deleted {
            let Some(deleted) = deleted_keys.find(key) else {
                return Ok(Verdict::Unchanged);
            };
            // Once the deletion is stopped, controllers create and delete objects as usual.
            if self.is_follow_up && (old.is_none() || !is_gone || deleted.count > DELETIONS_MAX) {
                return Ok(Verdict::Unchanged);
            }
            old = deleted_keys.last_version(deleted)?.or(old);
            is_deleted_again = deleted.is_deleted_again;
        } else if !is_gone {
            return Ok(Verdict::Unchanged);
        }
        let Some(old) = old.filter(|old| contents(Some(old)) != contents(now)) else {
            return Ok(Verdict::Unchanged);
        };
        let is_displaced = now.is_some_and(|now| self.is_another_object(&old, now));
        Ok(match is_deleted_again || !is_gone || is_displaced {
            true => Verdict::Superseded,
            false => Verdict::Restore(Some(old)),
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
        self.deleted.is_some() && !self.is_follow_up && old.create_revision > self.old.revision()
    }
}

/// Returns the value and the lease of a key that exists.
pub(super) fn contents(kv: Option<&KeyValue>) -> Option<(&[u8], i64)> {
    kv.map(|kv| (&kv.value[..], kv.lease))
}
