//! Identity of a member without data.
use quorate_core::{ClusterMember, cluster_id, member_id};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{ClusterId, MemberId};
use quorate_wal::Identity;

/// Kind of start for a member without data.
#[derive(Clone, Debug, PartialEq)]
pub enum Start {
    /// No cluster is known: only a directory with data can be opened.
    Restart,
    /// The member starts a new cluster with these members, ordered by id.
    Found {
        /// Id of this member.
        member_id: MemberId,
        /// All members.
        members: Vec<ClusterMember>,
    },
    /// The member joins a running cluster that lists it already. The other members send it the log.
    Join {
        /// Id of this member.
        member_id: MemberId,
        /// Id of the cluster.
        cluster_id: ClusterId,
        /// Members of the cluster. They know more than this member until the log has arrived.
        members: Vec<pb::Member>,
    },
}

impl Start {
    /// Returns the start of a new cluster whose members have these names and peer URLs. `name` is this member.
    ///
    /// # Panics
    /// Panics if `name` is not among them.
    pub fn new_cluster<'a>(
        members: impl IntoIterator<Item = (&'a str, Vec<String>)>,
        token: &str,
        name: &str,
    ) -> Self {
        let to_member = |(member_name, peer_urls): (&str, Vec<String>)| {
            let id = member_id(&peer_urls, token, None);
            ClusterMember {
                id: id.0,
                peer_urls,
                name: member_name.to_owned(),
                ..ClusterMember::default()
            }
        };
        let mut initial_members: Vec<ClusterMember> = members.into_iter().map(to_member).collect();
        let this_member = initial_members.iter().find(|member| member.name == name);
        let own_id = this_member.map(|member| MemberId(member.id));
        initial_members.sort_by_key(|member| member.id);
        Self::Found {
            member_id: own_id.expect("the member is among the founders"),
            members: initial_members,
        }
    }

    /// Returns the ids of the cluster and of this member; `None` for `Start::Restart`, which reads them from the log.
    pub fn identity(&self) -> Option<Identity> {
        match self {
            Self::Restart => None,
            Self::Found { member_id, members } => {
                let ids: Vec<_> = members.iter().map(|m| MemberId(m.id)).collect();
                Some(Identity {
                    cluster_id: cluster_id(&ids).0,
                    member_id: member_id.0,
                })
            }
            Self::Join {
                member_id,
                cluster_id,
                ..
            } => Some(Identity {
                cluster_id: cluster_id.0,
                member_id: member_id.0,
            }),
        }
    }
}
