//! Records how a timeline is related to the others. `read/relations.rs` draws the conclusions.
use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::takeover::{TIMELINES_MAX, is_in_log};
use crate::format::restored_from::RestoredFrom;
use crate::{
    Archive, Checkpoint, Descent, Error, Name, Note, Snapshot, Source, SourceError, Timeline,
    TimelineCatalog,
};

/// Notes the descent of a timeline that begins with `snapshot`, unless it has one.
pub(super) fn note_descent(
    archive: &Archive,
    source: &mut dyn Source,
    timeline: Timeline,
    snapshot: &Snapshot,
) -> Result<Descent, Error> {
    if let Some(descent) = TimelineCatalog::load_bases(archive, timeline)?.descent() {
        return Ok(descent);
    }
    let history = source.history();
    let restored = RestoredFrom::read(&snapshot.txn);
    let mut descent = Descent {
        family: restored.map_or(timeline.id, |from| from.family),
        parent: restored.map(|from| (from.timeline, from.revision)),
        origin_revision: history.origin.map_or(0, |origin| origin.revision.max(0)),
        branch: history.branches.last().map_or(0, |branch| branch.id),
    };
    let mut earlier = archive.timelines_of(timeline.cluster_id)?;
    earlier.retain(|other| other.id < timeline.id);
    let mut has_family = restored.is_some();
    for other in earlier.into_iter().rev().take(TIMELINES_MAX) {
        let catalog = TimelineCatalog::load_bases(archive, other)?;
        if own_end(archive, source, &catalog, false)? > Some(0) {
            descent.family = catalog.family();
            descent.parent = Some((other.id, snapshot.revision));
            break;
        }
        // A copy or an ordinary snapshot comes from some moment of that cluster.
        let shares_branch = catalog
            .descent()
            .is_some_and(|d| d.branch != 0 && history.has_part(d.branch));
        if !has_family && !catalog.bases.is_empty() && (shares_branch || history.is_restored()) {
            descent.family = catalog.family();
            has_family = true;
        }
    }
    archive.put_note(timeline, Note::Descent(descent))?;
    Ok(descent)
}

/// Notes that a writer ends after the entry at `index`, and which timelines it has outlived.
pub(super) fn note_stop(
    archive: &Archive,
    source: &mut dyn Source,
    timeline: Timeline,
    index: u64,
) -> Result<(), Error> {
    let own = TimelineCatalog::load_bases(archive, timeline)?;
    note_others(archive, source, &own, &mut BTreeSet::new())?;
    Ok(archive.put_note(timeline, Note::Stopped(index))?)
}

/// Notes the other timelines of the member's history, and the latest foreign one that has begun after `own`, as proof that this
/// cluster still runs. `settled` has those that need no further look, because they have not grown between two. Returns
/// false if another one may still grow.
pub(super) fn note_others(
    archive: &Archive,
    source: &mut dyn Source,
    own: &TimelineCatalog,
    settled: &mut BTreeSet<Timeline>,
) -> Result<bool, Error> {
    let mut others = archive.timelines()?;
    others.retain(|other| *other != own.timeline);
    others.sort_by_key(|other| Reverse(other.id));
    others.truncate(TIMELINES_MAX);
    settled.retain(|timeline| others.contains(timeline));
    let mut has_seen = false;
    let count = others.len();
    for other in others {
        let is_later = other.id > own.timeline.id;
        let end = match other.cluster_id == own.timeline.cluster_id {
            _ if settled.contains(&other) => continue,
            true => own_end(
                archive,
                source,
                &TimelineCatalog::load_bases(archive, other)?,
                is_later,
            )?,
            false => None,
        };
        let note = match end {
            Some(index) if own.covers(other.id) < Some(index) => Note::Covers(other.id, index),
            None if is_later && !has_seen && !own.has_seen(other.id) => Note::Seen(other.id),
            _ => {
                settled.insert(other);
                continue;
            }
        };
        archive.put_note(own.timeline, note)?;
        has_seen |= end.is_none();
    }
    Ok(settled.len() == count)
}

/// Returns the last index of a timeline with the member's cluster id if it has nothing but the member's own history, and 0 if it has no
/// base. Where the log cannot prove that, the identity of the history decides. An earlier timeline without one is believed.
fn own_end(
    archive: &Archive,
    source: &mut dyn Source,
    other: &TimelineCatalog,
    is_later: bool,
) -> Result<Option<u64>, Error> {
    let end = furthest_end(archive, other)?;
    let is_own = match end.map_or(Err(SourceError::Gone), |end| is_in_log(source, end)) {
        Err(SourceError::Gone) => other
            .descent()
            .map_or(!is_later || end.is_none(), |descent| {
                descent.branch != 0 && source.history().has_part(descent.branch)
            }),
        found => found?,
    };
    Ok(is_own.then(|| end.map_or(0, |end| end.position.index)))
}

/// Returns the furthest end of any object in a timeline with a base. The segments of a second writer may pass the newest base
/// without ending there, so the listing begins at the base before it.
fn furthest_end(archive: &Archive, catalog: &TimelineCatalog) -> Result<Option<Checkpoint>, Error> {
    let Some(base) = catalog.bases.last() else {
        return Ok(None);
    };
    let names = archive.list(catalog.timeline, "log", &format!("{:016x}", base.previous))?;
    let ends = names.into_iter().filter_map(|(name, _)| match name {
        Name::Segment(segment) => Some(segment.end),
        _ => None,
    });
    // Of equal ends, one with an anchor can be proved.
    let rank = |end: &Checkpoint| (end.position.index, end.anchor);
    Ok(ends.chain([base.end]).max_by_key(rank))
}
