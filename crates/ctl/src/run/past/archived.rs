//! Reads the changes in the archive of the continuous backup.

use std::ops::ControlFlow;

use quorate_archive::{BaseName, Checkpoint, Fault, Scanned, Target};
use quorate_core::quorate_mvcc::Error;
use quorate_insight::deletions::Change;
use quorate_insight::selection::Selection;
use quorate_proto::etcdserverpb::ResponseHeader;

use super::Visitor;
use crate::failure::{Failure, Outcome};
use crate::run::backup::opened::{Location, Opened, temp_dir};
use crate::terminal::print_error;

/// The changes to read.
pub(super) struct Wanted {
    pub(super) selection: Selection,
    /// A header of the cluster. Later revisions are not read.
    pub(super) now: ResponseHeader,
    pub(super) from_revision: i64,
    /// Time before which no change is needed, in milliseconds since 1970.
    pub(super) since_ms: u64,
}

/// The part of the archive that was read.
pub(super) struct Found {
    /// The moment before its first change.
    pub(super) base: Checkpoint,
    /// True if the archive has an earlier base.
    pub(super) has_earlier: bool,
    pub(super) last_revision: i64,
}

/// Shows `visitor` the changes after the newest base that precedes the wanted ones, up to the end of the archive.
pub(super) async fn read<V: Visitor>(
    location: Location,
    wanted: Wanted,
    mut visitor: V,
) -> Outcome<(V, Found)> {
    let temp = temp_dir(&std::env::temp_dir())?;
    let dir = temp.path().to_owned();
    let scan = move |opened: &Opened| {
        let chain = opened
            .plan(Target::Latest, Some(wanted.now.cluster_id))?
            .chain;
        let precedes = |base: &BaseName| {
            base.end.revision < wanted.from_revision || base.end.time_ms <= wanted.since_ms
        };
        let base = chain.bases_backwards().find(precedes);
        let base = base.unwrap_or(chain.first_base);
        let mut timelines = opened.catalog.timelines.iter();
        if timelines.any(|catalog| catalog.timeline == chain.timeline && catalog.is_suspect(&base))
        {
            print_error(&format!("Warning: the base snapshot {}", Fault::Suspect));
        }
        let mut visited = Ok(());
        let last_revision = opened.scan(&chain, base, &dir, &mut |scanned| {
            visited = visit_revision(scanned, &wanted, &mut visitor);
            let is_last = scanned.reader.current_revision() >= wanted.now.revision;
            match visited.is_err() || is_last {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        visited.map_err(|error| Failure::error(error.to_string()))?;
        let found = Found {
            base: base.end,
            has_earlier: base != chain.first_base,
            last_revision,
        };
        Ok((visitor, found))
    };
    location.read(scan).await
}

/// Shows `visitor` the wanted changes of the revision that was just applied.
fn visit_revision(
    scanned: Scanned<'_>,
    wanted: &Wanted,
    visitor: &mut impl Visitor,
) -> Result<(), Error> {
    let revision = scanned.reader.current_revision();
    if !(wanted.from_revision..=wanted.now.revision).contains(&revision) {
        return Ok(());
    }
    for events in scanned.reader.history(revision, revision + 1, 1, 1)? {
        let events = events.events.iter();
        for event in events.filter(|event| wanted.selection.contains(&event.key)) {
            let previous = scanned.reader.value_before(&event.key, revision)?;
            let record = event.record.clone();
            visitor.visit(Change::of_records(
                revision,
                record,
                previous,
                Some(scanned.time_ms),
            ));
        }
    }
    Ok(())
}
