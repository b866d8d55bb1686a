//! The output of `backup list` and `backup status`.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_archive::{Checkpoint, History, TimelineCatalog};
use quorate_core::humanized;
use serde_json::{Value, json};

use super::moment;
use super::opened::Opened;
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

/// Returns a table with one row for each range that can be restored.
pub(super) fn table(opened: &Opened) -> Vec<u8> {
    let row = |history: &History| {
        let (start, end) = (history.start(), history.end());
        vec![
            format!("{:x}", history.timeline.cluster_id),
            history.timeline.id.to_string(),
            start.revision.to_string(),
            end.revision.to_string(),
            moment::format(start.time_ms),
            moment::format(end.time_ms),
            if history.bases[0].closes_gap() {
                "after a gap"
            } else {
                ""
            }
            .to_owned(),
        ]
    };
    let histories = opened.catalog.timelines.iter().flat_map(|t| &t.histories);
    render(&HEADS, &histories.map(row).collect::<Vec<_>>())
}

/// Returns a paragraph for each timeline.
pub(super) fn status(opened: &Opened) -> Vec<u8> {
    let paragraphs: Vec<_> = opened.catalog.timelines.iter().map(paragraph).collect();
    paragraphs.join("\n").into_bytes()
}

/// Returns the timelines as a line of JSON.
pub(super) fn json(opened: &Opened) -> Vec<u8> {
    let moment = |at: Checkpoint| json!({"revision": at.revision, "unix_ms": at.time_ms});
    let range = |history: &History| {
        let after_gap = history.bases[0].closes_gap();
        json!({"from": moment(history.start()), "to": moment(history.end()), "after_gap": after_gap})
    };
    let timeline = |catalog: &TimelineCatalog| {
        json!({
            "cluster_id": format!("{:x}", catalog.timeline.cluster_id),
            "timeline": catalog.timeline.id.to_string(),
            "ranges": Value::from_iter(catalog.histories.iter().map(range)),
            "bases": catalog.bases.len(),
            "segments": catalog.segments.len(),
            "bytes": catalog.size_bytes,
            "missing": Value::from_iter(catalog.missing().iter().map(ToString::to_string)),
        })
    };
    format!(
        "{}\n",
        Value::from_iter(opened.catalog.timelines.iter().map(timeline))
    )
    .into_bytes()
}

pub(super) fn paragraph(catalog: &TimelineCatalog) -> String {
    let timeline = catalog.timeline;
    let mut text = format!(
        "Timeline {} of cluster {:x}\n",
        timeline.id, timeline.cluster_id
    );
    let mut line = |name: &str, value: String| {
        let _ = writeln!(text, "  {name:<14}{value}");
    };
    for history in &catalog.histories {
        let (start, end) = (history.start(), history.end());
        if history.bases[0].closes_gap() {
            line(
                "gap:",
                format!("closed by a base at revision {}", start.revision),
            );
        }
        let (from, to) = (moment::format(start.time_ms), moment::format(end.time_ms));
        line(
            "restorable:",
            format!(
                "revisions {} to {}, from {from} to {to}",
                start.revision, end.revision
            ),
        );
    }
    if let Some(end) = catalog.histories.last().map(History::end) {
        line(
            "newest entry:",
            format!("revision {}, {} ago", end.revision, age(end)),
        );
    }
    if let Some(base) = catalog.bases.last() {
        line(
            "newest base:",
            format!("revision {}, {} ago", base.end.revision, age(base.end)),
        );
        line(
            "encrypted:",
            if base.is_encrypted { "yes" } else { "no" }.to_owned(),
        );
    }
    let (bases, segments) = (catalog.bases.len(), catalog.segments.len());
    line(
        "size:",
        format!(
            "{} (bases: {bases}, segments: {segments})",
            humanized(catalog.size_bytes)
        ),
    );
    for error in catalog.missing() {
        line("problem:", error.to_string());
    }
    text
}

fn age(checkpoint: Checkpoint) -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let age = now.saturating_sub(Duration::from_millis(checkpoint.time_ms));
    duration::format(Duration::from_secs(age.as_secs()))
}
