//! The checks of a member change before it is proposed.
use prost::Message as _;
use quorate_backend::Applied;
use quorate_proto::MemberId;
use quorate_proto::raftpb::ConfChange;
use raft::GetEntriesContext;
use raft::eraftpb::EntryType;

use super::duplicate_members::check_addresses;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::next_step::{NextStep, PreparedChange, WaitingRequest};
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::reconfig_check::ReconfigState;
use crate::{ChangeError, Cluster, Error, MemberChange, reconfig_check};

/// Returns true if a change adds one learner too many. It must then stay out of the log, because members of etcd with
/// a higher limit would accept it. Returns false while an unapplied change may make room: applying decides then.
fn exceeds_learner_limit(
    node: &RaftNode,
    cluster: &Cluster,
    applied: Applied,
    change: &ConfChange,
) -> bool {
    if cluster.validate(change) != Err(ChangeError::TooManyLearners) {
        return false;
    }
    let log = &node.raft().raft_log;
    let context = GetEntriesContext::empty(false);
    let Ok(unapplied) = log.entries(applied.index + 1, None, context) else {
        return false;
    };
    unapplied
        .iter()
        .all(|entry| entry.get_entry_type() == EntryType::EntryNormal)
}

/// Runs the strict reconfiguration check if it is enabled, and logs a rejection. `unix_s` is the time from which
/// the id of a new member is computed.
fn check_change(
    cx: &mut Context,
    cluster: &Cluster,
    peers: &Peers,
    change: &MemberChange,
    unix_s: u64,
) -> Result<(), Error> {
    if !cx.settings.strict_reconfig_check {
        return Ok(());
    }
    let state = ReconfigState {
        cluster,
        active_peers: peers.active(),
        own: cx.settings.member_id,
        now_ms: cx.now_ms,
    };
    let checked = state.check(change);
    if let Err(error) = &checked {
        let notice = state.rejection_event(change, unix_s, error);
        cx.log(notice);
    }
    checked
}

/// Checks that a learner has at least nine tenths of the leader's log. Source: etcd v3.7.1 server.go isLearnerReady.
fn check_learner_ready(cx: &mut Context, node: &RaftNode, id: MemberId) -> Result<(), Error> {
    let tracker = node.raft().prs();
    let matched_of = |id: MemberId| tracker.get(id.0).map(|progress| progress.matched);
    let learner_index = matched_of(id).ok_or(Error::Membership(ChangeError::IdNotFound))?;
    let leader_index = matched_of(cx.settings.member_id).unwrap_or(0);
    if learner_index.saturating_mul(10) < leader_index.saturating_mul(9) {
        cx.log(LogEvent::LearnerBehind {
            matched: learner_index,
            leader: leader_index,
        });
        return Err(Error::LearnerNotReady);
    }
    Ok(())
}

/// Returns what a member change needs first, or `None` if it can be checked now. A promotion needs this member to lead, and waits until
/// all committed entries are applied. A shadow, which is a copy of another cluster, allows no changes.
pub(crate) fn step_before_change(
    cx: &Context,
    node: &RaftNode,
    applied: Applied,
    change: &MemberChange,
) -> Option<NextStep> {
    if cx.status.driver().is_shadow() {
        return Some(NextStep::fail(Error::Shadow));
    }
    let MemberChange::Promote { id } = *change else {
        return None;
    };
    if !node.is_leader() {
        return Some(NextStep::fail(node.not_leader()));
    }
    node.has_unapplied_entries(applied)
        .then_some(NextStep::AwaitApplied(WaitingRequest::Promote(id)))
}

/// Encodes a member change for the log, if it passes etcd's checks.
pub(crate) fn prepare_change(
    cx: &mut Context,
    node: &RaftNode,
    cluster: &Cluster,
    applied: Applied,
    peers: &Peers,
    change: MemberChange,
) -> Result<PreparedChange, Error> {
    if let MemberChange::Promote { id } = change {
        check_learner_ready(cx, node, id)?;
    }
    // The wall clock goes into the id of a new member.
    let unix_s = cx.unix_ms() / 1_000;
    check_change(cx, cluster, peers, &change, unix_s)?;
    check_addresses(cx, cluster, &change)?;
    let request_id = cx.ids.next();
    // A lost change can be proposed again, because a duplicate is rejected when it is applied. A duplicate update would not be.
    let may_repeat = !matches!(change, MemberChange::Update { .. });
    let (change, member) = reconfig_check::to_conf_change(cluster, change, request_id, unix_s);
    if exceeds_learner_limit(node, cluster, applied, &change) {
        return Err(Error::Membership(ChangeError::TooManyLearners));
    }
    Ok(PreparedChange {
        request_id,
        member,
        data: change.encode_to_vec().into(),
        may_repeat,
    })
}
