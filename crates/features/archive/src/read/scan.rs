//! Shows each revision of a chain after one of its bases, with its time.
use std::ops::ControlFlow;

use quorate_core::{DatedMark, entry_user};
use quorate_mvcc::Reader;

use super::search::{Edge, Start};
use crate::format::segment::Segment;
use crate::{Archive, BaseName, Chain, Error, Replay, ReplayOptions, Run, Stage};

/// A revision that a scan has just applied.
#[derive(Clone, Copy)]
pub struct Scanned<'a> {
    /// The state, whose current revision it is. It also has the revision before it.
    pub reader: &'a Reader,
    /// Time at which it was applied at the latest, in milliseconds since 1970.
    pub time_ms: u64,
    /// The user that its entry names.
    pub user: Option<&'a str>,
}

/// Loads a `base` of a chain, and applies the entries after it. Calls `visit` after each revision, until that breaks.
///
/// Returns the last revision that it has reached. Its memory does not depend on the number of the segments.
///
/// # Errors
/// Those of [`Replay::run`]. It tries no other objects in place of a damaged one.
pub fn scan(
    archive: &Archive,
    chain: &Chain,
    base: BaseName,
    options: ReplayOptions<'_>,
    visit: &mut dyn FnMut(Scanned<'_>) -> ControlFlow<()>,
) -> Result<i64, Error> {
    let timeline = chain.timeline;
    let start = Start {
        timeline,
        name: base,
        is_suspect: false,
    };
    let mut replay = Replay::load(archive, start, options)?;
    let is_later = |run: &Run| run.span.end.position.index > base.end.position.index;
    let runs = Vec::from_iter(chain.runs_backwards().take_while(is_later));
    for run in runs.iter().rev() {
        let segments = run.unfold(archive, timeline)?.into_iter();
        let edges = Vec::from_iter(segments.map(|run| Edge { timeline, run }));
        for (edge, segment) in archive.stream_segments(&edges) {
            if scan_segment(&mut replay, edge, segment?, options, visit)?.is_break() {
                return Ok(replay.revision());
            }
            options.step(Stage::Apply(replay.revision()))?;
        }
    }
    Ok(replay.revision())
}

/// Applies the entries of a segment one by one, so that no compaction removes a revision before its visit.
fn scan_segment(
    replay: &mut Replay,
    edge: &Edge,
    segment: Segment,
    options: ReplayOptions<'_>,
    visit: &mut dyn FnMut(Scanned<'_>) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, Error> {
    let reader = &replay.stores().kv.reader();
    for mut committed in segment.entries {
        let index = committed.entry.index;
        if index <= replay.index() {
            continue;
        }
        committed.digest.take_if(|_| !options.checks_digests);
        let before = replay.revision();
        let user = entry_user(&committed.entry.data);
        let applied = replay.applier.apply(0, &[committed]);
        applied.map_err(|source| Error::Replay {
            name: edge.path(),
            source,
        })?;
        let is_earlier = |dated: &DatedMark| dated.mark.index < index;
        let mark = segment.marks.get(segment.marks.partition_point(is_earlier));
        let time_ms = mark.map_or(edge.run.span.end.time_ms, |dated| dated.mark.time_ms);
        let scanned = Scanned {
            reader,
            time_ms,
            user: user.as_deref(),
        };
        if replay.revision() > before && visit(scanned).is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}
