//! Requests that the member proposes itself, without a client.
use quorate_auth::Identity;
use raft::eraftpb::Entry;

use super::Member;
use crate::raft_conversion::normal_entry;
use crate::waiters::Waiter;
use crate::{Request, internal_raft_request};

impl Member {
    /// Proposes the periodic requests: expired leases, lease checkpoints, the cluster version, auto compaction, and
    /// this member's attributes. A shadow, which is a copy of another cluster, proposes only its attributes.
    pub(super) fn propose_periodic_requests(&mut self) {
        let mut entries = Vec::new();
        // A shadow has the leases, the history and the version of its source.
        if !self.shared_status.is_shadow() {
            if self.is_caught_up_leader() {
                self.revoke_expired_leases(&mut entries);
                if self.config.lease_checkpoint {
                    self.propose_checkpoints();
                }
                self.poll_versions(&mut entries);
            }
            self.propose_auto_compaction(&mut entries);
        }
        self.propose(entries);
        self.publish_when_due();
    }

    /// Adds the entry for a request of this member itself to `entries`, and registers its waiter. The request runs as
    /// root if authentication is on.
    pub(super) fn add_own_proposal(
        &mut self,
        request: &Request,
        waiter: Waiter,
        entries: &mut Vec<Entry>,
    ) {
        let identity = if self.stores.auth.is_enabled() {
            Identity {
                username: "root".to_owned(),
                revision: self.stores.auth.revision(),
            }
        } else {
            Identity {
                username: String::new(),
                revision: 0,
            }
        };
        let id = self.ids.next();
        self.start_own_request_timer(id, request);
        self.register(id, waiter);
        entries.push(normal_entry(internal_raft_request::encode(
            id, &identity, request, None,
        )));
    }
}
