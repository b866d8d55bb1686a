//! Shows what has happened to several keys: their largest deletions, and their last other changes.

use std::cmp::Reverse;
use std::collections::VecDeque;

use quorate_insight::deletions::{Change, Deletion, Deletions};
use quorate_insight::query;
use quorate_insight::selection::Selection;
use quorate_insight::service::{Author, HistoryRequest};
use quorate_insight::text::{escape, escape_start};
use quorate_kubernetes::Registry;
use serde::Serialize;

use super::{Span, author_line};
use crate::failure::Outcome;
use crate::run::backup::moment;
use crate::run::backup::opened::Location;
use crate::run::destination::{Destination, NEEDS_SOURCE_CREDENTIALS};
use crate::run::insight::{Remote, limit, print_either};
use crate::run::invocation::Connected;
use crate::run::past::{Past, Visitor};
use crate::run::selection;

/// Most bytes that are shown of a changed key.
const KEY_BYTES_MAX: usize = 1_024;

/// Keeps at most `limit` deletions and puts of a span.
struct Collector {
    registry: Registry,
    span: Span,
    limit: usize,
    open: Deletions,
    largest: Vec<Deletion>,
    output: Output,
}

/// The result. Its fields are those of the JSON object.
#[derive(Default, Serialize)]
struct Output {
    puts: VecDeque<ShownPut>,
    deletions: Vec<ShownDeletion>,
    omitted_puts: u64,
    omitted_deletions: u64,
    /// Number of the changes of keys with leases, and of Kubernetes events.
    routine_changes: u64,
    /// First and last revision that could not be read.
    missing_revisions: Option<(i64, i64)>,
}

#[derive(Serialize)]
struct ShownPut {
    key: String,
    revision: i64,
    version: i64,
    unix_ms: Option<u64>,
}

#[derive(Serialize)]
struct ShownDeletion {
    first_revision: i64,
    last_revision: i64,
    unix_ms: Option<u64>,
    author: Option<Author>,
    text: String,
    keys: u64,
    keys_by_prefix: Vec<(String, u64)>,
    undo: String,
    #[serde(skip)]
    revisions: String,
    #[serde(skip)]
    prefix_lines: Vec<String>,
}

/// Reads the changes of the selected keys in a span, and prints them.
pub(super) async fn show(
    ctx: &Connected,
    selection: &Selection,
    span: Span,
    location: Option<&Location>,
) -> Outcome {
    let registry = selection::registry(&ctx.flags);
    let collector = Collector {
        registry: registry.clone(),
        span,
        limit: limit(ctx)?,
        open: Deletions::new(registry),
        largest: Vec::new(),
        output: Output::default(),
    };
    let past = Past::open(ctx, selection).await?;
    let (collector, reach) = past.read(location, span.since_ms, collector).await?;
    let (deletions, mut output) = collector.finish();
    output.missing_revisions = reach.missing;
    let destination = Destination::find(ctx).await;
    for deletion in &deletions {
        let undo = deletion.undo_command(selection) + &destination.flags;
        let author = author_of(ctx, deletion).await;
        output
            .deletions
            .push(ShownDeletion::new(deletion, author, undo));
    }
    let mut notes = output.notes(selection, span);
    notes.extend(past.describe_missing(&reach).await);
    if destination.is_source && !deletions.is_empty() {
        notes.push(NEEDS_SOURCE_CREDENTIALS.to_owned());
    }
    print_either(ctx, &output, || {
        let puts = String::from_iter(output.puts.iter().map(ShownPut::line));
        let mut paragraphs = vec![puts];
        paragraphs.extend(output.deletions.iter().map(ShownDeletion::paragraph));
        paragraphs.push(notes.iter().map(|note| format!("{note}\n")).collect());
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n")
    });
    Ok(())
}

/// Returns the author of a deletion's first change, if a member remembers it and tells this user.
async fn author_of(ctx: &Connected, deletion: &Deletion) -> Option<Author> {
    let request = HistoryRequest {
        key: escape(&deletion.first_key),
        before: deletion.first_revision + 1,
        limit: 1,
        ..HistoryRequest::default()
    };
    let mut history = query::ask(&Remote::new(ctx), &request).await.ok()??;
    let version = history.versions.pop()?;
    version
        .author
        .filter(|_| version.revision == deletion.first_revision)
}

impl Visitor for Collector {
    fn visit(&mut self, change: Change) {
        let ended = self.open.add(&change);
        self.keep_largest(ended);
        if !self.span.may_contain(change.unix_ms) {
            return;
        }
        let output = &mut self.output;
        if change.is_routine(&self.registry) {
            output.routine_changes += 1;
        } else if !change.is_part_of_deletion() {
            output.puts.push_back(ShownPut {
                key: escape_start(&change.kv.key, KEY_BYTES_MAX),
                revision: change.kv.mod_revision,
                version: change.kv.version,
                unix_ms: change.unix_ms,
            });
            if output.puts.len() > self.limit {
                output.puts.pop_front();
                output.omitted_puts += 1;
            }
        }
    }
}

impl Collector {
    /// Takes in deletions that have ended. One that is partly in the span counts as a whole.
    fn keep_largest(&mut self, ended: impl IntoIterator<Item = Deletion>) {
        for deletion in ended {
            let times = [deletion.unix_ms, deletion.last_unix_ms];
            if times.into_iter().any(|time| self.span.may_contain(time)) {
                self.largest.push(deletion);
            }
            if self.largest.len() > self.limit {
                self.largest
                    .sort_by_key(|deletion| Reverse(deletion.weight()));
                self.largest.pop();
                self.output.omitted_deletions += 1;
            }
        }
    }

    /// Returns the kept deletions, the oldest first, and the rest of the result.
    fn finish(mut self) -> (Vec<Deletion>, Output) {
        let open = self.open.take_if(|_| true);
        self.keep_largest(open);
        self.largest.sort_by_key(|deletion| deletion.first_revision);
        (self.largest, self.output)
    }
}

impl Output {
    /// Returns the sentences about what the lists leave out.
    fn notes(&self, selection: &Selection, span: Span) -> Vec<String> {
        let mut notes = Vec::new();
        if self.puts.is_empty() && self.deletions.is_empty() {
            let since = moment::format(span.since_ms);
            let keys = selection.describe();
            notes.push(format!(
                "No changes found for {keys}. The search began at {since}; see --since."
            ));
        }
        for (count, what) in [
            (
                self.omitted_puts,
                "Earlier puts (raise --limit to see them)",
            ),
            (
                self.omitted_deletions,
                "Smaller deletions (raise --limit to see them)",
            ),
            (
                self.routine_changes,
                "Changes of keys with leases and of Kubernetes events",
            ),
        ] {
            if count > 0 {
                notes.push(format!("{what} that are not shown: {count}"));
            }
        }
        notes
    }
}

impl ShownPut {
    fn line(&self) -> String {
        let verb = if self.version == 1 {
            "created"
        } else {
            "changed"
        };
        let when = moment::about(self.unix_ms);
        format!("revision {}{when}: {verb} {}\n", self.revision, self.key)
    }
}

impl ShownDeletion {
    fn new(deletion: &Deletion, author: Option<Author>, undo: String) -> Self {
        let prefixes = deletion.keys_by_prefix.iter();
        Self {
            first_revision: deletion.first_revision,
            last_revision: deletion.last_revision,
            unix_ms: deletion.unix_ms,
            author,
            text: deletion.describe(),
            keys: deletion.keys,
            keys_by_prefix: prefixes
                .map(|(prefix, keys)| (escape(prefix), *keys))
                .collect(),
            undo,
            revisions: deletion.revisions(),
            prefix_lines: deletion.extent(usize::MAX).prefix_lines(),
        }
    }

    fn paragraph(&self) -> String {
        let when = moment::about(self.unix_ms);
        let mut text = format!("{}{when}: {}\n", self.revisions, self.text);
        text.extend(self.author.as_ref().map(author_line));
        if self.keys > 1 {
            text.extend(self.prefix_lines.iter().map(|line| format!("{line}\n")));
        }
        text + &format!("to undo it: {}\n", self.undo)
    }
}
