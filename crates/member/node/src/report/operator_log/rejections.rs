//! Log lines about membership changes that were rejected before they were proposed.
//!
//! Source: etcd v3.7.1 server/etcdserver/server.go mayAddMember, mayRemoveMember, mayPromoteMember,
//! server/etcdserver/api/membership/cluster.go IsReadyToAddVotingMember and those after it.
use quorate_core::{LogEvent, MemberChange};
use quorate_proto::MemberId;

use super::OperatorLog;
use crate::log::{Level, Record};

impl OperatorLog {
    /// Logs an event about an ignored peer, with its URL.
    pub(super) fn log_ignored_peer(
        &self,
        event: &LogEvent,
        id: u64,
        ignored: &[quorate_core::IgnoredPeer],
    ) {
        let url = ignored
            .iter()
            .find(|peer| peer.id.0 == id)
            .map_or("", |peer| &peer.url);
        if let Some(record) = self.to_record(event) {
            self.logger.write(&record.text("remote-peer-url", url));
        }
    }

    /// Logs why a membership change was rejected: too few members have started (`lacks_started`), or else too few are
    /// connected. Does nothing unless the event is `ChangeRejected`.
    pub(super) fn log_rejected_change(&self, event: &LogEvent) {
        let LogEvent::ChangeRejected {
            change,
            id,
            lacks_started,
            voters,
            started,
            connected,
        } = event
        else {
            return;
        };
        let action = match change {
            MemberChange::Add { .. } => "add",
            MemberChange::Remove { .. } => "remove",
            MemberChange::Promote { .. } => "promote",
            // An update is never rejected before it is proposed.
            MemberChange::Update { .. } => return,
        };
        if *lacks_started {
            let message =
                format!("rejecting member {action}; started member will be less than quorum");
            let line = Record::new(Level::Warn, message)
                .uint("number-of-started-member", *started as u64)
                .uint("quorum", *voters as u64 / 2 + 1)
                .text("cluster-id", self.cluster_id.to_string())
                .text("local-member-id", self.member_id.to_string());
            self.logger.write(&line);
        }
        let (why, error) = match (lacks_started, change) {
            (true, _) => (
                "not enough healthy members",
                "etcdserver: re-configuration failed due to not enough started members",
            ),
            (false, MemberChange::Add { .. }) => (
                "local member has not been connected to majority peers, reconfigure breaks active quorum",
                "etcdserver: unhealthy cluster",
            ),
            (false, _) => (
                "local member has not been connected to all peers, reconfigure breaks active quorum",
                "etcdserver: unhealthy cluster",
            ),
        };
        let message = format!("rejecting member {action} request; {why}");
        let line = self.member_record(Level::Warn, message);
        let line = match change {
            MemberChange::Add {
                peer_urls,
                is_learner,
            } => line.text(
                "requested-member-add",
                format_added_member(*id, peer_urls, *is_learner),
            ),
            // This key is used for promotions too.
            _ if *lacks_started => line.text("requested-member-remove-id", id.to_string()),
            _ => line
                .text("requested-member-remove", id.to_string())
                .uint("active-peers", *connected as u64),
        };
        self.logger.write(&line.text("error", error));
    }
}

/// Formats a member that was to be added, as Go prints etcd's struct.
fn format_added_member(id: MemberId, peer_urls: &[String], is_learner: bool) -> String {
    let mut urls = peer_urls.to_vec();
    urls.sort();
    format!(
        "{{ID:{id} RaftAttributes:{{PeerURLs:[{}] IsLearner:{is_learner}}} Attributes:{{Name: ClientURLs:[]}}}}",
        urls.join(" ")
    )
}
