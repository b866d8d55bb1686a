//! Records how a timeline is related to the others. `read/relations.rs` draws the conclusions.
use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::takeover::{TIMELINES_MAX, is_in_log};
use crate::format::restored_from::RestoredFrom;
use crate::{
    Archive, Checkpoint, Descent, Error, Name, Note, Snapshot, Source, SourceError, Timeline,
    TimelineCatalog,
};

/// Returns the descent of a timeline that begins with `snapshot`. If it has no such note yet, one is written.
///
/// The parent is the newest earlier timeline with the member's own history, or else the timeline from which the state
/// was restored. Without a parent, the timeline joins the family of an earlier one whose data it may have, or begins
/// its own.
pub(super) fn note_descent(
    archive: &Archive,
    source: &mut dyn Source,
    timeline: Timeline,
    snapshot: &Snapshot,
) -> Result<Descent, Error> {
    if let Some(descent) = TimelineCatalog::load_bases(archive, timeline)?.descent() {
        return Ok(descent);
    }
    let lineage = source.history();
    let restored = RestoredFrom::read(&snapshot.txn);
    let mut descent = Descent {
        family: restored.map_or(timeline.id, |from| from.family),
        parent: restored.map(|from| (from.timeline, from.revision)),
        origin_revision: lineage.origin.map_or(0, |origin| origin.revision.max(0)),
        branch: lineage.branches.last().map_or(0, |branch| branch.id),
    };
    let mut earlier = archive.timelines_of(timeline.cluster_id)?;
    earlier.retain(|other| other.id < timeline.id);
    let mut has_family = restored.is_some();
    for other in earlier.into_iter().rev().take(TIMELINES_MAX) {
        let catalog = TimelineCatalog::load_bases(archive, other)?;
        let is_later = false;
        let shared_end = end_if_same_history(archive, source, &catalog, is_later)?;
        // The newest timeline with entries of the member's own history is the parent.
        if shared_end.is_some_and(|index| index > 0) {
            descent.family = catalog.family();
            descent.parent = Some((other.id, snapshot.revision));
            break;
        }
        if has_family || catalog.bases.is_empty() {
            continue;
        }
        // A copied data directory shares a lineage branch with its source. A cluster that was restored from an ordinary
        // snapshot is assumed to come from the earlier one with its id. The moment is unknown, so there is no parent.
        let branch = catalog.descent().map_or(0, |descent| descent.branch);
        let shares_branch = branch != 0 && lineage.has_part(branch);
        if shares_branch || lineage.is_restored() {
            descent.family = catalog.family();
            has_family = true;
        }
    }
    archive.put_note(timeline, Note::Descent(descent))?;
    Ok(descent)
}

/// Notes that the writer has shut down after the entry at `index`. Before that, it updates the notes about the other
/// timelines, which show the later ones that this cluster has outlived.
pub(super) fn note_stop(
    archive: &Archive,
    source: &mut dyn Source,
    timeline: Timeline,
    index: u64,
) -> Result<(), Error> {
    let catalog = TimelineCatalog::load_bases(archive, timeline)?;
    note_others(archive, source, &catalog, &mut BTreeSet::new())?;
    Ok(archive.put_note(timeline, Note::Stopped(index))?)
}

/// Writes notes about the other timelines into the timeline of `catalog`:
///
/// - [`Note::Covers`] for each one that has the member's history;
/// - [`Note::Seen`] for the latest foreign one that has begun after it, as proof that this cluster still runs.
///
/// A timeline that needs no new note is added to `settled`, and skipped from then on. Returns true if all are settled.
pub(super) fn note_others(
    archive: &Archive,
    source: &mut dyn Source,
    catalog: &TimelineCatalog,
    settled: &mut BTreeSet<Timeline>,
) -> Result<bool, Error> {
    let mut others = archive.timelines()?;
    others.retain(|other| *other != catalog.timeline);
    others.sort_by_key(|other| Reverse(other.id));
    others.truncate(TIMELINES_MAX);
    settled.retain(|timeline| others.contains(timeline));
    let mut has_noted_foreign = false;
    for &other in &others {
        if settled.contains(&other) {
            continue;
        }
        let is_later = other.id > catalog.timeline.id;
        let shared_end = if other.cluster_id == catalog.timeline.cluster_id {
            let other_catalog = TimelineCatalog::load_bases(archive, other)?;
            end_if_same_history(archive, source, &other_catalog, is_later)?
        } else {
            None
        };
        match shared_end {
            Some(index) if catalog.covers(other.id) < Some(index) => {
                archive.put_note(catalog.timeline, Note::Covers(other.id, index))?;
            }
            None if is_later && !has_noted_foreign && !catalog.has_seen(other.id) => {
                archive.put_note(catalog.timeline, Note::Seen(other.id))?;
                has_noted_foreign = true;
            }
            _ => {
                settled.insert(other);
            }
        }
    }
    Ok(settled.len() == others.len())
}

/// Returns the last index of another timeline with the member's cluster id if it has only the member's own history, and
/// otherwise `None`. That index is 0 if it has no base. `is_later` is true if it has begun after the member's timeline.
fn end_if_same_history(
    archive: &Archive,
    source: &mut dyn Source,
    other: &TimelineCatalog,
    is_later: bool,
) -> Result<Option<u64>, Error> {
    let end = furthest_end(archive, other)?;
    let log_proof = match end {
        Some(end) => is_in_log(source, end),
        None => Err(SourceError::Gone),
    };
    let is_same_history = match log_proof {
        Ok(is_in_log) => is_in_log,
        // The log cannot decide, so the lineage does. A timeline without a descent is accepted if it is earlier or has no base.
        Err(SourceError::Gone) => match other.descent() {
            Some(descent) => descent.branch != 0 && source.history().has_part(descent.branch),
            None => !is_later || end.is_none(),
        },
        Err(error) => return Err(error.into()),
    };
    let end_index = end.map_or(0, |end| end.position.index);
    Ok(is_same_history.then_some(end_index))
}

/// Returns the furthest end of any object in a timeline, or `None` if it has no base. The segments of a second writer
/// may pass the newest base without ending there, so the listing begins at the base before it.
fn furthest_end(archive: &Archive, catalog: &TimelineCatalog) -> Result<Option<Checkpoint>, Error> {
    let Some(base) = catalog.bases.last() else {
        return Ok(None);
    };
    let names = archive.list(catalog.timeline, "log", &format!("{:016x}", base.previous))?;
    let ends = names.into_iter().filter_map(|(name, _)| match name {
        Name::Segment(segment) => Some(segment.end),
        _ => None,
    });
    // Among ends at the same index, prefer one with an anchor, because only that can be compared with the log.
    let rank = |end: &Checkpoint| (end.position.index, end.anchor);
    Ok(ends.chain([base.end]).max_by_key(rank))
}
