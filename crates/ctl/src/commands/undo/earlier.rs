//! Reads the earlier states of the selected keys, and compares them with the current one.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_archive::Target;
use quorate_insight::acts::{Act, Change};
use quorate_insight::selection::Selection;
use quorate_insight::text::quote_word;
use quorate_kubernetes::Container;
use quorate_proto::mvccpb::KeyValue;
use quorate_undo::{
    DeletedKeys, Difference, FileError, Mistake, Options, PassProgress, Plan, Planner,
};

use super::arguments::{Wanted, except_revisions};
use super::cluster::Cluster;
use super::last_deletion::LastDeletion;
use super::pages::{Origin, Pages};
use super::report::Report;
use super::{ONLY_CHANGED, WITH_LEASES, WITH_UNREADABLE, old_state, snapshot_file};
use crate::cli::flags::{Flags, Group};
use crate::cli::invocation::Connected;
use crate::commands::backup::opened::Location;
use crate::failure::{Failure, Outcome};
use crate::shared::destination::Destination;
use crate::shared::flags::{EXCEPT_REVISIONS, FROM_SNAPSHOT, ONLY_DELETED, UNTIL_REVISION};
use crate::shared::neighbours::{DISTANCE_MS_MAX, Neighbours, follows_closely, surroundings};
use crate::shared::past::{Past, Visitor, header};
use crate::shared::selection::registry;
use crate::spool;
use crate::terminal::show_progress;

/// The earlier states that are compared with the current one.
pub(super) struct Earlier<'a> {
    pub(super) old: Pages<'a>,
    /// Last revision whose changes are undone, unless all are.
    until_revision: Option<i64>,
    /// True if only deleted keys come back.
    only_deleted: bool,
    /// The state at `until_revision`, unless only deleted keys come back.
    until: Option<Pages<'a>>,
    /// The deletions, if only these are undone. A snapshot file has none.
    deleted: Option<DeletedKeys>,
    /// Last revision whose deletions were read; 0 before that.
    read_until: i64,
    /// The terminating pods that an earlier plan replaces.
    ending_pods: BTreeSet<Bytes>,
    /// True once any of the compared states has had a selected key.
    pub(super) has_keys: bool,
}

/// Takes in the changes that are read, up to the first failure.
struct Deletions {
    selection: Selection,
    keys: DeletedKeys,
    failure: Option<FileError>,
    /// Last revision before the deletions that are undone.
    target: i64,
    /// The other deletions.
    neighbours: Option<Neighbours>,
    /// Last revision that is undone.
    until: i64,
    /// Time of the last change up to that.
    until_ms: Option<u64>,
}

impl Visitor for Deletions {
    fn visit(&mut self, change: Change) {
        let revision = change.kv.mod_revision;
        if revision <= self.until {
            self.until_ms = change.unix_ms;
        }
        if let Some(neighbours) = &mut self.neighbours {
            neighbours.add(&change);
        }
        if self.failure.is_none() && revision > self.target {
            self.failure = self.keys.add(&self.selection, change).err();
        }
    }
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
        let except = except_revisions(flags)?;
        let only_deleted = flags.get(&ONLY_DELETED) || matches!(wanted, Wanted::BeforeDeletion(..));
        let (target, until_revision, location) = match wanted {
            Wanted::Snapshot(path, revision) => {
                let (revision, reader) = snapshot_file::open(report.text, path, revision).await?;
                let old = Pages::new(ctx, Origin::Snapshot(reader), selection, revision);
                return Ok(Self::new(old, None, only_deleted));
            }
            Wanted::Moment(target, location) => {
                let until = flags
                    .is_given(&UNTIL_REVISION)
                    .then(|| flags.get(&UNTIL_REVISION));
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
            let mistake = Mistake {
                target: earlier.old.revision(),
                until: until_revision,
                except,
            };
            let file = Box::new(spool::new());
            earlier.deleted = Some(DeletedKeys::new(registry(flags), mistake, file));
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
            read_until: 0,
            ending_pods: BTreeSet::new(),
            has_keys: false,
        }
    }

    /// Begins again with other keys.
    pub(super) fn select(self, selection: &Selection) -> Self {
        Self {
            old: self.old.select(selection),
            until: self.until.map(|until| until.select(selection)),
            ..self
        }
    }

    /// Returns the flags that choose these states in another command, each with a space before it.
    pub(super) fn arguments(&self, flags: &Flags) -> String {
        let mut words = String::new();
        for (name, value) in flags.given(&Group(&[&FROM_SNAPSHOT, &EXCEPT_REVISIONS])) {
            words += &format!(" --{name} {}", quote_word(&value));
        }
        if self.only_deleted {
            words += " --only-deleted";
        }
        words += &format!(" --to-revision {}", self.old.revision());
        words.extend(
            self.until_revision
                .map(|until| format!(" --until-revision {until}")),
        );
        words
    }

    /// Returns true if the deletions up to the present are undone, so that [`Self::follow_up`] finds new ones.
    pub(super) fn can_follow_up(&self) -> bool {
        self.deleted.is_some() && self.until_revision.is_none()
    }

    /// Reads the deletions up to the present, and returns their [`DeletedKeys::passes`].
    pub(super) async fn read_passes(
        &mut self,
        ctx: &Connected,
        selection: &Selection,
    ) -> Outcome<PassProgress> {
        if self.can_follow_up() {
            // There are no warnings without a last revision.
            self.read_deletions(ctx, selection).await?;
        }
        Ok(self.passes())
    }

    /// Returns the [`DeletedKeys::passes`] as of the last read, if the deletions up to the present are undone.
    pub(super) fn passes(&self) -> PassProgress {
        let deleted = self.deleted.as_ref().filter(|_| self.can_follow_up());
        deleted.map(DeletedKeys::passes).unwrap_or_default()
    }

    /// Begins again, after a plan that was not written.
    pub(super) fn discard_plan(mut self, selection: &Selection) -> Self {
        self.ending_pods.clear();
        self.select(selection)
    }

    /// Limits all further plans to the rest of the deletions of these namespaces and definitions.
    pub(super) fn follow_up(&mut self, containers: Vec<Container>) {
        self.old.follows_writes = true;
        if let Some(deleted) = &mut self.deleted {
            deleted.follow_up(containers, self.read_until);
        }
    }

    /// Compares the states with the current one, and returns the writes. Lists the decisions and warnings in `report`.
    pub(super) async fn plan(
        &mut self,
        ctx: &'a Connected,
        selection: &Selection,
        report: &mut Report,
    ) -> Outcome<Plan> {
        let warnings = self.read_deletions(ctx, selection).await?;
        let mut now = Pages::new(ctx, Origin::Current, selection, self.read_until);
        let options = Options {
            registry: registry(&ctx.flags),
            target: self.old.revision(),
            with_leases: ctx.flags.get(&WITH_LEASES),
            with_unreadable: ctx.flags.get(&WITH_UNREADABLE),
        };
        let cluster = Cluster(ctx);
        let mut planner = Planner::new(&cluster, &options, Box::new(spool::new()));
        let mut list = |key: &[u8], decision: &_| report.list(key, decision);
        let mut previous = None;
        while let Some(key) = self.next_key(previous.as_ref(), Some(&mut now)).await? {
            self.has_keys = true;
            let difference = match &mut self.deleted {
                // It was deleted with its owner.
                Some(deleted) if !selection.contains(&key) => {
                    let own = Selection::Key(key.to_vec());
                    let mut now = Pages::new(ctx, Origin::Current, &own, 0);
                    now.peek().await?;
                    deleted.compare(key.clone(), None, now.take(&key))?
                }
                _ => self.compare(&ctx.flags, key.clone(), now.take(&key))?,
            };
            if let Some(difference) = difference.filter(|_| !self.ending_pods.contains(&key)) {
                planner.add(difference, &mut list).await?;
            }
            previous = Some(key);
        }
        let plan = planner.finish(&mut list).await?;
        self.ending_pods.extend(plan.ending_pods().cloned());
        show_progress("");
        for warning in warnings
            .into_iter()
            .chain(plan.warnings.iter().map(ToString::to_string))
        {
            report.warn(warning);
        }
        Ok(plan)
    }

    /// Shows `visit` each version that an undo would go back to if no key existed now.
    pub(super) async fn visit_old(
        &mut self,
        ctx: &Connected,
        selection: &Selection,
        visit: &mut impl FnMut(KeyValue) -> Outcome,
    ) -> Outcome {
        self.until = None;
        self.read_deletions(ctx, selection).await?;
        let mut previous = None;
        while let Some(key) = self.next_key(previous.as_ref(), None).await? {
            let mut old = self.old.take(&key);
            if let Some(deleted) = &mut self.deleted {
                old = deleted
                    .compare(key.clone(), old, None)?
                    .and_then(Difference::into_old);
            }
            old.map_or(Ok(()), &mut *visit)?;
            previous = Some(key);
        }
        Ok(())
    }

    /// Reads the changes up to the present, if only deletions are undone. Returns warnings about other deletions of that time, and
    /// about later changes that cannot be read.
    async fn read_deletions(
        &mut self,
        ctx: &Connected,
        selection: &Selection,
    ) -> Outcome<Vec<String>> {
        let Some(keys) = self.deleted.take() else {
            return Ok(Vec::new());
        };
        let target = self.old.revision();
        let location = Location::of(&ctx.flags)?;
        let surroundings = with_dependents(ctx, selection).await;
        let past = Past::open(ctx, &surroundings).await?;
        let neighbours = Neighbours::of(selection).filter(|_| self.until_revision.is_some());
        let next = match neighbours {
            Some(_) => past.revision_before(target + 1, DISTANCE_MS_MAX),
            None => self.read_until.max(target) + 1,
        };
        let until = self.until_revision.unwrap_or(i64::MAX);
        let visitor = Deletions {
            selection: selection.clone(),
            keys,
            failure: None,
            target,
            neighbours,
            until,
            until_ms: None,
        };
        let (read, mut reach) = past.read_from(next, location.as_ref(), 0, visitor).await?;
        if let Some(failure) = read.failure {
            return Err(failure.into());
        }
        self.deleted = Some(read.keys);
        self.read_until = past.revision();
        let mut warnings = Vec::new();
        if let Some(neighbours) = read.neighbours {
            let is_near = |act: &Act| follows_closely(act, until, read.until_ms);
            warnings = neighbours.describe(is_near, &Destination::find(ctx).await.flags);
        }
        reach.missing.take_if(|(_, last)| *last <= target);
        let Some(gap) = past.describe_missing(&reach).await else {
            return Ok(warnings);
        };
        if reach.missing.is_some_and(|(first, _)| first <= until) {
            return Err(Failure::error(format!(
                "to bring back only deleted keys, all changes after revision {target} are needed. {gap}"
            )));
        }
        warnings.push(format!(
            "keys that were deleted again later may come back too. {gap}"
        ));
        Ok(warnings)
    }

    /// Returns the smallest key after `previous`, in any earlier state or in the state `now`.
    async fn next_key(
        &mut self,
        previous: Option<&Bytes>,
        now: Option<&mut Pages<'a>>,
    ) -> Outcome<Option<Bytes>> {
        let deleted = self.deleted.as_ref();
        let mut keys = Vec::from_iter(deleted.and_then(|deleted| deleted.key_after(previous)));
        for state in [Some(&mut self.old), self.until.as_mut(), now]
            .into_iter()
            .flatten()
        {
            keys.extend(state.peek().await?);
        }
        Ok(keys.into_iter().min())
    }

    /// Compares the next key, whose current version is `now`. Fails if an earlier version comes from a shadow's archive, and the
    /// current one cannot descend from it.
    fn compare(
        &mut self,
        flags: &Flags,
        key: Bytes,
        now: Option<KeyValue>,
    ) -> Outcome<Option<Difference>> {
        let old = self.old.take_checked(&key, now.as_ref())?;
        if let Some(deleted) = &mut self.deleted {
            return Ok(deleted.compare(key, old, now)?);
        }
        if self.only_deleted {
            return Ok(Difference::of_missing(key, old, now));
        }
        let mistaken = match &mut self.until {
            Some(until) => until.take_checked(&key, now.as_ref())?,
            None => now.clone(),
        };
        Ok(match flags.get(&ONLY_CHANGED) {
            true => Difference::of_edit(key, old, mistaken.as_ref(), now),
            false => Difference::of_changes(key, old, mistaken.as_ref(), now),
        })
    }
}

/// Returns the keys in which the dependents of the selected ones may be, as far as the user may read them.
async fn with_dependents(ctx: &Connected, selection: &Selection) -> Selection {
    let prefix = registry(&ctx.flags).prefix().as_bytes().to_vec();
    let is_inside = selection.range().0.starts_with(&prefix);
    let all = Selection::Prefix(prefix);
    match is_inside && header(ctx, &all).await.is_ok() {
        true => all,
        false => surroundings(selection),
    }
}
