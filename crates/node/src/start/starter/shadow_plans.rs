//! The effect of the plans of a shadow.
use super::{Next, Reading, Round};
use crate::data_dir::Content;
use crate::data_dir::bootstrap::{self, Start};
use crate::error::StartError;
use crate::extras::shadow::files;
use crate::start::Plan;

impl Round<'_> {
    pub(super) fn copy_source(&mut self) -> Result<Next, StartError> {
        let options = self
            .ctx
            .config
            .shadow()
            .ok_or(StartError::Open(bootstrap::Error::NothingToStart))?;
        self.dir.lock_for_change().map_err(StartError::Open)?;
        let goes_on = &mut || self.host.announce(Plan::CopySource, "");
        let fetched = self.starter.first_copy.fetch(options, &self.dir, goes_on);
        Ok(fetched.map_or_else(Next::Wait, |()| Next::Read))
    }

    pub(super) fn install_copy(
        &mut self,
        Reading { flags, facts, .. }: &Reading,
    ) -> Result<Next, StartError> {
        let (founder, record) = (
            flags.founding.as_ref().and_then(Start::identity),
            facts.shadow.record.clone(),
        );
        match files::install(
            &mut self.dir,
            self.ctx.config,
            founder,
            record.unwrap_or_default(),
        ) {
            Ok(()) => Ok(Next::Read),
            // The old copy may be the last one, and must be able to serve.
            Err(error) if facts.content != Content::Empty && !files::has_snapshot(&self.dir) => {
                tracing::error!(%error, "cannot install the snapshot of the source; the shadow keeps its old copy");
                Ok(Next::Read)
            }
            Err(error) => Err(StartError::Refused(format!(
                "cannot install the snapshot of the source: {error}"
            ))),
        }
    }

    pub(super) fn raise_revision(
        &mut self,
        Reading { facts, .. }: &Reading,
    ) -> Result<Next, StartError> {
        files::raise_revision(
            &mut self.dir,
            facts.shadow.record.clone().unwrap_or_default(),
        )
        .map_err(|error| {
            StartError::Refused(format!(
                "cannot raise the revision of the promoted shadow: {error}"
            ))
        })?;
        Ok(Next::Read)
    }
}
