//! Shows what has happened to several keys: their largest deletions and changes, and their last puts.

use std::collections::VecDeque;

use quorate_insight::acts::{Act, Acts, Change, Kind, Largest};
use quorate_insight::query;
use quorate_insight::selection::Selection;
use quorate_insight::service::{Author, HistoryRequest};
use quorate_insight::text::{escape, escape_start};
use quorate_kubernetes::Registry;
use serde::Serialize;

use super::{Span, author_line};
use crate::cli::invocation::Connected;
use crate::commands::backup::moment;
use crate::commands::backup::opened::Location;
use crate::failure::Outcome;
use crate::shared::destination::{Destination, NEEDS_SOURCE_CREDENTIALS};
use crate::shared::insight::{Remote, limit, print_either};
use crate::shared::neighbours::{Neighbours, are_near, surroundings};
use crate::shared::past::{Past, Visitor};
use crate::shared::selection;

/// Most bytes that are shown of a changed key.
const KEY_BYTES_MAX: usize = 1_024;

/// Keeps at most `limit` deletions, changes and puts of a span.
struct Collector {
    registry: Registry,
    selection: Selection,
    span: Span,
    limit: usize,
    deletions: Kept,
    changes: Kept,
    neighbours: Option<Neighbours>,
    output: Output,
}

/// The acts of one kind.
struct Kept {
    open: Acts,
    largest: Largest,
}

/// The result. Its fields are those of the JSON object.
#[derive(Default, Serialize)]
struct Output {
    puts: VecDeque<ShownPut>,
    deletions: Vec<ShownAct>,
    changes: Vec<ShownAct>,
    omitted_puts: u64,
    omitted_deletions: u64,
    omitted_changes: u64,
    /// Number of the changes of keys with leases, and of Kubernetes events.
    routine_changes: u64,
    /// Number of the puts that have left the content of an object of Kubernetes as it was.
    status_updates: u64,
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
struct ShownAct {
    first_revision: i64,
    last_revision: i64,
    unix_ms: Option<u64>,
    author: Option<Author>,
    text: String,
    keys: u64,
    keys_by_prefix: Vec<(String, u64)>,
    undo: Option<String>,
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
    let limit = limit(ctx)?;
    let kept = |kind| Kept {
        open: Acts::new(kind, registry.clone(), selection.clone()),
        largest: Largest::new(limit),
    };
    let collector = Collector {
        deletions: kept(Kind::Deletion),
        changes: kept(Kind::Change),
        registry,
        selection: selection.clone(),
        span,
        limit,
        neighbours: Neighbours::of(selection),
        output: Output::default(),
    };
    let surroundings = surroundings(selection);
    let past = Past::open(ctx, &surroundings).await?;
    let (collector, reach) = past.read(location, span.since_ms, collector).await?;
    let mut output = collector.output;
    output.missing_revisions = reach.missing;
    let destination = Destination::find(ctx).await;
    let show = async |acts: &[Act]| {
        let mut shown = Vec::new();
        for act in acts {
            let undo = act.undo_command();
            let undo = undo.filter(|_| reach.may_have(act.first_revision - 1));
            let undo = undo.map(|command| command + &destination.flags);
            shown.push(ShownAct::new(act, author_of(ctx, act).await, undo));
        }
        shown
    };
    let (deletions, changes);
    (deletions, output.omitted_deletions) = collector.deletions.finish(span);
    (changes, output.omitted_changes) = collector.changes.finish(span);
    output.deletions = show(&deletions).await;
    output.changes = show(&changes).await;
    let mut notes = Vec::new();
    if let Some(neighbours) = collector.neighbours {
        let is_near = |other: &Act| {
            let mut own = deletions.iter().filter(|own| own.has_unowned_keys());
            own.any(|own| are_near(own, other))
        };
        notes = neighbours.describe(is_near, &destination.flags);
    }
    notes.extend(output.notes(selection, span));
    notes.extend(past.describe_missing(&reach).await);
    let mut acts = Vec::from_iter(output.deletions.iter().chain(&output.changes));
    acts.sort_by_key(|act| act.first_revision);
    if destination.is_source && !acts.is_empty() {
        notes.push(NEEDS_SOURCE_CREDENTIALS.to_owned());
    }
    print_either(ctx, &output, || {
        let mut paragraphs = Vec::from_iter(acts.into_iter().map(ShownAct::paragraph));
        paragraphs.push(output.puts.iter().map(ShownPut::line).collect());
        paragraphs.push(notes.iter().map(|note| format!("{note}\n")).collect());
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n")
    });
    Ok(())
}

/// Returns the author of an act's first change, if a member remembers it and tells this user.
async fn author_of(ctx: &Connected, act: &Act) -> Option<Author> {
    let request = HistoryRequest {
        key: escape(&act.first_key),
        before: act.first_revision + 1,
        limit: 1,
        ..HistoryRequest::default()
    };
    let mut history = query::ask(&Remote::new(ctx), &request).await.ok()??;
    let version = history.versions.pop()?;
    version
        .author
        .filter(|_| version.revision == act.first_revision)
}

impl Visitor for Collector {
    fn visit(&mut self, change: Change) {
        if let Some(neighbours) = &mut self.neighbours {
            neighbours.add(&change);
        }
        if !self.selection.contains(&change.kv.key) {
            return;
        }
        for kept in [&mut self.deletions, &mut self.changes] {
            let ended = kept.open.add(&change);
            kept.keep(ended, self.span);
        }
        if !self.span.may_contain(change.unix_ms) {
            return;
        }
        let output = &mut self.output;
        if change.is_routine(&self.registry) {
            output.routine_changes += 1;
        } else if change.is_status_update() {
            output.status_updates += 1;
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

impl Kept {
    /// Takes in acts that have ended. One that is partly in the span counts as a whole. A change of one key is only listed as a put.
    fn keep(&mut self, mut ended: Vec<Act>, span: Span) {
        ended.retain(|act| {
            let is_in_span = span.may_contain(act.unix_ms) || span.may_contain(act.last_unix_ms);
            is_in_span && (act.kind == Kind::Deletion || act.keys > 1)
        });
        self.largest.extend(ended);
    }

    /// Returns the kept acts, the oldest first, and the number of the others.
    fn finish(mut self, span: Span) -> (Vec<Act>, u64) {
        let open = self.open.take_if(|_| true);
        self.keep(open, span);
        let omitted = self.largest.omitted;
        (self.largest.into_acts(), omitted)
    }
}

impl Output {
    /// Returns the sentences about what the lists leave out.
    fn notes(&self, selection: &Selection, span: Span) -> Vec<String> {
        let mut notes = Vec::new();
        if self.puts.is_empty() && self.deletions.is_empty() && self.status_updates == 0 {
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
                self.omitted_changes,
                "Smaller changes (raise --limit to see them)",
            ),
            (
                self.routine_changes,
                "Changes of keys with leases and of Kubernetes events",
            ),
            (self.status_updates, "Status updates of objects"),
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

impl ShownAct {
    fn new(act: &Act, author: Option<Author>, undo: Option<String>) -> Self {
        let prefixes = act.keys_by_prefix.iter();
        Self {
            first_revision: act.first_revision,
            last_revision: act.last_revision,
            unix_ms: act.unix_ms,
            author,
            text: act.describe(),
            keys: act.keys,
            keys_by_prefix: prefixes
                .map(|(prefix, keys)| (escape(prefix), *keys))
                .collect(),
            undo,
            revisions: act.revisions(),
            prefix_lines: act.extent(usize::MAX).prefix_lines(),
        }
    }

    fn paragraph(&self) -> String {
        let when = moment::about(self.unix_ms);
        let mut text = format!("{}{when}: {}\n", self.revisions, self.text);
        text.extend(self.author.as_ref().map(author_line));
        if self.keys > 1 {
            text.extend(self.prefix_lines.iter().map(|line| format!("{line}\n")));
        }
        text.extend(self.undo.iter().map(|undo| format!("to undo it: {undo}\n")));
        text
    }
}
