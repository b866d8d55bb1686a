//! The leadership of this member, and its transfer.
use std::collections::BTreeMap;

use quorate_proto::MemberId;

use super::Member;
use crate::Contact;
use crate::parts::transfers;

impl Member {
    /// Returns true if this member leads.
    pub fn leads(&self) -> bool {
        self.node.is_leader()
    }

    /// Transfers leadership before this member stops, to the voter with the oldest connection, a fit one if possible.
    /// Returns its id, or `None` if there is no such voter or this member does not lead.
    ///
    /// The caller must continue to drive the member until [`Self::leads`] returns false, or until it no longer wants to wait.
    pub fn transfer_leadership_for_stop(&mut self) -> Option<MemberId> {
        let target = transfers::transfer_for_stop(
            &self.cx,
            &mut self.node,
            &self.stores.cluster,
            &self.peers,
        )?;
        self.process_ready();
        Some(target)
    }

    /// Returns true if this member no longer leads, keeps no more proposals of other members, and its term and vote are
    /// durable. Only then have the forwarded proposals been sent.
    pub fn has_transferred_leadership(&self) -> bool {
        !self.node.is_leader()
            && self.proposals.counts().forwarded == 0
            && !self.node.has_unsynced_vote()
    }

    /// Sets the priority of this member, and those that other members have told.
    pub fn set_leader_priorities(&mut self, own: i64, others: BTreeMap<MemberId, i64>) {
        self.transfers.set_leader_priorities(own, others);
    }

    /// Returns what this member knows of the entries that its cluster has committed.
    pub fn contact(&self) -> Contact {
        self.elections.contact(&self.cx, &self.node)
    }
}
