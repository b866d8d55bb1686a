//! Revocations that wait in the backlog. Another member may have acknowledged them, so their leases must not be renewed.
use std::collections::BTreeMap;

use quorate_auth::Identity;
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb::LeaseRevokeRequest;
use raft::eraftpb::{Entry, EntryType};

use super::Leases;
use crate::internal_raft_request::Content;
use crate::parts::applying::Applying;
use crate::parts::raft_node::RaftNode;
use crate::{Request, Stores, internal_raft_request};

#[derive(Default)]
pub(super) struct WaitingRevocations {
    /// Proposers, by lease and index. Applied revocations may remain.
    proposers: BTreeMap<(LeaseId, u64), Identity>,
    /// Index up to which the backlog was searched.
    searched_index: u64,
}

impl WaitingRevocations {
    /// Examines the next entry of the backlog, and records it if it is a revocation. Returns false, without advancing, if the
    /// entry may change which requests are permitted.
    fn search(&mut self, entry: &Entry) -> bool {
        if entry.get_entry_type() == EntryType::EntryNormal
            && !internal_raft_request::is_key_write(&entry.data)
            && let Ok(envelope) = internal_raft_request::decode(&entry.data)
            && let Content::Request(request) = envelope.content
        {
            match &*request {
                Request::LeaseRevoke(revoke) => {
                    self.proposers
                        .insert((LeaseId(revoke.id), entry.index), envelope.identity);
                }
                Request::LeaseGrant(grant) => {
                    // The id is granted again, so earlier revocations concern another lease.
                    let earlier = (LeaseId(grant.id), 0)..(LeaseId(grant.id), entry.index);
                    self.proposers
                        .extract_if(earlier, |_, _| true)
                        .for_each(drop);
                }
                // These change neither permissions nor alarms.
                Request::Compaction(_) | Request::LeaseCheckpoint(_) | Request::Authenticate(_) => {
                }
                _ => return false,
            }
        }
        self.searched_index = entry.index;
        true
    }
}

impl Leases {
    /// Returns whether the backlog of committed but unapplied entries has a revocation of the lease that will succeed:
    /// its proposer is permitted, and no alarm blocks it. Returns `None` if only applying the entries can tell,
    /// or if checking the permissions is too much work for this turn. It is always false on a single member, where no other member can have acknowledged a revocation.
    pub(super) fn is_revocation_waiting(
        &mut self,
        node: &RaftNode,
        stores: &Stores,
        applying: &Applying,
        id: LeaseId,
    ) -> Option<bool> {
        if applying.backlog().is_empty() || node.is_installing() || node.is_single_member() {
            return Some(false);
        }
        let waiting = &mut self.waiting_revocations;
        let first_index = applying.backlog()[0].index;
        // Applied revocations are removed only once they are the majority, which amortizes the cost.
        if waiting.proposers.len() > 2 * applying.backlog().len() {
            waiting
                .proposers
                .retain(|(_, index), _| *index >= first_index);
        }
        let searched_count = applying
            .backlog()
            .partition_point(|entry| entry.index <= waiting.searched_index);
        for entry in applying.backlog().range(searched_count..) {
            if !waiting.search(entry) {
                // This entry may change permissions or alarms, so the current ones do not predict the result of a
                // revocation.
                return Some(false);
            }
        }
        let request = Request::LeaseRevoke(LeaseRevokeRequest { id: id.0 });
        let meter = applying.meter();
        for (_, identity) in waiting.proposers.range((id, first_index)..=(id, u64::MAX)) {
            let permission = stores.check_auth(&meter, identity, &request)?;
            if permission.is_ok() {
                let is_allowed = stores.check_alarms(&request).is_ok();
                // A put before it may attach a key that its proposer must not delete.
                let is_certain = !is_allowed || !stores.auth.is_enabled();
                return is_certain.then_some(is_allowed);
            }
        }
        Some(false)
    }
}
