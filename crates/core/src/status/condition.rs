//! The part of the status that says whether a member can serve: its disk, its lag, its damage and its connections.
use std::sync::atomic::Ordering::Relaxed;

use quorate_proto::MemberId;

use super::MemberStatus;
use crate::condition::{Condition, IgnoredPeer, LeaderReport};

impl MemberStatus {
    /// Sets the free space of the disk in bytes. Without a call it is unlimited.
    pub fn set_disk_room(&self, bytes: u64) {
        self.disk_room.store(bytes, Relaxed);
        self.set_free_space(bytes);
    }

    /// Sets the free space of a disk that is not guarded. It limits only the entries that are kept for followers.
    pub fn set_free_space(&self, bytes: u64) {
        self.free_space.store(bytes, Relaxed);
    }

    pub(crate) fn free_space(&self) -> u64 {
        self.free_space.load(Relaxed)
    }

    /// Returns the bytes of the last [`set_disk_room`](Self::set_disk_room).
    pub fn disk_room(&self) -> u64 {
        self.disk_room.load(Relaxed)
    }

    /// Sets the verdict of the [`LagWatchdog`](crate::LagWatchdog).
    pub fn set_lagging(&self, is_lagging: bool) {
        self.lagging.store(is_lagging, Relaxed);
    }

    /// Returns true if the cluster has a leader with which this member does not keep up.
    pub fn is_behind(&self) -> bool {
        self.lagging.load(Relaxed) && self.leader().0 != 0
    }

    /// Returns the commit index of the cluster, as far as this member knows it.
    pub fn leader_committed(&self) -> u64 {
        self.leader_committed.load(Relaxed).max(self.committed())
    }

    /// Sets whether this member stops for a repair as soon as the cluster can spare it.
    pub fn set_awaits_repair(&self, awaits_repair: bool) {
        self.awaits_repair.store(awaits_repair, Relaxed);
    }

    /// Sets whether this member is damaged, and the others can serve all clients without it.
    pub fn set_dispensable(&self, is_dispensable: bool) {
        self.dispensable.store(is_dispensable, Relaxed);
    }

    /// Returns the value of the last [`set_dispensable`](Self::set_dispensable).
    pub fn is_dispensable(&self) -> bool {
        self.dispensable.load(Relaxed)
    }

    /// Records that the running peers have reached this member at its peer URLs.
    pub fn set_reached(&self) {
        self.reached.store(true, Relaxed);
    }

    /// Returns true after [`set_reached`](Self::set_reached).
    pub fn was_reached(&self) -> bool {
        self.reached.load(Relaxed)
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
            room_bytes: self.disk_room(),
            is_damaged: self.damaged.load(Relaxed),
            awaits_repair: self.awaits_repair.load(Relaxed),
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

    /// Takes in the report of a leader, unless it is of another term.
    pub fn handle_leader_report(&self, report: LeaderReport) {
        if report.term == self.term() {
            self.set_leader_committed(report.committed);
        }
    }
}

impl MemberStatus {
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
