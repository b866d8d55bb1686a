//! The bases that a restore may use, and the prediction whether a restore succeeds.
use super::search::{Route, Search};
use crate::{Archive, Catalog, Error, Fault, Name, Plan, Scope, Target};

impl Catalog {
    /// Checks the plan for the newest moment, as [`Plan::check`] does, and returns the errors of the damaged objects
    /// that a restore would avoid. Without keys, it checks only the listing of an encrypted archive.
    ///
    /// # Errors
    /// The error with which the restore would fail.
    pub fn check_restorable(&self, archive: &Archive, scope: Scope) -> Result<Vec<Error>, Error> {
        let plan = self.plan(archive, Target::Latest, scope);
        match plan.and_then(|plan| plan.check(archive)) {
            Err(Error::Object {
                fault: Fault::NoKeys,
                ..
            }) => Ok(Vec::new()),
            checked => checked,
        }
    }
}

impl Plan<'_> {
    /// Predicts whether the restore succeeds, without a replay. Returns the errors of the damaged objects that it would avoid.
    ///
    /// It reads a limited number of segments, the newest first. It reads the base only if the writer has not verified its upload.
    ///
    /// # Errors
    /// The error with which the restore would fail.
    pub fn check(&self, archive: &Archive) -> Result<Vec<Error>, Error> {
        let read_samples = |route: &Route| {
            let base = route.base;
            let is_verified = self
                .timelines
                .iter()
                .any(|catalog| catalog.timeline == base.timeline && catalog.is_verified(base.name));
            if !is_verified {
                archive.check(base.timeline, Name::Base(base.name))?;
            }
            archive.check_segments(route.segments.iter().rev())
        };
        let refuses_suspects = true;
        let (_, skipped) = self.search(archive, refuses_suspects, read_samples)?;
        Ok(skipped)
    }

    /// Returns the result of `attempt` for the best route that works, and the errors of the better ones. A route is a
    /// base and the segments from there to the planned moment.
    ///
    /// Two kinds of bases have a different state than their position implies. A suspect base, whose writer had
    /// diverged, is skipped if `refuses_suspects`. A salvage changes data outside the log, so a base is also skipped if it
    /// is no newer than the best base and has a different salvage mark.
    pub(crate) fn search<T>(
        &self,
        archive: &Archive,
        refuses_suspects: bool,
        mut attempt: impl FnMut(&Route) -> Result<T, Error>,
    ) -> Result<(T, Vec<Error>), Error> {
        let mut search = Search::new(self.timelines, self.chain.timeline);
        // Index and salvage mark of the first base whose metadata is read, which is the best one.
        let mut best_base = None;
        let result = search.run(archive, &self.goal, |route| {
            let base = route.base;
            if base.is_suspect && refuses_suspects {
                return Err(Fault::Suspect.of(&base.path()));
            }
            let index = base.name.end.position.index;
            let salvage_mark = archive.metadata(base.timeline, base.name)?.salvage_mark;
            let (best_index, best_mark) = *best_base.get_or_insert((index, salvage_mark));
            let predates_salvage = index <= best_index && salvage_mark != best_mark;
            if predates_salvage {
                return Err(Fault::BeforeSalvage.of(&base.path()));
            }
            attempt(route)
        })?;
        let Some(result) = result else {
            let first_error = search.skipped.into_iter().next();
            return Err(first_error.unwrap_or(Error::NotCovered));
        };
        Ok((result, search.skipped))
    }
}
