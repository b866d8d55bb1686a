//! Requests that the member proposes itself, without a client.
use quorate_auth::Identity;
use quorate_proto::{LeaseId, etcdserverpb as pb};
use raft::eraftpb::Entry;

use super::Proposals;
use super::own_revisions::Author;
use crate::parts::context::Context;
use crate::parts::next_step::OwnRequest;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::raft_conversion::normal_entry;
use crate::{Request, Stores, internal_raft_request};

impl Proposals {
    /// Records the start time of a request that this member proposes itself.
    fn start_own_request_timer(&mut self, cx: &Context, id: u64, request: &Request) {
        let now_ns = (cx.settings.stopwatch.now_ns)();
        self.own_requests.insert(id, (request.op(), now_ns));
    }

    /// Records the duration of one of this member's own requests, and whether raft accepted it. Ignores other requests.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/v3_server.go processInternalRaftRequestOnce. There, a request that raft
    /// accepted is a success, whatever its result.
    pub(crate) fn finish_own_request_timer(&mut self, cx: &Context, id: u64, was_accepted: bool) {
        if let Some((op, started_ns)) = self.own_requests.remove(&id) {
            let took_ns = (cx.settings.stopwatch.now_ns)().saturating_sub(started_ns);
            cx.status
                .metrics()
                .record_own_request(op, was_accepted, took_ns);
        }
    }

    /// Drops the start times of this member's own requests that were cancelled. Their durations are not recorded.
    pub(super) fn drop_cancelled_timers(&mut self) {
        let waiters = &self.waiters;
        self.own_requests.retain(|id, _| waiters.contains(*id));
    }

    /// Returns the entry for a request of this member itself, and registers its waiter. The request runs as root if authentication is on.
    pub(crate) fn add_own_proposal(
        &mut self,
        cx: &mut Context,
        stores: &Stores,
        own: OwnRequest,
    ) -> Entry {
        let identity = if stores.auth.is_enabled() {
            Identity {
                username: "root".to_owned(),
                revision: stores.auth.revision(),
            }
        } else {
            Identity {
                username: String::new(),
                revision: 0,
            }
        };
        let id = cx.ids.next();
        self.start_own_request_timer(cx, id, &own.request);
        self.register(cx, id, own.waiter);
        normal_entry(internal_raft_request::encode(
            id,
            &identity,
            &own.request,
            None,
        ))
    }

    /// Proposes a request of this member itself.
    pub(crate) fn propose_own(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        stores: &Stores,
        peers: &Peers,
        request: OwnRequest,
    ) {
        let entry = self.add_own_proposal(cx, stores, request);
        self.propose(cx, node, peers, vec![entry]);
    }

    /// Returns the entry that revokes an expired lease, and registers its waiter.
    pub(crate) fn add_expiry(&mut self, cx: &mut Context, stores: &Stores, id: LeaseId) -> Entry {
        let revoke = Request::LeaseRevoke(pb::LeaseRevokeRequest { id: id.0 });
        let entry = self.add_own_proposal(cx, stores, OwnRequest::internal(revoke));
        // The expiry is recorded as the author of the revision that deletes the lease's keys.
        let author = Author {
            method: "LeaseExpiry",
            ..Author::default()
        };
        self.keep_author(cx, Some(author));
        entry
    }
}
