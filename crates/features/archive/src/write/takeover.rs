//! Finds the place at which a member that takes over goes on.
//!
//! | the last entry of a timeline | the member |
//! |---|---|
//! | is in the member's log | appends to the timeline |
//! | is in the log, and a salvage or another digest shows that the state has changed outside it | records a gap, and stores a base |
//! | has left the log, and the member knows that the timeline is its cluster's | records a gap, and stores a base |
//! | differs, lies beyond the log or in the future, has left the log otherwise, or needs a key that the member lacks | tries an older timeline, and in the end begins a new one |
use crate::error::if_intact;
use crate::format::{is_distinctive, mix};
use crate::{
    Archive, BaseName, Chain, Checkpoint, Error, Fault, Name, Notice, Position, Source,
    SourceError, Timeline, TimelineCatalog, TimelineId, WriterOptions,
};

/// Largest number of other timelines that a writer looks at.
pub(super) const TIMELINES_MAX: usize = 8;
/// Largest number of entries that are searched for the anchor of a base.
const ANCHOR_DISTANCE_MAX: u64 = 64;
/// Time in milliseconds by which the end of a timeline may lie in the future. Times never decrease within one.
pub(crate) const FUTURE_MS_MAX: u64 = 5_000;

/// Place at which a writer goes on.
pub(super) enum Start {
    /// After the end of a timeline.
    Append(Timeline, Tail),
    /// With a base: the first one of a timeline, or one after a gap.
    Base(Timeline, Option<Tail>),
}

/// The newest base of a timeline, and the segments after it.
#[derive(Clone, Copy)]
pub(super) struct Tail {
    pub(super) base: BaseName,
    pub(super) end: Checkpoint,
    /// Size of these segments, in bytes.
    pub(super) log_bytes: u64,
}

/// Finds the place at which the writer continues, by the table in the header of this module.
///
/// `known` is the timeline that the cluster has written last, and is tried first. Without `may_search`, no other one is
/// continued. A timeline whose key is missing, or whose end the log can no longer prove, may be reported in `notices`.
/// The id of a new timeline has the time in seconds in its upper half, and a random lower half.
pub(super) fn find_start(
    archive: &Archive,
    source: &mut dyn Source,
    options: &WriterOptions,
    known: Option<TimelineId>,
    may_search: bool,
    notices: &mut Vec<Notice>,
) -> Result<Start, Error> {
    let cluster_id = options.cluster_id;
    let known = known.map(|id| Timeline { cluster_id, id });
    let mut timelines = archive.timelines()?;
    let newest = timelines.iter().map(|t| t.id.0).max().unwrap_or(0);
    timelines.retain(|t| may_search && t.cluster_id == cluster_id && Some(*t) != known);
    timelines.extend(known);
    let mut unproved = None;
    for timeline in timelines.into_iter().rev().take(TIMELINES_MAX) {
        let is_known = Some(timeline) == known;
        let catalog = TimelineCatalog::load_bases(archive, timeline)?;
        // The writes of a promoted shadow are not those of its source.
        if !is_known && catalog.source_id() != options.source_id {
            continue;
        }
        let (tail, chain) = match read_tail(archive, &catalog)? {
            None if is_known => return Ok(Start::Base(timeline, None)),
            Some((tail, chain)) if tail.base.is_encrypted == archive.is_encrypted() => {
                (tail, chain)
            }
            _ => continue,
        };
        if tail.end.time_ms > source.time_ms().saturating_add(FUTURE_MS_MAX) {
            continue;
        }
        let salvage_mark = match archive.metadata(timeline, tail.base) {
            Err(Error::Object {
                fault: Fault::UnknownKey(_),
                ..
            }) => {
                notices.push(Notice::Left(timeline, "its key is not in the key file"));
                continue;
            }
            Err(error) if !error.is_of_object() => return Err(error),
            read => read.ok().map(|metadata| metadata.salvage_mark),
        };
        match is_in_log(source, tail.end) {
            Ok(true) if has_other_state(archive, source, &chain, salvage_mark)? => {
                return Ok(Start::Base(timeline, Some(tail)));
            }
            Ok(true) => return Ok(Start::Append(timeline, tail)),
            Err(SourceError::Gone) if is_known || is_of_earlier_copy(&catalog, source) => {
                return Ok(Start::Base(timeline, Some(tail)));
            }
            Err(SourceError::Gone) => unproved = unproved.or(Some((timeline, tail.end))),
            Ok(false) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // A new timeline sorts after all others, whatever the clocks say.
    let seconds = (source.time_ms() / 1_000).max((newest >> 32) + 1);
    let id = TimelineId(seconds << 32 | archive.random()? >> 32);
    notices.extend(unproved.map(|(timeline, end)| Notice::Unproved(timeline, end)));
    Ok(Start::Base(Timeline { cluster_id, id }, None))
}

/// Returns true if a shadow has written the timeline, in a branch of the member's own lineage. Each later copy of the source is proven
/// to continue that history.
fn is_of_earlier_copy(catalog: &TimelineCatalog, source: &dyn Source) -> bool {
    if catalog.source_id().is_none() {
        return false;
    }
    let Some(descent) = catalog.descent() else {
        return false;
    };
    descent.branch != 0 && source.history().has_part(descent.branch)
}

/// Returns true if the member's state at the end of `chain` differs from the archived one, although the entries match.
///
/// It compares the digests, and the member's salvage mark with `salvage_mark`, that of the chain's base if it was
/// readable. Digests alone could miss a salvage, because they may be unknown and restart in each epoch.
fn has_other_state(
    archive: &Archive,
    source: &mut dyn Source,
    chain: &Chain,
    salvage_mark: Option<u64>,
) -> Result<bool, Error> {
    let index = chain.end().position.index;
    let member_entry = source.read(index..=index)?.pop();
    let member_digest = member_entry.and_then(|entry| entry.digest);
    let archived_digest = if_intact(chain.digest_at(archive, index))?.flatten();
    let has_other_digest = match (member_digest, archived_digest) {
        // A base stores an unknown digest as 0.
        (Some(member), Some(archived)) => archived != 0 && member != archived,
        _ => false,
    };
    let member_mark = source.snapshot()?.salvage_mark;
    let has_other_mark = salvage_mark.is_some_and(|archived| archived != member_mark);
    Ok(has_other_digest || has_other_mark)
}

/// Returns the tail of a timeline, and the chain from its newest base to its end. Returns `None` if it has no base.
fn read_tail(archive: &Archive, catalog: &TimelineCatalog) -> Result<Option<(Tail, Chain)>, Error> {
    let Some(&base) = catalog.bases.last() else {
        return Ok(None);
    };
    let Some(chain) = list_from(archive, catalog.timeline, base)?.chains.pop() else {
        return Ok(None);
    };
    let tail = Tail {
        base,
        end: chain.end(),
        log_bytes: chain.runs_backwards().map(|run| run.size_bytes).sum(),
    };
    Ok(Some((tail, chain)))
}

/// Returns a catalog with only `base` and the segments after it. An empty object cannot be a segment, and counts as
/// missing.
pub(super) fn list_from(
    archive: &Archive,
    timeline: Timeline,
    base: BaseName,
) -> Result<TimelineCatalog, Error> {
    let after = format!("{:016x}", base.end.position.index);
    let mut names = archive.list(timeline, "log", &after)?;
    names.retain(|(_, size_bytes)| *size_bytes > 0);
    names.push((Name::Base(base), 0));
    Ok(TimelineCatalog::of_names(timeline, names))
}

/// Returns true if the member's own entries lead to the position of `end`. It hashes them from the anchor on, which is
/// the last entry with a request.
///
/// Fails with [`SourceError::Gone`] if that cannot be decided, because `end` has no anchor or the log no longer has it.
pub(super) fn is_in_log(source: &mut dyn Source, end: Checkpoint) -> Result<bool, SourceError> {
    let index = end.position.index;
    // A mark records when the member applied an entry. So one at or after the index shows that the entry is applied.
    // Without one, `catch_up` waits for the cluster, and returns the applied index.
    let is_applied = !source.marks_after(index.saturating_sub(1)).is_empty();
    if !is_applied && index > source.catch_up()? {
        return Ok(false);
    }
    if end.anchor == 0 {
        return Err(SourceError::Gone);
    }
    let mut position = Position {
        index: end.anchor - 1,
        hash: 0,
    };
    while position.index < index {
        let entries = source.read(position.index + 1..=index)?;
        position = entries.iter().fold(position, |at, e| at.after(&e.entry));
    }
    Ok(position == end.position)
}

/// Returns the index of the first entry that a writer needs to prove `end`, and to continue from there.
pub(super) fn first_needed(end: Checkpoint) -> u64 {
    match end.anchor {
        0 => end.position.index.saturating_add(1),
        anchor => anchor,
    }
}

/// Returns the position and the anchor of an applied entry. It searches the log backwards for the anchor. If there is none within
/// reach, the hash of the position is random.
pub(super) fn checkpoint_at(
    archive: &Archive,
    source: &mut dyn Source,
    index: u64,
) -> Result<Checkpoint, Error> {
    let lowest_index = index.saturating_sub(ANCHOR_DISTANCE_MAX).max(1);
    let mut newest_first = Vec::new();
    for candidate in (lowest_index..=index).rev() {
        match source.read(candidate..=candidate) {
            Ok(entries) => newest_first.extend(entries),
            Err(SourceError::Gone) => break,
            Err(error) => return Err(error.into()),
        }
        let is_anchor = newest_first
            .last()
            .is_some_and(|committed| is_distinctive(&committed.entry));
        if is_anchor {
            let mut checkpoint = Checkpoint::default();
            for committed in newest_first.iter().rev() {
                checkpoint.advance(&committed.entry);
            }
            return Ok(checkpoint);
        }
    }
    let hash = mix(archive.random()?, index);
    Ok(Checkpoint {
        position: Position { index, hash },
        ..Checkpoint::default()
    })
}
