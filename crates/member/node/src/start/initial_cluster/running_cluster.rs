//! A running cluster, and the place of a member without data in it.
use quorate_core::HasStarted as _;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;

use super::{JoinError, RunningCluster};
use crate::config::{InitialClusterConfig, Url};

/// Compares two sorted lists of URLs by the addresses of their hosts. The error says how they differ.
pub type SameAddresses<'a> = &'a dyn Fn(&[Url], &[Url]) -> Result<(), String>;

impl RunningCluster {
    /// Returns the id of the member `name` in the running cluster, matched by its peer URLs. Fails unless the running
    /// and the initial cluster have the same members.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/api/membership/cluster.go ValidateClusterAndAssignIDs.
    pub(super) fn find_member_id(
        &self,
        name: &str,
        initial: &InitialClusterConfig,
        same_addresses: SameAddresses<'_>,
    ) -> Result<MemberId, JoinError> {
        let reject = |why: String| {
            let members: Vec<String> = self.members.iter().map(format_member).collect();
            JoinError::OtherMembers(format!(
                "{{ClusterID:{} Members:[{}] RemovedMemberIDs:[]}}: {why}{}",
                self.cluster_id,
                members.join(" "),
                self.describe_duplicate_name(name)
            ))
        };
        if self.members.len() != initial.members.len() {
            return Err(reject("member count is unequal".to_owned()));
        }
        let mut own = None;
        for member in &self.members {
            let mut urls = member
                .peer_ur_ls
                .iter()
                .map(|text| Url::parse(text))
                .collect::<Result<Vec<_>, _>>()
                .map_err(reject)?;
            urls.sort();
            let initial_name = find_initial_name(initial, &urls, same_addresses).map_err(|difference| {
                reject(format!(
                    "PeerURLs: no match found for existing member ({:x}, {:?}), last resolver error ({difference})",
                    member.id, member.peer_ur_ls
                ))
            })?;
            if initial_name == name {
                own = Some(MemberId(member.id));
            }
        }
        own.ok_or_else(|| reject(format!("no member of the cluster has the URLs of {name:?}")))
    }

    /// Returns a suffix for an error message if a member with this name has run already, and otherwise an empty string.
    ///
    /// The initial cluster then has the name twice, which counts as one member with more URLs.
    fn describe_duplicate_name(&self, name: &str) -> String {
        let has_run_with_name = |m: &&pb::Member| m.name == name && m.has_started();
        let message = |m: &pb::Member| format!("; member {:x} is named {name:?} already", m.id);
        self.members
            .iter()
            .find(has_run_with_name)
            .map_or_else(String::new, message)
    }

    /// Returns true if the id of a member was computed from its peer URLs and this cluster token. This shows that the
    /// cluster was founded with the token.
    pub(crate) fn has_initial_member_of(&self, token: &str) -> bool {
        let id_of = |member: &pb::Member| quorate_core::member_id(&member.peer_ur_ls, token, None);
        self.members
            .iter()
            .any(|member| id_of(member).0 == member.id)
    }

    /// Fails if the cluster shows that this member, which has no data, has run before.
    ///
    /// The member is recognized by its id `own` or by `own_urls`; the cluster knows client URLs only of members that
    /// have run.
    ///
    /// Differs from etcd, which lets such a member join again under its old id, or create a second cluster.
    pub(super) fn check_not_bootstrapped(
        &self,
        own: u64,
        own_urls: &[String],
    ) -> Result<(), JoinError> {
        let is_own =
            |m: &pb::Member| m.id == own || m.peer_ur_ls.iter().any(|url| own_urls.contains(url));
        let has_run = |m: &&pb::Member| is_own(m) && m.has_started();
        match self.members.iter().find(has_run) {
            None => Ok(()),
            Some(member) => Err(JoinError::AlreadyBootstrapped {
                member_id: MemberId(member.id),
                cluster_id: self.cluster_id,
            }),
        }
    }
}

/// Returns the name of the initial member with these sorted peer URLs, or else the last difference that
/// `same_addresses` has reported.
fn find_initial_name<'a>(
    initial: &'a InitialClusterConfig,
    urls: &[Url],
    same_addresses: SameAddresses<'_>,
) -> Result<&'a str, String> {
    // The texts are compared first, because the host name of a stopped member may not resolve right now.
    for (name, initial_urls) in &initial.members {
        if initial_urls == urls {
            return Ok(name);
        }
    }
    let mut last_difference = String::new();
    for (name, initial_urls) in &initial.members {
        match same_addresses(urls, initial_urls) {
            Ok(()) => return Ok(name),
            Err(difference) => last_difference = difference,
        }
    }
    Err(last_difference)
}

/// Formats a member as Go prints etcd's struct.
fn format_member(member: &pb::Member) -> String {
    format!(
        "&{{ID:{:x} RaftAttributes:{{PeerURLs:[{}] IsLearner:{}}} Attributes:{{Name:{} ClientURLs:[{}]}}}}",
        member.id,
        member.peer_ur_ls.join(" "),
        member.is_learner,
        member.name,
        member.client_ur_ls.join(" ")
    )
}
