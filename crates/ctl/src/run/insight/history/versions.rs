//! The command `history`.

use std::fmt::Write as _;

use quorate_console::{Limits, Shown, ValueChange, describe};
use quorate_insight::query;
use quorate_insight::service::{HistoryRequest, HistoryResponse};
use quorate_insight::text::escape;
use serde_json::json;

use super::{Remote, STALE, from_printed, limit, print_either};
use crate::failure::{Failure, Outcome};
use crate::run::Invocation;
use crate::run::backup::moment;

/// Runs `history`: prints the newest versions of a key, each compared with the one before. Fails after printing if the
/// member has no leader, since the result may be stale.
pub(in crate::run) async fn history(invocation: Invocation) -> Outcome {
    if invocation.args.len() != 1 {
        return Err(Failure::bad_args("history requires one key"));
    }
    let ctx = invocation.connect().await?;
    // One more version than `--limit` is read, which shows whether there are older ones.
    let wanted = limit(&ctx)?.saturating_add(1);
    let cluster = Remote::new(&ctx);
    // Reads up to `limit` versions below revision `before`, newest first. 0 starts at the newest version.
    let read = async |key: &[u8], before, limit| {
        let request = HistoryRequest {
            key: escape(key),
            before,
            limit,
            is_brief: false,
        };
        query::history(&cluster, &request).await
    };
    let mut key = &ctx.args[0];
    let pasted = from_printed(&ctx.args[0]);
    let mut history = read(key, 0, wanted).await?;
    // A key without versions may have been pasted from escaped output.
    if history.versions.is_empty() && pasted != *key {
        key = &pasted;
        history = read(key, 0, wanted).await?;
    }
    // A response may hold fewer versions than requested, so the older ones are read in further pages.
    while history.has_more
        && history.versions.len() < wanted
        && let Some(oldest) = history.versions.last()
    {
        let older = read(key, oldest.revision, wanted - history.versions.len()).await?;
        history.has_more = older.has_more && !older.versions.is_empty();
        history.versions.extend(older.versions);
    }
    history.has_more = history.versions.len() == wanted;
    let versions = describe(key, &history, super::extras(&ctx), &Limits::NONE);
    let json = json!({
        "key": escape(key),
        "versions": versions,
        "has_more": history.has_more,
        "is_stale": history.is_stale,
        "has_deletions": history.has_deletions,
        "compact_revision": history.compact_revision,
    });
    print_either(&ctx, json, || {
        let mut paragraphs = Vec::from_iter(versions.iter().map(version_text));
        paragraphs.extend(footer(&history, &versions));
        paragraphs.join("\n")
    });
    match history.is_stale {
        true => Err(Failure::error(STALE)),
        false => Ok(()),
    }
}

/// Formats one version: a heading, its author, and its diff or else its whole value.
fn version_text(shown: &Shown) -> String {
    let when = shown
        .unix_ms
        .map_or_else(String::new, |ms| format!(", about {}", moment::format(ms)));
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
    if let Some(author) = &shown.author {
        let who = match (&*author.user, &*author.address) {
            (_, "") => "the server".to_owned(),
            ("", address) => format!("a client at {address}"),
            (user, address) => format!("{user} at {address}"),
        };
        let _ = writeln!(text, "by {who}, using {}", author.method);
    }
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
fn footer(history: &HistoryResponse, versions: &[Shown]) -> Option<String> {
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
    (!text.is_empty()).then_some(text)
}
