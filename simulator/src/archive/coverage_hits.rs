//! Counts the rare layouts of an archive that its checks have met. Most need two writers in one timeline.
use quorate_archive::{
    BaseName, Catalog, Chain, Error, ListingSizes, Name, Note, SegmentName, Selector, Standing,
    TimelineCatalog, TimelineId, TimelineRelations,
};

use super::Run;

/// Time by which only a wrong clock is ahead, in milliseconds.
const JUMP_MS_MIN: u64 = 3_600_000;

impl Run {
    /// Counts the layout from which the newest moment of a timeline has just been restored.
    pub(super) fn count_green(&mut self, id: TimelineId) {
        let timelines = self.timelines();
        let Some(own) = timelines.iter().find(|t| t.timeline.id == id) else {
            return;
        };
        if own.chains.iter().any(|h| looks_like_fork(h, own)) {
            self.coverage
                .hit("base without a position lay beside a longer history");
        }
        if own
            .bases
            .last()
            .is_some_and(|base| has_way_around(base, own))
        {
            self.coverage.hit("segment led around the newest base");
        }
        if has_join_without_position(own) {
            self.coverage.hit("path with a position joined one without");
        }
        let is_extended = |other: &TimelineCatalog| {
            let notes = [0, other.chains.last().map_or(0, |h| h.end().position.index)];
            notes[1] > 0
                && notes
                    .iter()
                    .all(|at| own.notes.contains(&Note::Covers(other.timeline.id, *at)))
        };
        if timelines.iter().any(is_extended) {
            self.coverage
                .hit("first base of a timeline came after it was covered");
        }
        let is_twin = |other: &TimelineCatalog| {
            let end = |t: &TimelineCatalog| t.chains.last().map(|h| h.end().position);
            other.timeline.id > id && end(other) == end(own)
        };
        if timelines.iter().any(is_twin) {
            self.coverage.hit("later timeline had the same end");
        }
        let relations = TimelineRelations::of(&timelines);
        let is_newest = |t: &TimelineCatalog| relations.standing(t.timeline.id) == Standing::Newest;
        if !timelines.iter().any(is_newest) {
            self.coverage.hit("no timeline was the newest");
        }
        let future_ms = self.now_ms + JUMP_MS_MIN;
        let mut bases = timelines.iter().flat_map(|t| &t.bases);
        if bases.any(|base| base.end.time_ms > future_ms && base.end.anchor == 0) {
            self.coverage.hit("base from a wrong clock had no position");
        }
        let goes_back = |pair: &[BaseName]| pair[0].end.time_ms > pair[1].end.time_ms + JUMP_MS_MIN;
        if timelines.iter().any(|t| t.bases.windows(2).any(goes_back)) {
            self.coverage.hit("base was dated before an earlier one");
        }
        if timelines.iter().any(|other| covers_beyond_tail(own, other)) {
            self.coverage
                .hit("timeline was covered beyond its newest base's segments");
        }
    }

    /// Counts the layout from which the clusters were restored after the faults.
    pub(super) fn count_caught_up(&mut self) {
        let has_twins = |t: &TimelineCatalog| {
            t.bases
                .windows(2)
                .any(|pair| pair[0].end.position == pair[1].end.position)
        };
        if self.timelines().iter().any(has_twins) {
            self.coverage.hit("two bases had one position");
        }
    }

    /// Counts the layout in which the restore of a time was refused.
    pub(super) fn count_refused_time(&mut self, time_ms: u64, selector: Option<Selector>) {
        let future_ms = self.now_ms + JUMP_MS_MIN;
        let misses_jump = |timeline: &TimelineCatalog| {
            let paths = timeline
                .chains
                .iter()
                .filter(|h| h.start().time_ms <= time_ms);
            let mut nexts = paths.filter_map(|h| segments_of(h).find(|s| s.end.time_ms > time_ms));
            nexts.any(|next| {
                let mut ends = timeline.runs.iter().map(|run| run.span.end);
                next.end.time_ms > future_ms
                    && ends.any(|end| end.position == next.from && end.time_ms > future_ms)
            })
        };
        let mut timelines = self.timelines();
        timelines.retain(|t| selector.is_none_or(|s| s.timeline == t.timeline.id));
        if timelines.iter().any(misses_jump) {
            self.coverage
                .hit("time before a jump on another path was refused");
        }
        let mut pairs = timelines.iter().flat_map(|t| t.runs.windows(2));
        if pairs.any(|pair| pair[0].span.from == pair[1].span.from) {
            self.coverage.hit("time of two writers was refused");
        }
    }

    /// Counts the place of the segment that was damaged at `path`.
    pub(super) fn count_damage(&mut self, catalog: &Catalog, path: &str) {
        let is_twin = |timeline: &TimelineCatalog| {
            let mut names = timeline.runs.iter().map(|run| run.span);
            let damaged = names.find(|name| timeline.timeline.path(Name::Segment(*name)) == path);
            let mut replayed = timeline.chains.iter().flat_map(segments_of);
            damaged.is_some_and(|damaged| {
                let span = |name: SegmentName| (name.from, name.end.position);
                replayed.any(|name| name != damaged && span(name) == span(damaged))
            })
        };
        if catalog.timelines.iter().any(is_twin) {
            self.coverage.hit("twin of a replayed segment was damaged");
        }
        let mut pairs = catalog.timelines.iter().flat_map(|t| t.runs.windows(2));
        if pairs.any(|pair| {
            let (a, b) = (pair[0].span.end, pair[1].span.end);
            a.position == b.position && a.revision != b.revision
        }) {
            self.coverage.hit("twin of a segment had no marks");
        }
        let moment = |base: &BaseName| (base.end.position.index, base.end.time_ms);
        let mut pairs = catalog.timelines.iter().flat_map(|t| t.bases.windows(2));
        if pairs.any(|pair| moment(&pair[0]) == moment(&pair[1])) {
            self.coverage.hit("two bases had one index and time");
        }
    }

    /// Lists the archive with a run for each segment.
    pub(super) fn list_segments(&self) -> Result<Catalog, Error> {
        let sizes = ListingSizes {
            run_segments: 1,
            ..ListingSizes::default()
        };
        Catalog::load(&self.archive.clone().with_sizes(sizes))
    }

    pub(super) fn timelines(&self) -> Vec<TimelineCatalog> {
        let catalog = self.store.without_faults(|| self.list_segments());
        catalog.map(|catalog| catalog.timelines).unwrap_or_default()
    }
}

fn segments_of(chain: &Chain) -> impl Iterator<Item = SegmentName> + '_ {
    let backwards = Vec::from_iter(chain.runs_backwards().map(|run| run.span));
    backwards.into_iter().rev()
}

/// Returns true if a chain ends at a random position inside another one, and no third one begins after it.
fn looks_like_fork(chain: &Chain, timeline: &TimelineCatalog) -> bool {
    let end = chain.end();
    let others = || {
        timeline
            .chains
            .iter()
            .filter(|other| !std::ptr::eq(*other, chain))
    };
    let passes = |other: &Chain| other.end().position.index >= end.position.index;
    end.anchor == 0
        && others().any(passes)
        && others().all(|other| other.start().position.index <= end.position.index)
}

/// Returns true if a segment of another writer begins before a base, and ends after it.
fn has_way_around(base: &BaseName, timeline: &TimelineCatalog) -> bool {
    let index = base.end.position.index;
    let mut names = timeline.runs.iter().map(|run| run.span);
    names.any(|name| name.from.index < index && index < name.end.position.index)
}

/// Returns true if a segment from a base without a position ends where a segment from another position does.
fn has_join_without_position(timeline: &TimelineCatalog) -> bool {
    let names = || timeline.runs.iter().map(|run| run.span);
    let random = timeline.bases.iter().filter(|base| base.end.anchor == 0);
    let mut firsts = random.flat_map(|base| names().filter(|name| name.from == base.end.position));
    firsts.any(|first| {
        names().any(|other| other.from != first.from && other.end.position == first.end.position)
    })
}

/// Returns true if a timeline has noted that it covers another one further than the path from that one's newest base leads.
fn covers_beyond_tail(own: &TimelineCatalog, other: &TimelineCatalog) -> bool {
    let has_newest_base = |h: &&Chain| other.bases.last() == Some(&h.last_base);
    let tail = other.chains.iter().rfind(has_newest_base);
    tail.is_some_and(|tail| {
        own.notes.iter().any(|note| {
            matches!(note, Note::Covers(id, index) if *id == other.timeline.id && *index > tail.end().position.index)
        })
    })
}
