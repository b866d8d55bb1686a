//! Reads the v2 store of a directory of etcd: a snapshot, and the entries that were written after it.
//!
//! Source: etcd v3.4.16 etcdserver/apply_v2.go, etcdserver/api/membership/store.go, etcdserver/api/v2store/node.go.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quorate_disk::Disk;
use quorate_go_std::time::parse_rfc3339;
use quorate_proto::raftpb::{ConfChange, ConfChangeType, EntryType};
use quorate_v2::{Condition, Dump, KeyPath, MemoryTree, Node, Operation, Write};
use quorate_wal::Entry;
use serde::Deserialize;

use crate::directories::Directories;
use crate::error::{Error, corrupt};
use crate::log_reader::{Log, map};
use crate::membership::Change;
use crate::snapshot_file;

/// Stored form of the v2 store of etcd 3.5 or older.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredV2Store {
    /// JSON of the store in the newest snapshot; `None` if the log is complete from its first entry.
    pub snapshot: Option<Bytes>,
    /// Entries after the snapshot, also those that are not known to be committed: the log records a commit only later.
    pub entries: Vec<Entry>,
}

/// Reads the v2 store in the directory of a stopped member. It needs no database, and changes nothing.
///
/// # Errors
/// [`Error::Corrupt`] or [`Error::MissingEntries`] if the log or the snapshot is damaged or missing.
pub fn read_v2_store(disk: &dyn Disk, dirs: &Directories) -> Result<StoredV2Store, Error> {
    let log = Log::read_from_snapshot_file(disk, dirs)?;
    let mut store = StoredV2Store::default();
    if log.snapshot.index > 0 {
        let path = dirs.snap.join(snapshot_file::name(log.snapshot));
        let json = snapshot_file::decode(&map(disk, &path)?, log.snapshot);
        store.snapshot = Some(json.map_err(|what| corrupt(&path, 0, what))?);
    }
    log.visit(disk, &log.entries, |entry| {
        store.entries.push(entry);
        Ok(())
    })?;
    Ok(store)
}

impl StoredV2Store {
    /// Returns the tree of the clients with its users and roles: the snapshot, with the entries applied.
    ///
    /// # Errors
    /// Returns the reason if the snapshot or an entry does not fit in a tree.
    pub fn to_dump(&self) -> Result<Dump, String> {
        let restored = self.snapshot.as_deref().map(restore).transpose();
        let mut store = restored
            .map_err(|error| format!("cannot read the v2 store in the snapshot: {error}"))?
            .unwrap_or_default();
        for entry in &self.entries {
            apply(&mut store, entry)
                .map_err(|error| format!("cannot apply entry {}: {error}", entry.index))?;
        }
        Dump::from_store(&store).map_err(|error| error.to_string())
    }
}

/// Reason why a snapshot or an entry does not fit in a tree.
type Failure = Box<dyn std::error::Error>;
type Applied = Result<(), Failure>;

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

/// Builds the tree of a v2 snapshot from its JSON, with the store's current index.
pub(crate) fn restore(json: &[u8]) -> Result<MemoryTree, Failure> {
    let mut store = MemoryTree::default();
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
        let is_permanent = node.expire_time.starts_with("0001-");
        let is_dir = node.children.is_some();
        let path = KeyPath::parse(node.path.as_bytes())?;
        let expiration_ns = match is_permanent {
            true => None,
            false => Some(parse_rfc3339(&node.expire_time).ok_or("an expiration is not a time")?),
        };
        store.insert(Node {
            path,
            value: (!is_dir).then(|| node.value.into()),
            is_dir,
            expiration_ns,
            children: Vec::new(),
            modified_index: node.modified_index,
            created_index: node.created_index,
        });
        pending.extend(node.children.unwrap_or_default().into_values());
    }
    Ok(store)
}

/// Applies a log entry to the v2 store as etcd does. Most v3 requests have no effect on it.
pub(crate) fn apply(store: &mut MemoryTree, entry: &Entry) -> Applied {
    let data = &entry.data;
    if i32::from(entry.kind) == i32::from(EntryType::EntryConfChange) {
        return change_members(store, &quorate_proto::decode(data)?);
    }
    if let Some(request) = decode_v2_request(data) {
        // Field 2 is the method of a bare v2 request. In an `InternalRaftRequest`, the same field holds a whole v2
        // request.
        let nested = decode_v2_request(&request.method);
        return apply_request(store, nested.unwrap_or(request));
    }
    // etcd also writes these to the v2 store, which advances its index.
    if let Some(Change::Version(_) | Change::Attributes(_)) = Change::of(entry) {
        store.index = store.index.saturating_add(1);
    }
    Ok(())
}

/// Returns `None` for a v3 request, which has no method or cannot be decoded as a v2 request.
fn decode_v2_request(data: &Bytes) -> Option<Request> {
    let request = Request::decode(data.clone()).ok()?;
    (!request.method.is_empty()).then_some(request)
}

/// Applies a v2 request from the log. `SYNC` expires nodes; reads and writes that the store rejects have no effect.
fn apply_request(store: &mut MemoryTree, request: Request) -> Applied {
    if request.method == "SYNC" {
        expire(store, request.time_ns);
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
        // The log has the absolute expiration. It is passed to `write` below as the current time, with a TTL of 0.
        ttl_s: (request.expiration_ns > 0).then_some(0),
        is_refresh: request.refresh,
    };
    // `/1` is the root directory for clients, and is read-only. Only a request that creates a child in it may name it.
    let changes_root =
        write.path.as_bytes() == b"/1" && write.operation != Operation::CreateInOrder;
    if !changes_root {
        // A write that fails here has failed in etcd too.
        let _ = store.write(request.expiration_ns, &write);
    }
    Ok(())
}

/// Removes the nodes whose time is over at `now_ns`.
pub(crate) fn expire(store: &mut MemoryTree, now_ns: i64) {
    while let Some(path) = store.next_due(now_ns) {
        store.expire(now_ns, &path);
    }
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
    // etcd rejects a change for a removed member, or one that reuses another member's peer URL.
    let was_removed = store.get(0, &removed, false).is_ok();
    if was_removed || is_url_in_use(store, &attributes, &new) {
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
    let kind = change.r#type();
    if kind == ConfChangeType::ConfChangeRemoveNode {
        let was_member = write(member, Operation::DeleteRecursively);
        if was_member {
            write(removed, Operation::Create);
        }
    } else if kind == ConfChangeType::ConfChangeUpdateNode || new.is_promotion {
        write(attributes, Operation::Update);
    } else {
        write(attributes, Operation::Create);
    }
    Ok(())
}

/// Returns true if another member has a peer URL of `new`. `own_attributes` is the path of the changed member's attributes.
fn is_url_in_use(store: &MemoryTree, own_attributes: &KeyPath, new: &MemberJson) -> bool {
    let cluster_nodes = store
        .nodes()
        .take_while(|node| node.path.as_bytes().starts_with(b"/0"));
    for node in cluster_nodes {
        let is_of_other_member =
            node.path != *own_attributes && node.path.as_bytes().ends_with(b"/raftAttributes");
        if is_of_other_member
            && let Some(json) = &node.value
            && let Ok(other) = serde_json::from_slice::<MemberJson>(json)
            && other
                .peer_urls
                .iter()
                .any(|url| new.peer_urls.contains(url))
        {
            return true;
        }
    }
    false
}
