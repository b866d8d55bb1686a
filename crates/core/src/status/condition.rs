//! The part of the status that says whether a member can serve: its disk, its lag, its damage and its connections.
use std::sync::atomic::Ordering::Relaxed;

use quorate_proto::MemberId;

use super::MemberStatus;
use crate::condition::{Condition, IgnoredPeer, LeaderReport};

impl MemberStatus {
    /// Returns true if the cluster has a leader with which this member does not keep up.
    pub fn is_behind(&self) -> bool {
        self.driver.is_lagging() && self.leader().0 != 0
    }

    /// Returns the commit index of the cluster, as far as this member knows it.
    pub fn leader_committed(&self) -> u64 {
        let reported = self.driver.reported_commit(self.term());
        let appended = self.leader_committed.load(Relaxed);
        self.committed().max(appended).max(reported)
    }

    /// Returns the cause while the member is [suspended](crate::Member::suspend).
    pub fn suspension(&self) -> Option<String> {
        self.details.read().suspension.clone()
    }

    /// Returns true if the member is suspended, and the cluster is proven to have all its data.
    pub fn is_data_kept(&self) -> bool {
        self.details.read().is_data_kept
    }

    /// Returns the highest revision that a peer with this member's data has reported during its suspension, or else 0.
    pub fn peer_revision(&self) -> i64 {
        self.details.read().peer_revision
    }

    /// Returns the peers that hold another history.
    pub fn ignored_peers(&self) -> Vec<IgnoredPeer> {
        self.details.read().ignored_peers.clone()
    }

    /// Returns the condition that this member tells the others.
    pub fn condition(&self) -> Condition {
        Condition {
            room_bytes: self.driver.disk_room(),
            is_damaged: self.damaged.load(Relaxed),
            awaits_repair: self.driver.awaits_repair(),
            is_behind: self.is_behind(),
            unreached: self.details.read().unreached.clone(),
        }
    }

    /// Returns what this member tells when it asks for conditions, if it leads.
    pub fn leader_report(&self) -> Option<LeaderReport> {
        (self.leader() == self.member_id).then(|| LeaderReport {
            term: self.term(),
            committed: self.committed(),
        })
    }

    pub(crate) fn set_leader_committed(&self, index: u64) {
        self.leader_committed.store(index, Relaxed);
    }

    pub(crate) fn set_ignored_peers(&self, peers: Vec<IgnoredPeer>) {
        if self.details.read().ignored_peers != peers {
            self.details.write().ignored_peers = peers;
        }
    }

    pub(crate) fn set_suspension(&self, cause: Option<String>) {
        self.details.write().suspension = cause;
    }

    pub(crate) fn set_data_kept(&self, is_kept: bool) {
        self.details.write().is_data_kept = is_kept;
    }

    pub(crate) fn set_peer_revision(&self, revision: i64) {
        self.details.write().peer_revision = revision;
    }

    pub(crate) fn set_damaged(&self, is_damaged: bool) {
        self.damaged.store(is_damaged, Relaxed);
    }

    pub(crate) fn set_unreached(&self, ids: Vec<MemberId>) {
        if self.details.read().unreached != ids {
            self.details.write().unreached = ids;
        }
    }
}
