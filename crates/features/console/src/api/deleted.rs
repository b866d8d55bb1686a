//! Calls about the deleted keys whose history is not compacted yet.
use quorate_insight::acts::{Act, Acts, Before, Change, Kind, Step, hash_of};
use quorate_insight::operator::{DeletedKey, DeletedKeysRequest, DeletedKeysResponse};
use quorate_insight::query::{self, Failure};
use quorate_insight::selection::Selection;
use quorate_insight::service::HistoryResponse;
use quorate_insight::text::escape;
use quorate_kubernetes::Registry;
use serde_json::{Value as Json, json};

use super::keys::after;
use super::{Cluster, KEY_BYTES_MAX, LIST_BYTES_MAX, key_text};

/// Most pages that one call reads, and most bytes of the keys that it keeps.
const PAGES_MAX: usize = 50;
const KEPT_BYTES_MAX: usize = 4 * LIST_BYTES_MAX;
/// Most deletions that a preview has, and most keys that it names of each.
const DELETIONS_MAX: usize = 3;
const NAMED_KEYS_MAX: usize = 10;

async fn page(
    cluster: &impl Cluster,
    prefix: &[u8],
    from: Vec<u8>,
) -> Result<DeletedKeysResponse, Failure> {
    let prefix = prefix.to_vec();
    query::operate(cluster, "DeletedKeys", DeletedKeysRequest { prefix, from }).await
}

/// Returns a page of the deleted keys with a prefix that contain `text`, ignoring case, and the key at which the next page starts.
pub(super) async fn list(
    cluster: &impl Cluster,
    prefix: &[u8],
    mut from: Vec<u8>,
    text: &str,
) -> Result<Json, Failure> {
    let text = text.to_lowercase();
    let mut keys = Vec::new();
    for _ in 0..PAGES_MAX {
        let response = page(cluster, prefix, from).await?;
        for deleted in response.keys {
            let name = key_text(&deleted.key);
            if name.to_lowercase().contains(&text) {
                let DeletedKey {
                    revision, unix_ms, ..
                } = deleted;
                keys.push(json!({"name": name, "revision": revision, "unix_ms": unix_ms}));
            }
        }
        from = response.next;
        if from.is_empty() || !keys.is_empty() {
            break;
        }
    }
    let next = match &from[..] {
        [] => None,
        next if next.len() <= KEY_BYTES_MAX => Some(escape(next)),
        // A request cannot carry such a long key, so the next page starts after all keys that begin like it.
        next => Some(escape(&after(next))),
    };
    Ok(json!({"keys": keys, "next": next}))
}

/// Returns the last deletions below a prefix, the newest first, each with some of its keys and the command that undoes it.
///
/// `is_complete` is false if there are too many deleted keys to read. The result then has no deletions, because they could be partial.
pub(super) async fn preview(cluster: &impl Cluster, prefix: &[u8]) -> Result<Json, Failure> {
    let Some(mut keys) = read_all(cluster, prefix).await? else {
        return Ok(json!({"deletions": [], "is_complete": false}));
    };
    keys.sort_by_key(|deleted| deleted.revision);
    let past = query::past(cluster, &query::prefix_request(prefix).key).await?;
    let mut shown = Vec::new();
    for deletion in last_deletions(prefix, &keys, &past) {
        let revisions = deletion.first_revision..=deletion.last_revision;
        let others = deletion.others.clone().unwrap_or_default();
        let is_its_key = |deleted: &&DeletedKey| {
            revisions.contains(&deleted.revision)
                && !others.contains(deleted.revision)
                && deletion.selection.contains(&deleted.key)
        };
        let has_history = deletion.first_revision > past.compact_revision;
        let named = keys.iter().filter(is_its_key).take(NAMED_KEYS_MAX);
        shown.push(json!({
            "unix_ms": deletion.unix_ms,
            "revisions": deletion.revisions(),
            "keys": deletion.keys,
            "first_keys": Vec::from_iter(named.map(|deleted| key_text(&deleted.key))),
            "command": deletion.undo_command().filter(|_| has_history),
        }));
    }
    Ok(json!({"deletions": shown, "is_complete": true}))
}

/// Returns the deleted keys with a prefix, unless they are too many.
async fn read_all(
    cluster: &impl Cluster,
    prefix: &[u8],
) -> Result<Option<Vec<DeletedKey>>, Failure> {
    let mut keys = Vec::new();
    let mut bytes = 0;
    let mut from = Vec::new();
    for _ in 0..PAGES_MAX {
        let response = page(cluster, prefix, from).await?;
        for deleted in response.keys {
            bytes += deleted.key.len();
            if bytes > KEPT_BYTES_MAX || deleted.key.len() > KEY_BYTES_MAX {
                return Ok(None);
            }
            keys.push(deleted);
        }
        from = response.next;
        if from.is_empty() {
            return Ok(Some(keys));
        }
    }
    Ok(None)
}

/// Joins keys into deletions, and returns the last ones, the newest first. The keys are in the order of their revisions.
fn last_deletions(prefix: &[u8], keys: &[DeletedKey], past: &HistoryResponse) -> Vec<Act> {
    let registry = Registry::default();
    let mut steps = Vec::new();
    for revision in keys.chunk_by(|a, b| a.revision == b.revision) {
        let leases = Vec::from_iter(revision.iter().map(|deleted| deleted.lease));
        let is_bulk = Change::is_bulk_of(&leases);
        for deleted in revision {
            if is_bulk || is_data(deleted) {
                steps.extend(steps_of(deleted, is_bulk, past));
            }
        }
    }
    steps.sort_by_key(|step| step.revision);
    let mut open = Acts::new(Kind::Deletion, registry, Selection::Prefix(prefix.to_vec()));
    let mut all = Vec::from_iter(steps.iter().flat_map(|step| open.add_step(step)));
    all.extend(open.take_if(|_| true));
    all.sort_by_key(|deletion| std::cmp::Reverse(deletion.last_revision));
    all.truncate(DELETIONS_MAX);
    all
}

/// Returns false for a key that an undo does not bring back.
fn is_data(deleted: &DeletedKey) -> bool {
    deleted.lease == 0 && !deleted.is_derived
}

/// Returns the deletion of a key, after its mark if it had one. Its name stands for its UID.
fn steps_of(deleted: &DeletedKey, is_bulk: bool, past: &HistoryResponse) -> Vec<Step> {
    let step = |revision, before| Step {
        key: deleted.key.clone().into(),
        count: 1,
        revision,
        unix_ms: past.times.of(revision),
        user: past.users.of(revision),
        is_deletion: revision == deleted.revision,
        is_bulk,
        before,
        is_skipped: !is_data(deleted),
        uid: Some(hash_of(&deleted.key)),
        ..Step::default()
    };
    match deleted.marked_revision {
        marked if marked > 0 && !is_bulk => vec![
            step(marked, Before::Intact),
            step(deleted.revision, Before::Terminating),
        ],
        _ => vec![step(deleted.revision, Before::Intact)],
    }
}
