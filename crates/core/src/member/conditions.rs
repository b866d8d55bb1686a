//! The conditions of the members: whether a majority has room on its disks, and to whom leadership may move.
use std::collections::BTreeMap;

use quorate_proto::MemberId;

use super::Member;
use crate::condition::Condition;
use crate::disk_room::{Source, room_of_majority};
use crate::has_started::HasStarted as _;

/// Room of a disk below which it is reported more often, in bytes.
const TIGHT_ROOM_BYTES: u64 = 256 << 20;
/// Time after which a report is no longer believed, in milliseconds.
const REPORT_AGE_MS_MAX: u64 = 5_000;

/// The last reports of the other Quorate members; `None` for one that did not respond.
#[derive(Debug, Default)]
pub(super) struct PeerConditions {
    reports: BTreeMap<MemberId, Option<Condition>>,
    reported_ms: u64,
}

impl Member {
    /// Stores the conditions of the members that [`Self::take_quota_request`] has named, and derives the room of the majority.
    #[doc(hidden)]
    pub fn handle_member_conditions(&mut self, reports: Vec<(MemberId, Option<Condition>)>) {
        self.conditions.reports = reports.into_iter().collect();
        self.conditions.reported_ms = self.now_ms;
        let room = |id| match self.conditions.reports.get(&id) {
            _ if id == self.config.member_id => Some(self.shared_status.room().own_bytes()),
            Some(report) => report.as_ref().and_then(usable_room),
            None => self.active_peers.is_active(id).then_some(u64::MAX),
        };
        let voters = || self.stores.cluster.voters().map(|m| MemberId(m.id));
        let bytes = room_of_majority(voters().filter_map(room).collect(), voters().count());
        if let Some(bytes) = bytes {
            self.shared_status
                .room()
                .set_majority(bytes, Source::Members);
        }
    }

    /// Publishes this member's own condition, once per tick.
    pub(super) fn publish_condition(&mut self) {
        let others = self.stores.cluster.members().filter(|m| m.has_started());
        let is_unreached =
            |id: &MemberId| *id != self.config.member_id && !self.active_peers.is_active(*id);
        let unreached = others.map(|m| MemberId(m.id)).filter(is_unreached);
        let status = &self.shared_status;
        status.set_unreached(unreached.collect());
        status.set_damaged(self.stores.backend.known_damage().is_some());
        status.room().age(self.config.tick_ms);
    }

    /// Returns true if this member must collect the conditions: as the leader, or under a leader that does not, once its own
    /// disk is nearly full.
    pub(super) fn collects_conditions(&self) -> bool {
        let room = self.shared_status.room();
        self.is_leader() || room.own_bytes() < TIGHT_ROOM_BYTES && !room.is_told()
    }

    /// Returns true if little room is left for puts.
    pub(super) fn is_room_tight(&self) -> bool {
        self.shared_status.room().deciding_bytes() < TIGHT_ROOM_BYTES
    }

    /// Returns the last condition that a member has told, unless that is long ago.
    pub(super) fn condition_of(&self, id: MemberId) -> Option<&Condition> {
        let is_recent = self.now_ms <= self.conditions.reported_ms + REPORT_AGE_MS_MAX;
        let report = self.conditions.reports.get(&id)?;
        report.as_ref().filter(|_| is_recent)
    }

    /// Returns false if a member that this one reaches has no connection to `id`, as one of the two tells. It would have no leader
    /// if `id` led.
    pub(super) fn reaches_the_others(&self, id: MemberId) -> bool {
        let misses = |from, to| {
            self.condition_of(from)
                .is_some_and(|told| told.unreached.contains(&to))
        };
        let mut reached = self.active_peers.0.keys();
        !reached.any(|other| misses(id, *other) || misses(*other, id))
    }

    /// Returns true if nothing that the members have told speaks against `id` as the next leader.
    pub(super) fn is_fit_to_lead(&self, id: MemberId) -> bool {
        let is_unfit = |told: &Condition| told.is_damaged || told.is_behind || told.room_bytes == 0;
        self.reaches_the_others(id) && !self.condition_of(id).is_some_and(is_unfit)
    }
}

/// Returns the room of a member, unless it is of no use because the member takes no entries for another reason.
fn usable_room(condition: &Condition) -> Option<u64> {
    Some(condition.room_bytes).filter(|bytes| *bytes == 0 || !condition.is_behind)
}
