//! Summary of a member's data in either format.
use quorate_core::ClusterMember;
use quorate_proto::Version;
use quorate_wal::{HardState, Identity};

use crate::database::Summary;
use crate::membership::Membership;

/// Summary of a member's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberState {
    /// Ids of the member and its cluster.
    pub identity: Identity,
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// Index of the last entry that the database contains.
    pub applied_index: u64,
    /// Index of the last entry of the log.
    pub last_index: u64,
    /// Revision at the applied index.
    pub revision: i64,
    /// Members at the applied index, ordered by id.
    pub members: Vec<ClusterMember>,
    /// Cluster version at the applied index; empty while it is undecided.
    pub cluster_version: String,
    /// Storage version; empty before 3.6.
    pub storage_version: String,
    /// Oldest version of etcd that can run this member; `None` if no version is recorded yet.
    pub etcd_version_min: Option<Version>,
}

impl MemberState {
    /// Returns the state that a database's summary shows, as if the log ended at its applied index. The hard state is
    /// left empty for the caller to set.
    pub(crate) fn new(identity: Identity, summary: &Summary, membership: &Membership) -> Self {
        let versions = [&membership.version, &summary.storage_version];
        Self {
            identity,
            hard_state: HardState::default(),
            applied_index: summary.index,
            last_index: summary.index,
            // An empty store has the revision 1.
            revision: summary.revision.max(1),
            members: membership.members.values().cloned().collect(),
            cluster_version: membership.version.clone(),
            storage_version: summary.storage_version.clone(),
            etcd_version_min: versions.iter().filter_map(|v| Version::parse(v)).max(),
        }
    }
}
