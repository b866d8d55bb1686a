//! The output of the command: lines of text as it goes on, and with `-w json` one object at its end.

use std::collections::{BTreeMap, BTreeSet};

use quorate_insight::text::escape;
use quorate_undo::{Decision, Observer, Reason};
use serde::{Serialize, Serializer};

use super::DRY_RUN;
use crate::cli::flags::Flags;
use crate::cli::global_flags::WRITE_OUT;
use crate::commands::history::MANIFESTS;
use crate::failure::{Failure, Outcome};
use crate::terminal::{print, print_error, show_progress};

/// Number of keys of each kind that are listed, except in a dry run.
const LISTED_MAX: u64 = 20;

/// Stream for the lines of text.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TextOutput {
    #[default]
    Stdout,
    /// Standard output is kept for JSON or for manifests.
    Stderr,
}

/// The results so far. Its fields are those of the JSON object.
#[derive(Default, Serialize)]
pub(super) struct Report {
    #[serde(skip)]
    pub(super) text: TextOutput,
    /// Revision of the old state, and the store that it was read from.
    pub(super) revision: Option<i64>,
    pub(super) source: Option<&'static str>,
    counts: Option<Counts>,
    #[serde(skip)]
    lists_all: bool,
    /// The listed changes. It stays empty unless JSON is printed.
    changes: Vec<Listed>,
    /// The keys that are left, with their reasons.
    #[serde(serialize_with = "serialize_left")]
    left: BTreeMap<String, String>,
    /// True if one of them can come back through the API server.
    #[serde(skip)]
    pub(super) needs_manifests: bool,
    /// Warnings about the things that keys alone do not bring back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// Number of keys whose writes are acknowledged.
    pub(super) written: u64,
    /// The revisions of these writes.
    #[serde(skip)]
    pub(super) revisions: BTreeSet<i64>,
    undo: Option<String>,
    error: Option<String>,
}

/// Numbers of keys, by the plan's decision about them.
#[derive(Clone, Copy, Default, Serialize)]
struct Counts {
    created: u64,
    changed: u64,
    deleted: u64,
    /// Keys with leases.
    skipped: u64,
    /// Keys that were changed after the mistake.
    superseded: u64,
    /// Objects that controllers derive.
    derived: u64,
    /// Keys that are left for any other reason.
    refused: u64,
}

#[derive(Serialize)]
struct Listed {
    action: &'static str,
    key: String,
}

#[derive(Serialize)]
struct Left<'a> {
    key: &'a str,
    reason: &'a str,
}

fn serialize_left<S: Serializer>(
    left: &BTreeMap<String, String>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(left.iter().map(|(key, reason)| Left { key, reason }))
}

impl TextOutput {
    pub(super) fn of(flags: &Flags) -> Self {
        match flags.get(&WRITE_OUT) == "json" || flags.get(&MANIFESTS) {
            true => Self::Stderr,
            false => Self::Stdout,
        }
    }

    pub(super) fn line(self, line: &str) {
        show_progress("");
        match self {
            Self::Stdout => print(format!("{line}\n").as_bytes()),
            Self::Stderr => print_error(line),
        }
    }
}

impl Report {
    pub(super) fn new(flags: &Flags) -> Self {
        Self {
            text: TextOutput::of(flags),
            lists_all: flags.get(&DRY_RUN),
            ..Self::default()
        }
    }

    /// Counts the decision about a key, and lists it. A key that is left is always listed. Of the others, only a dry run lists more
    /// than the first `LISTED_MAX` of each kind.
    pub(super) fn list(&mut self, key: &[u8], decision: &Decision) {
        let counts = self.counts.get_or_insert_default();
        let (verb, count) = match decision {
            Decision::Create => ("create", &mut counts.created),
            Decision::Change => ("change", &mut counts.changed),
            Decision::Delete => ("delete", &mut counts.deleted),
            Decision::SkipLeased | Decision::SkipExpired => ("skip", &mut counts.skipped),
            Decision::SkipDerived => return counts.derived += 1,
            Decision::Leave(reason) => {
                match reason {
                    Reason::ChangedLater
                    | Reason::Displaced
                    | Reason::ClaimIsDisplaced
                    | Reason::MayBeDisplaced => counts.superseded += 1,
                    _ => counts.refused += 1,
                }
                self.needs_manifests |= reason.leaves_manifest();
                return self.list_left(key, reason);
            }
        };
        *count += 1;
        let count = *count;
        let key = escape(key);
        // A later look at a running deletion may write a key that was left.
        self.left.remove(&key);
        if self.lists_all || count <= LISTED_MAX {
            self.text.line(&format!("{verb:6} {key}"));
            if self.is_json() {
                self.changes.push(Listed { action: verb, key });
            }
        } else if count == LISTED_MAX + 1 {
            self.text
                .line(&format!("{verb:6} ... (--dry-run lists all)"));
        } else if count.is_multiple_of(1_000) {
            show_progress(&format!("comparing: {count} keys to {verb}"));
        }
    }

    /// Shows a warning, unless it has been shown.
    pub(super) fn warn(&mut self, warning: String) {
        if self.warnings.contains(&warning) {
            return;
        }
        self.text.line(&format!("Warning: {warning}"));
        self.warnings.push(warning);
    }

    /// Shows that a key is left, unless that has been shown.
    fn list_left(&mut self, key: &[u8], reason: &Reason) {
        let key = escape(key);
        let reason = reason.to_string();
        if self.left.get(&key) != Some(&reason) {
            self.text.line(&format!("left   {key}: {reason}"));
            self.left.insert(key, reason);
        }
    }

    pub(super) fn show_counts(&mut self) {
        let counts = *self.counts.get_or_insert_default();
        let created = counts.created;
        let changed = counts.changed;
        let deleted = counts.deleted;
        let line = format!("{created} to create, {changed} to change, {deleted} to delete");
        self.text.line(&line);
        for (count, why) in [
            (
                counts.skipped,
                "they have leases, as locks do; --with-leases includes those whose lease still exists",
            ),
            (counts.superseded, "they were changed later"),
            (counts.derived, "the controllers of Kubernetes derive them"),
        ] {
            if count > 0 {
                self.text.line(&format!("{count} skipped, because {why}"));
            }
        }
    }

    /// Returns the number of keys that are planned to be written.
    pub(super) fn planned(&self) -> u64 {
        let counts = self.counts.unwrap_or_default();
        counts.created + counts.changed + counts.deleted
    }

    pub(super) fn is_left(&self, key: &str) -> bool {
        self.left.contains_key(&escape(key.as_bytes()))
    }

    /// Fails if a key is left.
    pub(super) fn check_complete(&self) -> Outcome {
        match self.left.len() {
            0 => Ok(()),
            count => Err(Failure::error(format!(
                "keys that are not undone: {count}; see the lines that start with `left` for the reasons"
            ))),
        }
    }

    pub(super) fn show_undo(&mut self, command: String) {
        self.text.line(&format!("To undo this: {command}"));
        self.undo = Some(command);
    }

    /// Prints the JSON object, if that is asked for, and returns the outcome.
    pub(super) fn finish(mut self, outcome: Outcome) -> Outcome {
        if self.is_json() {
            self.error = outcome.clone().err().and_then(|failure| failure.message);
            let json = serde_json::to_string(&self).map_err(|e| Failure::error(e.to_string()))?;
            print(format!("{json}\n").as_bytes());
        }
        outcome
    }

    fn is_json(&self) -> bool {
        self.text == TextOutput::Stderr
    }
}

impl Observer for Report {
    fn written(&mut self, keys: usize, revision: i64) {
        self.written += keys as u64;
        self.revisions.insert(revision);
        show_progress(&format!(
            "writing: {} of {} keys",
            self.written,
            self.planned()
        ));
    }

    fn revised(&mut self, key: &[u8], decision: &Decision) {
        let why = match decision {
            Decision::Leave(reason) => return self.list_left(key, reason),
            Decision::SkipDerived => "its controller has written it",
            _ => "its lease no longer exists",
        };
        self.text.line(&format!("skip   {}: {why}", escape(key)));
    }
}
