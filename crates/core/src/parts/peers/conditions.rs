//! The conditions of the members, which decide to whom leadership may move.
use std::collections::BTreeMap;

use quorate_proto::MemberId;

use super::Peers;
use crate::Stores;
use crate::condition::Condition;
use crate::has_started::HasStarted as _;
use crate::parts::context::Context;

/// Time after which a report is no longer believed, in milliseconds.
const REPORT_AGE_MS_MAX: u64 = 5_000;

/// The last reports of the other Quorate members; `None` for one that did not respond.
#[derive(Debug, Default)]
pub(super) struct PeerConditions {
    reports: BTreeMap<MemberId, Option<Condition>>,
    reported_ms: u64,
}

impl Peers {
    /// See [`Member::handle_member_conditions`](crate::Member::handle_member_conditions).
    pub(crate) fn handle_member_conditions(
        &mut self,
        cx: &Context,
        reports: Vec<(MemberId, Option<Condition>)>,
    ) {
        self.conditions.reports = reports.into_iter().collect();
        self.conditions.reported_ms = cx.now_ms;
    }

    /// Publishes this member's own condition, once per tick: the started members to which it has no connection, and
    /// whether its database is damaged.
    pub(crate) fn publish_condition(&self, cx: &Context, stores: &Stores) {
        let started = stores
            .cluster
            .members()
            .filter(|member| member.has_started());
        let is_unreached =
            |id: &MemberId| *id != cx.settings.member_id && !self.active.is_active(*id);
        let unreached = started
            .map(|member| MemberId(member.id))
            .filter(is_unreached);
        let status = &cx.status;
        status.set_unreached(unreached.collect());
        status.set_damaged(stores.backend.known_damage().is_some());
    }

    /// Returns the last condition that a member has reported, unless the report is too old.
    pub(crate) fn condition_of(&self, cx: &Context, id: MemberId) -> Option<&Condition> {
        let is_recent = cx.now_ms <= self.conditions.reported_ms + REPORT_AGE_MS_MAX;
        let report = self.conditions.reports.get(&id)?;
        report.as_ref().filter(|_| is_recent)
    }

    /// Returns false if `id` or a member that is connected to this one reports that the two have no connection. That member
    /// would have no leader if `id` led.
    pub(crate) fn reaches_the_others(&self, cx: &Context, id: MemberId) -> bool {
        let cannot_reach = |from, to| {
            self.condition_of(cx, from)
                .is_some_and(|condition| condition.unreached.contains(&to))
        };
        let mut connected = self.active.0.keys();
        !connected.any(|other| cannot_reach(id, *other) || cannot_reach(*other, id))
    }

    /// Returns true unless the members' reports show that `id` would be a bad leader.
    pub(crate) fn is_fit_to_lead(&self, cx: &Context, id: MemberId) -> bool {
        let is_unfit = |condition: &Condition| {
            condition.is_damaged || condition.is_behind || condition.room_bytes == 0
        };
        self.reaches_the_others(cx, id) && !self.condition_of(cx, id).is_some_and(is_unfit)
    }
}
