//! Calls about keys. They use etcd's API with the user's own permissions.
use bytes::Bytes;
use quorate_insight::operator::{DeletedKeysRequest, DeletedKeysResponse};
use quorate_insight::query::{self, Failure, prefix_request, range};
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

/// Reads the names of the keys with a prefix from `from` on.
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

/// Returns the first key after this one that the console tells apart from it, or `[0]` if there is none.
fn after(key: &[u8]) -> Vec<u8> {
    match key.len() < KEY_BYTES_MAX {
        true => [key, &[0]].concat(),
        false => prefix_end(start_of(key)),
    }
}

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

/// Returns the keys and the further prefixes directly below a prefix. It skips what is below those, so its time does not grow with it.
pub(super) async fn level(
    cluster: &impl Cluster,
    prefix: &[u8],
    from: Vec<u8>,
) -> Result<Json, Failure> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut next = Some(from);
    while let Some(from) = next.take_if(|_| entries.len() < ENTRIES_MAX && bytes < LIST_BYTES_MAX) {
        let page = names(cluster, prefix, from, STEP_KEYS).await?;
        let mut from = Vec::new();
        for kv in &page.kvs {
            if kv.key < from || from == [0] {
                continue;
            }
            let rest = start_of(&kv.key).get(prefix.len()..).unwrap_or_default();
            let folder = rest.iter().position(|byte| is_separator(*byte));
            let folder = folder.map(|at| &kv.key[..=prefix.len() + at]);
            let name = key_text(folder.unwrap_or(&kv.key));
            bytes += name.len();
            entries.push(match folder {
                Some(folder) => json!({"name": name, "keys": count(cluster, folder).await?.count}),
                None => json!({"name": name, "revision": kv.mod_revision, "version": kv.version}),
            });
            from = folder.map_or_else(|| after(&kv.key), prefix_end);
        }
        next = Some(from)
            .filter(|from| page.more && !matches!(from[..], [] | [0]) && from.starts_with(prefix));
    }
    let keys = count(cluster, prefix).await?.count;
    Ok(json!({"entries": entries, "keys": keys, "next": next.as_deref().map(escape)}))
}

/// Looks through a limited number of keys for those that contain a text, in any case.
pub(super) async fn search(
    cluster: &impl Cluster,
    prefix: &[u8],
    from: Vec<u8>,
    text: &str,
) -> Result<Json, Failure> {
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut searched = 0;
    let text = text.to_lowercase();
    let mut next = Some(from);
    'steps: for _ in 0..SEARCH_STEPS {
        let Some(from) = next.take() else { break };
        let page = names(cluster, prefix, from, SEARCH_STEP_KEYS).await?;
        for (at, kv) in page.kvs.iter().enumerate() {
            let name = Some(key_text(&kv.key)).filter(|name| name.to_lowercase().contains(&text));
            bytes += name.as_ref().map_or(0, String::len);
            found.extend(name);
            searched += 1;
            let is_full = found.len() == ENTRIES_MAX || bytes >= LIST_BYTES_MAX;
            let is_last = at + 1 == page.kvs.len();
            if is_full || is_last {
                next = Some(after(&kv.key)).filter(|from| (page.more || !is_last) && *from != [0]);
            }
            if is_full {
                break 'steps;
            }
        }
    }
    Ok(json!({"keys": found, "searched": searched, "next": next.as_deref().map(escape)}))
}

/// Returns a page of the deleted keys with a prefix.
pub(super) async fn deleted(
    cluster: &impl Cluster,
    prefix: Vec<u8>,
    from: Vec<u8>,
) -> Result<Json, Failure> {
    let request = DeletedKeysRequest { prefix, from };
    let found: DeletedKeysResponse = query::operate(cluster, "DeletedKeys", request).await?;
    let keys = found
        .keys
        .iter()
        .map(|one| json!({"name": key_text(&one.key), "revision": one.revision}));
    let next = match &found.next[..] {
        [] => None,
        next if next.len() <= KEY_BYTES_MAX => Some(escape(next)),
        next => Some(escape(&after(next))),
    };
    Ok(json!({"keys": Vec::from_iter(keys), "next": next}))
}

/// Returns the revision from which the changes of a prefix are followed.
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

/// Puts a value or deletes the key, if it was last changed at `revision`; 0 stands for a key that does not exist. A lease stays.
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
