//! Publishing the name and client URLs of this member to the cluster. A member serves clients once the cluster knows them.
use quorate_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};

use super::Membership;
use super::duplicate_members::log_duplicate_members;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::next_step::OwnRequest;
use crate::parts::raft_node::RaftNode;
use crate::waiters::{Waiter, Waiters};
use crate::{Cluster, Request};

/// Progress of the publishing since the start of this member.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PublishState {
    NotYet,
    /// A linearizable read is under way.
    Reading,
    Proposed,
    Done,
}

/// The way in which this member publishes its name and client URLs.
pub(crate) enum Publication {
    /// A linearizable read confirms that the store has them.
    Read,
    Propose(Box<OwnRequest>),
}

impl Membership {
    /// Completes the publishing of this member if an installed snapshot contains its name and URLs. The entry that
    /// published them may be covered by the snapshot, and is then never applied here.
    pub(crate) fn finish_publishing_by_snapshot(&mut self, cx: &mut Context, cluster: &Cluster) {
        if is_published(cx, cluster) {
            self.finish_publishing(cx, cluster);
        }
    }

    /// Completes the publishing of this member after a linearizable read, or publishes it again if its name or URLs have
    /// changed meanwhile.
    pub(crate) fn finish_publishing_by_read(&mut self, cx: &mut Context, cluster: &Cluster) {
        if is_published(cx, cluster) {
            self.finish_publishing(cx, cluster);
        } else {
            self.retry_publishing();
        }
    }

    /// Records and logs, once, that the cluster knows the name and URLs of this member, and tells the driver that
    /// clients may be served.
    pub(crate) fn finish_publishing(&mut self, cx: &mut Context, cluster: &Cluster) {
        if self.publish_state != PublishState::Done {
            self.publish_state = PublishState::Done;
            cx.log(LogEvent::Published);
            log_duplicate_members(cx, cluster);
            cx.output.ready = true;
        }
    }

    /// Publishes this member again at the next tick or message, unless that is done.
    pub(crate) fn retry_publishing(&mut self) {
        if self.publish_state != PublishState::Done {
            self.publish_state = PublishState::NotYet;
        }
    }

    /// Returns how this member publishes its name and client URLs, unless that is done or under way, or there is no leader.
    ///
    /// After most restarts the store already contains the same name and URLs. A linearizable read is enough then, and no entry is
    /// proposed. Such an entry would also mark this member as started on members that have lost their data, and so hide
    /// their loss.
    ///
    /// Differs from etcd, which proposes an entry at every start.
    pub(crate) fn start_publishing(
        &mut self,
        cx: &Context,
        node: &RaftNode,
        cluster: &Cluster,
        waiters: &Waiters,
    ) -> Option<Publication> {
        if node.leader_id() == 0 {
            return None;
        }
        let is_due = match self.publish_state {
            PublishState::NotYet => true,
            // A proposal that has lost its waiter has failed.
            PublishState::Proposed => !waiters.has_publication(),
            PublishState::Reading | PublishState::Done => false,
        };
        if !is_due {
            return None;
        }
        if is_published(cx, cluster) {
            self.publish_state = PublishState::Reading;
            return Some(Publication::Read);
        }
        self.publish_state = PublishState::Proposed;
        let attributes = Attributes {
            name: cx.settings.name.clone(),
            client_urls: cx.settings.client_urls.clone(),
        };
        let request = Request::ClusterMemberAttrSet(ClusterMemberAttrSetRequest {
            member_id: cx.settings.member_id.0,
            member_attributes: Some(attributes),
        });
        let waiter = Waiter::Publish;
        Some(Publication::Propose(Box::new(OwnRequest {
            request,
            waiter,
        })))
    }

    /// Returns true once the cluster knows the name and URLs of this member.
    pub(crate) fn has_published(&self) -> bool {
        self.publish_state == PublishState::Done
    }
}

/// Returns whether the store contains the current name and client URLs of this member.
fn is_published(cx: &Context, cluster: &Cluster) -> bool {
    let config = &cx.settings;
    let member = cluster.member(config.member_id.0);
    member.is_some_and(|m| m.name == config.name && m.client_urls == config.client_urls)
}
