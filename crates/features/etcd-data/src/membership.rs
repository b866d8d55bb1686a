//! Members and cluster version of etcd before 3.6.
//!
//! These versions rebuild them at each start from the v2 store in the snapshot file and the entries after it. They also write them
//! to the database but do not read them from there, and some releases leave removed members or promoted learners behind.
//!
//! Source: etcd v3.5.37 server/etcdserver/api/membership/cluster.go `Recover`, `ValidateConfigurationChange`; storev2.go.
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use quorate_core::{ClusterMember, V2Request};
use quorate_proto::membershippb::{ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use quorate_proto::raftpb::{ConfChange, ConfChangeType, EntryType};
use quorate_wal::Entry;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Members and version of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) members: BTreeMap<u64, ClusterMember>,
    pub(crate) removed: BTreeSet<u64>,
    /// Empty while it is undecided.
    pub(crate) version: String,
}

/// Meaning of an entry for the membership and the v2 store.
#[derive(Debug)]
pub(crate) enum Change {
    Members(ConfChange),
    Attributes(ClusterMemberAttrSetRequest),
    Version(String),
    V2Key,
}

/// The fields of an `InternalRaftRequest` that change the membership.
#[derive(prost::Message)]
struct ClusterRequest {
    #[prost(message, optional, tag = "1300")]
    version: Option<ClusterVersionSetRequest>,
    #[prost(message, optional, tag = "1301")]
    attributes: Option<ClusterMemberAttrSetRequest>,
}

impl Change {
    /// Decodes an entry that changes the members or the cluster version, or writes a v2 key; `None` for any other
    /// entry.
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        if i32::from(entry.kind) == EntryType::EntryConfChange as i32 {
            return ConfChange::decode(entry.data.clone())
                .ok()
                .map(Self::Members);
        }
        match V2Request::decode(&entry.data) {
            Some(V2Request::Attributes(request)) => Some(Self::Attributes(request)),
            Some(V2Request::Version(request)) => Some(Self::Version(request.ver)),
            Some(V2Request::KeyWrite) => Some(Self::V2Key),
            // Other v2 requests change neither the membership nor a key.
            Some(_) => None,
            // It is a v3 request, of which only the membership fields are decoded.
            None => {
                let request = ClusterRequest::decode(entry.data.clone()).ok()?;
                let version = request.version.map(|request| Self::Version(request.ver));
                version.or(request.attributes.map(Self::Attributes))
            }
        }
    }
}

/// Returns true if an entry is a request to the v2 store.
pub(crate) fn is_v2_request(entry: &Entry) -> bool {
    i32::from(entry.kind) == EntryType::EntryNormal as i32
        && V2Request::decode(&entry.data).is_some()
}

/// Context of a configuration change, or a value in the directory of a member in the v2 store.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MemberJson {
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner")]
    is_learner: bool,
    name: String,
    #[serde(rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
    #[serde(rename = "isPromote")]
    is_promote: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Store {
    root: Node,
}

/// A directory of the v2 store, or a key if it has no children.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Node {
    value: String,
    children: Option<BTreeMap<String, Node>>,
}

impl Node {
    fn child(&self, name: &str) -> Option<&Node> {
        self.children.as_ref()?.get(name)
    }

    /// Returns the children of the subdirectory `name`, each with the member id that its name spells in hexadecimal. Fails if a
    /// name is not an id; a missing subdirectory counts as empty.
    fn by_id(&self, name: &str) -> Result<Vec<(u64, &Node)>, String> {
        let children = self.child(name).and_then(|dir| dir.children.as_ref());
        let with_id = |(id, node): (&String, _)| match u64::from_str_radix(id, 16) {
            Ok(id) => Ok((id, node)),
            Err(_) => Err(format!("v2 store has an invalid ID in {name}")),
        };
        children.into_iter().flatten().map(with_id).collect()
    }

    /// Returns the number of keys. The parser of JSON limits the depth.
    fn key_count(&self) -> u64 {
        let count = |children: &BTreeMap<_, Node>| children.values().map(Node::key_count).sum();
        self.children.as_ref().map_or(1, count)
    }
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    // The text of the parser's error may quote a value.
    serde_json::from_slice(json)
        .map_err(|error| format!("v2 store has invalid JSON in column {}", error.column()))
}

impl Membership {
    /// Parses the membership from the JSON of a v2 store. Also returns the number of keys that clients have written to
    /// it.
    pub(crate) fn from_v2_store(json: &Bytes) -> Result<(Self, u64), String> {
        let root = parse::<Store>(json)?.root;
        let empty = Node::default();
        // etcd keeps the membership in the directory `0`, and the keys of clients in `1`.
        let cluster = root.child("0").unwrap_or(&empty);
        let mut membership = Self::default();
        for (id, node) in cluster.by_id("members")? {
            let part = |name| match node.child(name) {
                Some(part) => parse::<MemberJson>(part.value.as_bytes()),
                None => Ok(MemberJson::default()),
            };
            let raft = part("raftAttributes")?;
            let published = part("attributes")?;
            let member = ClusterMember {
                id,
                peer_urls: raft.peer_urls.unwrap_or_default(),
                is_learner: raft.is_learner,
                name: published.name,
                client_urls: published.client_urls.unwrap_or_default(),
            };
            membership.members.insert(id, member);
        }
        let removed = cluster.by_id("removed_members")?;
        membership.removed = removed.into_iter().map(|(id, _)| id).collect();
        if let Some(version) = cluster.child("version") {
            membership.version.clone_from(&version.value);
        }
        Ok((membership, root.child("1").map_or(0, Node::key_count)))
    }

    /// Returns true if a member is in the cluster, or was removed from it.
    pub(crate) fn knows(&self, id: u64) -> bool {
        self.members.contains_key(&id) || self.removed.contains(&id)
    }

    /// Returns true if both have the same voters and learners, with the same peer URLs.
    pub(crate) fn has_same_peers(&self, other: &Self) -> bool {
        fn peer(member: &ClusterMember) -> (u64, bool, &[String]) {
            (member.id, member.is_learner, &member.peer_urls)
        }
        self.members
            .values()
            .map(peer)
            .eq(other.members.values().map(peer))
    }

    /// Applies an entry as etcd did. `stored` is the membership in the database, after this entry or a later one.
    pub(crate) fn apply(&mut self, change: Change, stored: &Self) {
        match change {
            Change::Members(change) => self.apply_conf_change(&change, stored),
            Change::Attributes(request) => {
                if let Some(member) = self.members.get_mut(&request.member_id) {
                    let attributes = request.member_attributes.unwrap_or_default();
                    member.name = attributes.name;
                    member.client_urls = attributes.client_urls;
                }
            }
            Change::Version(version) => self.version = version,
            Change::V2Key => {}
        }
    }

    /// Adds, removes, updates or promotes a member, and ignores changes that etcd would have rejected. `stored`, the
    /// membership in the database, shows whether a further learner was accepted.
    fn apply_conf_change(&mut self, change: &ConfChange, stored: &Self) {
        let id = change.node_id();
        if change.r#type() == ConfChangeType::ConfChangeRemoveNode {
            if self.members.remove(&id).is_some() {
                self.removed.insert(id);
            }
            return;
        }
        let Ok(context) = parse::<MemberJson>(change.context()) else {
            return;
        };
        let peer_urls = context.peer_urls.unwrap_or_default();
        let others = || self.members.values().filter(|member| member.id != id);
        let is_url_taken =
            others().any(|other| other.peer_urls.iter().any(|url| peer_urls.contains(url)));
        // etcd's limit of learners is 1 or set by a flag, which is unknown here. So a further learner counts as
        // accepted only if the database knows its id.
        let is_over_limit =
            context.is_learner && others().any(|other| other.is_learner) && !stored.knows(id);
        let is_update = change.r#type() == ConfChangeType::ConfChangeUpdateNode;
        if is_url_taken || self.removed.contains(&id) {
            return;
        }
        if let Some(member) = self.members.get_mut(&id) {
            if is_update {
                member.peer_urls = peer_urls;
            } else if context.is_promote {
                member.is_learner = false;
            }
            return;
        }
        let is_addition = !is_update && !context.is_promote;
        if is_addition && !is_over_limit {
            let member = ClusterMember {
                id,
                peer_urls,
                is_learner: context.is_learner,
                name: context.name,
                client_urls: context.client_urls.unwrap_or_default(),
            };
            self.members.insert(id, member);
        }
    }

    /// Adds the members and the peer URLs of `other` that are missing here.
    pub(crate) fn include(&mut self, other: Self) {
        for (id, member) in other.members {
            let urls = member.peer_urls.clone();
            let known = &mut self.members.entry(id).or_insert(member).peer_urls;
            for url in urls {
                if !known.contains(&url) {
                    known.push(url);
                }
            }
        }
    }

    /// Copies from `stored`, the membership in the database, what the v2 store does not record: the name of an initial
    /// member that has never run, and the version of a restored cluster.
    pub(crate) fn complete_from(&mut self, stored: &Self) {
        for (id, member) in &mut self.members {
            let Some(stored_member) = stored.members.get(id) else {
                continue;
            };
            // A member publishes its client URLs when it first runs.
            let has_never_run = stored_member.client_urls.is_empty();
            if has_never_run && member.name.is_empty() {
                member.name.clone_from(&stored_member.name);
            }
        }
        if self.version.is_empty() {
            self.version.clone_from(&stored.version);
        }
    }
}

#[cfg(test)]
mod tests {
    use ConfChangeType::{
        ConfChangeAddLearnerNode as AddLearner, ConfChangeAddNode as Add,
        ConfChangeRemoveNode as Remove, ConfChangeUpdateNode as Update,
    };

    use super::*;

    #[test]
    fn rejected_configuration_changes_have_no_effect() {
        let stored = Membership {
            removed: [6].into(),
            ..Membership::default()
        };
        let mut membership = Membership::default();
        for (kind, id, context) in [
            (Add, 1, r#"{"peerURLs":["a"]}"#),
            (Add, 1, r#"{"peerURLs":["again"]}"#),
            (Add, 2, r#"{"peerURLs":["a"]}"#),
            (Add, 3, r#"{"peerURLs":["c"]}"#),
            (Remove, 3, ""),
            (Remove, 9, ""),
            (Add, 3, r#"{"peerURLs":["c"]}"#),
            (AddLearner, 4, r#"{"peerURLs":["d"],"isLearner":true}"#),
            (AddLearner, 5, r#"{"peerURLs":["e"],"isLearner":true}"#),
            (AddLearner, 6, r#"{"peerURLs":["f"],"isLearner":true}"#),
            (Add, 4, r#"{"peerURLs":null,"isPromote":true}"#),
            (Add, 7, r#"{"peerURLs":null,"isPromote":true}"#),
            (Update, 4, r#"{"peerURLs":["a"]}"#),
            (Update, 6, r#"{"peerURLs":["g"]}"#),
            (Update, 8, r#"{"peerURLs":["h"]}"#),
        ] {
            let change = ConfChange {
                r#type: Some(kind.into()),
                node_id: Some(id),
                context: Some(context.into()),
                id: None,
            };
            membership.apply(Change::Members(change), &stored);
        }
        let members = membership.members.values();
        let found: Vec<_> = members
            .map(|m| (m.id, &m.peer_urls[0][..], m.is_learner))
            .collect();
        assert_eq!(found, [(1, "a", false), (4, "d", false), (6, "g", true)]);
        assert_eq!(membership.removed, [3].into());
    }
}
