//! Publishing the name and client URLs of this member to the cluster. A member serves clients once the cluster knows them.
use quorate_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};

use super::Member;
use crate::Request;
use crate::actions::LogEvent;
use crate::read_index::{AfterRead, OWN_READ};
use crate::waiters::Waiter;

/// Progress of the publishing since the start of this member.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PublishState {
    NotYet,
    Proposed,
    Done,
}

impl Member {
    /// Proposes this member's name and client URLs, unless that is done or under way, or there is no leader.
    ///
    /// After most restarts the store already contains the same name and URLs. A linearizable read is enough then, and no entry is
    /// proposed. Such an entry would also mark this member as started on members that have lost their data, and so hide
    /// their loss; see [`data_loss`](super::data_loss).
    ///
    /// Differs from etcd, which proposes an entry at every start.
    pub(super) fn publish_when_due(&mut self) {
        if self.publish_state != PublishState::NotYet || self.node.raft.leader_id == 0 {
            return;
        }
        self.publish_state = PublishState::Proposed;
        // From now on, a member list that shows this member as started is no evidence of lost data.
        self.data_loss.record_publishing();
        if self.is_published() {
            let caller = self.caller(OWN_READ);
            self.callers
                .reads
                .enqueue(caller.token, AfterRead::Publish, caller.ends_ms);
            return;
        }
        let attributes = Attributes {
            name: self.config.name.clone(),
            client_urls: self.config.client_urls.clone(),
        };
        let request = Request::ClusterMemberAttrSet(ClusterMemberAttrSetRequest {
            member_id: self.config.member_id.0,
            member_attributes: Some(attributes),
        });
        let mut entries = Vec::new();
        self.add_own_proposal(&request, Waiter::Publish, &mut entries);
        self.propose(entries);
    }

    /// Returns whether the store contains the current name and client URLs of this member.
    fn is_published(&self) -> bool {
        let config = &self.config;
        let member = self.stores.cluster.member(config.member_id.0);
        member.is_some_and(|m| m.name == config.name && m.client_urls == config.client_urls)
    }

    /// Completes the publishing of this member if an installed snapshot contains its name and URLs. The entry that
    /// published them may be covered by the snapshot, and is then never applied here.
    pub(super) fn finish_publishing_by_snapshot(&mut self) {
        if self.is_published() {
            self.finish_publishing();
        }
    }

    /// Completes the publishing of this member after a linearizable read, or publishes it again if its name or URLs have
    /// changed meanwhile.
    pub(super) fn finish_publishing_by_read(&mut self) {
        if self.is_published() {
            self.finish_publishing();
        } else {
            self.retry_publishing();
        }
    }

    /// Records and logs, once, that the cluster knows the name and URLs of this member, and tells the driver that
    /// clients may be served.
    pub(super) fn finish_publishing(&mut self) {
        if self.publish_state != PublishState::Done {
            self.publish_state = PublishState::Done;
            self.actions.notices.push(LogEvent::Published);
            self.log_duplicate_members();
            self.actions.ready = true;
        }
    }

    /// Publishes this member again at the next tick or message, unless that is done.
    pub(super) fn retry_publishing(&mut self) {
        if self.publish_state != PublishState::Done {
            self.publish_state = PublishState::NotYet;
        }
    }
}
