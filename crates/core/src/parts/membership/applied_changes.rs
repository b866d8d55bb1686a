//! The consequences of an applied member change: its log events, the connections between members, and the result for its caller.
use quorate_proto::{MemberId, raftpb};

use crate::applier::AppliedChange;
use crate::output::{LogEvent, MemberChangeKind, PeerChange};
use crate::parts::context::Context;
use crate::{Cluster, ClusterMember, Error, SubmitResult};

/// Logs an applied member change. `before` is the member before the change; `None` if it was added.
fn log_member_change(
    cx: &mut Context,
    cluster: &Cluster,
    change: &raftpb::ConfChange,
    before: Option<ClusterMember>,
) {
    let id = change.node_id();
    let now = cluster.member(id).cloned();
    let kind = match (&before, &now) {
        (Some(_), None) => MemberChangeKind::Removed,
        (Some(before), Some(now)) if before.is_learner && !now.is_learner => {
            MemberChangeKind::Promoted
        }
        (Some(_), Some(_)) => MemberChangeKind::Updated,
        (None, _) => MemberChangeKind::Added,
    };
    let member = now.or(before).unwrap_or_default();
    cx.log(LogEvent::MemberChanged {
        kind,
        id,
        urls: member.peer_urls,
        is_learner: member.is_learner,
    });
}

/// Adds connections to all current members.
pub(crate) fn add_peers(cx: &mut Context, cluster: &Cluster) {
    for member in cluster.members() {
        if member.id != cx.settings.member_id.0 {
            cx.output.peers.push(PeerChange::Add {
                id: MemberId(member.id),
                urls: member.peer_urls.clone(),
            });
        }
    }
}

/// Logs a configuration change that the stores have applied or rejected.
pub(crate) fn log_applied_change(cx: &mut Context, cluster: &Cluster, applied: &AppliedChange) {
    match &applied.result {
        Ok(_) => log_member_change(cx, cluster, &applied.change, applied.before.clone()),
        Err(error) => cx.log(LogEvent::ConfigurationRefused(error.to_string())),
    }
}

/// Tells the driver to update its connections after a change, or to stop if this member was removed.
pub(crate) fn update_connections(cx: &mut Context, applied: &AppliedChange) {
    let own = cx.settings.member_id;
    match applied.result.clone().ok() {
        Some(PeerChange::Remove { id }) if id == own => cx.output.removed = true,
        // A member has no connection to itself.
        Some(PeerChange::Add { id, .. } | PeerChange::Update { id, .. }) if id == own => {}
        Some(peer) => cx.output.peers.push(peer),
        None => {}
    }
}

/// Returns the result for the caller of a change of member `id`, and logs a success.
pub(crate) fn result_of_change(
    cx: &mut Context,
    cluster: &Cluster,
    applied: &AppliedChange,
    id: MemberId,
) -> SubmitResult {
    if let Err(error) = applied.result {
        return SubmitResult::Failed(Error::Membership(error));
    }
    let kind = applied.change.r#type().as_str_name();
    cx.log(LogEvent::ChangeApplied { kind, id: id.0 });
    let members = cluster.to_wire();
    SubmitResult::Members { id, members }
}
