//! The output of `backup list` and `backup status`.
//!
//! An archive stores each history of a cluster as a *timeline*. It consists of *bases*, which are snapshots, and
//! *segments* of committed Raft entries. A *chain* is a run of them without a gap. A base is *suspect* if its writer
//! had diverged from the other members. A *rehearsal* is a trial restore.

use std::fmt::Write as _;
use std::time::Duration;

use jiff::Timestamp;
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

/// A timeline with the details that `backup list` and `backup status` print.
pub(super) struct Described<'a> {
    pub(super) catalog: &'a TimelineCatalog,
    /// Its relation to the other timelines, such as being the newest or having been replaced.
    standing: Standing,
    /// The chains that can be restored, each of which covers one range of revisions.
    chains: Vec<&'a Chain>,
    /// IDs of the encryption keys that a restore needs, each with its number in the key file. Filled by [`Self::examine`].
    keys: Vec<(u64, Option<usize>)>,
    pub(super) problems: Vec<String>,
}

/// Describes each timeline of the archive. Its first `problems` are the objects that the listing shows to be missing.
pub(super) fn describe(opened: &Opened) -> Outcome<Vec<Described<'_>>> {
    let relations = TimelineRelations::of(&opened.catalog.timelines);
    let mut all = Vec::new();
    for catalog in &opened.catalog.timelines {
        all.push(Described {
            catalog,
            standing: relations.standing(catalog.timeline.id),
            chains: catalog.branches(&opened.archive).map_err(failure)?,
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
    /// Finds the encryption keys of all bases and of the last segment of each chain, by reading the start of these objects.
    /// If there is a key file, each key that it lacks is a problem.
    pub(super) fn examine(&mut self, opened: &Opened) -> Outcome {
        let archive = &opened.archive;
        let key_file_ids = archive.key_ids();
        let bases = self.catalog.bases.iter().copied().map(Name::Base);
        let last_segments = self
            .chains
            .iter()
            .filter_map(|chain| chain.runs_backwards().next())
            .map(|run| Name::Segment(run.last()));
        for name in bases.chain(last_segments) {
            let id = match archive.key_of(self.catalog.timeline, name) {
                Ok(Some(id)) => id,
                // The object is not encrypted.
                Ok(None) => continue,
                // The object may have expired since the listing. Corruption is left for `backup verify` to report.
                Err(error) if error.is_of_object() => continue,
                Err(error) => return Err(failure(error)),
            };
            if self.keys.iter().any(|(seen, _)| *seen == id) {
                continue;
            }
            let position = key_file_ids.iter().position(|key| *key == id);
            self.keys.push((id, position.map(|at| at + 1)));
            if position.is_none() && !key_file_ids.is_empty() {
                self.problems
                    .push(format!("the key {id:016x} is not in the key file"));
            }
        }
        Ok(())
    }

    /// Returns a table row for each chain, with the columns of [`HEADS`].
    fn rows(&self) -> Vec<Vec<String>> {
        // Chains that cover the same Raft index are branches, which need a selector to tell them apart.
        let overlaps =
            |pair: &[&Chain]| pair[1].start().position.index <= pair[0].end().position.index;
        let is_forked = self.chains.windows(2).any(overlaps);
        let mut rows = Vec::new();
        for (chain, selector) in self.chains.iter().zip(selectors(&self.chains)) {
            let start = chain.start();
            let end = chain.end();
            let timeline = if is_forked {
                selector
            } else {
                chain.timeline.id.to_string()
            };
            rows.push(vec![
                format!("{:x}", chain.timeline.cluster_id),
                timeline,
                start.revision.to_string(),
                end.revision.to_string(),
                moment::format(start.time_ms),
                moment::format(end.time_ms),
                self.notes(chain, is_forked),
            ]);
        }
        rows
    }

    /// Returns the text of the `NOTE` column for `chain`. `is_forked` is true if some chains of the timeline overlap.
    fn notes(&self, chain: &Chain, is_forked: bool) -> String {
        let source_id = self.catalog.source_id();
        let shadow_note = source_id.map(|id| format!("shadow of {id:x}"));
        let standing = self.standing.to_string();
        let mut notes = Vec::from_iter(shadow_note.as_deref());
        if !standing.is_empty() {
            notes.push(&standing);
        }
        if chain.first_base.closes_gap() {
            notes.push("after a gap");
        }
        if is_forked {
            notes.push("one of several branches");
        }
        if chain
            .bases_backwards()
            .any(|base| self.catalog.is_suspect(&base))
        {
            notes.push("has a suspect base");
        }
        notes.join(", ")
    }

    /// Returns the timeline's object in the JSON output.
    fn json(&self) -> Value {
        let moment = |at: Checkpoint| json!({"revision": at.revision, "unix_ms": at.time_ms});
        let range = |chain: &&Chain| {
            let after_gap = chain.first_base.closes_gap();
            json!({"from": moment(chain.start()), "to": moment(chain.end()), "after_gap": after_gap})
        };
        let catalog = self.catalog;
        let rehearsed = catalog.rehearsed().map(|rehearsal| {
            json!({
                "unix_ms": rehearsal.time_ms,
                "took_ms": rehearsal.took_ms,
                "revision": rehearsal.revision,
            })
        });
        json!({
            "cluster_id": format!("{:x}", catalog.timeline.cluster_id),
            "timeline": catalog.timeline.id.to_string(),
            "shadow_of": catalog.source_id().map(|id| format!("{id:x}")),
            "is_newest": self.standing == Standing::Newest,
            "ranges": Value::from_iter(self.chains.iter().map(range)),
            "bases": catalog.bases.len(),
            "segments": catalog.segment_count(),
            "bytes": catalog.size_bytes,
            "keys": Value::from_iter(self.keys.iter().map(|(id, _)| format!("{id:016x}"))),
            "rehearsed": rehearsed,
            "missing": self.problems,
        })
    }

    /// Returns true unless the timeline was replaced or is marked as stopped.
    pub(super) fn may_be_written(&self) -> bool {
        !matches!(self.standing, Standing::Replaced(_)) && !self.catalog.is_stopped()
    }

    /// Calls `line` with a label and a text for each restorable range, for the gap before it if entries were lost
    /// there, and for each suspect base.
    fn describe_ranges(&self, line: &mut impl FnMut(&str, String)) {
        let catalog = self.catalog;
        for chain in &self.chains {
            let (start, end) = (chain.start(), chain.end());
            if chain.first_base.closes_gap() {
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

    /// Returns the timeline's paragraph in `backup status`: a heading and labelled lines.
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
        if self.standing != Standing::Newest && !self.chains.is_empty() {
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
        if let Some(rehearsal) = catalog.rehearsed() {
            let took = duration::format(Duration::from_millis(rehearsal.took_ms));
            line(
                "rehearsed:",
                format!(
                    "revision {}, {} ago, took {took}",
                    rehearsal.revision,
                    age(rehearsal.time_ms)
                ),
            );
        }
        let size = humanized(catalog.size_bytes);
        let bases = catalog.bases.len();
        let segments = catalog.segment_count();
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
    let now = Timestamp::now().as_duration().unsigned_abs();
    let age = now.saturating_sub(Duration::from_millis(time_ms));
    duration::format(Duration::from_secs(age.as_secs()))
}
