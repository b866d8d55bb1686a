//! A member that a restart would not find again, because a path no longer leads to its files.
//!
//! It must not promise anything that it stores from now on, but its open files may be the last copy of the data. So it keeps them:
//!
//! | input | while the member is suspended |
//! |---|---|
//! | a write | is refused. Unless the member is the only voter, the refusal sends clients to other members |
//! | a linearizable read, a lease renewal or a login | is served if the member is the only voter, and otherwise refused |
//! | a Raft message | is dropped, so the member neither votes nor acknowledges |
//! | a tick | ends the requests that wait too long, flushes all that is applied, and exchanges lineage summaries that report no leader and no vote |
//! | the summaries show that the cluster has all its data, apart from entries that can never be committed | is reported. With `--rejoin`, the member then leaves its files |
//!
//! Nothing else ends it: the driver postpones any other exit until the files are back.
use std::collections::BTreeMap;

use quorate_proto::MemberId;

use super::DataGuard;
use crate::history::{Custody, LineageSummary, Relation};
use crate::output::FailureKind;
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;
use crate::{Error, Request, Submission, SubmitResult};

/// Election timeouts after which peers that have lost their files at the same time know that, and have forgotten their leader.
const SETTLE_ELECTIONS: u64 = 6;

/// The state of a suspended member.
pub(super) struct Suspension {
    cause: String,
    since_ms: u64,
    /// The last response of each peer.
    receipts: BTreeMap<u64, LineageSummary>,
    /// Highest revision that a peer with all committed entries of this member has ever reported.
    peer_revision: i64,
}

impl DataGuard {
    pub(crate) fn is_suspended(&self) -> bool {
        self.suspension.is_some()
    }

    /// Returns the leader that this member reports. A suspended one follows none, so that clients turn to other members.
    pub(crate) fn reported_leader(&self, node: &RaftNode) -> MemberId {
        match self.is_suspended() && !node.is_sole_voter() {
            true => MemberId(0),
            false => MemberId(node.leader_id()),
        }
    }

    /// Replies with an error to a submission that a suspended member cannot serve, as the table of this module says.
    /// Returns true if it has replied, and the caller must skip the submission.
    pub(crate) fn refuse_if_suspended(
        &self,
        cx: &mut Context,
        node: &RaftNode,
        submission: &Submission,
    ) -> bool {
        if !self.is_suspended() {
            return false;
        }
        let (token, changes_state) = match submission {
            // A login counts as a read, because a client may need one to save a snapshot. Its token is not stored anyway.
            Submission::Propose(proposal) => {
                let is_login = matches!(proposal.request, Request::Authenticate { .. });
                (proposal.token, !is_login)
            }
            Submission::ChangeMembers { token, .. }
            | Submission::Downgrade { token, .. }
            | Submission::MoveLeader { token, .. } => (*token, true),
            Submission::ReadIndex { token }
            | Submission::LeaseRenew { token, .. }
            | Submission::LeaseTimeToLive { token, .. }
            | Submission::LeaseLeases { token }
            | Submission::LeaseKeys { token, .. } => (*token, false),
            Submission::Digest { .. } | Submission::Cancel { .. } => return false,
        };
        let is_refused = changes_state || !node.is_sole_voter();
        if is_refused {
            let error = match node.is_sole_voter() {
                true => Error::Suspended,
                false => Error::Superseded,
            };
            cx.reply(token, SubmitResult::Failed(error));
        }
        is_refused
    }

    /// Records the response of the peer `id` to a suspended member, or that it has none.
    pub(super) fn note_receipt(&mut self, id: u64, summary: Option<&LineageSummary>) {
        let is_continuation = |peer: &&LineageSummary| {
            let own = self.lineage();
            own.is_some_and(|own| own.relation_to(&peer.history) == Relation::Contained)
        };
        let revision = summary
            .filter(is_continuation)
            .map_or(0, |peer| peer.revision);
        if let Some(suspension) = &mut self.suspension {
            suspension.peer_revision = suspension.peer_revision.max(revision);
            match summary {
                Some(summary) => suspension.receipts.insert(id, summary.clone()),
                None => suspension.receipts.remove(&id),
            };
        }
    }

    /// Suspends the member. `cause` names the lost file.
    pub(crate) fn begin_suspension(&mut self, cx: &Context, cause: String) {
        cx.status.set_suspension(Some(cause.clone()));
        self.suspension = Some(Suspension {
            cause,
            since_ms: cx.now_ms,
            receipts: BTreeMap::new(),
            peer_revision: 0,
        });
    }

    pub(crate) fn end_suspension(&mut self, cx: &Context) {
        self.suspension = None;
        cx.status.set_suspension(None);
        cx.status.set_data_kept(false);
        cx.status.set_peer_revision(0);
    }

    /// Publishes whether the cluster has all data of this suspended member. If it has, a member that rejoins leaves its files.
    pub(crate) fn judge_receipts(&self, cx: &mut Context, node: &RaftNode) {
        let Some(suspension) = &self.suspension else {
            return;
        };
        cx.status.set_peer_revision(suspension.peer_revision);
        // The lineage ends at the last applied entry, and so does not show whether later ones are committed.
        let needed = match cx.status.applied() < cx.status.committed() {
            true => Custody::All,
            false => Custody::Committable,
        };
        let receipts = suspension.receipts.values();
        let settled_ms = suspension.since_ms + SETTLE_ELECTIONS * cx.settings.election_timeout_ms();
        let is_kept = cx.now_ms >= settled_ms
            && receipts.clone().any(|peer| peer.has_leader)
            && self.judge_own_data(cx, node, |own| own.custody_in(receipts)) >= needed;
        cx.status.set_data_kept(is_kept);
        if is_kept && cx.settings.rejoins {
            let why = format!("{}; the cluster has all its data", suspension.cause);
            // This takes the place of a failure that was postponed.
            cx.replace_failure(FailureKind::LostFiles, why);
        }
    }
}
