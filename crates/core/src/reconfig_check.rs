//! Safety check of member changes before they are proposed, and their encoding for the log.
use std::collections::BTreeMap;

use quorate_proto::MemberId;
use quorate_proto::raftpb::{ConfChange, ConfChangeType};

use crate::cluster::{Cluster, Member};
use crate::ids::member_id;
use crate::output::LogEvent;
use crate::{Error, MemberChange};

/// Time that a member must have been connected to count, in milliseconds. Source: etcd v3.7.1 server.go HealthInterval.
const HEALTH_INTERVAL_MS: u64 = 5_000;

/// Active connections to other members, with the time since when each is active, in milliseconds of the member's clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct ActivePeers(pub(crate) BTreeMap<MemberId, u64>);

impl ActivePeers {
    pub(crate) fn is_active(&self, id: MemberId) -> bool {
        self.0.contains_key(&id)
    }

    /// Returns true if the connection became active before this time and has stayed active.
    pub(crate) fn is_connected_since(&self, id: MemberId, since_ms: u64) -> bool {
        self.0.get(&id).is_some_and(|active| *active < since_ms)
    }

    /// Counts the members that were connected before this time and have stayed connected, including this one.
    pub(crate) fn count_connected_since<'a>(
        &self,
        own: MemberId,
        members: impl Iterator<Item = &'a Member>,
        since_ms: u64,
    ) -> usize {
        let is_connected =
            |m: &&Member| m.id == own.0 || self.is_connected_since(MemberId(m.id), since_ms);
        members.filter(is_connected).count()
    }

    /// Returns the one of `ids` with the oldest active connection, or `None` if none of them is connected.
    pub(crate) fn longest_connected(
        &self,
        ids: impl Iterator<Item = MemberId>,
    ) -> Option<MemberId> {
        let connected = ids.filter_map(|id| self.0.get(&id).map(|since_ms| (*since_ms, id)));
        let (_, oldest) = connected.min()?;
        Some(oldest)
    }
}

/// Input of the strict reconfiguration check.
pub(crate) struct ReconfigState<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) active_peers: &'a ActivePeers,
    pub(crate) own: MemberId,
    pub(crate) now_ms: u64,
}

impl ReconfigState<'_> {
    /// Checks a member change as etcd's strict reconfiguration check does.
    ///
    /// # Errors
    /// Returns [`Error::NotEnoughStarted`] or [`Error::Unhealthy`]. Source: etcd v3.7.1 server/etcdserver/server.go
    /// mayAddMember, mayRemoveMember, mayPromoteMember.
    pub(crate) fn check(&self, change: &MemberChange) -> Result<(), Error> {
        match change {
            MemberChange::Add { is_learner, .. } => self.may_add(*is_learner),
            MemberChange::Remove { id } => self.may_remove(*id),
            MemberChange::Promote { .. } => {
                // A promotion adds one voter, which has already started as a learner.
                let (voters, started) = self.voters_without(None);
                check_enough_started(voters + 1, started + 1)
            }
            MemberChange::Update { .. } => Ok(()),
        }
    }

    /// Returns the log event for a change that [`Self::check`] rejected with `error`. `unix_s` is the time from which
    /// the id of a new member is computed.
    pub(crate) fn rejection_event(
        &self,
        change: &MemberChange,
        unix_s: u64,
        error: &Error,
    ) -> LogEvent {
        let (voters, started) = self.voters_without(None);
        // The event reports the numbers of voters after the change.
        let (id, voters, started) = match change {
            MemberChange::Add { peer_urls, .. } => {
                let id = member_id(peer_urls, "", Some(unix_s));
                (id, voters + 1, started)
            }
            MemberChange::Remove { id } => {
                let (voters, started) = self.voters_without(Some(*id));
                (*id, voters, started)
            }
            MemberChange::Promote { id } => (*id, voters + 1, started + 1),
            MemberChange::Update { id, .. } => (*id, voters, started),
        };
        LogEvent::ChangeRejected {
            change: change.clone(),
            id,
            lacks_started: matches!(error, Error::NotEnoughStarted),
            voters,
            started,
            connected: self.connected_voters(),
        }
    }

    /// Checks that enough voters have started and are connected to keep a quorum after a member is added.
    fn may_add(&self, is_learner: bool) -> Result<(), Error> {
        let (voters, started) = self.voters_without(None);
        // A cluster with one voter may always grow, although the new voter has not started. That is how a cluster is
        // rebuilt after a loss.
        let is_rebuilt = started == 1 && voters == 1;
        if !is_learner && !is_rebuilt {
            check_enough_started(voters + 1, started)?;
        }
        // The quorum of `voters + 1`. It is required even if the new member is a learner.
        let quorum_after = voters.div_ceil(2) + 1;
        if voters == 1 || self.connected_voters() >= quorum_after {
            Ok(())
        } else {
            Err(Error::Unhealthy)
        }
    }

    /// Checks that enough voters have started and are connected to keep a quorum after member `id` is removed. A
    /// learner may always be removed.
    fn may_remove(&self, id: MemberId) -> Result<(), Error> {
        if self.cluster.member(id.0).is_some_and(|m| m.is_learner) {
            return Ok(());
        }
        let (remaining, started) = self.voters_without(Some(id));
        check_enough_started(remaining, started)?;
        // A member that is down is not part of the working quorum.
        if id != self.own && !self.active_peers.is_active(id) {
            return Ok(());
        }
        let (voters, _) = self.voters_without(None);
        let quorum_after = voters.saturating_sub(1) / 2 + 1;
        // The member to remove counts as one of the connected voters, so they must exceed that quorum.
        if self.connected_voters() > quorum_after {
            Ok(())
        } else {
            Err(Error::Unhealthy)
        }
    }

    /// Returns the number of voters, including this member, that have been connected for `HEALTH_INTERVAL_MS`.
    fn connected_voters(&self) -> usize {
        let since_ms = self.now_ms.saturating_sub(HEALTH_INTERVAL_MS);
        self.active_peers
            .count_connected_since(self.own, self.cluster.voters(), since_ms)
    }

    /// Returns the number of voters, and how many of them have started. Does not count the member `id`.
    fn voters_without(&self, id: Option<MemberId>) -> (usize, usize) {
        let mut voters = 0;
        let mut started = 0;
        for voter in self.cluster.voters() {
            if Some(MemberId(voter.id)) == id {
                continue;
            }
            voters += 1;
            // As in etcd, a member has started if it has a name.
            if !voter.name.is_empty() {
                started += 1;
            }
        }
        (voters, started)
    }
}

/// Checks that the `started` voters are a majority of all `voters`.
fn check_enough_started(voters: usize, started: usize) -> Result<(), Error> {
    if started > voters / 2 {
        Ok(())
    } else {
        Err(Error::NotEnoughStarted)
    }
}

/// Converts a member change to the configuration change for the log. Returns it with the id of the changed member. The
/// id of a new member is computed from its peer URLs and `unix_s`, the current time.
///
/// Source: etcd v3.7.1 server/etcdserver/server.go AddMember and the functions after it.
pub(crate) fn to_conf_change(
    cluster: &Cluster,
    change: MemberChange,
    request_id: u64,
    unix_s: u64,
) -> (ConfChange, MemberId) {
    let context = |member: Member| Some(Cluster::member_context(&member));
    let (kind, id, context) = match change {
        MemberChange::Add {
            mut peer_urls,
            is_learner,
        } => {
            peer_urls.sort();
            let id = member_id(&peer_urls, "", Some(unix_s));
            let member = Member {
                id: id.0,
                peer_urls,
                is_learner,
                ..Member::default()
            };
            if is_learner {
                let context = Some(cluster.learner_context(member));
                (ConfChangeType::ConfChangeAddLearnerNode, id, context)
            } else {
                (ConfChangeType::ConfChangeAddNode, id, context(member))
            }
        }
        MemberChange::Remove { id } => (ConfChangeType::ConfChangeRemoveNode, id, None),
        MemberChange::Update { id, peer_urls } => {
            let member = Member {
                id: id.0,
                peer_urls,
                ..Member::default()
            };
            (ConfChangeType::ConfChangeUpdateNode, id, context(member))
        }
        MemberChange::Promote { id } => (
            ConfChangeType::ConfChangeAddNode,
            id,
            Some(Cluster::promotion_context(id.0)),
        ),
    };
    let change = ConfChange {
        r#type: Some(kind.into()),
        node_id: Some(id.0),
        context,
        id: Some(request_id),
    };
    (change, id)
}
