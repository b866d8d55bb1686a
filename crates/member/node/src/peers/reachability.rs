//! Finds out when the peers reach a member that has started.
//!
//! A new pod has a new address, and its peers dial the old one until their DNS cache expires. Meanwhile the member follows its leader
//! over its own connections, but two such members could not form a quorum. So a rollout must wait.
//!
//! A member of another cluster at a voter's URLs never reaches this one either. So one Service does not get pods of two clusters.
use quorate_proto::MemberId;

use super::ClusterClient;
use crate::tasks;

/// Waits until the member has a leader, and no voter's connection works in only one direction. Then marks the member as
/// reached in its status. A later network fault does not undo that.
pub(crate) async fn wait_until_reached(cluster: ClusterClient) {
    loop {
        tokio::time::sleep(tasks::REACHABILITY.period).await;
        let members = cluster.view.members();
        let mut voters = members.iter().filter(|member| !member.is_learner);
        if cluster.view.leader().0 != 0
            && !voters.any(|voter| cluster.transport.is_one_way(MemberId(voter.id)))
        {
            return cluster.view.driver().set_reached();
        }
    }
}
