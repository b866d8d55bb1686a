//! Stores one base. It takes long, so it runs apart from the writer, which goes on with segments.
use std::io;

use quorate_core::{ApplySettings, BboltSizer};

use super::retention::{Expiry, Window, expire};
use crate::format::base::{Metadata, snapshot_bytes, write_snapshot};
use crate::{Archive, BaseName, Error, Name, Note, Snapshot, SourceError, Timeline};

/// A base to store.
pub struct BaseJob {
    pub(super) archive: Archive,
    pub(super) timeline: Timeline,
    pub(super) name: BaseName,
    pub(super) snapshot: Snapshot,
    pub(super) settings: ApplySettings,
    pub(super) member_id: u64,
    /// Window before which objects are deleted afterwards, if that is due.
    pub(super) window: Option<Window>,
}

/// Result of a [`BaseJob`], for [`Writer::finish_base`](crate::Writer::finish_base).
pub struct BaseOutcome {
    pub(super) timeline: Timeline,
    pub(super) name: BaseName,
    pub(super) stored: Result<(), Error>,
    pub(super) expiry: Option<Result<Expiry, Error>>,
}

impl BaseJob {
    /// Stores the base, reads it back, and then deletes what has expired. Calls `pause` after each step, and gives up if it returns false.
    pub fn run(self, pause: &mut dyn FnMut() -> bool) -> BaseOutcome {
        let archive = self.archive.clone();
        let timeline = self.timeline;
        let name = self.name;
        let window = self.window;
        let stored = self.store(pause);
        let expiry = match window {
            Some(window) if stored.is_ok() => Some(expire(&archive, timeline, name, window)),
            _ => None,
        };
        BaseOutcome {
            timeline,
            name,
            stored,
            expiry,
        }
    }

    /// Uploads the base, reads it back, and then writes a `Note::Verified` with its stored size. Calls `pause` after
    /// each step, and gives up if it returns false.
    fn store(self, pause: &mut dyn FnMut() -> bool) -> Result<(), Error> {
        let given_up = || SourceError::Failed("the base snapshot was canceled".to_owned());
        let applied = self.snapshot.txn.applied();
        let metadata = Metadata {
            term: applied.term,
            digest: applied.digest,
            settings: self.settings,
            member_id: self.member_id,
            salvage_mark: self.snapshot.salvage_mark,
        };
        // The upload needs the size of the bbolt image in advance, so a first pass over the database computes it.
        let mut sizer = BboltSizer::new(self.snapshot.txn.into_pass("base snapshot"));
        while sizer.step()? {
            if !pause() {
                return Err(given_up().into());
            }
        }
        let mut image = sizer.finish()?;
        let path = self.timeline.path(Name::Base(self.name));
        let size = snapshot_bytes(&image);
        let mut step = |_| match pause() {
            true => Ok(()),
            false => Err(io::Error::other(given_up())),
        };
        let mut fill = |output: &mut dyn io::Write| write_snapshot(&mut image, output, &mut step);
        let stored_bytes = self
            .archive
            .write(&path, &metadata.encode(), size, &mut fill)?;
        self.archive
            .check_in_steps(self.timeline, Name::Base(self.name), pause)?;
        let note = Note::Verified(
            self.name.end.position.index,
            self.name.end.time_ms,
            stored_bytes,
        );
        Ok(self.archive.put_note(self.timeline, note)?)
    }
}
