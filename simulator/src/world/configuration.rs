//! Tracks the members of the cluster, which members know of the latest change, and whether it could be lost.
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{MemberStatus, Submission};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{EntryType, MessageType};

use super::{Event, World};
use crate::node::{Machine, Status};

/// List of members, as known to the member with the highest applied index so far. That member may be gone by now.
#[derive(Default)]
pub(super) struct Configuration {
    /// Highest applied index.
    applied: u64,
    /// Index of the last change of the voters. Members that have applied it agree on the voters.
    pub(super) since: u64,
    /// Index from which each member is known to have run, by id.
    pub(super) published: BTreeMap<u64, u64>,
    members: Arc<Vec<pb::Member>>,
}

impl Configuration {
    /// Updates the list from the status of a member.
    pub(super) fn update(&mut self, status: &MemberStatus) {
        let applied = status.applied();
        if applied <= self.applied {
            return;
        }
        let members = status.members();
        if !Arc::ptr_eq(&members, &self.members) {
            let who = |m: &pb::Member| (m.id, m.is_learner);
            if !members.iter().map(who).eq(self.members.iter().map(who)) {
                self.since = applied;
            }
            for member in members.iter().filter(|m| !m.client_ur_ls.is_empty()) {
                self.published.entry(member.id).or_insert(applied);
            }
            self.members = members;
        }
        self.applied = applied;
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = u64> + '_ {
        let voters = self.members.iter().filter(|m| !m.is_learner);
        voters.map(|m| m.id)
    }
}

impl World {
    /// Returns true if the cluster keeps its quorum when it loses `more` voters in addition to those already lost, and
    /// the voter with id `leaver`, if any, is removed.
    pub(super) fn can_spare(&self, more: usize, leaver: Option<u64>) -> bool {
        let voters = self.configuration.voters();
        let left: Vec<u64> = voters.filter(|id| Some(*id) != leaver).collect();
        let lost = left.iter().filter(|id| self.is_lost(**id)).count();
        let minority = |voters: usize| voters.saturating_sub(1) / 2;
        // A member that does not know of the removal yet still counts the removed one.
        let all = left.len() + usize::from(leaver.is_some());
        lost + more <= minority(left.len())
            && lost + more + usize::from(leaver.is_some()) <= minority(all)
    }

    /// Returns true if the member with this id cannot be relied on: it is damaged, failed, removed or has not joined
    /// yet.
    pub(super) fn is_lost(&self, id: u64) -> bool {
        let machine = self.machines.values().find(|m| m.member_id.0 == id);
        machine.is_none_or(|m| {
            m.damage.is_some()
                || !m.has_joined
                || matches!(m.status, Status::Failed(_) | Status::Removed)
        })
    }

    /// Returns true if more than half of the machines have a member that is not lost. Meant for runs that may damage a
    /// majority, in which the members never change.
    pub(crate) fn has_sound_majority(&self) -> bool {
        let founders = self.machines.values();
        let lost = founders.filter(|m| self.is_lost(m.member_id.0)).count();
        2 * lost < self.machines.len()
    }

    /// Returns true if every member runs or has reported why it stopped.
    pub(crate) fn has_no_silent_stop(&self) -> bool {
        self.machines.values().all(|m| match &m.status {
            Status::Failed(why) => !why.is_empty(),
            Status::Removed => true,
            Status::Up | Status::Down => m.running.is_some(),
        })
    }

    /// Returns true if all voters that are not lost have durably stored the current list of voters, and no membership change is
    /// pending.
    ///
    /// Otherwise, members may still need the votes of removed ones.
    pub(super) fn is_settled(&self) -> bool {
        let knows = |m: &Machine| {
            let durable = m.member().map(|m| m.stores().backend.durable().index);
            durable.is_some_and(|index| index >= self.configuration.since)
        };
        let mut voters = self.configuration.voters().filter(|id| !self.is_lost(*id));
        let all_know = voters.all(|id| {
            let machine = self.machines.values().find(|m| m.member_id.0 == id);
            machine.is_some_and(knows)
        });
        all_know && self.operator.has_no_pending_change() && !self.has_pending_change()
    }

    /// Returns true if a membership change may still be committed, because it is in a log or on the way to one.
    fn has_pending_change(&self) -> bool {
        let committed = self.committed.len() as u64;
        let standing = self
            .machines
            .values()
            .filter(|m| matches!(m.status, Status::Up | Status::Down));
        let is_held = |m: &Machine| {
            let is_asked = m.running.as_ref().is_some_and(|r| {
                let changes = |s: &Submission| matches!(s, Submission::ChangeMembers { .. });
                r.inbox.iter().any(changes)
            });
            is_asked || m.log.range(committed + 1..).any(|(_, e)| e.kind != 0)
        };
        let is_carried = |event: &Event| match event {
            Event::Deliver(delivery) => {
                let message = &delivery.message;
                let changes = |kind: EntryType| kind != EntryType::EntryNormal;
                message.r#type() == MessageType::MsgProp
                    && message.entries.iter().any(|e| changes(e.r#type()))
            }
            _ => false,
        };
        let mut standing = standing;
        standing.any(is_held) || self.queue.iter().any(|item| is_carried(&item.event))
    }
}
