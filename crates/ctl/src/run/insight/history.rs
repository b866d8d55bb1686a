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

pub(in crate::run) async fn history(invocation: Invocation) -> Outcome {
    if invocation.args.len() != 1 {
        return Err(Failure::bad_args("history requires one key"));
    }
    let s = invocation.connect().await?;
    let wanted = limit(&s)?.saturating_add(1);
    let cluster = Remote::new(&s);
    let read = async |key: &[u8], before, limit| {
        let request = HistoryRequest {
            key: escape(key),
            before,
            limit,
            is_brief: false,
        };
        query::history(&cluster, &request).await
    };
    let mut key = &s.args[0];
    let pasted = from_printed(&s.args[0]);
    let mut history = read(key, 0, wanted).await?;
    if history.versions.is_empty() && pasted != *key {
        key = &pasted;
        history = read(key, 0, wanted).await?;
    }
    while let Some(oldest) = history
        .versions
        .last()
        .filter(|_| history.has_more && history.versions.len() < wanted)
    {
        let older = read(key, oldest.revision, wanted - history.versions.len()).await?;
        history.has_more = older.has_more && !older.versions.is_empty();
        history.versions.extend(older.versions);
    }
    history.has_more = history.versions.len() == wanted;
    let versions = describe(key, &history, super::extras(&s), &Limits::NONE);
    let json = json!({
        "key": escape(key),
        "versions": versions,
        "has_more": history.has_more,
        "is_stale": history.is_stale,
        "has_deletions": history.has_deletions,
        "compact_revision": history.compact_revision,
    });
    print_either(&s, json, || {
        Vec::from_iter(
            versions
                .iter()
                .map(version_text)
                .chain(footer(&history, &versions)),
        )
        .join("\n")
    });
    match history.is_stale {
        true => Err(Failure::error(STALE)),
        false => Ok(()),
    }
}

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
    text += &shown
        .lease
        .as_ref()
        .map_or("\n".to_owned(), |lease| format!(", with lease {lease}\n"));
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
    let whole = shown
        .value
        .iter()
        .flat_map(|value| value.text.lines())
        .map(|line| (' ', line.to_owned()));
    for (sign, line) in shown.diff.clone().unwrap_or_else(|| whole.collect()) {
        let _ = writeln!(text, "  {sign} {line}");
    }
    if let Some(note) = shown.diff_note {
        let _ = writeln!(text, "    ({note})");
    }
    text
}

fn footer(history: &HistoryResponse, versions: &[Shown]) -> Option<String> {
    let is_hidden = versions
        .iter()
        .filter_map(|shown| shown.value.as_ref())
        .any(|value| value.has_hidden_data);
    let lines = [
        versions
            .is_empty()
            .then(|| "No versions found for this key.".to_owned()),
        history
            .has_more
            .then(|| "There are older versions; raise --limit.".to_owned()),
        (!history.has_more && history.compact_revision > 0).then(|| {
            format!(
                "History before revision {} is compacted.",
                history.compact_revision
            )
        }),
        (!history.has_deletions).then(|| {
            "This server does not report timestamps, deletions, or versions before a deletion."
                .to_owned()
        }),
        is_hidden.then(|| "Use --show-secrets to show the Secret's data.".to_owned()),
    ];
    Some(String::from_iter(
        lines.into_iter().flatten().map(|line| line + "\n"),
    ))
    .filter(|text| !text.is_empty())
}
