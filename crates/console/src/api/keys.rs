//! Calls about keys. They use etcd's API with the user's own permissions.
use bytes::Bytes;
use quorate_insight::query::{self, Failure, prefix_request, range};
use quorate_insight::text::{escape, is_separator, prefix_end};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use serde_json::{Value as Json, json};

use super::{ABORTED, Changes, Cluster};
use crate::value::{Format, describe};

/// Number of entries in a page of the tree or of a search.
const ENTRIES_MAX: usize = 100;
/// Number of keys that a step of the tree reads, and a call of a search.
const STEP_KEYS: i64 = 20;
const SEARCH_KEYS: i64 = 20_000;
/// Number of versions in a page.
const VERSIONS_MAX: usize = 20;

/// Returns the request for the names of the keys with a prefix from `from` on.
fn names(prefix: &[u8], from: Vec<u8>, limit: i64) -> pb::RangeRequest {
    let all = prefix_request(prefix);
    pb::RangeRequest {
        key: all.key.clone().max(from.into()),
        limit,
        keys_only: true,
        serializable: true,
        ..all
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
    let (mut entries, mut next) = (Vec::new(), Some(from));
    while let Some(from) = next.take_if(|_| entries.len() < ENTRIES_MAX) {
        let page = range(cluster, names(prefix, from, STEP_KEYS)).await?;
        let mut from = Vec::new();
        for kv in &page.kvs {
            if kv.key < from || from == [0] {
                continue;
            }
            let rest = kv.key.get(prefix.len()..).unwrap_or_default();
            if let Some(at) = rest.iter().position(|byte| is_separator(*byte)) {
                let folder = &kv.key[..=prefix.len() + at];
                entries.push(
                    json!({"name": escape(folder), "keys": count(cluster, folder).await?.count}),
                );
                from = prefix_end(folder);
            } else {
                entries.push(json!({"name": escape(&kv.key), "revision": kv.mod_revision, "version": kv.version}));
                from = [&kv.key[..], &[0]].concat();
            }
        }
        next = Some(from).filter(|from| page.more && !from.is_empty() && from.starts_with(prefix));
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
    let (page, text) = (
        range(cluster, names(prefix, from, SEARCH_KEYS)).await?,
        text.to_lowercase(),
    );
    let search = move || {
        let (mut found, mut searched) = (Vec::new(), 0);
        while let Some(kv) = page.kvs.get(searched).filter(|_| found.len() < ENTRIES_MAX) {
            found.extend(Some(escape(&kv.key)).filter(|key| key.to_lowercase().contains(&text)));
            searched += 1;
        }
        let last = page.kvs[..searched]
            .last()
            .filter(|_| page.more || searched < page.kvs.len());
        json!({"keys": found, "searched": searched, "next": last.map(|kv| escape(&kv.key) + "\\x00")})
    };
    cluster.offload(search).await
}

pub(super) async fn history(
    cluster: &impl Cluster,
    key: &[u8],
    before: i64,
    shows_secrets: bool,
) -> Result<Json, Failure> {
    let history = query::history(cluster, key, before, VERSIONS_MAX + 1).await?;
    let show = move || {
        let versions = describe(&history, shows_secrets);
        let newest = versions.first().and_then(|shown| shown.value.as_ref());
        let is_editable =
            newest.is_some_and(|value| matches!(value.format, Format::Text | Format::Json));
        let stored = history.versions.first().filter(|_| is_editable);
        json!({
            "editable_text": stored.map(|newest| String::from_utf8_lossy(&newest.value.0)),
            "versions": versions,
            "has_more": history.has_more,
            "has_deletions": history.has_deletions,
            "compact_revision": history.compact_revision,
        })
    };
    cluster.offload(show).await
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
    value: Option<String>,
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
            message: "the key has changed since it was shown; nothing was written".to_owned(),
        }),
    }
}
