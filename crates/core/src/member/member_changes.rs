//! Member changes: their checks, their way into the log, and the retry of lost ones.
use bytes::Bytes;
use prost::Message as _;
use quorate_proto::MemberId;
use quorate_proto::raftpb::ConfChange;
use raft::GetEntriesContext;
use raft::eraftpb::{Entry, EntryType};

use super::Member;
use super::apply_wait::WaitingRequest;
use crate::actions::LogEvent;
use crate::raft_conversion::conf_change_entry;
use crate::reconfig_check::{self, ReconfigState};
use crate::waiters::Waiter;
use crate::{ChangeError, Error, MemberChange, SubmitResult, Token};

impl Member {
    /// Adds the entry for a member change to `entries`, and registers its waiter, if the change passes etcd's checks.
    /// Otherwise replies with the error. A promotion needs this member to lead, and first waits until all committed
    /// entries are applied. A shadow, which is a copy of another cluster, allows no changes.
    pub(super) fn change_members(
        &mut self,
        token: Token,
        change: MemberChange,
        entries: &mut Vec<Entry>,
    ) {
        if self.shared_status.is_shadow() {
            return self.reply(token, SubmitResult::Failed(Error::Shadow));
        }
        if let MemberChange::Promote { id } = change {
            if !self.is_leader() {
                let error = self.not_leader();
                return self.reply(token, SubmitResult::Failed(error));
            }
            if self.has_unapplied_entries() {
                return self.wait_applied(self.caller(token), WaitingRequest::Promote(id));
            }
            if let Err(error) = self.check_learner_ready(id) {
                return self.reply(token, SubmitResult::Failed(error));
            }
        }
        // The wall clock, which goes into the id of a new member.
        let unix_s = (self.config.start_unix_ms + (self.now_ms - self.started_ms)) / 1_000;
        let checked = self.check_change(&change, unix_s);
        if let Err(error) = checked.and_then(|()| self.check_addresses(&change)) {
            return self.reply(token, SubmitResult::Failed(error));
        }
        let request_id = self.ids.next();
        let is_update = matches!(change, MemberChange::Update { .. });
        let (change, id) =
            reconfig_check::to_conf_change(&self.stores.cluster, change, request_id, unix_s);
        if self.exceeds_learner_limit(&change) {
            let error = Error::Membership(ChangeError::TooManyLearners);
            return self.reply(token, SubmitResult::Failed(error));
        }
        let data: Bytes = change.encode_to_vec().into();
        let waiter = Waiter::Change {
            token,
            id,
            // The data is kept to propose the change again if it is lost. That is safe because a duplicate is rejected
            // when it is applied. A duplicate update would not be, so an update is never proposed again.
            data: (!is_update).then(|| data.clone()),
        };
        self.callers
            .waiters
            .register_without_deadline(request_id, waiter);
        entries.push(conf_change_entry(data));
    }

    /// Returns true if a change adds one learner too many. It must then stay out of the log, because members of etcd with
    /// a higher limit would accept it. Returns false while an unapplied change may make room: applying decides then.
    fn exceeds_learner_limit(&self, change: &ConfChange) -> bool {
        if self.stores.cluster.validate(change) != Err(ChangeError::TooManyLearners) {
            return false;
        }
        let log = &self.node.raft.raft_log;
        let context = GetEntriesContext::empty(false);
        let Ok(unapplied) = log.entries(self.applied.index + 1, None, context) else {
            return false;
        };
        unapplied
            .iter()
            .all(|entry| entry.get_entry_type() == EntryType::EntryNormal)
    }

    /// Runs the strict reconfiguration check if it is enabled, and logs a rejection. `unix_s` is the time from which
    /// the id of a new member is computed.
    fn check_change(&mut self, change: &MemberChange, unix_s: u64) -> Result<(), Error> {
        if !self.config.strict_reconfig_check {
            return Ok(());
        }
        let state = ReconfigState {
            cluster: &self.stores.cluster,
            active_peers: &self.active_peers,
            own: self.config.member_id,
            now_ms: self.now_ms,
        };
        let checked = state.check(change);
        if let Err(error) = &checked {
            let notice = state.rejection_event(change, unix_s, error);
            self.actions.notices.push(notice);
        }
        checked
    }

    /// Checks that a learner has at least nine tenths of the leader's log. Source: etcd v3.7.1 server.go isLearnerReady.
    fn check_learner_ready(&mut self, id: MemberId) -> Result<(), Error> {
        let tracker = self.node.raft.prs();
        let matched_of = |id: MemberId| tracker.get(id.0).map(|progress| progress.matched);
        let learner_index = matched_of(id).ok_or(Error::Membership(ChangeError::IdNotFound))?;
        let leader_index = matched_of(self.config.member_id).unwrap_or(0);
        if learner_index.saturating_mul(10) < leader_index.saturating_mul(9) {
            self.actions.notices.push(LogEvent::LearnerBehind {
                matched: learner_index,
                leader: leader_index,
            });
            return Err(Error::LearnerNotReady);
        }
        Ok(())
    }

    /// Appends entries with configuration changes to this leader's log, and sends them. A change becomes an empty entry
    /// while another one is pending. Returns false if none of them is in the log.
    ///
    /// They bypass raft's own proposal code, because it decodes configuration changes with numbers that differ from
    /// etcd's. Its checks are made here instead. Source: raft 0.7.0 raft.rs step_leader.
    pub(super) fn append_conf_changes(&mut self, mut entries: Vec<Entry>) -> bool {
        let own = self.config.member_id.0;
        let raft = &mut self.node.raft;
        // As in raft, a leader takes no proposals once it is removed, or during a leader transfer.
        if raft.prs().get(own).is_none() || raft.lead_transferee.is_some() {
            return false;
        }
        let mut pending = raft.pending_conf_index;
        for (index, entry) in (raft.raft_log.last_index() + 1..).zip(&mut entries) {
            if entry.get_entry_type() == EntryType::EntryNormal {
                continue;
            }
            if pending > raft.raft_log.applied {
                // Only one change may be pending. This one becomes an empty entry, as in etcd.
                *entry = Entry::default();
            } else {
                pending = index;
            }
        }
        if !raft.append_entry(&mut entries) {
            return false;
        }
        raft.pending_conf_index = pending;
        raft.bcast_append();
        true
    }

    /// Marks the pending member changes as possibly lost.
    pub(super) fn mark_conf_changes_lost(&mut self) {
        self.callers.waiters.mark_conf_changes_lost(self.ids.last());
    }

    /// Proposes the oldest pending member change again if it may have been lost: on the way to a leader, with the
    /// leader, or because an earlier change was unapplied. Otherwise its caller would wait forever. The member notices
    /// this by a new leader, by an empty entry, or by another applied change.
    ///
    /// Raft accepts one change at a time, and writes an empty entry to the log for each further one. All members see
    /// that entry. So each member retries only one change per tick, or many members with many changes would cause more
    /// and more retries.
    ///
    /// A change that was not lost is rejected when it is applied for the second time, and has no effect: an id is
    /// added, removed and promoted only once. Differs from etcd, where the callers wait until they time out.
    pub(super) fn retry_conf_change(&mut self) {
        if self.node.raft.leader_id == 0 {
            return;
        }
        let Some((id, data)) = self.callers.waiters.take_retry() else {
            return;
        };
        self.pending_proposals
            .add_again(id, conf_change_entry(data));
    }
}
