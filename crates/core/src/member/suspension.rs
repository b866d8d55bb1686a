//! A member that a restart would not find again, because a path no longer leads to its files.
//!
//! It must not promise anything that it stores from now on, but its open files may be the last copy of the data. So it keeps them:
//!
//! | input | while the member is suspended |
//! |---|---|
//! | a write | is refused |
//! | a linearizable read, a lease renewal or a login | is served if the member is the only voter, and otherwise refused |
//! | a Raft message | is dropped, so the member neither votes nor acknowledges |
//! | a tick | ends the requests that wait too long, flushes, and exchanges lineage summaries that report no leader and no vote |
//! | the summaries show that the cluster has all its data | is reported, and refusals send clients to other members. With `--rejoin`, the member then leaves its files |
//!
//! Nothing else ends it: the driver postpones any other exit until the files are back.
use std::collections::BTreeMap;

use quorate_proto::MemberId;

use super::Member;
use crate::actions::FailureKind;
use crate::history::{Custody, LineageSummary};
use crate::{Error, Request, Submission, SubmitResult};

/// Election timeouts after which peers that have lost their files at the same time know that, and have forgotten their leader.
const SETTLE_ELECTIONS: u64 = 6;

/// The state of a suspended member.
pub(super) struct Suspension {
    cause: String,
    since_ms: u64,
    /// The last response of each peer.
    receipts: BTreeMap<u64, LineageSummary>,
}

#[doc(hidden)]
impl Member {
    /// Suspends the member, unless it is suspended already. `cause` names the lost file.
    pub fn suspend(&mut self, cause: String) {
        if self.suspension.is_some() {
            return;
        }
        // The others then need not wait for an election timeout.
        self.transfer_leadership_for_stop();
        self.shared_status.set_suspension(Some(cause.clone()));
        self.suspension = Some(Suspension {
            cause,
            since_ms: self.now_ms,
            receipts: BTreeMap::new(),
        });
        self.update_raft_status();
    }

    /// Ends a suspension. To Raft, it was like a pause of the process.
    pub fn resume(&mut self) {
        self.suspension = None;
        self.shared_status.set_suspension(None);
        self.shared_status.set_data_kept(false);
        self.update_raft_status();
    }
}

impl Member {
    pub(super) fn is_suspended(&self) -> bool {
        self.suspension.is_some()
    }

    /// Returns the leader that this member reports. A suspended one follows none, so that clients turn to other members.
    pub(super) fn reported_leader(&self) -> MemberId {
        match self.is_suspended() && !self.is_sole_voter() {
            true => MemberId(0),
            false => MemberId(self.node.raft.leader_id),
        }
    }

    /// Replies with an error to a submission that a suspended member cannot serve, as the table of this module says.
    /// Returns true if it has replied, and the caller must skip the submission.
    pub(super) fn refuse_if_suspended(&mut self, submission: &Submission) -> bool {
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
        let is_refused = changes_state || !self.is_sole_voter();
        if is_refused {
            let error = match self.shared_status.is_data_kept() {
                true => Error::Superseded,
                false => Error::Suspended,
            };
            self.reply(token, SubmitResult::Failed(error));
        }
        is_refused
    }

    /// Records the response of the peer `id` to a suspended member, or that it has none.
    pub(super) fn note_receipt(&mut self, id: u64, summary: Option<&LineageSummary>) {
        if let Some(suspension) = &mut self.suspension {
            match summary {
                Some(summary) => suspension.receipts.insert(id, summary.clone()),
                None => suspension.receipts.remove(&id),
            };
        }
    }

    /// Does the periodic work of a suspended member, which does not tick Raft.
    pub(super) fn tick_suspended(&mut self) {
        self.expire_callers();
        self.ask_peers();
        // After a failure, the state may be incomplete.
        if !self.has_failed() {
            self.flush_when_due();
        }
        let Some(suspension) = &self.suspension else {
            return;
        };
        let receipts = suspension.receipts.values();
        let settled_ms = suspension.since_ms + SETTLE_ELECTIONS * self.config.election_timeout_ms();
        let is_kept = self.now_ms >= settled_ms
            && receipts.clone().any(|peer| peer.has_leader)
            && self.judge_own_data(|own| own.custody_in(receipts)) == Custody::All;
        self.shared_status.set_data_kept(is_kept);
        if is_kept && self.rejoins {
            let why = format!("{}; the cluster has all its data", suspension.cause);
            // This takes the place of a failure that was postponed.
            self.failure = None;
            self.fail_member(FailureKind::LostFiles, why);
        }
    }
}
