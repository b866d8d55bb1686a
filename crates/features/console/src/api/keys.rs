//! Calls about keys. They use etcd's API with the user's own permissions.
use bytes::Bytes;
use quorate_insight::query::{Failure, prefix_request, range};
use quorate_insight::text::{escape, is_separator, prefix_end};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use serde_json::{Value as Json, json};

use super::{ABORTED, Changes, Cluster, KEY_BYTES_MAX, LIST_BYTES_MAX, key_text};

/// Number of entries in a page of the tree or of a search.
const ENTRIES_MAX: usize = 100;
/// Number of keys that a step of the tree reads, and one of a search.
const STEP_KEYS: i64 = 20;
const SEARCH_STEP_KEYS: i64 = 1_000;
/// Number of steps in a call of a search.
const SEARCH_STEPS: usize = 20;
/// Result of [`after`] and of `prefix_end` if no key can follow.
const NO_NEXT_KEY: [u8; 1] = [0];

/// Reads at most `limit` keys with `prefix`, without their values, starting at the key `from`. The host may lower the
/// limit to save memory.
async fn names(
    cluster: &impl Cluster,
    prefix: &[u8],
    from: Vec<u8>,
    limit: i64,
) -> Result<pb::RangeResponse, Failure> {
    let all = prefix_request(prefix);
    let request = pb::RangeRequest {
        key: all.key.clone().max(from.into()),
        limit,
        keys_only: true,
        serializable: true,
        ..all
    };
    range(cluster, cluster.fit(request).await).await
}

/// Returns the beginning of a key by which the console tells it apart.
fn start_of(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES_MAX)]
}

/// Returns the first key after this one that the console tells apart from it, or [`NO_NEXT_KEY`].
pub(super) fn after(key: &[u8]) -> Vec<u8> {
    match key.len() < KEY_BYTES_MAX {
        true => [key, &[0]].concat(),
        false => prefix_end(start_of(key)),
    }
}

/// Counts the keys with a prefix.
async fn count(cluster: &impl Cluster, prefix: &[u8]) -> Result<pb::RangeResponse, Failure> {
    range(
        cluster,
        pb::RangeRequest {
            count_only: true,
            serializable: true,
            ..prefix_request(prefix)
        },
    )
    .await
}

/// Returns a page of the keys and the folders directly below a prefix, starting at `from`. A folder is a prefix with one
/// more segment. Its keys are only counted, and then skipped.
pub(super) async fn level(
    cluster: &impl Cluster,
    prefix: &[u8],
    from: Vec<u8>,
) -> Result<Json, Failure> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut next = Some(from);
    while entries.len() < ENTRIES_MAX
        && bytes < LIST_BYTES_MAX
        && let Some(from) = next.take()
    {
        let page = names(cluster, prefix, from, STEP_KEYS).await?;
        // First key that the entries so far do not cover.
        let mut uncovered = Vec::new();
        for kv in &page.kvs {
            // Keys in a folder that is already listed are skipped.
            if kv.key < uncovered || uncovered == NO_NEXT_KEY {
                continue;
            }
            let below_prefix = start_of(&kv.key).get(prefix.len()..).unwrap_or_default();
            let separator = below_prefix.iter().position(|byte| is_separator(*byte));
            let folder = separator.map(|at| &kv.key[..=prefix.len() + at]);
            let name = key_text(folder.unwrap_or(&kv.key));
            bytes += name.len();
            if let Some(folder) = folder {
                let keys = count(cluster, folder).await?.count;
                entries.push(json!({"name": name, "keys": keys}));
                uncovered = prefix_end(folder);
            } else {
                entries.push(
                    json!({"name": name, "revision": kv.mod_revision, "version": kv.version}),
                );
                uncovered = after(&kv.key);
            }
        }
        // The next step starts after all that is covered, unless that is past the end of the prefix.
        let is_key = !uncovered.is_empty() && uncovered != NO_NEXT_KEY;
        if page.more && is_key && uncovered.starts_with(prefix) {
            next = Some(uncovered);
        }
    }
    let keys = count(cluster, prefix).await?.count;
    Ok(json!({"entries": entries, "keys": keys, "next": next.as_deref().map(escape)}))
}

/// Returns the keys with `prefix` that contain `text`, ignoring case, starting at the key `from`. One call searches a
/// limited number of keys and returns a limited number of matches; `next` in the result is where the next call
/// continues.
pub(super) async fn search(
    cluster: &impl Cluster,
    prefix: &[u8],
    from: Vec<u8>,
    text: &str,
) -> Result<Json, Failure> {
    let mut matches = Vec::new();
    let mut bytes = 0;
    let mut searched = 0;
    let text = text.to_lowercase();
    // Key at which the search continues, in the next step or the next call; `None` once all keys are searched.
    let mut next = Some(from);
    'steps: for _ in 0..SEARCH_STEPS {
        let Some(from) = next.take() else { break };
        let page = names(cluster, prefix, from, SEARCH_STEP_KEYS).await?;
        for (at, kv) in page.kvs.iter().enumerate() {
            let name = key_text(&kv.key);
            if name.to_lowercase().contains(&text) {
                bytes += name.len();
                matches.push(name);
            }
            searched += 1;
            let is_full = matches.len() == ENTRIES_MAX || bytes >= LIST_BYTES_MAX;
            let is_last_of_page = at + 1 == page.kvs.len();
            let has_more_keys = page.more || !is_last_of_page;
            if (is_full || is_last_of_page) && has_more_keys {
                next = Some(after(&kv.key)).filter(|from| *from != NO_NEXT_KEY);
            }
            if is_full {
                break 'steps;
            }
        }
    }
    Ok(json!({"keys": matches, "searched": searched, "next": next.as_deref().map(escape)}))
}

/// Returns an empty list of changes with the current revision, after which the page then polls for changes of the
/// prefix.
pub(super) async fn begin_changes(
    cluster: &impl Cluster,
    prefix: &[u8],
) -> Result<Changes, Failure> {
    let revision = count(cluster, prefix)
        .await?
        .header
        .unwrap_or_default()
        .revision;
    Ok(Changes {
        revision,
        ..Changes::default()
    })
}

/// Puts `value`, or deletes the key if that is `None`, provided that the key's mod revision is still `revision`. 0
/// stands for a key that does not exist. An existing key keeps its lease. Fails with `ABORTED` if the key has changed.
pub(super) async fn edit(
    cluster: &impl Cluster,
    key: Vec<u8>,
    revision: i64,
    value: Option<Vec<u8>>,
) -> Result<Json, Failure> {
    let key = Bytes::from(key);
    let compare = pb::Compare {
        key: key.clone(),
        target: pb::compare::CompareTarget::Mod.into(),
        target_union: Some(pb::compare::TargetUnion::ModRevision(revision)),
        ..pb::Compare::default()
    };
    let request = Some(match value.map(Bytes::from) {
        Some(value) => Request::RequestPut(pb::PutRequest {
            key,
            value,
            ignore_lease: revision != 0,
            ..pb::PutRequest::default()
        }),
        None => Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key,
            ..pb::DeleteRangeRequest::default()
        }),
    });
    let txn = pb::TxnRequest {
        compare: vec![compare],
        success: vec![pb::RequestOp { request }],
        failure: Vec::new(),
    };
    let response: pb::TxnResponse = cluster.call("/etcdserverpb.KV/Txn", txn).await?;
    match response.succeeded {
        true => Ok(json!({"revision": response.header.unwrap_or_default().revision})),
        false => Err(Failure {
            code: ABORTED,
            message: "the key has changed since it was loaded; nothing was written".to_owned(),
        }),
    }
}
