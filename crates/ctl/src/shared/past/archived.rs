//! Reads the changes in the archive of the continuous backup. It goes on after a gap or a damaged object, and records those.

use std::ops::ControlFlow;
use std::path::Path;

use quorate_archive::{BaseName, Chain, Fault, Scanned};
use quorate_core::quorate_mvcc::Error;
use quorate_insight::acts::{Change, hash_of};
use quorate_insight::selection::Selection;
use quorate_insight::users::User;
use quorate_proto::etcdserverpb::ResponseHeader;

use super::{Reading, Visitor};
use crate::commands::backup::opened::{Location, Opened, on_thread, temp_dir};
use crate::failure::{Failure, Outcome};
use crate::terminal::print_error;

/// The changes to read.
pub(super) struct Wanted {
    pub(super) selection: Selection,
    /// A header of the cluster. Later revisions are not read.
    pub(super) now: ResponseHeader,
    /// Time before which no change is needed, in milliseconds since 1970.
    pub(super) since_ms: u64,
}

/// Continues a reading up to the end of the archive.
pub(super) async fn read<V: Visitor>(
    location: Location,
    wanted: Wanted,
    mut reading: Reading<V>,
) -> Outcome<Reading<V>> {
    let temp = temp_dir(&std::env::temp_dir())?;
    let dir = temp.path().to_owned();
    on_thread(move || {
        let opened = location.open();
        let read = opened.and_then(|opened| reading.read_timeline(&opened, &wanted, &dir));
        reading.note_error(read);
        Ok(reading)
    })
    .await
}

impl<V: Visitor> Reading<V> {
    fn note_error(&mut self, outcome: Outcome) {
        if let Err(failure) = outcome {
            self.reach.archive_error = Some(failure.message.unwrap_or_default());
        }
    }

    /// Reads the cluster's newest timeline, from the last base before the wanted changes on.
    fn read_timeline(&mut self, opened: &Opened, wanted: &Wanted, dir: &Path) -> Outcome {
        let (timeline, chains) = opened.newest_chains(wanted.now.cluster_id)?;
        let mut bases = Vec::new();
        for chain in chains {
            let own = Vec::from_iter(chain.bases_backwards());
            bases.extend(own.into_iter().rev().map(|base| (chain, base)));
        }
        let precedes =
            |base: &BaseName| base.end.revision < self.next || base.end.time_ms <= wanted.since_ms;
        let first = bases.iter().rposition(|(_, base)| precedes(base));
        let Some((_, first_base)) = bases.get(first.unwrap_or(0)) else {
            return Ok(());
        };
        if self.reach.archive_from_ms.is_none() {
            self.reach.archive_from_ms = Some(first_base.end.time_ms);
            self.reach.has_earlier = first > Some(0);
        }
        if first.is_some() {
            self.next = self.next.max(first_base.end.revision + 1);
        }
        for &(chain, base) in &bases[first.unwrap_or(0)..] {
            // A base is needed only where the scan from an earlier one has ended.
            let is_needed = self.next <= chain.end().revision.min(wanted.now.revision);
            let has_failed_after =
                self.reach.archive_error.is_some() && base.end.revision + 1 < self.next;
            if !is_needed || has_failed_after || base.end.revision >= wanted.now.revision {
                continue;
            }
            if timeline.is_suspect(&base) {
                print_error(&format!("Warning: the base snapshot {}", Fault::Suspect));
            }
            self.skip_to(base.end.revision + 1);
            let scanned = self.scan(opened, chain, base, wanted, dir);
            self.note_error(scanned);
        }
        Ok(())
    }

    /// Reads the changes from a base to the end of its chain.
    fn scan(
        &mut self,
        opened: &Opened,
        chain: &Chain,
        base: BaseName,
        wanted: &Wanted,
        dir: &Path,
    ) -> Outcome {
        let mut visited = Ok(());
        opened.scan(chain, base, dir, &mut |scanned| {
            visited = self.visit(scanned, &wanted.selection);
            match visited.is_err() || self.next > wanted.now.revision {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        visited.map_err(|error| Failure::error(error.to_string()))
    }

    /// Shows the visitor the selected changes of the revision that was just applied, unless it has seen them.
    fn visit(&mut self, scanned: Scanned<'_>, selection: &Selection) -> Result<(), Error> {
        let revision = scanned.reader.current_revision();
        if revision < self.next {
            return Ok(());
        }
        let named = |name: &str| User::Named(hash_of(name.as_bytes()));
        let user = scanned.user.map_or(User::Unnamed, named);
        let mut changes = Vec::new();
        for events in scanned.reader.history(revision, revision + 1, 1, 1)? {
            let events = events.events.iter();
            for event in events.filter(|event| selection.contains(&event.key)) {
                let previous = scanned.reader.value_before(&event.key, revision)?;
                let record = event.record.clone();
                changes.push(Change {
                    unix_ms: Some(scanned.time_ms),
                    user,
                    ..Change::of_records(revision, record, previous)
                });
            }
        }
        self.visitor.visit_revision(changes);
        self.next = revision + 1;
        Ok(())
    }
}
