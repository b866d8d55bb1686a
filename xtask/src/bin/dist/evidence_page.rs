//! The page of the checks that were recorded for the commit of a release.

use std::fmt::Write as _;

use serde_json::Value as Json;

use crate::evidence::{KINDS, records_of_tree};
use crate::release::VERSION;

/// Returns the page for the working tree.
pub(crate) fn of_tree() -> String {
    match records_of_tree() {
        Some((commit, path)) => page(
            &format!("commit {commit}"),
            &std::fs::read_to_string(path).unwrap_or_default(),
        ),
        None => page("sources that are in no commit", ""),
    }
}

pub(crate) fn page(sources: &str, records: &str) -> String {
    let records = Vec::from_iter(
        records
            .lines()
            .filter_map(|line| serde_json::from_str::<Json>(line).ok()),
    );
    let mut text = format!(
        "# Checks of Quorate {VERSION}\n\nEach row is a run of `cargo xtask record` on {sources}.\n\n\
         | check | result | count | command |\n|---|---|---|---|\n"
    );
    for (kind, title) in KINDS {
        let mut runs = records.iter().filter(|run| run["kind"] == kind).peekable();
        if runs.peek().is_none() {
            let _ = writeln!(text, "| {title} | not run | | |");
        }
        for run in runs {
            let cell = |key: &str| run[key].as_str().unwrap_or_default().replace('|', "\\|");
            let result = if run["passed"] == true {
                "passed"
            } else {
                "**failed**"
            };
            let _ = writeln!(
                text,
                "| {title} | {result} | {} | `{}` |",
                cell("count"),
                cell("command")
            );
        }
    }
    text
}
