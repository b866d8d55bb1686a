//! The base that a restore chooses, and the prediction whether a restore of the newest moment succeeds.
use crate::{Archive, BaseName, Catalog, Error, Fault, Name, Plan, Scope, Target};

impl Catalog {
    /// Checks the timeline and the base that a restore would choose, and the newest segments. It reads a base whole only if its writer
    /// has not. Without keys, it checks only the listing of an encrypted archive.
    ///
    /// # Errors
    /// The error with which the restore would fail.
    pub fn check_restorable(&self, archive: &Archive, scope: Scope) -> Result<(), Error> {
        let plan = self.plan(archive, Target::Latest, scope)?;
        let (history, timeline) = (plan.history, plan.history.timeline);
        let checked = plan.open_base(0, true, &mut Vec::new(), |base| {
            let read = match self.of(history).is_verified(base) {
                true => archive.metadata(timeline, base).map(drop),
                false => archive.check(timeline, Name::Base(base)),
            };
            read.map(|()| history.segments_after(base.end.position.index))
        });
        match checked.and_then(|segments| archive.check_segments(timeline, segments.iter().rev())) {
            Ok(_)
            | Err(Error::Object {
                fault: Fault::NoKeys,
                ..
            }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Plan<'_> {
    /// Returns the result of `open` for the best usable base at or after the index `from`. `skipped` gets the errors of the better ones.
    pub(crate) fn open_base<T>(
        &self,
        from: u64,
        skips_suspects: bool,
        skipped: &mut Vec<Error>,
        mut open: impl FnMut(BaseName) -> Result<T, Error>,
    ) -> Result<T, Error> {
        for base in (self.bases().into_iter()).filter(|base| base.end.position.index >= from) {
            let opened = match skips_suspects && self.history.suspects.contains(&base) {
                true => Err(Fault::Suspect.of(&self.history.timeline.path(Name::Base(base)))),
                false => open(base),
            };
            match opened {
                Err(error) if error.is_of_object() => skipped.push(error),
                opened => return opened,
            }
        }
        Err(skipped.drain(..).next().unwrap_or(Error::NotCovered))
    }

    /// Returns the bases from which the moment can be reached, the best first.
    pub(crate) fn bases(&self) -> Vec<BaseName> {
        let mut bases = Vec::from_iter(self.history.bases.iter().copied().rev());
        bases.retain(|base| match self.index {
            Some(index) => base.end.position.index <= index,
            None => base.end.revision <= self.revision,
        });
        // A base of the requested revision may have later entries, which have changed leases or users.
        let is_late = |base: &BaseName| self.index.is_none() && base.end.revision == self.revision;
        bases.sort_by_key(|base| {
            let late_index = is_late(base).then_some(base.end.position.index);
            (self.history.suspects.contains(base), late_index)
        });
        bases
    }
}
