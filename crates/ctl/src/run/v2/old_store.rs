//! The v2 store in a data directory of etcd: its snapshot, with the entries after it applied.
//!
//! Source: etcd v3.4.16 etcdserver/apply_v2.go, etcdserver/api/membership/store.go, etcdserver/api/v2store/node.go.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use quorate_disk::RealDisk;
use quorate_etcd_data::quorate_wal::Entry;
use quorate_etcd_data::{Directories, read_v2_store};
use quorate_go_std::time::parse_rfc3339;
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::raftpb::{ConfChange, ConfChangeType, EntryType};
use quorate_v2::{Condition, Dump, KeyPath, MemoryTree, Node, Operation, Write};
use serde::Deserialize;

type Applied = Result<(), Box<dyn Error>>;

/// A v2 request in the log: `etcdserverpb.Request` of etcd 3.4, without the fields that only reads have.
#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(bytes = "bytes", tag = "2")]
    method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    value: Bytes,
    #[prost(bool, tag = "5")]
    dir: bool,
    #[prost(bytes = "bytes", tag = "6")]
    prev_value: Bytes,
    #[prost(uint64, tag = "7")]
    prev_index: u64,
    #[prost(bool, optional, tag = "8")]
    prev_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    expiration_ns: i64,
    #[prost(bool, tag = "12")]
    recursive: bool,
    #[prost(int64, tag = "15")]
    time_ns: i64,
    #[prost(bool, tag = "17")]
    refresh: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoreJson {
    root: NodeJson,
    current_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeJson {
    path: String,
    created_index: u64,
    modified_index: u64,
    expire_time: String,
    value: String,
    /// `None` for a file.
    children: Option<BTreeMap<String, NodeJson>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct MemberJson {
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "isPromote")]
    is_promotion: bool,
}

/// Returns the v2 tree in the data directory of a stopped etcd member: its snapshot, with the later log entries applied.
pub(super) fn read(dir: &Path) -> Result<Dump, String> {
    let stored = read_v2_store(&RealDisk, &Directories::new(dir, None));
    let stored = stored.map_err(|error| error.to_string())?;
    let mut store = MemoryTree::default();
    if let Some(json) = &stored.snapshot {
        restore(&mut store, json)
            .map_err(|error| format!("cannot read the v2 store in the snapshot: {error}"))?;
    }
    for entry in stored.entries {
        let index = entry.index;
        apply(&mut store, entry).map_err(|error| format!("cannot apply entry {index}: {error}"))?;
    }
    Dump::from_store(&store).map_err(|error| error.to_string())
}

/// Loads the nodes and the index of a v2 snapshot, which is JSON, into `store`.
fn restore(store: &mut MemoryTree, json: &[u8]) -> Applied {
    let json: StoreJson = serde_json::from_slice(json)?;
    store.index = json.current_index;
    let mut pending: Vec<NodeJson> = json
        .root
        .children
        .unwrap_or_default()
        .into_values()
        .collect();
    while let Some(node) = pending.pop() {
        // A permanent node has Go's zero time.
        let expiration = Some(&node.expire_time).filter(|time| !time.starts_with("0001-"));
        let expiration_ns =
            expiration.map(|time| parse_rfc3339(time).ok_or("an expiration is not a time"));
        store.insert(Node {
            path: KeyPath::parse(node.path.as_bytes())?,
            value: node.children.is_none().then(|| node.value.into()),
            is_dir: node.children.is_some(),
            expiration_ns: expiration_ns.transpose()?,
            children: Vec::new(),
            modified_index: node.modified_index,
            created_index: node.created_index,
        });
        pending.extend(node.children.unwrap_or_default().into_values());
    }
    Ok(())
}

/// Applies a log entry to the v2 store as etcd does. Most v3 requests have no effect on it.
fn apply(store: &mut MemoryTree, entry: Entry) -> Applied {
    let data = entry.data;
    if i32::from(entry.kind) == i32::from(EntryType::EntryConfChange) {
        return change_members(store, &quorate_proto::decode(&data)?);
    }
    // A v3 request has no method, or cannot be decoded as a v2 request.
    match Request::decode(data.clone()) {
        Ok(request) if !request.method.is_empty() => return apply_request(store, request),
        _ => {}
    }
    let request: InternalRaftRequest = quorate_proto::decode(&data).unwrap_or_default();
    if request.cluster_version_set.is_some() || request.cluster_member_attr_set.is_some() {
        store.index = store.index.saturating_add(1);
    }
    Ok(())
}

/// Applies a v2 request from the log. `SYNC` expires nodes; reads and writes that the store rejects have no effect.
fn apply_request(store: &mut MemoryTree, request: Request) -> Applied {
    if request.method == "SYNC" {
        while let Some(path) = store.next_due(request.time_ns) {
            store.expire(request.time_ns, &path);
        }
        return Ok(());
    }
    let condition = Condition {
        value: request.prev_value,
        index: request.prev_index,
    };
    let method = String::from_utf8_lossy(&request.method);
    let Some(operation) =
        Operation::select(&method, request.prev_exist, condition, request.recursive)
    else {
        return Ok(());
    };
    let write = Write {
        path: KeyPath::parse(&request.path)?,
        operation,
        value: request.value,
        is_dir: request.dir,
        ttl_s: (request.expiration_ns > 0).then_some(0),
        is_refresh: request.refresh,
    };
    // This directory is the root for clients. A write that fails here has failed in etcd too.
    if write.path.as_bytes() != b"/1" || write.operation == Operation::CreateInOrder {
        let _ = store.write(request.expiration_ns, &write);
    }
    Ok(())
}

/// Applies a change of members. The v2 store keeps members below `/0`, so such a change advances the same index as
/// writes of clients.
fn change_members(store: &mut MemoryTree, change: &ConfChange) -> Applied {
    let id = change.node_id.unwrap_or(0);
    let member = KeyPath::parse(format!("/0/members/{id:x}").as_bytes())?;
    let attributes = KeyPath::parse(format!("/0/members/{id:x}/raftAttributes").as_bytes())?;
    let removed = KeyPath::parse(format!("/0/removed_members/{id:x}").as_bytes())?;
    let context = change.context.clone().unwrap_or_default();
    let new: MemberJson = serde_json::from_slice(&context).unwrap_or_default();
    if store.get(0, &removed, false).is_ok() || is_url_in_use(store, &attributes, &new) {
        return Ok(());
    }
    let mut write = |path, operation| {
        let write = Write {
            path,
            operation,
            value: context.clone(),
            is_dir: false,
            ttl_s: None,
            is_refresh: false,
        };
        store.write(0, &write).is_ok()
    };
    match change.r#type() {
        ConfChangeType::ConfChangeRemoveNode => {
            write(member, Operation::DeleteRecursively) && write(removed, Operation::Create)
        }
        kind if kind == ConfChangeType::ConfChangeUpdateNode || new.is_promotion => {
            write(attributes, Operation::Update)
        }
        _ => write(attributes, Operation::Create),
    };
    Ok(())
}

/// Returns true if another member has a peer URL of `new`. `own` is the path of the changed member's attributes.
fn is_url_in_use(store: &MemoryTree, own: &KeyPath, new: &MemberJson) -> bool {
    let members = store
        .nodes()
        .take_while(|node| node.path.as_bytes().starts_with(b"/0"));
    let others = members
        .filter(|node| node.path != *own && node.path.as_bytes().ends_with(b"/raftAttributes"));
    let mut others =
        others.filter_map(|node| serde_json::from_slice::<MemberJson>(node.value.as_ref()?).ok());
    others.any(|other| {
        other
            .peer_urls
            .iter()
            .any(|url| new.peer_urls.contains(url))
    })
}
