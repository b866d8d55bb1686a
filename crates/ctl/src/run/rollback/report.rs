//! The output of the command: lines of text as it goes on, and with `-w json` one object at its end.

use quorate_go_std::pflag::Flags;
use quorate_insight::text::escape;
use serde::Serialize;

use super::changes::Counts;
use crate::failure::{Failure, Outcome};
use crate::terminal::{print, print_error, show_progress};

/// Stream for the lines of text.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TextOutput {
    #[default]
    Stdout,
    /// Standard output is kept for JSON.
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
    pub(super) counts: Option<Counts>,
    /// The listed changes, and the keys that were left. Both stay empty unless JSON is printed.
    changes: Vec<Listed>,
    left: Vec<Left>,
    /// Warnings about the things that keys alone do not bring back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// Number of keys whose writes are acknowledged.
    pub(super) written: u64,
    undo: Option<String>,
    error: Option<String>,
}

#[derive(Serialize)]
struct Listed {
    action: &'static str,
    key: String,
}

#[derive(Serialize)]
struct Left {
    key: String,
    reason: String,
}

impl TextOutput {
    pub(super) fn of(flags: &Flags) -> Self {
        match flags.string("write-out") == "json" {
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

    fn key_line(self, verb: &str, key: &[u8], rest: &str) {
        self.line(&format!("{verb:6} {}{rest}", escape(key)));
    }
}

impl Report {
    pub(super) fn new(flags: &Flags) -> Self {
        Self {
            text: TextOutput::of(flags),
            ..Self::default()
        }
    }

    pub(super) fn list_change(&mut self, action: &'static str, key: &[u8]) {
        self.text.key_line(action, key, "");
        if self.is_json() {
            let key = escape(key);
            self.changes.push(Listed { action, key });
        }
    }

    pub(super) fn list_kept(&self, key: &[u8]) {
        self.text.key_line("keep", key, ": it was changed later");
    }

    /// Shows a warning, unless it has been shown.
    pub(super) fn warn(&mut self, warning: String) {
        if self.warnings.contains(&warning) {
            return;
        }
        self.text.line(&format!("Warning: {warning}"));
        self.warnings.push(warning);
    }

    /// Warns that a key does not stay.
    pub(super) fn warn_of_loss(&mut self, key: &[u8]) {
        self.warn(format!("{} was deleted or replaced again", escape(key)));
    }

    pub(super) fn list_left(&mut self, key: &[u8], reason: String) {
        self.text.key_line("left", key, &format!(": {reason}"));
        if self.is_json() {
            let key = escape(key);
            self.left.push(Left { key, reason });
        }
    }

    pub(super) fn show_counts(&mut self, counts: Counts) {
        let created = counts.created;
        let changed = counts.changed;
        let deleted = counts.deleted;
        let line = format!("{created} to create, {changed} to change, {deleted} to delete");
        self.text.line(&line);
        for (count, why) in [
            (counts.skipped, "their leases no longer exist"),
            (counts.superseded, "they were changed later"),
        ] {
            if count > 0 {
                self.text.line(&format!("{count} skipped, because {why}"));
            }
        }
        self.counts = Some(counts);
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
