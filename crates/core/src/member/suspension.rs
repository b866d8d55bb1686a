//! A member that a restart would not find again, because a path no longer leads to its files.
//!
//! It must not promise anything that it stores from now on, but its open files may be the last copy of the data. So it keeps them:
//!
//! | input | while the member is suspended |
//! |---|---|
//! | a write | is refused |
//! | a linearizable read, a lease renewal or a login | is served if the member is the only voter, and otherwise refused |
//! | a Raft message | is dropped, so the member neither votes nor acknowledges |
//! | a tick | ends the requests that wait too long, and flushes, so that a copy of the open database is complete |
//! | heartbeats without a gap for [`Member::leader_proof_ms`], from a leader that has this member's lineage or its committed entries | end the member, because a quorum has the data without it |
use std::ops::RangeInclusive;

use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};

use super::Member;
use super::introductions::LineageCheck;
use crate::actions::FailureKind;
use crate::{Error, Request, Submission, SubmitResult};

/// Longest time by which members that lose their files together find that out, in milliseconds.
const DETECTION_MS_MAX: u64 = 2_000;

/// The state of a suspended member.
pub(super) struct Suspension {
    cause: String,
    /// Times of the first and the last heartbeat in the latest series without a gap.
    heartbeats_ms: Option<RangeInclusive<u64>>,
    /// Latest term whose leader has shown that its log reaches this member's commit index. A leader lacks those entries
    /// if its quorum was started on older copies of the data, and a member of etcd has no lineage that would show this.
    complete_term: Option<u64>,
}

impl Suspension {
    /// Records a heartbeat, and returns the duration of its series. A silence of `gap_ms` begins a new series.
    fn record_heartbeat(&mut self, now_ms: u64, gap_ms: u64) -> u64 {
        let first_ms = match &self.heartbeats_ms {
            Some(series) if now_ms < series.end() + gap_ms => *series.start(),
            _ => now_ms,
        };
        self.heartbeats_ms = Some(first_ms..=now_ms);
        now_ms - first_ms
    }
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
            heartbeats_ms: None,
            complete_term: None,
        });
        self.update_raft_status();
    }

    /// Ends a suspension. To Raft, it was like a pause of the process.
    pub fn resume(&mut self) {
        self.suspension = None;
        self.shared_status.set_suspension(None);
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
            self.reply(token, SubmitResult::Failed(Error::Suspended));
        }
        is_refused
    }

    /// Returns true if a message must be dropped, because this member is suspended. Ends the member if the message shows that the
    /// cluster works without it.
    pub(super) fn drop_if_suspended(&mut self, message: &Message) -> bool {
        if !self.is_suspended() {
            return false;
        }
        let is_of_leader = matches!(
            message.r#type(),
            MessageType::MsgHeartbeat | MessageType::MsgApp
        );
        if is_of_leader && message.term() >= self.node.raft.term {
            self.exit_if_quorum_is_proven(message);
        }
        true
    }

    /// Records a heartbeat or an append of a leader, and ends this member if that completes the proof of a quorum.
    fn exit_if_quorum_is_proven(&mut self, message: &Message) {
        let proof_ms = self.leader_proof_ms();
        let gap_ms = self.config.election_timeout_ms();
        // Messages of another lineage do not get here, so a conclusive check has found the same one.
        let has_same_lineage = self.check_lineage_of(message.from()) == LineageCheck::Conclusive;
        let Some(suspension) = &mut self.suspension else {
            return;
        };
        // The heartbeats of a new leader have no commit index, but its first append names the end of its log.
        let reached_index = message.commit().max(message.index());
        if reached_index >= self.node.raft.raft_log.committed {
            suspension.complete_term = suspension.complete_term.max(Some(message.term()));
        }
        let has_data = has_same_lineage || suspension.complete_term == Some(message.term());
        let is_evidence = has_data && message.r#type() == MessageType::MsgHeartbeat;
        if is_evidence && suspension.record_heartbeat(self.now_ms, gap_ms) >= proof_ms {
            let why = format!(
                "{}; the other members continue without this one",
                suspension.cause
            );
            self.fail_member(FailureKind::LostFiles, why);
        }
    }

    /// Returns the time for which a leader must send heartbeats to prove a quorum without this member, and without others that lost
    /// their files at the same moment. A leader without a quorum steps down within two election timeouts, but only while it runs. So
    /// the time in which it was silent does not count: it may have been paused or suspended.
    ///
    /// This assumes that the leader ticks as fast as this member, and has the same election timeout. A slower one can end this
    /// member without a quorum, but has all committed entries itself.
    fn leader_proof_ms(&self) -> u64 {
        DETECTION_MS_MAX + 2 * self.config.election_timeout_ms()
    }
}
