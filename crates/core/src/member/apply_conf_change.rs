//! Applying of committed configuration changes to raft and to the connections between members.
use quorate_proto::raftpb;
use raft::eraftpb::{ConfChange, ConfChangeType};

use super::Member;
use crate::actions::{LogEvent, MemberChangeKind, PeerChange};
use crate::applier::{AppliedChange, ApplyError};
use crate::raft_conversion::conf_change_to_raft;
use crate::{ChangeError, ClusterMember, Error, SubmitResult, Token};

impl Member {
    /// Passes the configuration change at `index` to raft, after the stores have applied or rejected it. Also logs it,
    /// and tells the driver to update its connections, or to stop if this member was removed. Returns the result for
    /// its caller, if that waits here. An error is fatal.
    ///
    /// The log keeps etcd's bytes. Only this function translates them for raft.
    pub(super) fn apply_conf_change(
        &mut self,
        index: u64,
        applied: &AppliedChange,
    ) -> Result<Option<(Token, SubmitResult)>, ApplyError> {
        let change = &applied.change;
        let rejection = applied.result.as_ref().err().copied();
        // Members with a higher limit may have accepted this learner. That is mentioned if a loss of data is reported
        // later.
        self.data_loss.has_rejected_learner |= rejection == Some(ChangeError::TooManyLearners);
        let own = self.config.member_id;
        if let Some(error) = rejection {
            let why = error.to_string();
            self.actions
                .notices
                .push(LogEvent::ConfigurationRefused(why));
        } else {
            self.log_member_change(change, applied.before.clone());
        }
        if let Some(translated) = conf_change_to_raft(change, rejection.is_some())
            && !self.adds_known_voter(&translated)
        {
            let conf = self
                .node
                .apply_conf_change(&translated)
                .map_err(|source| ApplyError::Raft { index, source })?;
            let is_voter = conf.voters.contains(&own.0);
            self.node.mut_store().set_conf_state(conf);
            if self.is_leader() && !is_voter {
                // This leader is no voter any more and must step down. Without its own `Progress`, raft panics when the
                // next entry commits.
                let term = self.node.raft.term;
                self.node.raft.become_follower(term, 0);
            }
        }
        match applied.result.clone().ok() {
            Some(PeerChange::Remove { id }) if id == own => self.actions.removed = true,
            // A member has no connection to itself.
            Some(PeerChange::Add { id, .. } | PeerChange::Update { id, .. }) if id == own => {}
            Some(peer) => self.actions.peers.push(peer),
            None => {}
        }
        // A WAL snapshot stores the current configuration, so none may be taken at an index before this change.
        self.log_snapshots.set_conf_index(index);
        // Raft drops other member changes while one is pending, so those that still wait may have to be proposed again.
        self.mark_conf_changes_lost();
        let Some((token, id)) = self.callers.waiters.take_change(change.id.unwrap_or(0)) else {
            return Ok(None);
        };
        if let Some(error) = rejection {
            return Ok(Some((
                token,
                SubmitResult::Failed(Error::Membership(error)),
            )));
        }
        let kind = change.r#type().as_str_name();
        let notice = LogEvent::ChangeApplied { kind, id: id.0 };
        self.actions.notices.push(notice);
        let members = self.stores.cluster.to_wire();
        Ok(Some((token, SubmitResult::Members { id, members })))
    }

    /// Returns true if this member does not lead and the change adds a voter that raft already has. The caller then
    /// does not pass the change to raft. This saves time in a new cluster: raft starts with all initial voters, and
    /// would visit all of them again for each entry that adds one.
    fn adds_known_voter(&self, change: &ConfChange) -> bool {
        !self.is_leader()
            && change.get_change_type() == ConfChangeType::AddNode
            && self
                .node
                .store()
                .conf_state()
                .voters
                .contains(&change.node_id)
    }

    /// Logs raft's configuration.
    pub(super) fn log_conf_state(&mut self) {
        let conf = self.node.store().conf_state().clone();
        self.actions.notices.push(LogEvent::ConfigurationChanged {
            voters: conf.voters,
            learners: conf.learners,
        });
    }

    /// Logs an applied member change. `before` is the member before the change; `None` if it was added.
    fn log_member_change(&mut self, change: &raftpb::ConfChange, before: Option<ClusterMember>) {
        let id = change.node_id();
        let now = self.stores.cluster.member(id).cloned();
        let kind = match (&before, &now) {
            (Some(_), None) => MemberChangeKind::Removed,
            (Some(before), Some(now)) if before.is_learner && !now.is_learner => {
                MemberChangeKind::Promoted
            }
            (Some(_), Some(_)) => MemberChangeKind::Updated,
            (None, _) => MemberChangeKind::Added,
        };
        let member = now.or(before).unwrap_or_default();
        self.actions.notices.push(LogEvent::MemberChanged {
            kind,
            id,
            urls: member.peer_urls,
            is_learner: member.is_learner,
        });
    }
}
