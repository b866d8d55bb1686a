//! Shows the versions of one key, each compared with the one before.

use std::collections::VecDeque;
use std::fmt::Write as _;

use quorate_console::{Limits, Shown, ValueChange, describe};
use quorate_insight::acts::Change;
use quorate_insight::query;
use quorate_insight::selection::Selection;
use quorate_insight::service::{Binary, HistoryRequest, HistoryResponse, Version};
use quorate_insight::text::escape;
use quorate_insight::undo::undo_last_change;
use quorate_proto::mvccpb::KeyValue;
use serde_json::json;

use super::{SINCE, Span, UNTIL, author_line};
use crate::cli::invocation::Connected;
use crate::commands::backup::moment;
use crate::commands::backup::opened::Location;
use crate::failure::{Failure, Outcome};
use crate::shared::destination::Destination;
use crate::shared::insight::{Remote, STALE, extras, from_printed, limit, print_either};
use crate::shared::past::{Past, Visitor};
use crate::shared::selection::registry;

/// The newest versions of a key. There is one more than `--limit` if older ones exist.
pub(super) struct Versions {
    key: Vec<u8>,
    history: HistoryResponse,
}

/// Keeps the last versions of a key up to the end of a span, the newest first.
struct Collector {
    span: Span,
    wanted: usize,
    versions: VecDeque<Version>,
}

/// Reads the versions of a key that the cluster has.
pub(super) async fn read(ctx: &Connected, argument: &[u8]) -> Outcome<Versions> {
    let wanted = limit(ctx)?.saturating_add(1);
    let cluster = Remote::new(ctx);
    // Reads up to `limit` versions below revision `before`, newest first. 0 starts at the newest version.
    let read = async |key: &[u8], before, limit| {
        let request = HistoryRequest {
            key: escape(key),
            before,
            limit,
            ..HistoryRequest::default()
        };
        query::history(&cluster, &request).await
    };
    let mut key = argument.to_vec();
    let pasted = from_printed(argument);
    let mut history = read(&key, 0, wanted).await?;
    // A key without versions may have been pasted from escaped output.
    if history.versions.is_empty() && pasted != key {
        key = pasted;
        history = read(&key, 0, wanted).await?;
    }
    // A response may hold fewer versions than requested, so the older ones are read in further pages.
    while history.has_more
        && history.versions.len() < wanted
        && let Some(oldest) = history.versions.last()
    {
        let older = read(&key, oldest.revision, wanted - history.versions.len()).await?;
        history.has_more = older.has_more && !older.versions.is_empty();
        history.versions.extend(older.versions);
    }
    history.has_more = history.versions.len() == wanted;
    Ok(Versions { key, history })
}

impl Versions {
    pub(super) fn exist(&self) -> bool {
        !self.history.versions.is_empty()
    }

    /// Prints the versions. Fails after that if the member has no leader, since the result may be stale.
    pub(super) async fn show(
        mut self,
        ctx: &Connected,
        span: Span,
        location: Option<&Location>,
    ) -> Outcome {
        let has_span = ctx.flags.is_given(&SINCE) || ctx.flags.is_given(&UNTIL);
        let oldest = self.history.versions.last();
        let is_complete = self.history.has_more || oldest.is_some_and(|oldest| oldest.version == 1);
        let mut notes = Vec::new();
        if !self.history.is_stale && (has_span || (location.is_some() && !is_complete)) {
            notes.extend(self.complete(ctx, span, location).await?);
        }
        let Self { key, history } = &self;
        let mut versions = describe(key, history, extras(ctx), &Limits::NONE);
        versions.retain(|shown| !has_span || span.may_contain(shown.unix_ms));
        let last = history.versions.first();
        let shows_last =
            versions.first().map(|shown| shown.revision) == last.map(|last| last.revision);
        let mut undo =
            undo_last_change(&registry(&ctx.flags), key, &history.versions).filter(|_| shows_last);
        if let Some(command) = undo.as_mut().filter(|_| !history.is_stale) {
            *command += &Destination::find(ctx).await.flags;
            notes.push(format!("To undo the last of these changes: {command}"));
        }
        let json = json!({
            "key": escape(key),
            "versions": versions,
            "has_more": history.has_more,
            "is_stale": history.is_stale,
            "has_deletions": history.has_deletions,
            "compact_revision": history.compact_revision,
        });
        print_either(ctx, json, || {
            let mut paragraphs = Vec::from_iter(versions.iter().map(version_text));
            paragraphs.extend(footer(history, &versions, &notes));
            paragraphs.join("\n")
        });
        match history.is_stale {
            true => Err(Failure::error(STALE)),
            false => Ok(()),
        }
    }

    /// Adds the versions in a span, from the archive too, and drops those after it. Returns a note on how far back it has seen.
    async fn complete(
        &mut self,
        ctx: &Connected,
        span: Span,
        location: Option<&Location>,
    ) -> Outcome<Option<String>> {
        let wanted = limit(ctx)?.saturating_add(1);
        let collector = Collector {
            span,
            wanted,
            versions: VecDeque::new(),
        };
        let selection = Selection::Key(self.key.clone());
        let past = Past::open(ctx, &selection).await?;
        let (collector, reach) = past.read(location, span.since_ms, collector).await?;
        let history = &mut self.history;
        let is_later = |version: &Version| version.unix_ms.is_some_and(|ms| ms > span.until_ms);
        let versions = &mut history.versions;
        versions.retain(|version| !is_later(version));
        for read in collector.versions {
            match versions
                .iter_mut()
                .find(|known| known.revision == read.revision)
            {
                Some(known) => known.unix_ms = known.unix_ms.or(read.unix_ms),
                None => versions.push(read),
            }
        }
        versions.sort_by_key(|version| std::cmp::Reverse(version.revision));
        versions.truncate(wanted);
        history.has_more = versions.len() == wanted;
        history.has_deletions = true;
        history.compact_revision = 0;
        let from_ms = reach
            .archive_from_ms
            .filter(|_| reach.has_earlier && !history.has_more);
        let unread = from_ms.map(|ms| {
            format!(
                "The archive was read from {} on; see --since.",
                moment::format(ms)
            )
        });
        Ok(past.describe_missing(&reach).await.or(unread))
    }
}

impl Visitor for Collector {
    fn visit(&mut self, change: Change) {
        if change.unix_ms.is_some_and(|ms| ms > self.span.until_ms) {
            return;
        }
        let version_of = |kv: KeyValue, unix_ms| Version {
            revision: kv.mod_revision,
            unix_ms,
            version: kv.version,
            lease: kv.lease,
            value: Binary(kv.value.into()),
            ..Version::default()
        };
        if let Some(previous) = change.previous.filter(|_| self.versions.is_empty()) {
            self.versions.push_front(version_of(previous, None));
        }
        self.versions
            .push_front(version_of(change.kv, change.unix_ms));
        self.versions.truncate(self.wanted);
    }
}

/// Formats one version: a heading, its author, and its diff or else its whole value.
fn version_text(shown: &Shown) -> String {
    let when = moment::about(shown.unix_ms);
    let mut text = match shown.change {
        ValueChange::Created => format!("revision {}{when}: created", shown.revision),
        ValueChange::Changed => format!(
            "revision {}{when}: version {}",
            shown.revision, shown.version
        ),
        ValueChange::Deleted => format!("revision {}{when}: deleted", shown.revision),
    };
    if let Some(lease) = &shown.lease {
        let _ = write!(text, ", with lease {lease}");
    }
    text.push('\n');
    text.extend(shown.author.as_ref().map(author_line));
    if let Some(manager) = shown.value.as_ref().and_then(|v| v.manager.as_ref()) {
        let _ = writeln!(text, "last managed by {manager}");
    }
    if let Some(diff) = &shown.diff {
        for (sign, line) in diff {
            let _ = writeln!(text, "  {sign} {line}");
        }
    } else if let Some(value) = &shown.value {
        for line in value.text.lines() {
            let _ = writeln!(text, "    {line}");
        }
    }
    if let Some(note) = shown.diff_note {
        let _ = writeln!(text, "    ({note})");
    }
    text
}

/// Returns the notes on what the listed versions leave out, or `None` if there are none.
fn footer(history: &HistoryResponse, versions: &[Shown], notes: &[String]) -> Option<String> {
    let mut text = String::new();
    if versions.is_empty() {
        text += "No versions found for this key.\n";
    }
    if history.has_more {
        text += "There are older versions; raise --limit.\n";
    } else if history.compact_revision > 0 {
        let revision = history.compact_revision;
        let _ = writeln!(text, "History before revision {revision} is compacted.");
    }
    if !history.has_deletions {
        text +=
            "This server does not report timestamps, deletions, or versions before a deletion.\n";
    }
    let mut values = versions.iter().filter_map(|shown| shown.value.as_ref());
    if values.any(|value| value.has_hidden_data) {
        text += "Use --show-secrets to show the Secret's data.\n";
    }
    text.extend(notes.iter().map(|note| format!("{note}\n")));
    (!text.is_empty()).then_some(text)
}
