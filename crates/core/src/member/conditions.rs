//! The conditions of the members, which decide to whom leadership may move.
use std::collections::BTreeMap;

use quorate_proto::MemberId;

use super::Member;
use crate::condition::Condition;
use crate::has_started::HasStarted as _;

/// Time after which a report is no longer believed, in milliseconds.
const REPORT_AGE_MS_MAX: u64 = 5_000;

/// The last reports of the other Quorate members; `None` for one that did not respond.
#[derive(Debug, Default)]
pub(super) struct PeerConditions {
    reports: BTreeMap<MemberId, Option<Condition>>,
    reported_ms: u64,
}

impl Member {
    /// Stores the conditions of the members that [`Self::take_quota_request`] has named.
    #[doc(hidden)]
    pub fn handle_member_conditions(&mut self, reports: Vec<(MemberId, Option<Condition>)>) {
        self.conditions.reports = reports.into_iter().collect();
        self.conditions.reported_ms = self.now_ms;
    }

    /// Publishes this member's own condition, once per tick: the started members to which it has no connection, and
    /// whether its database is damaged.
    pub(super) fn publish_condition(&mut self) {
        let started = self
            .stores
            .cluster
            .members()
            .filter(|member| member.has_started());
        let is_unreached =
            |id: &MemberId| *id != self.config.member_id && !self.active_peers.is_active(*id);
        let unreached = started
            .map(|member| MemberId(member.id))
            .filter(is_unreached);
        let status = &self.shared_status;
        status.set_unreached(unreached.collect());
        status.set_damaged(self.stores.backend.known_damage().is_some());
    }

    /// Returns the last condition that a member has reported, unless the report is too old.
    pub(super) fn condition_of(&self, id: MemberId) -> Option<&Condition> {
        let is_recent = self.now_ms <= self.conditions.reported_ms + REPORT_AGE_MS_MAX;
        let report = self.conditions.reports.get(&id)?;
        report.as_ref().filter(|_| is_recent)
    }

    /// Returns false if `id` or a member that is connected to this one reports that the two have no connection. That member
    /// would have no leader if `id` led.
    pub(super) fn reaches_the_others(&self, id: MemberId) -> bool {
        let cannot_reach = |from, to| {
            self.condition_of(from)
                .is_some_and(|condition| condition.unreached.contains(&to))
        };
        let mut connected = self.active_peers.0.keys();
        !connected.any(|other| cannot_reach(id, *other) || cannot_reach(*other, id))
    }

    /// Returns true unless the members' reports show that `id` would be a bad leader.
    pub(super) fn is_fit_to_lead(&self, id: MemberId) -> bool {
        let is_unfit = |condition: &Condition| {
            condition.is_damaged || condition.is_behind || condition.room_bytes == 0
        };
        self.reaches_the_others(id) && !self.condition_of(id).is_some_and(is_unfit)
    }
}
