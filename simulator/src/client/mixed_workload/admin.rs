//! Administrative requests: leader transfer, downgrade and membership changes.
use quorate_auth::Operation;
use quorate_core::{DowngradeAction, Error, MemberChange, Submission, SubmitResult};
use quorate_proto::MemberId;

use super::{CheckResult, MixedWorkload, PendingOp};
use crate::World;
use crate::check::{Violation, refusal};
use crate::model::{Answer, Cluster, Peer, Refusal};

/// Versions that downgrades request: possible ones, impossible ones and an invalid text.
const DOWNGRADE_TARGETS: [&str; 5] = ["3.6", "3.6.0", "3.6.2", "3.5", "x"];

/// Kind of an administrative operation, before its details are drawn.
#[derive(Clone, Copy, Debug)]
pub(super) enum AdminOp {
    MoveLeader,
    Downgrade(DowngradeAction),
    Members,
}

/// Administrative request to a member.
#[derive(Clone, Debug)]
enum AdminRequest {
    MoveLeader {
        target: MemberId,
        /// Term at the time of the request.
        term: u64,
    },
    Downgrade {
        action: DowngradeAction,
        version: String,
    },
    Members(MemberChange),
}

/// Pending administrative request, and the state from which on its response may be correct.
#[derive(Clone, Debug)]
pub(super) struct PendingAdminRequest {
    request: AdminRequest,
    /// Applied index of the member at the time of the request.
    applied_index: u64,
    /// Number of committed entries at that time.
    committed_count: u64,
}

impl PendingAdminRequest {
    /// Returns true if the member has no time limit for the request.
    pub(super) fn has_no_timeout(&self) -> bool {
        matches!(self.request, AdminRequest::Members(_))
    }
}

impl MixedWorkload {
    /// Sends an administrative request to a member, or to the leader if only the leader can handle it.
    pub(super) fn run_admin_op(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        op: AdminOp,
    ) -> CheckResult {
        let machine = match op {
            AdminOp::MoveLeader => match world.leader().filter(|leader| world.is_ready(*leader)) {
                Some(leader) => leader,
                None => return Ok(()),
            },
            _ => machine,
        };
        let Some(identity) = self.identity(world, machine, client)? else {
            return Ok(());
        };
        let operation = match op {
            AdminOp::Members => Operation::MemberChange,
            _ => Operation::Maintenance,
        };
        if !self.authorize(world, machine, &identity, &operation, &[])? {
            return Ok(());
        }
        let Some(what) = self.draw_admin_request(world, machine, op) else {
            return Ok(());
        };
        let pending = PendingAdminRequest {
            request: what,
            applied_index: Self::applied_index(world, machine).unwrap_or(0),
            committed_count: world.committed().len() as u64,
        };
        let token = match pending.request.clone() {
            AdminRequest::MoveLeader { target, .. } => {
                world.hit("leadership asked to move");
                world.submit(machine, |token| Submission::MoveLeader { token, target })
            }
            AdminRequest::Downgrade { action, version } => {
                world.hit("downgrade asked for");
                world.submit(machine, |token| Submission::Downgrade {
                    token,
                    action,
                    version,
                })
            }
            AdminRequest::Members(change) => {
                world.hit("change of members asked for by a client");
                world.submit_change(machine, change)
            }
        };
        self.add_pending(world, machine, token, PendingOp::Admin(pending));
        Ok(())
    }

    fn draw_admin_request(
        &mut self,
        world: &mut World,
        machine: u64,
        op: AdminOp,
    ) -> Option<AdminRequest> {
        Some(match op {
            AdminOp::MoveLeader => {
                let members = world.members();
                let ids: Vec<u64> = members.iter().map(|m| m.id).chain([7]).collect();
                AdminRequest::MoveLeader {
                    target: MemberId(self.random.pick(&ids).unwrap_or(7)),
                    term: world.member_status(machine).map_or(0, |v| v.term()),
                }
            }
            AdminOp::Downgrade(action) => AdminRequest::Downgrade {
                action,
                version: self
                    .random
                    .pick(&DOWNGRADE_TARGETS)
                    .unwrap_or(DOWNGRADE_TARGETS[0])
                    .to_owned(),
            },
            // Beyond the atlas, nobody replaces members, so clients must not change them either.
            AdminOp::Members if world.plan().is_beyond => return None,
            AdminOp::Members => AdminRequest::Members(world.draw_change(&mut self.random)?),
        })
    }

    /// Checks that the response to an administrative request was correct at some time between the request and now.
    /// `is_heard` is false if the response is lost on its way to the client.
    pub(super) fn check_admin_reply(
        &mut self,
        world: &mut World,
        machine: u64,
        pending: &PendingAdminRequest,
        outcome: &SubmitResult,
        is_heard: bool,
    ) -> CheckResult {
        let applied_index = pending.applied_index;
        let may_be = match &pending.request {
            AdminRequest::Members(change) => {
                let since = pending.committed_count;
                return self
                    .check_member_change_reply(world, machine, change, since, outcome, is_heard);
            }
            AdminRequest::MoveLeader { target, term } => match outcome {
                SubmitResult::LeaderMoved => {
                    world.hit("leadership moved");
                    let machine = world.machine_of(*target);
                    machine.is_some_and(|machine| world.has_led(machine, *term))
                }
                SubmitResult::Failed(Error::BadLeaderTransferee) => {
                    self.was_ever_true(applied_index, |cluster| {
                        let is_it = |peer: &Peer| peer.id == target.0 && !peer.is_learner;
                        !cluster.members().iter().any(is_it)
                    })
                }
                SubmitResult::Failed(_) => true,
                _ => false,
            },
            AdminRequest::Downgrade { action, version } => {
                if matches!(outcome, SubmitResult::Done) {
                    world.hit(match action {
                        DowngradeAction::Validate => "downgrade found possible",
                        DowngradeAction::Enable => "downgrade began",
                        DowngradeAction::Cancel => "downgrade canceled",
                    });
                }
                self.was_ever_true(applied_index, |cluster| {
                    is_valid_downgrade_reply(cluster, *action, version, outcome)
                })
            }
        };
        if may_be {
            return Ok(());
        }
        let newest = self.model.index();
        let cluster = self.model.cluster_at(newest);
        let text = format!(
            "m{machine} answers {pending:?} by {outcome:?}; after entry {newest} the version is {}, on its way to {:?}",
            cluster.version(),
            cluster.downgrade()
        );
        Err(Violation::new("answers are the model's", text))
    }

    /// Compares the response to a membership change with the log. `since` is the number of entries that were committed
    /// at the time of the request. `is_heard` is false if the response is lost on its way to the client.
    pub(super) fn check_member_change_reply(
        &mut self,
        world: &mut World,
        machine: u64,
        change: &MemberChange,
        since: u64,
        outcome: &SubmitResult,
        is_heard: bool,
    ) -> CheckResult {
        let may_be = match outcome {
            SubmitResult::Members { id, members } => {
                world.hit("members changed, as the model says");
                let listed: Vec<Peer> = members.iter().map(Peer::from).collect();
                let answer = Answer::Members(listed);
                if !self.claim_entry(since, is_heard, |s| s.outcome.as_ref() == Ok(&answer)) {
                    let text = format!(
                        "m{machine} answers {change:?} by {answer:?}, and no entry after {since} says so that was not told of"
                    );
                    return Err(Violation::new("answers rest on committed entries", text));
                }
                matches!(&answer, Answer::Members(listed) if is_change_applied(change, *id, listed))
            }
            SubmitResult::Failed(error) => match refusal(error) {
                Some(refused) => {
                    world.hit("change of members refused, as the model says");
                    let mut steps = (since + 1..=self.model.index())
                        .filter_map(|i| self.model.applied_entry(i));
                    steps.any(|s| s.outcome.as_ref() == Err(&refused))
                        || !is_decided_by_log(change, error)
                        || refused == Refusal::PeerUrlExists && self.was_peer_url_taken(change)
                        || refused == Refusal::TooManyLearners && self.may_exceed_learners(change)
                }
                None => true,
            },
            _ => false,
        };
        if may_be {
            return Ok(());
        }
        let text =
            format!("m{machine} answers {change:?}, asked after entry {since}, by {outcome:?}");
        Err(Violation::new("answers are the model's", text))
    }

    /// Returns true if another member ever had the requested peer URL. A member that knows it rejects the change before it is in
    /// the log.
    fn was_peer_url_taken(&self, change: &MemberChange) -> bool {
        let (own, urls) = match change {
            MemberChange::Add { peer_urls, .. } => (0, peer_urls),
            MemberChange::Update { id, peer_urls } => (id.0, peer_urls),
            MemberChange::Remove { .. } | MemberChange::Promote { .. } => return false,
        };
        self.was_ever_true(0, |cluster| {
            let members = cluster.members();
            let mut others = members.iter().filter(|peer| peer.id != own);
            others.any(|peer| peer.peer_urls.iter().any(|url| urls.contains(url)))
        })
    }

    /// Returns true if the change adds a learner, and there ever was one. A member whose list has reached its limit rejects the
    /// change before it is in the log.
    fn may_exceed_learners(&self, change: &MemberChange) -> bool {
        matches!(change, MemberChange::Add { is_learner, .. } if *is_learner)
            && self.was_ever_true(0, |cluster| cluster.members().iter().any(|m| m.is_learner))
    }

    /// Returns true if `holds` is true for the model's cluster after the entry `applied_index` or any later one.
    fn was_ever_true(&self, applied_index: u64, holds: impl FnMut(&Cluster) -> bool) -> bool {
        let mut clusters = (applied_index..=self.model.index()).map(|i| self.model.cluster_at(i));
        let mut holds = holds;
        clusters.any(|cluster| holds(&cluster))
    }
}

/// Returns true if the response to a downgrade request is correct for a state of the cluster.
pub(super) fn is_valid_downgrade_reply(
    cluster: &Cluster,
    action: DowngradeAction,
    version: &str,
    outcome: &SubmitResult,
) -> bool {
    let target = version
        .split('.')
        .nth(1)
        .map(|minor| format!("3.{minor}.0"));
    let is_cancel = action == DowngradeAction::Cancel;
    let is_next = cluster.version() == "3.7.0" && target.as_deref() == Some("3.6.0")
        || cluster.version() == "3.6.0" && target.as_deref() == Some("3.5.0");
    match outcome {
        SubmitResult::Done => match action {
            DowngradeAction::Validate => is_next && cluster.downgrade().is_none(),
            DowngradeAction::Enable => cluster.downgrade() == target.as_deref(),
            // A failed cancellation is only logged, as in etcd.
            DowngradeAction::Cancel => true,
        },
        SubmitResult::Failed(error) => match error {
            Error::WrongDowngradeVersion => !is_cancel && target.is_none(),
            Error::ClusterVersionUnavailable => !is_cancel && cluster.version().is_empty(),
            Error::InvalidDowngradeTarget => !is_cancel && !is_next,
            Error::DowngradeInProcess => !is_cancel && cluster.downgrade().is_some(),
            _ => true,
        },
        _ => false,
    }
}

/// Returns true if a list of members contains the result of a change.
fn is_change_applied(change: &MemberChange, id: MemberId, members: &[Peer]) -> bool {
    let member = members.iter().find(|m| m.id == id.0);
    match change {
        MemberChange::Add {
            peer_urls,
            is_learner,
        } => member.is_some_and(|m| m.peer_urls == *peer_urls && m.is_learner == *is_learner),
        MemberChange::Remove { id: asked } => *asked == id && member.is_none(),
        MemberChange::Update {
            id: asked,
            peer_urls,
        } => *asked == id && member.is_some_and(|m| m.peer_urls == *peer_urls),
        MemberChange::Promote { id: asked } => {
            *asked == id && member.is_some_and(|m| !m.is_learner)
        }
    }
}

/// Returns true if `error` can only come from applying the change, so that the log must have its entry. Promotions may
/// be rejected before they are in the log.
fn is_decided_by_log(change: &MemberChange, error: &Error) -> bool {
    let is_promotion = matches!(change, MemberChange::Promote { .. });
    matches!(error, Error::Membership(_)) && !is_promotion
}
