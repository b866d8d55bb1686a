//! The checks of the archive's world.
use std::path::Path;

use quorate_archive::{
    Archive, Archived, Catalog, Checkpoint, Error, Name, Replay, ReplayOptions, Scope, Selector,
    Target, TimelineCatalog, verify,
};

use super::cluster::{Cluster, Fault};
use super::history::State;
use super::{CheckResult, Run, STEP_MS};
use crate::check::Violation;

#[derive(Debug)]
struct Restored {
    /// Index of the last entry.
    index: u64,
    state: State,
    /// True if the restore says that the archive ends before the requested time.
    is_past_end: bool,
}

impl Run {
    /// Restores the newest moment with the writer's keys, once the only cluster has reported no trouble for a whole round of checks.
    pub(super) fn check_green(&mut self) -> CheckResult {
        let [cluster] = &self.clusters[..] else {
            return Ok(());
        };
        let Some((writer, archived)) = cluster.sound_writer(self.now_ms) else {
            self.green = (self.now_ms, None);
            return Ok(());
        };
        let (since_ms, end) = &mut self.green;
        let green_ms = self.now_ms - *since_ms;
        let check_ms = self.options.check_ms();
        // A check follows the first segment after its time, and otherwise comes five times later.
        let has_stored = green_ms > check_ms && *end.get_or_insert(archived.end) != archived.end;
        if !has_stored && green_ms <= 5 * check_ms + STEP_MS {
            return Ok(());
        }
        self.green = (self.now_ms, None);
        let one_in = std::mem::take(&mut self.store.faults().one_in);
        let restore = |selector| self.restore(&writer.machine.archive, Target::Latest, selector);
        // Only the rarer check looks at other timelines.
        let is_reported = has_stored || writer.timeline_to_name().is_some();
        let restored = match restore(None) {
            Err(error) if is_reported && self.needs_name(&error, archived) => {
                restore(Some(Selector {
                    timeline: archived.timeline,
                    branch: None,
                }))
            }
            restored => restored,
        };
        self.store.faults().one_in = one_in;
        let is_exact = |restored: &Restored| {
            restored.index >= archived.end.position.index
                && cluster
                    .history
                    .step(restored.index)
                    .is_some_and(|step| step.state == restored.state)
        };
        if !restored.as_ref().is_ok_and(is_exact) {
            let text = format!("{archived:?} is reported, and the restore has given {restored:?}");
            return Err(Violation::new("green means restorable", text));
        }
        // Only the rarer check looks at the bases of other timelines.
        self.may_be_wrong &= has_stored;
        self.store.faults().has_lost_warning &= has_stored;
        self.restored_ms = self.now_ms;
        self.count_green(archived.timeline);
        Ok(())
    }

    /// Returns true if the store has lost so much of another timeline that a restore rightly chooses none by itself.
    fn needs_name(&self, error: &Error, archived: Archived) -> bool {
        let timelines = self.timelines();
        let others = timelines
            .iter()
            .filter(|t| t.timeline.id != archived.timeline);
        let restores = |selector: &String| {
            let restored = self.restore(&self.archive, Target::Latest, selector.parse().ok());
            // The timeline may have only a suspect base, or the store may have lost its objects too.
            matches!(restored, Ok(_) | Err(Error::GivenUp)) || self.has_lost_objects_of(selector)
        };
        match error {
            Error::Ambiguous(selectors) => {
                let has_lost_relation = self.store.faults().has_lost_relation;
                has_lost_relation && selectors.iter().all(restores)
            }
            // It shows entries that the writer has yet to store.
            Error::MissingBase(_) => {
                let is_later = |end: Checkpoint| end.position.index > archived.end.position.index;
                let mut runs = others.flat_map(|other| &other.runs);
                self.loses_objects && runs.any(|run| is_later(run.span.end))
            }
            _ => false,
        }
    }

    /// Returns true if `verify` finds a problem in the timeline of a selector.
    fn has_lost_objects_of(&self, selector: &str) -> bool {
        let is_named = |t: &&TimelineCatalog| selector.starts_with(&t.timeline.id.to_string());
        self.timelines().iter().filter(is_named).any(|timeline| {
            let verified = verify(&self.archive, timeline, self.replay_options());
            verified.is_ok_and(|verified| !verified.problems.is_empty())
        })
    }

    /// Checks that the status is green only if a plain restore succeeds.
    pub(super) fn check_status(&self) -> CheckResult {
        let one_in = std::mem::take(&mut self.store.faults().one_in);
        let status = Catalog::load(&self.archive)
            .and_then(|all| all.check_restorable(&self.archive, Scope::default()));
        let restored = status.map(|_| self.restore(&self.archive, Target::Latest, None));
        self.store.faults().one_in = one_in;
        match restored {
            Ok(Err(error)) => Err(Violation::new(
                "green means restorable",
                format!("the status is green, and {error}"),
            )),
            _ => Ok(()),
        }
    }

    /// Asks each member for the revision at a recent time.
    pub(super) fn check_member_times(&mut self) -> CheckResult {
        let time_ms = self.recent_time();
        for cluster in &self.clusters {
            let last = cluster
                .history
                .steps
                .iter()
                .rfind(|step| step.time_ms <= time_ms);
            let revision = last.map_or(1, |step| step.state.revision);
            let runs = cluster
                .members
                .iter()
                .filter(|m| self.now_ms >= m.stalled_until_ms);
            let mut told = runs.filter_map(|member| member.revision_at(time_ms, self.now_ms));
            if let Some(wrong) = told.find(|told| *told != revision) {
                let text =
                    format!("a member has {wrong} for the time {time_ms}, which had {revision}");
                return Err(Violation::new("a time is the cluster's", text));
            }
        }
        Ok(())
    }

    /// Returns a time of the last 20 seconds, between two steps.
    fn recent_time(&mut self) -> u64 {
        self.now_ms - STEP_MS * self.random.below(40) - STEP_MS / 2
    }

    pub(super) fn check_caught_up(&self) -> CheckResult {
        let end = |cluster: &Cluster| match cluster.writers()[..] {
            [writer] if !writer.is_busy => writer
                .archived
                .filter(|a| a.end.position.index == cluster.history.last_index()),
            _ => None,
        };
        let failed = |text: String| Err(Violation::new("the archive catches up", text));
        for (number, cluster) in self.clusters.iter().enumerate() {
            let Some(archived) = end(cluster) else {
                return failed(format!("cluster {number}: {:?}", cluster.writers()));
            };
            let selector = Selector {
                timeline: archived.timeline,
                branch: Some(archived.end.position.hash),
            };
            let last = &cluster.history.steps[cluster.history.steps.len() - 1];
            // A copy that has written nothing ends where the history of its original goes on.
            let target = if self.clusters.len() == 1 {
                Target::Latest
            } else {
                Target::Revision(last.state.revision)
            };
            match self.restore(&self.archive, target, Some(selector)) {
                Ok(Restored { state, .. }) if state == last.state || self.clusters.len() > 1 => {}
                Err(Error::Ambiguous(_) | Error::NoTimeline(_)) if self.clusters.len() > 1 => {}
                other => return failed(format!("cluster {number}: {other:?}")),
            }
        }
        Ok(())
    }

    fn restore(
        &self,
        archive: &Archive,
        target: Target,
        selector: Option<Selector>,
    ) -> Result<Restored, Error> {
        let catalog = Catalog::load(archive)?;
        let scope = Scope {
            selector,
            cluster_id: None,
            now_ms: Some(self.now_ms),
        };
        let plan = catalog.plan(archive, target, scope)?;
        let replay = Replay::run(archive, &plan, self.replay_options())?;
        if replay.is_suspect() {
            return Err(Error::GivenUp);
        }
        Ok(Restored {
            index: replay.index(),
            state: State::of(replay.stores()),
            is_past_end: plan.is_past_end,
        })
    }

    fn replay_options(&self) -> ReplayOptions<'_> {
        ReplayOptions {
            disk: &self.disk,
            dir: Path::new("/"),
            // The checks must not depend on the digests, which a member may not know.
            checks_digests: false,
            on_progress: &|_| {},
            goes_on: &|| true,
        }
    }

    pub(super) fn check_random_restore(&mut self) -> CheckResult {
        let timelines = self.archive.timelines().unwrap_or_default();
        let timeline = self
            .random
            .pick(&timelines)
            .filter(|_| !self.random.one_in(3));
        let selector = timeline.map(|timeline| Selector {
            timeline: timeline.id,
            branch: None,
        });
        let target = match self.random.below(3) {
            0 => Target::Latest,
            1 => Target::Revision(
                self.random
                    .below(self.clusters[0].history.last_index())
                    .cast_signed(),
            ),
            _ => Target::Time(self.recent_time()),
        };
        let restored = self.restore(&self.archive, target, selector);
        if let (Target::Time(time_ms), Err(Error::TimeUnknown { .. })) = (target, &restored) {
            self.count_refused_time(time_ms, selector);
        }
        let Ok(Restored {
            index,
            state,
            is_past_end,
        }) = restored
        else {
            return Ok(());
        };
        if let (Target::Time(time_ms), Some(selector)) = (target, selector) {
            self.restorable.extend(
                self.is_inside(time_ms, selector)
                    .then_some((time_ms, selector)),
            );
        }
        let is_exact = |cluster: &Cluster| {
            let step = cluster
                .history
                .step(index)
                .filter(|step| step.state == state);
            step.is_some_and(|step| match target {
                Target::Latest => true,
                Target::Revision(revision) => state.revision == revision,
                // Nothing shows that the only clock is behind until it is right again, and an entry follows.
                Target::Time(_) if self.faults.contains(&Fault::ClockBehind) => true,
                Target::Time(time_ms) => {
                    let steps = &cluster.history.steps;
                    let last = steps.iter().rfind(|step| step.time_ms <= time_ms);
                    let is_last = last.is_some_and(|last| last.state.revision == state.revision);
                    step.time_ms <= time_ms && (is_last || is_past_end)
                }
            })
        };
        let may_be_wrong = self.may_be_wrong || self.store.faults().has_lost_warning;
        match may_be_wrong || self.clusters.iter().any(is_exact) {
            true => Ok(()),
            false => Err(Violation::new(
                "restores are exact",
                format!("{target:?} has given entry {index}: {state:?}"),
            )),
        }
    }

    /// Returns true if a time lies between the first and the last moment of a history.
    fn is_inside(&self, time_ms: u64, selector: Selector) -> bool {
        let one_in = std::mem::take(&mut self.store.faults().one_in);
        let timelines = Catalog::load(&self.archive).map(|catalog| catalog.timelines);
        self.store.faults().one_in = one_in;
        let mut chains = timelines.iter().flatten().flat_map(|t| &t.chains);
        chains.any(|h| {
            h.timeline.id == selector.timeline
                && (h.start().time_ms..=h.end().time_ms).contains(&time_ms)
        })
    }

    pub(super) fn check_window(&self) -> CheckResult {
        let retention_ms = self.options.retention_ms.unwrap_or(u64::MAX);
        let from_ms = self.now_ms.saturating_sub(retention_ms);
        let is_lost = |(time_ms, selector): &&(u64, Selector)| {
            *time_ms >= from_ms && !self.is_inside(*time_ms, *selector)
        };
        match self
            .restorable
            .iter()
            .find(is_lost)
            .filter(|_| !self.loses_objects && self.jumps <= 1)
        {
            Some(lost) => Err(Violation::new(
                "retention keeps its window",
                format!("{lost:?} is gone"),
            )),
            None => Ok(()),
        }
    }

    /// Returns true for entries that were never stored, in a timeline that was left before a base after them was complete.
    fn is_open_gap(&self, error: &Error) -> bool {
        let Error::MissingEntries { timeline, last, .. } = error else {
            return false;
        };
        let writers = self.clusters.iter().flat_map(Cluster::writers);
        let mut written = writers.filter_map(|writer| writer.archived);
        let catalog = Catalog::load(&self.archive).expect("the faults have ended");
        let own = catalog.timelines.iter().filter(|t| t.timeline == *timeline);
        let mut bases = own.flat_map(|t| &t.bases);
        bases.all(|base| base.end.position.index < *last)
            && (self.clusters.len() > 1 || written.all(|a| a.timeline != timeline.id))
    }

    /// Checks that `verify` finds nothing, then changes an object, and checks that it is named.
    pub(super) fn check_damage(&mut self) -> CheckResult {
        if self.loses_objects || self.faults.contains(&Fault::Diverge) {
            return Ok(());
        }
        let catalog = Catalog::load(&self.archive)
            .map_err(|e| Violation::new("the archive is sound", e.to_string()))?;
        // The upload of a first base may have been given up, after its segments were stored.
        let timelines = Vec::from_iter(catalog.timelines.iter().filter(|t| !t.bases.is_empty()));
        let problems = |run: &Self| {
            let verified = timelines
                .iter()
                .map(|t| verify(&run.archive, t, run.replay_options()));
            let problems =
                verified.flat_map(|v| v.map_or_else(|error| vec![error], |v| v.problems));
            let problems = problems.filter(|error| !run.is_open_gap(error));
            Vec::from_iter(problems.map(|error| error.to_string()))
        };
        if let [problem, ..] = &problems(self)[..] {
            return Err(Violation::new("the archive is sound", problem.clone()));
        }
        let catalog = self.list_segments().expect("the faults have ended");
        let based = catalog.timelines.iter().filter(|t| !t.bases.is_empty());
        let names = based.flat_map(|t| {
            let path_of = |run: &quorate_archive::Run| t.timeline.path(Name::Segment(run.span));
            t.runs.iter().map(path_of)
        });
        let names = Vec::from_iter(names);
        let Some(name) = self.random.pick(&Vec::from_iter(&names)) else {
            return Ok(());
        };
        let mut bytes = self.store.inner.objects()[name].to_vec();
        let at = usize::try_from(self.random.below(bytes.len() as u64)).unwrap_or(0);
        bytes[at] ^= 1 << self.random.below(8);
        self.store
            .inner
            .objects()
            .insert(name.clone(), bytes.into());
        let is_named = problems(self).iter().any(|problem| problem.contains(name));
        self.count_damage(&catalog, name);
        match is_named {
            true => self.check_no_worse_than_missing(&catalog, name),
            false => Err(Violation::new(
                "damage is named",
                format!("{name} is not named"),
            )),
        }
    }

    /// Checks that the last revision of the damaged segment at `path` is restored, if it is without that segment.
    fn check_no_worse_than_missing(&self, catalog: &Catalog, path: &str) -> CheckResult {
        let damaged = catalog.timelines.iter().find_map(|own| {
            let mut names = own.runs.iter().map(|run| run.span);
            let name = names.find(|name| own.timeline.path(Name::Segment(*name)) == path)?;
            Some((own.timeline.id, name.end.revision))
        });
        let (timeline, revision) = damaged.expect("the segment is from this catalog");
        let selector = Selector {
            timeline,
            branch: None,
        };
        let restore = || self.restore(&self.archive, Target::Revision(revision), Some(selector));
        let error = match self.store.without_faults(restore) {
            // The name of a damaged segment still shows a fork.
            Ok(_) | Err(Error::Ambiguous(_)) => return Ok(()),
            Err(error) => error,
        };
        let removed = self.store.inner.objects().remove_entry(path);
        let without = self.store.without_faults(restore);
        self.store.inner.objects().extend(removed);
        match without {
            Ok(_) => Err(Violation::new(
                "damage is no worse than loss",
                format!("revision {revision} is restored only without {path}: {error}"),
            )),
            Err(_) => Ok(()),
        }
    }
}
