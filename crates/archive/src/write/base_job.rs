//! Stores one base. It takes long, so it runs apart from the writer, which goes on with segments.
use std::io;

use quorate_core::{ApplySettings, BboltSizer};

use super::retention::{Expiry, expire};
use crate::format::base::{Metadata, snapshot_bytes, write_snapshot};
use crate::{Archive, BaseName, Error, Name, Snapshot, SourceError, Timeline};

/// A base to store.
pub struct BaseJob {
    pub(super) archive: Archive,
    pub(super) timeline: Timeline,
    pub(super) name: BaseName,
    pub(super) snapshot: Snapshot,
    pub(super) settings: ApplySettings,
    /// Time before which objects are deleted afterwards, if that is due.
    pub(super) expires_before_ms: Option<u64>,
}

/// Result of a [`BaseJob`], for [`Writer::finish_base`](crate::Writer::finish_base).
pub struct BaseOutcome {
    pub(super) timeline: Timeline,
    pub(super) name: BaseName,
    pub(super) stored: Result<(), Error>,
    pub(super) expiry: Option<Result<Expiry, Error>>,
}

impl BaseJob {
    /// Stores the base, and then deletes what has expired. Calls `pause` after each step, and gives up if it returns false.
    pub fn run(self, pause: &mut dyn FnMut() -> bool) -> BaseOutcome {
        let (archive, timeline, name) = (self.archive.clone(), self.timeline, self.name);
        let expires_before_ms = self.expires_before_ms;
        let stored = self.store(pause);
        let expiry = expires_before_ms.filter(|_| stored.is_ok());
        BaseOutcome {
            timeline,
            name,
            stored,
            expiry: expiry.map(|before_ms| expire(&archive, timeline, name, before_ms)),
        }
    }

    fn store(self, pause: &mut dyn FnMut() -> bool) -> Result<(), Error> {
        let given_up = || SourceError::Failed("the base was given up".to_owned());
        let applied = self.snapshot.txn.applied();
        let metadata = Metadata {
            term: applied.term,
            digest: applied.digest,
            settings: self.settings,
        };
        let mut sizer = BboltSizer::new(self.snapshot.txn);
        while sizer.step()? {
            pause().then_some(()).ok_or_else(given_up)?;
        }
        let mut image = sizer.finish()?;
        let (path, size) = (
            self.timeline.path(Name::Base(self.name)),
            snapshot_bytes(&image),
        );
        let mut step = |_| {
            pause()
                .then_some(())
                .ok_or_else(|| io::Error::other(given_up()))
        };
        let mut fill = |output: &mut dyn io::Write| write_snapshot(&mut image, output, &mut step);
        Ok(self
            .archive
            .write(&path, &metadata.encode(), size, &mut fill)?)
    }
}
