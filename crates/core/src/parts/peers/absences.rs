//! Members that have had no connection to this one for a while, and have sent it nothing. Only such a member may be replaced by one
//! that rejoins.
use std::collections::BTreeMap;

use quorate_proto::MemberId;

use super::Peers;
use crate::Cluster;
use crate::parts::context::Context;

/// Election timeouts without a connection after which a member is absent.
const ABSENT_ELECTIONS: u64 = 5;

#[derive(Debug, Default)]
pub(super) struct Absences {
    /// Time since which each member has had no connection, by id.
    since_ms: BTreeMap<u64, u64>,
    /// Number of removed members. Each removal starts all times again, so that one member rejoins at a time.
    removed: usize,
}

impl Peers {
    /// Records a message of a member. One that cannot be dialed has no active connection, but is not absent.
    pub(crate) fn note_message(&mut self, from: u64) {
        self.absences.since_ms.remove(&from);
    }

    /// Records since when each other member has had no connection, and publishes those that have had none for
    /// [`ABSENT_ELECTIONS`] election timeouts. All times restart when a member is removed. Call it after the connections were set.
    pub(super) fn track_absences(&mut self, cx: &Context, cluster: &Cluster) {
        let absences = &mut self.absences;
        let now_ms = cx.now_ms;
        let removed = cluster.removed().count();
        let mut before = std::mem::take(&mut absences.since_ms);
        if std::mem::replace(&mut absences.removed, removed) != removed {
            before.clear();
        }
        let others = cluster.members().map(|member| MemberId(member.id));
        for id in others.filter(|id| *id != cx.settings.member_id && !self.active.is_active(*id)) {
            absences
                .since_ms
                .insert(id.0, before.get(&id.0).copied().unwrap_or(now_ms));
        }
        let wait_ms = ABSENT_ELECTIONS * cx.settings.election_timeout_ms();
        let absent = absences
            .since_ms
            .iter()
            .filter(|(_, since_ms)| now_ms >= **since_ms + wait_ms);
        cx.status.set_absent(absent.map(|(id, _)| *id).collect());
    }
}
