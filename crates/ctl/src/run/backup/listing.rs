//! The output of `backup list` and `backup status`.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_archive::{
    Chain, Checkpoint, Name, Standing, TimelineCatalog, TimelineRelations, selectors,
};
use quorate_core::humanized;
use serde_json::{Value, json};

use super::moment;
use super::opened::{Opened, failure};
use crate::failure::Outcome;
use crate::go::duration;
use crate::print::table::render;

const HEADS: [&str; 7] = [
    "CLUSTER",
    "TIMELINE",
    "FROM REVISION",
    "TO REVISION",
    "FROM",
    "TO",
    "NOTE",
];

/// A timeline, with all that the others and its objects show of it.
pub(super) struct Described<'a> {
    pub(super) catalog: &'a TimelineCatalog,
    standing: Standing,
    ranges: Vec<&'a Chain>,
    /// Ids of the keys that it needs, each with its number in the key file. Only [`Self::examine`] finds them.
    keys: Vec<(u64, Option<usize>)>,
    pub(super) problems: Vec<String>,
}

/// Describes all timelines.
pub(super) fn describe(opened: &Opened) -> Outcome<Vec<Described<'_>>> {
    let relations = TimelineRelations::of(&opened.catalog.timelines);
    let mut all = Vec::new();
    for catalog in &opened.catalog.timelines {
        all.push(Described {
            catalog,
            standing: relations.standing(catalog.timeline.id),
            ranges: catalog.branches(&opened.archive).map_err(failure)?,
            keys: Vec::new(),
            problems: catalog.missing().iter().map(ToString::to_string).collect(),
        });
    }
    Ok(all)
}

/// Returns a table with one row for each range that can be restored.
pub(super) fn table(opened: &Opened) -> Outcome<Vec<u8>> {
    let rows = describe(opened)?
        .into_iter()
        .flat_map(|timeline| timeline.rows());
    Ok(render(&HEADS, &Vec::from_iter(rows)))
}

/// Returns the timelines as a line of JSON.
pub(super) fn json(timelines: &[Described<'_>]) -> Vec<u8> {
    format!(
        "{}\n",
        Value::from_iter(timelines.iter().map(Described::json))
    )
    .into_bytes()
}

impl Described<'_> {
    /// Reads the beginning of each base and of each last segment, for their keys.
    pub(super) fn examine(&mut self, opened: &Opened) -> Outcome {
        let archive = &opened.archive;
        let known = opened.archive.key_ids();
        let last = self.ranges.iter().filter_map(|chain| chain.segments.last());
        let bases = self.catalog.bases.iter().copied().map(Name::Base);
        for name in bases.chain(last.map(|(name, _)| Name::Segment(*name))) {
            let id = match archive.key_of(self.catalog.timeline, name) {
                // It may have expired meanwhile. `verify` names damage.
                Err(error) if error.is_of_object() => None,
                id => id.map_err(failure)?,
            };
            if let Some(id) = id.filter(|id| self.keys.iter().all(|(seen, _)| seen != id)) {
                let number = known.iter().position(|key| *key == id).map(|at| at + 1);
                self.keys.push((id, number));
                if number.is_none() && !known.is_empty() {
                    self.problems
                        .push(format!("the key {id:016x} is not in the key file"));
                }
            }
        }
        Ok(())
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let overlaps =
            |pair: &[&Chain]| pair[1].start().position.index <= pair[0].end().position.index;
        let is_forked = self.ranges.windows(2).any(overlaps);
        let row = |(chain, selector): (&&Chain, String)| {
            let (start, end) = (chain.start(), chain.end());
            let standing = self.standing.to_string();
            let source = self
                .catalog
                .source_id()
                .map(|id| format!("shadow of {id:x}"));
            let has_suspect = chain.bases.iter().any(|base| self.catalog.is_suspect(base));
            let notes = [
                (source.is_some(), source.as_deref().unwrap_or_default()),
                (!standing.is_empty(), &standing[..]),
                (chain.bases[0].closes_gap(), "after a gap"),
                (is_forked, "one of several branches"),
                (has_suspect, "has a suspect base"),
            ];
            vec![
                format!("{:x}", chain.timeline.cluster_id),
                if is_forked {
                    selector
                } else {
                    chain.timeline.id.to_string()
                },
                start.revision.to_string(),
                end.revision.to_string(),
                moment::format(start.time_ms),
                moment::format(end.time_ms),
                Vec::from_iter(
                    notes
                        .into_iter()
                        .filter_map(|(holds, note)| holds.then_some(note)),
                )
                .join(", "),
            ]
        };
        self.ranges
            .iter()
            .zip(selectors(&self.ranges))
            .map(row)
            .collect()
    }

    fn json(&self) -> Value {
        let moment = |at: Checkpoint| json!({"revision": at.revision, "unix_ms": at.time_ms});
        let range = |chain: &&Chain| {
            let after_gap = chain.bases[0].closes_gap();
            json!({"from": moment(chain.start()), "to": moment(chain.end()), "after_gap": after_gap})
        };
        let catalog = self.catalog;
        let rehearsed = catalog.rehearsed().map(|done| json!({"unix_ms": done.time_ms, "took_ms": done.took_ms, "revision": done.revision}));
        json!({
            "cluster_id": format!("{:x}", catalog.timeline.cluster_id),
            "timeline": catalog.timeline.id.to_string(),
            "shadow_of": catalog.source_id().map(|id| format!("{id:x}")),
            "is_newest": self.standing == Standing::Newest,
            "ranges": Value::from_iter(self.ranges.iter().map(range)),
            "bases": catalog.bases.len(),
            "segments": catalog.segments.len(),
            "bytes": catalog.size_bytes,
            "keys": Value::from_iter(self.keys.iter().map(|(id, _)| format!("{id:016x}"))),
            "rehearsed": rehearsed,
            "missing": self.problems,
        })
    }

    /// Returns true if nothing shows that its cluster has stopped writing it.
    pub(super) fn may_be_written(&self) -> bool {
        !matches!(self.standing, Standing::Replaced(_)) && !self.catalog.is_stopped()
    }

    fn describe_ranges(&self, line: &mut impl FnMut(&str, String)) {
        let catalog = self.catalog;
        for chain in &self.ranges {
            let (start, end) = (chain.start(), chain.end());
            if chain.bases[0].closes_gap() {
                line(
                    "gap:",
                    format!("closed by a base at revision {}", start.revision),
                );
            }
            let from = moment::format(start.time_ms);
            let to = moment::format(end.time_ms);
            line(
                "restorable:",
                format!(
                    "revisions {} to {}, from {from} to {to}",
                    start.revision, end.revision
                ),
            );
        }
        for base in catalog.bases.iter().filter(|base| catalog.is_suspect(base)) {
            line(
                "suspect:",
                format!(
                    "base snapshot at revision {}; the member that wrote it had diverged",
                    base.end.revision
                ),
            );
        }
    }

    pub(super) fn paragraph(&self) -> String {
        let catalog = self.catalog;
        let timeline = self.catalog.timeline;
        let mut text = format!(
            "Timeline {} of cluster {:x}\n",
            timeline.id, timeline.cluster_id
        );
        let mut line = |name: &str, value: String| {
            let _ = writeln!(text, "  {name:<14}{value}");
        };
        if let Some(id) = catalog.source_id() {
            line("shadow of:", format!("cluster {id:x}"));
        }
        if self.standing != Standing::Newest && !self.ranges.is_empty() {
            line("not newest:", self.standing.to_string());
        }
        self.describe_ranges(&mut line);
        if let Some(end) = catalog.chains.last().map(Chain::end) {
            line(
                "newest entry:",
                format!("revision {}, {} ago", end.revision, age(end.time_ms)),
            );
        }
        if let Some(base) = catalog.bases.last() {
            line(
                "newest base:",
                format!(
                    "revision {}, {} ago",
                    base.end.revision,
                    age(base.end.time_ms)
                ),
            );
            line(
                "encrypted:",
                if base.is_encrypted { "yes" } else { "no" }.to_owned(),
            );
        }
        for (id, number) in &self.keys {
            let place = number.map(|number| format!(", number {number} in the key file"));
            line(
                "needs key:",
                format!("{id:016x}{}", place.unwrap_or_default()),
            );
        }
        if let Some(done) = catalog.rehearsed() {
            let took = duration::format(Duration::from_millis(done.took_ms));
            line(
                "rehearsed:",
                format!(
                    "revision {}, {} ago, took {took}",
                    done.revision,
                    age(done.time_ms)
                ),
            );
        }
        let size = humanized(catalog.size_bytes);
        let bases = catalog.bases.len();
        let segments = catalog.segments.len();
        line(
            "size:",
            format!("{size} (bases: {bases}, segments: {segments})"),
        );
        for problem in &self.problems {
            line("problem:", problem.clone());
        }
        text
    }
}

fn age(time_ms: u64) -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let age = now.saturating_sub(Duration::from_millis(time_ms));
    duration::format(Duration::from_secs(age.as_secs()))
}
