//! The members in the format of etcd's v2 store, which is the data of a snapshot message.
//!
//! Members of etcd before 3.7 restore that store from every snapshot, and repeat each member change in it. They crash
//! if the data or a member in it is missing. etcd 3.7 only writes it.
//!
//! **Shape**: the JSON of a whole v2 store, after writes in this order: `raftAttributes` of each member by ascending
//! id, each followed by its `attributes` if it has published client URLs; the removed members by ascending id; the
//! cluster version.
//!
//! Source: etcd v3.7.1 server/etcdserver/cluster_util.go `GetMembershipInfoInV2Format`,
//! server/etcdserver/api/membership/cluster.go `Store`, server/etcdserver/api/v2store. Differs from etcd, where the
//! members have no fixed order.
use std::collections::BTreeMap;

use serde::Serialize;

use crate::go_json::go_json;
use crate::has_started::HasStarted as _;
use crate::{Cluster, ClusterMember};

/// Number of writes in the history of a store. Source: etcd v3.7.1 server/etcdserver/api/v2store/store.go `newStore`.
const EVENTS_MAX: usize = 1_000;
/// Go's text for a zero time.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

impl Cluster {
    /// Returns the members and the version as the JSON of etcd's v2 store. etcd before 3.7 reads it from its snapshot files.
    pub fn to_v2_store(&self) -> String {
        snapshot_data(self.members(), self.removed(), self.version())
    }
}

/// Returns the data of a snapshot message. `removed` has the ids of removed members; `version` is empty while undecided.
pub(crate) fn snapshot_data<'a>(
    members: impl Iterator<Item = &'a ClusterMember>,
    removed: impl Iterator<Item = u64>,
    version: &str,
) -> String {
    let mut store = Store::new();
    for member in members {
        let path = format!("/0/members/{:x}", member.id);
        let raft_attributes = go_json(&RaftAttributes {
            peer_urls: &member.peer_urls,
            is_learner: member.is_learner,
        });
        store.write(
            "create",
            &format!("{path}/raftAttributes"),
            &raft_attributes,
        );
        if member.has_started() {
            let attributes = go_json(&Attributes {
                name: &member.name,
                client_urls: &member.client_urls,
            });
            store.write("set", &format!("{path}/attributes"), &attributes);
        }
    }
    for id in removed {
        store.write("create", &format!("/0/removed_members/{id:x}"), "");
    }
    if !version.is_empty() {
        store.write("set", "/0/version", version);
    }
    store.to_json()
}

#[derive(Serialize)]
struct RaftAttributes<'a> {
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
}

#[derive(Serialize)]
struct Attributes<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(rename = "clientURLs")]
    client_urls: &'a [String],
}

/// A directory or a file of the store.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    path: String,
    created_index: usize,
    modified_index: usize,
    expire_time: &'static str,
    value: String,
    /// Entries of a directory; `None` for a file.
    children: Option<BTreeMap<String, Node>>,
}

impl Node {
    fn directory(path: &str, index: usize) -> Self {
        Self {
            path: path.to_owned(),
            created_index: index,
            modified_index: index,
            expire_time: ZERO_TIME,
            value: String::new(),
            children: Some(BTreeMap::new()),
        }
    }
}

/// A store that starts empty. No file in it is written twice.
struct Store {
    root: Node,
    /// The writes as JSON. Their indexes start at 1.
    events: Vec<String>,
    /// Number of writes with the action `set`.
    sets: usize,
}

impl Store {
    /// Creates the store with etcd's two top directories: `/0` for cluster data, and `/1` for the keys of clients.
    fn new() -> Self {
        let mut store = Self {
            root: Node::directory("/", 0),
            events: Vec::new(),
            sets: 0,
        };
        for directory in ["/0", "/1"] {
            store.node(directory, 0);
        }
        store
    }

    /// Returns the node at a path. Creates it and the directories above it if needed, with `index` as their write
    /// index.
    fn node(&mut self, path: &str, index: usize) -> &mut Node {
        let mut node = &mut self.root;
        // The prefixes of `/a/b/c` are `/a`, `/a/b` and the path itself.
        let inner_slashes = path.match_indices('/').skip(1).map(|(offset, _)| offset);
        for end in inner_slashes.chain([path.len()]) {
            let prefix = &path[..end];
            let name = prefix.rsplit('/').next().unwrap_or_default();
            let children = node.children.get_or_insert_default();
            let child = children.entry(name.to_owned());
            node = child.or_insert_with(|| Node::directory(prefix, index));
        }
        node
    }

    /// Creates a file with this value, and records the write in the history under `action`.
    fn write(&mut self, action: &str, path: &str, value: &str) {
        let index = self.events.len() + 1;
        let node = self.node(path, index);
        node.children = None;
        value.clone_into(&mut node.value);
        self.events.push(format!(
            r#"{{"action":"{action}","node":{{"key":"{path}","value":{},"modifiedIndex":{index},"createdIndex":{index}}}}}"#,
            go_json(value)
        ));
        self.sets += usize::from(action == "set");
    }

    /// Serializes the store as etcd does: the tree, the last [`EVENTS_MAX`] writes, and statistics.
    fn to_json(&self) -> String {
        let last = self.events.len();
        let size = last.min(EVENTS_MAX);
        let first = last - size;
        // The history is a ring buffer: the newest events replace the oldest ones.
        let mut ring = vec!["null"; EVENTS_MAX];
        for (index, event) in self.events.iter().enumerate().skip(first) {
            ring[index % EVENTS_MAX] = event;
        }
        format!(
            concat!(
                r#"{{"Root":{root},"WatcherHub":{{"EventHistory":{{"Queue":{{"Events":[{events}],"Size":{size},"Front":{front},"#,
                r#""Back":{back},"Capacity":{capacity}}},"StartIndex":{start},"LastIndex":{last}}}}},"CurrentIndex":{last},"#,
                r#""Stats":{{"getsSuccess":0,"getsFail":1,"setsSuccess":{sets},"setsFail":0,"deleteSuccess":0,"deleteFail":0,"#,
                r#""updateSuccess":0,"updateFail":0,"createSuccess":{creates},"createFail":0,"compareAndSwapSuccess":0,"#,
                r#""compareAndSwapFail":0,"compareAndDeleteSuccess":0,"compareAndDeleteFail":0,"expireCount":0,"watchers":0}},"#,
                r#""CurrentVersion":2}}"#
            ),
            root = go_json(&self.root),
            events = ring.join(","),
            size = size,
            front = first % EVENTS_MAX,
            back = last % EVENTS_MAX,
            capacity = EVENTS_MAX,
            start = (first + 1).min(last),
            last = last,
            sets = self.sets,
            creates = last - self.sets,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader of etcd 3.7.1 sent this data to a learner that had not published itself yet.
    const RECORDED: &str = include_str!("v2_store/recorded.json");

    #[test]
    fn snapshot_data_equals_that_of_etcd() {
        let members = [
            ClusterMember {
                id: 0x47a9_b151_7702_60e9,
                peer_urls: vec!["http://127.0.0.1:24282".into()],
                name: "m1".into(),
                client_urls: vec!["http://127.0.0.1:22377".into()],
                ..ClusterMember::default()
            },
            ClusterMember {
                id: 0xedfc_3044_98c7_a247,
                peer_urls: vec!["http://127.0.0.1:23801".into()],
                is_learner: true,
                ..ClusterMember::default()
            },
        ];
        let removed = [0x2466_a5dd_d2d6_67aa];
        let data = snapshot_data(members.iter(), removed.into_iter(), "3.7.0");
        assert_eq!(data, RECORDED);
    }

    #[test]
    fn event_history_keeps_only_newest_writes() {
        let data = snapshot_data([].iter(), 1..=1_002, "");
        let store: serde_json::Value = serde_json::from_str(&data).unwrap();
        let history = &store["WatcherHub"]["EventHistory"];
        let queue = &history["Queue"];
        let numbers = [
            &queue["Size"],
            &queue["Front"],
            &queue["Back"],
            &history["StartIndex"],
            &history["LastIndex"],
        ];
        assert_eq!(
            numbers.map(|number| number.as_u64().unwrap()),
            [1_000, 2, 2, 3, 1_002]
        );
        let key = |place: usize| &queue["Events"][place]["node"]["key"];
        assert_eq!(key(1), "/0/removed_members/3ea");
        assert_eq!(key(2), "/0/removed_members/3");
    }
}
