//! Members, removed members and versions of the cluster, as replicated and stored.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{ApplyTxn, Backend, ReadTxn, Table};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::membershippb::ClusterMemberAttrSetRequest;
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use serde::{Deserialize, Serialize};

use crate::go_json::go_json;
use crate::output::PeerChange;
use crate::raft_conversion::conf_change_type;
use crate::versions::{MIN_CLUSTER_VERSION, Version};

mod error;

pub use error::{ChangeError, RestoreError};

/// A member in etcd's JSON format, which is used in the `members` table, in configuration changes, and between members.
///
/// Source: etcd v3.7.1 server/etcdserver/api/membership/member.go Member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Id of the member.
    pub id: u64,
    /// Peer URLs, sorted.
    #[serde(rename = "peerURLs", deserialize_with = "null_as_empty", default)]
    pub peer_urls: Vec<String>,
    /// True if it is a learner.
    #[serde(
        rename = "isLearner",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_learner: bool,
    /// Name of the member; empty until it has published itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Client URLs; empty until it has published itself.
    #[serde(
        rename = "clientURLs",
        deserialize_with = "null_as_empty",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub client_urls: Vec<String>,
}

/// The current downgrade in etcd's JSON format. Source: etcd v3.7.1 server/etcdserver/version/downgrade.go DowngradeInfo.
#[derive(Debug, Serialize, Deserialize)]
struct DowngradeInfo {
    #[serde(rename = "target-version", default)]
    target_version: String,
    #[serde(default)]
    enabled: bool,
}

/// Context of a configuration change: the member, and a flag that promotes a learner.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ChangeContext {
    #[serde(flatten)]
    member: Member,
    #[serde(
        rename = "isPromote",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    is_promote: bool,
    /// Limit of learners of the member that proposed to add this one. etcd ignores the field.
    #[serde(
        rename = "maxLearners",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    max_learners: Option<usize>,
}

fn null_as_empty<'de, D: serde::Deserializer<'de>>(d: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(d)?.unwrap_or_default())
}

/// Members and versions of the cluster.
#[derive(Debug, Default)]
pub struct Cluster {
    members: BTreeMap<u64, Member>,
    /// Peer URLs with the ids of their members, so that a check need not compare all members.
    ///
    /// **Invariant:** contains exactly the peer URLs of `members`.
    peer_urls: BTreeSet<(String, u64)>,
    removed: BTreeSet<u64>,
    version: String,
    storage_version: String,
    /// Target version of the current downgrade.
    downgrade: Option<Version>,
    /// This member's own limit of learners.
    max_learners: usize,
}

pub(crate) const CLUSTER_VERSION_KEY: &[u8] = b"clusterVersion";
const DOWNGRADE_KEY: &[u8] = b"downgrade";
const STORAGE_VERSION_KEY: &[u8] = b"storageVersion";
/// First version that stores its storage version. Source: etcd v3.7.1 server/storage/schema/schema.go.
const FIRST_STORAGE_VERSION: Version = Version { major: 3, minor: 6 };

impl Cluster {
    /// Restores members and versions from the backend. `max_learners` is this member's configured limit of learners.
    ///
    /// # Errors
    /// Returns an error if the backend cannot be read or a row is damaged.
    pub fn restore(backend: &Backend, max_learners: usize) -> Result<Self, RestoreError> {
        let txn = backend.read()?;
        let mut cluster = Self {
            max_learners,
            ..Self::default()
        };
        for (key, value) in read_table(&txn, Table::Members)? {
            let corrupt =
                || RestoreError::Corrupt(format!("member {}", String::from_utf8_lossy(&key)));
            let member: Member = serde_json::from_slice(&value).map_err(|_| corrupt())?;
            cluster.insert(member);
        }
        for (key, _) in read_table(&txn, Table::MembersRemoved)? {
            let id = std::str::from_utf8(&key)
                .ok()
                .and_then(|s| u64::from_str_radix(s, 16).ok());
            let corrupt = || {
                RestoreError::Corrupt(format!("removed member {}", String::from_utf8_lossy(&key)))
            };
            cluster.removed.insert(id.ok_or_else(corrupt)?);
        }
        cluster.version = read_string(&txn, Table::Cluster, CLUSTER_VERSION_KEY)?;
        cluster.storage_version = read_string(&txn, Table::Meta, STORAGE_VERSION_KEY)?;
        if let Some(json) = txn.get(Table::Cluster, DOWNGRADE_KEY)? {
            let corrupt = || RestoreError::Corrupt("downgrade".to_owned());
            let info: DowngradeInfo = serde_json::from_slice(&json).map_err(|_| corrupt())?;
            if info.enabled {
                let target = Version::parse_target(&info.target_version);
                cluster.downgrade = Some(target.ok_or_else(corrupt)?);
            }
        }
        Ok(cluster)
    }

    /// Returns a member by its id.
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.get(&id)
    }

    /// Returns the voters, ordered by id.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|m| !m.is_learner)
    }

    /// Returns true if the member was removed. Its id cannot be used again.
    pub fn is_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Returns the ids of removed members, ascending.
    pub fn removed(&self) -> impl Iterator<Item = u64> {
        self.removed.iter().copied()
    }

    /// Returns the target version of the current downgrade as `X.Y.0`, or `None` if there is no downgrade.
    pub fn downgrade_target(&self) -> Option<String> {
        self.downgrade.map(|target| target.to_string())
    }

    /// Returns the target version of the current downgrade, or `None` if there is no downgrade.
    pub(crate) fn downgrade(&self) -> Option<Version> {
        self.downgrade
    }

    /// Returns the cluster version, or `None` while it is undecided.
    pub(crate) fn parsed_version(&self) -> Option<Version> {
        Version::parse(&self.version)
    }

    /// Returns all members, ordered by id.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// Returns the cluster version as `X.Y.Z`, or an empty string while it is undecided.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Returns the storage version as `X.Y.Z`, or an empty string while it is unset.
    pub fn storage_version(&self) -> &str {
        &self.storage_version
    }

    /// Returns all members in the format for clients, ordered by id.
    pub fn to_wire(&self) -> Vec<pb::Member> {
        self.members
            .values()
            .map(|m| pb::Member {
                id: m.id,
                name: m.name.clone(),
                peer_ur_ls: m.peer_urls.clone(),
                client_ur_ls: m.client_urls.clone(),
                is_learner: m.is_learner,
            })
            .collect()
    }

    /// Returns the member as etcd's JSON, which is the context of a configuration change that adds or updates it.
    ///
    /// # Panics
    /// Never panics, because a member is plain data.
    pub fn member_context(member: &Member) -> Bytes {
        go_json(member).into()
    }

    /// Returns the context of the configuration change that adds a learner. It carries this member's limit of learners,
    /// so that all members apply the same one.
    pub(crate) fn learner_context(&self, member: Member) -> Bytes {
        let context = ChangeContext {
            member,
            is_promote: false,
            max_learners: Some(self.max_learners),
        };
        go_json(&context).into()
    }

    /// Checks a configuration change against the current members.
    ///
    /// # Errors
    /// Returns the rule that the change breaks. Such a change is applied with member id 0 and has no effect. Source:
    /// etcd v3.7.1 server/etcdserver/api/membership/cluster.go ValidateConfigurationChange.
    pub fn validate(&self, change: &ConfChange) -> Result<(), ChangeError> {
        let id = change.node_id.unwrap_or(0);
        if self.removed.contains(&id) {
            return Err(ChangeError::IdRemoved);
        }
        let kind = conf_change_type(change).ok_or(ChangeError::UnknownType)?;
        let known = self.members.get(&id);
        match kind {
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                let context = parse_context(change)?;
                if context.is_promote {
                    return match known {
                        None => Err(ChangeError::IdNotFound),
                        Some(m) if !m.is_learner => Err(ChangeError::NotLearner),
                        Some(_) => Ok(()),
                    };
                }
                if known.is_some() {
                    return Err(ChangeError::IdExists);
                }
                self.check_urls(id, &context.member.peer_urls)?;
                let is_learner =
                    context.member.is_learner && kind == ConfChangeType::ConfChangeAddLearnerNode;
                let learners = || self.members.values().filter(|m| m.is_learner).count();
                // A change without a limit comes from etcd, or from the log of an earlier release. Those check nothing before they propose,
                // and apply it with their own flag. Only this member's flag can then lead to the same result as theirs.
                if is_learner && learners() >= context.max_learners.unwrap_or(self.max_learners) {
                    return Err(ChangeError::TooManyLearners);
                }
                Ok(())
            }
            ConfChangeType::ConfChangeRemoveNode => {
                known.map(|_| ()).ok_or(ChangeError::IdNotFound)
            }
            ConfChangeType::ConfChangeUpdateNode => {
                known.ok_or(ChangeError::IdNotFound)?;
                self.check_urls(id, &parse_context(change)?.member.peer_urls)
            }
        }
    }

    /// Checks that no member other than `id` uses one of these peer URLs.
    fn check_urls(&self, id: u64, urls: &[String]) -> Result<(), ChangeError> {
        let is_used_by_another = |url: &String| {
            let entries_of_url = (url.clone(), 0)..=(url.clone(), u64::MAX);
            self.peer_urls
                .range(entries_of_url)
                .any(|(_, owner)| *owner != id)
        };
        if urls.iter().any(is_used_by_another) {
            Err(ChangeError::PeerUrlExists)
        } else {
            Ok(())
        }
    }

    /// Adds a member, or replaces the one with the same id.
    fn insert(&mut self, member: Member) {
        self.remove(member.id);
        let urls = member.peer_urls.iter();
        self.peer_urls
            .extend(urls.map(|url| (url.clone(), member.id)));
        self.members.insert(member.id, member);
    }

    /// Removes a member and its peer URLs from memory, and returns it. Does not mark its id as removed.
    fn remove(&mut self, id: u64) -> Option<Member> {
        let member = self.members.remove(&id)?;
        for url in &member.peer_urls {
            self.peer_urls.remove(&(url.clone(), id));
        }
        Some(member)
    }

    /// Returns the context of the configuration change that promotes a learner, with etcd's bytes.
    pub fn promotion_context(id: u64) -> Bytes {
        format!(r#"{{"id":{id},"peerURLs":null,"isPromote":true}}"#).into()
    }

    /// Applies a configuration change that [`Self::validate`] accepted. Returns the change of the connection to the member.
    ///
    /// # Panics
    /// Panics if the change was not validated.
    pub(crate) fn apply_change(&mut self, txn: &mut ApplyTxn, change: &ConfChange) -> PeerChange {
        let id = change.node_id.unwrap_or(0);
        let peer = MemberId(id);
        let effect = match conf_change_type(change).expect("validated") {
            ConfChangeType::ConfChangeRemoveNode => {
                self.remove(id);
                self.removed.insert(id);
                txn.delete(Table::Members, hex(id).as_bytes());
                txn.put(
                    Table::MembersRemoved,
                    hex(id).as_bytes(),
                    Bytes::from_static(b"removed"),
                );
                return PeerChange::Remove { id: peer };
            }
            ConfChangeType::ConfChangeUpdateNode => {
                let urls = parse_context(change).expect("validated").member.peer_urls;
                let mut member = self.remove(id).expect("validated");
                member.peer_urls.clone_from(&urls);
                self.insert(member);
                PeerChange::Update { id: peer, urls }
            }
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                let context = parse_context(change).expect("validated");
                if context.is_promote {
                    let member = self.members.get_mut(&id).expect("validated");
                    member.is_learner = false;
                    let urls = member.peer_urls.clone();
                    PeerChange::Update { id: peer, urls }
                } else {
                    let urls = context.member.peer_urls.clone();
                    self.insert(context.member);
                    PeerChange::Add { id: peer, urls }
                }
            }
        };
        self.write_member(txn, id);
        effect
    }

    /// Applies the name and client URLs that a member published. Ignores unknown members.
    pub(crate) fn apply_attributes(
        &mut self,
        txn: &mut ApplyTxn,
        request: &ClusterMemberAttrSetRequest,
    ) {
        let Some(member) = self.members.get_mut(&request.member_id) else {
            return;
        };
        let attributes = request.member_attributes.clone().unwrap_or_default();
        member.name = attributes.name;
        member.client_urls = attributes.client_urls;
        self.write_member(txn, request.member_id);
    }

    /// Applies a new cluster version.
    pub(crate) fn apply_version(&mut self, txn: &mut ApplyTxn, version: &str) {
        version.clone_into(&mut self.version);
        txn.put(
            Table::Cluster,
            CLUSTER_VERSION_KEY,
            Bytes::copy_from_slice(version.as_bytes()),
        );
    }

    /// Returns the storage version that the cluster version calls for, or `None` if it needs no change. An empty string
    /// means that the stored version must be removed.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/version/monitor.go UpdateStorageVersionIfNeeded.
    pub(crate) fn next_storage_version(&self) -> Option<&str> {
        if self.version == self.storage_version {
            return None;
        }
        let version = self.parsed_version()?;
        // As in etcd, a new cluster starts at the minimum version before the real one is decided. That needs no change.
        if version == MIN_CLUSTER_VERSION {
            return None;
        }
        let wanted = if version < FIRST_STORAGE_VERSION {
            ""
        } else {
            &self.version
        };
        (wanted != self.storage_version).then_some(wanted)
    }

    /// Stores the storage version, or deletes it if `version` is empty. Returns the previous one.
    pub(crate) fn set_storage_version(&mut self, txn: &mut ApplyTxn, version: &str) -> String {
        if version.is_empty() {
            txn.delete(Table::Meta, STORAGE_VERSION_KEY);
        } else {
            let value = Bytes::copy_from_slice(version.as_bytes());
            txn.put(Table::Meta, STORAGE_VERSION_KEY, value);
        }
        std::mem::replace(&mut self.storage_version, version.to_owned())
    }

    /// Applies the start or the end of a downgrade, and stores it. `target` is the target version, and is ignored at
    /// the end.
    pub(crate) fn apply_downgrade(&mut self, txn: &mut ApplyTxn, enabled: bool, target: &str) {
        let target = if enabled { target } else { "" };
        self.downgrade = Version::parse_target(target);
        let info = DowngradeInfo {
            target_version: target.to_owned(),
            enabled,
        };
        txn.put(Table::Cluster, DOWNGRADE_KEY, go_json(&info).into());
    }

    /// Writes a known member to the `members` table.
    fn write_member(&self, txn: &mut ApplyTxn, id: u64) {
        let json = go_json(&self.members[&id]);
        txn.put(Table::Members, hex(id).as_bytes(), json.into());
    }
}

/// Checks the parts of a configuration change that do not depend on the cluster. A committed change that fails this
/// check would crash every etcd member.
pub(crate) fn check_conf_change_data(data: &[u8]) -> Result<(), ChangeError> {
    let change = ConfChange::decode(data).map_err(|_| ChangeError::BadContext)?;
    match conf_change_type(&change).ok_or(ChangeError::UnknownType)? {
        ConfChangeType::ConfChangeRemoveNode => Ok(()),
        _ => parse_context(&change).map(|_| ()),
    }
}

/// Returns the id and the new peer URLs of a member, if the data of a configuration change updates one.
pub(crate) fn updated_peer_urls(data: &[u8]) -> Option<(u64, Vec<String>)> {
    let change = ConfChange::decode(data).ok()?;
    if conf_change_type(&change)? != ConfChangeType::ConfChangeUpdateNode {
        return None;
    }
    let member = parse_context(&change).ok()?.member;
    Some((member.id, member.peer_urls))
}

/// Parses the JSON context of a configuration change, and checks that it is about the same member as the change.
fn parse_context(change: &ConfChange) -> Result<ChangeContext, ChangeError> {
    let bytes = change.context.as_deref().unwrap_or_default();
    let context: ChangeContext =
        serde_json::from_slice(bytes).map_err(|_| ChangeError::BadContext)?;
    if context.member.id == change.node_id.unwrap_or(0) {
        Ok(context)
    } else {
        Err(ChangeError::BadContext)
    }
}

fn hex(id: u64) -> String {
    format!("{id:x}")
}

/// Reads all rows of a table.
pub(crate) fn read_table(
    txn: &ReadTxn,
    table: Table,
) -> Result<Vec<(Bytes, Bytes)>, quorate_backend::Error> {
    txn.scan(table, Bound::Unbounded, usize::MAX)
}

/// Reads the value of a row as UTF-8. Returns an empty string if there is no such row.
fn read_string(txn: &ReadTxn, table: Table, key: &[u8]) -> Result<String, RestoreError> {
    let value = txn.get(table, key)?.unwrap_or_default();
    let corrupt = |_| RestoreError::Corrupt(String::from_utf8_lossy(key).into_owned());
    String::from_utf8(value.to_vec()).map_err(corrupt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_context_has_etcd_json_format() {
        let member = Member {
            id: u64::MAX,
            peer_urls: vec!["http://a:1".into()],
            ..Member::default()
        };
        assert_eq!(
            &Cluster::member_context(&member)[..],
            br#"{"id":18446744073709551615,"peerURLs":["http://a:1"]}"#
        );
        let context: ChangeContext =
            serde_json::from_str(r#"{"id":5,"peerURLs":null,"isPromote":true}"#).unwrap();
        assert!(
            context.is_promote && context.member.id == 5 && context.member.peer_urls.is_empty()
        );
    }

    #[test]
    fn storage_version_follows_cluster_version_and_is_removed_below_3_6() {
        let due = |version: &str, storage: &str| {
            let cluster = Cluster {
                version: version.to_owned(),
                storage_version: storage.to_owned(),
                ..Cluster::default()
            };
            cluster.next_storage_version().map(str::to_owned)
        };
        assert_eq!(due("", ""), None);
        assert_eq!(due("3.0.0", ""), None);
        assert_eq!(due("3.7.0", "").as_deref(), Some("3.7.0"));
        assert_eq!(due("3.7.0", "3.7.0"), None);
        assert_eq!(due("3.6.0", "3.7.0").as_deref(), Some("3.6.0"));
        assert_eq!(due("3.5.0", "3.6.0").as_deref(), Some(""));
        assert_eq!(due("3.5.0", ""), None);
    }

    fn change(kind: ConfChangeType, id: u64, context: &str) -> ConfChange {
        ConfChange {
            r#type: Some(kind.into()),
            node_id: Some(id),
            context: Some(Bytes::copy_from_slice(context.as_bytes())),
            id: Some(1),
        }
    }

    #[test]
    fn invalid_member_changes_are_rejected_as_in_etcd() {
        use ConfChangeType as T;
        let member = |id: u64, url: &str, is_learner| Member {
            id,
            peer_urls: vec![url.into()],
            is_learner,
            ..Member::default()
        };
        let mut cluster = Cluster {
            max_learners: 1,
            ..Cluster::default()
        };
        cluster.insert(member(1, "u1", false));
        cluster.insert(member(2, "u2", true));
        cluster.removed.insert(9);
        let check = |kind, id, context: &str| cluster.validate(&change(kind, id, context));
        assert_eq!(
            check(T::ConfChangeAddNode, 9, r#"{"id":9}"#),
            Err(ChangeError::IdRemoved)
        );
        assert_eq!(
            check(T::ConfChangeAddNode, 1, r#"{"id":1}"#),
            Err(ChangeError::IdExists)
        );
        assert_eq!(
            check(T::ConfChangeAddNode, 3, r#"{"id":3,"peerURLs":["u1"]}"#),
            Err(ChangeError::PeerUrlExists)
        );
        assert_eq!(
            check(T::ConfChangeAddNode, 3, r#"{"id":4}"#),
            Err(ChangeError::BadContext)
        );
        assert_eq!(
            check(T::ConfChangeAddNode, 3, "no json"),
            Err(ChangeError::BadContext)
        );
        assert_eq!(
            check(
                T::ConfChangeAddLearnerNode,
                3,
                r#"{"id":3,"peerURLs":["u3"],"isLearner":true}"#
            ),
            Err(ChangeError::TooManyLearners)
        );
        assert_eq!(
            check(T::ConfChangeAddNode, 2, r#"{"id":2,"isPromote":true}"#),
            Ok(())
        );
        assert_eq!(
            check(T::ConfChangeAddNode, 1, r#"{"id":1,"isPromote":true}"#),
            Err(ChangeError::NotLearner)
        );
        assert_eq!(
            check(T::ConfChangeRemoveNode, 3, ""),
            Err(ChangeError::IdNotFound)
        );
        assert_eq!(
            check(T::ConfChangeUpdateNode, 2, r#"{"id":2,"peerURLs":["u1"]}"#),
            Err(ChangeError::PeerUrlExists)
        );
        assert_eq!(
            check(
                T::ConfChangeUpdateNode,
                2,
                r#"{"id":2,"peerURLs":["u2","x"]}"#
            ),
            Ok(())
        );
    }

    #[test]
    fn learner_is_checked_against_limit_of_its_proposer() {
        let learner = |id| Member {
            id,
            is_learner: true,
            ..Member::default()
        };
        let with_limit = |max_learners| {
            let mut cluster = Cluster {
                max_learners,
                ..Cluster::default()
            };
            cluster.insert(learner(2));
            cluster
        };
        for (proposer, expected) in [(1, Err(ChangeError::TooManyLearners)), (2, Ok(()))] {
            let context = with_limit(proposer).learner_context(learner(3));
            let context = str::from_utf8(&context).unwrap();
            let add = change(ConfChangeType::ConfChangeAddLearnerNode, 3, context);
            for own in 0..4 {
                assert_eq!(with_limit(own).validate(&add), expected);
            }
        }
    }

    #[test]
    fn unused_peer_urls_can_be_used_again() {
        let mut cluster = Cluster::default();
        let member = |id, url: &str| Member {
            id,
            peer_urls: vec![url.into()],
            ..Member::default()
        };
        let urls = |url: &str| [url.to_owned()];
        cluster.insert(member(1, "u1"));
        assert_eq!(cluster.check_urls(1, &urls("u1")), Ok(()));
        assert_eq!(
            cluster.check_urls(2, &urls("u1")),
            Err(ChangeError::PeerUrlExists)
        );
        cluster.insert(member(1, "u2"));
        assert_eq!(cluster.check_urls(2, &urls("u1")), Ok(()));
        assert_eq!(
            cluster.check_urls(2, &urls("u2")),
            Err(ChangeError::PeerUrlExists)
        );
        cluster.remove(1);
        assert_eq!(cluster.check_urls(2, &urls("u2")), Ok(()));
    }
}
