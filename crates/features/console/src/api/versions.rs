//! Calls about the versions of one key.
use quorate_insight::query::{self, Failure};
use quorate_insight::service::HistoryRequest;
use quorate_insight::text::escape;
use quorate_insight::undo::undo_last_change;
use quorate_kubernetes::Registry;
use serde_json::{Value as Json, json};

use super::Cluster;
use crate::diff::diff;
use crate::value::{Extras, Format, Limits, Value, describe};

/// Number of versions in a page.
const VERSIONS_MAX: usize = 20;

/// Returns up to `count` versions of `key` below the revision `before`, formatted for display. If the newest of them
/// can be edited as text, the result also has its stored text.
pub(super) async fn history(
    cluster: &impl Cluster,
    key: &[u8],
    before: i64,
    count: Option<usize>,
    extras: Extras,
) -> Result<Json, Failure> {
    let request = HistoryRequest {
        key: escape(key),
        before,
        // One more version is read, so that the oldest one shown can be compared with its predecessor.
        limit: count.unwrap_or(VERSIONS_MAX).clamp(1, VERSIONS_MAX) + 1,
        is_brief: true,
        ..HistoryRequest::default()
    };
    let history = query::history(cluster, &request).await?;
    let key = key.to_vec();
    let show = move || {
        let versions = describe(&key, &history, extras, &Limits::CONSOLE);
        let newest = versions.first().and_then(|shown| shown.value.as_ref());
        let is_editable = newest.is_some_and(|value| {
            matches!(value.format, Format::Text | Format::Json)
                && !value.is_cut
                && !value.has_hidden_data
        });
        let stored = history.versions.first().filter(|_| is_editable);
        json!({
            "editable_text": stored.map(|newest| String::from_utf8_lossy(&newest.value.0)),
            "versions": versions,
            "undo": undo_last_change(&Registry::default(), &key, &history.versions),
            "has_more": history.has_more,
            "has_deletions": history.has_deletions,
            "compact_revision": history.compact_revision,
        })
    };
    cluster.offload(show).await
}

/// Returns the value that was put at exactly `revision`. Fails if the key has no such version, or it is a deletion.
pub(super) async fn value(
    cluster: &impl Cluster,
    key: &[u8],
    revision: i64,
) -> Result<Vec<u8>, Failure> {
    let request = HistoryRequest {
        key: escape(key),
        before: revision.saturating_add(1),
        limit: 1,
        is_brief: false,
        ..HistoryRequest::default()
    };
    match query::history(cluster, &request).await?.versions.pop() {
        // Version 0 is a deletion.
        Some(put) if put.revision == revision && put.version > 0 => Ok(put.value.0),
        _ => Err(Failure::invalid(format!(
            "no value is stored for revision {revision}"
        ))),
    }
}

/// Returns the diff from the key's version at revision `before` to its version at `revision`, or to the text `draft` if
/// `revision` is 0.
pub(super) async fn compare(
    cluster: &impl Cluster,
    key: &[u8],
    before: i64,
    revision: i64,
    draft: String,
    extras: Extras,
) -> Result<Json, Failure> {
    let old = value(cluster, key, before).await?;
    let new = match revision {
        0 => draft.into_bytes(),
        _ => value(cluster, key, revision).await?,
    };
    let key = key.to_vec();
    let show = move || {
        let is_same = old == new;
        let [old, new] =
            [old, new].map(|value| Value::new(&key, &value, 0, extras, &Limits::CONSOLE));
        json!({
            "diff": diff(&old.text, &new.text),
            "is_same": is_same,
            "is_cut": old.is_cut || new.is_cut,
        })
    };
    cluster.offload(show).await
}
