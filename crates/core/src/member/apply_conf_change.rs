//! Applying of committed configuration changes, to the cluster and to raft.
use prost::Message as _;
use quorate_backend::{ApplyTxn, Table};
use quorate_proto::raftpb;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry};

use super::Member;
use super::apply::ApplyBatch;
use crate::actions::{LogEvent, MemberChangeKind, PeerChange};
use crate::raft_conversion::{CONF_STATE_KEY, conf_change_to_raft, conf_state_json};
use crate::{ChangeError, ClusterMember, Error, SubmitResult};

impl Member {
    /// Applies a configuration change to the cluster and to raft, and adds the result for its caller to the batch.
    /// Returns true if it was rejected and would have added a voter. Members may rightly decide differently about learners,
    /// if a member of etcd has proposed one. An error is fatal.
    ///
    /// The log keeps etcd's bytes. Only this function translates them for raft.
    pub(super) fn apply_conf_change(
        &mut self,
        batch: &mut ApplyBatch,
        entry: &Entry,
    ) -> Result<bool, String> {
        let change = raftpb::ConfChange::decode(entry.data.clone()).map_err(|e| e.to_string())?;
        let rejection = self.stores.cluster.validate(&change).err();
        if rejection == Some(ChangeError::UnknownType) {
            return Err("it is a configuration change of a newer version".to_owned());
        }
        self.data_loss.has_rejected_learner |= rejection == Some(ChangeError::TooManyLearners);
        let own = self.config.member_id;
        let peer = if let Some(error) = rejection {
            let why = error.to_string();
            self.actions
                .notices
                .push(LogEvent::ConfigurationRefused(why));
            None
        } else {
            let before = self.stores.cluster.member(change.node_id()).cloned();
            let applied = self.stores.cluster.apply_change(&mut batch.txn, &change);
            self.log_member_change(&change, before);
            Some(applied)
        };
        batch.is_reconfigured |= rejection.is_none();
        if let Some(translated) = conf_change_to_raft(&change, rejection.is_some())
            && !self.adds_known_voter(&translated)
        {
            let conf = self
                .node
                .apply_conf_change(&translated)
                .map_err(|e| e.to_string())?;
            let is_voter = conf.voters.contains(&own.0);
            self.node.mut_store().set_conf_state(conf);
            if self.is_leader() && !is_voter {
                // This leader is no voter any more and must step down. Without its own `Progress`, raft panics when the
                // next entry commits.
                let term = self.node.raft.term;
                self.node.raft.become_follower(term, 0);
            }
        }
        match peer {
            Some(PeerChange::Remove { id }) if id == own => self.actions.removed = true,
            Some(PeerChange::Add { id, .. } | PeerChange::Update { id, .. }) if id == own => {}
            Some(peer) => self.actions.peers.push(peer),
            None => {}
        }
        self.log_snapshots.set_conf_index(entry.index);
        self.mark_conf_changes_lost();
        if let Some((token, id)) = self.waiters.take_change(change.id.unwrap_or(0)) {
            let outcome = match rejection {
                Some(error) => SubmitResult::Failed(Error::Membership(error)),
                None => {
                    let kind = change.r#type().as_str_name();
                    let notice = LogEvent::ChangeApplied { kind, id: id.0 };
                    self.actions.notices.push(notice);
                    SubmitResult::Members {
                        id,
                        members: self.stores.cluster.to_wire(),
                    }
                }
            };
            batch.changes.push((token, outcome));
        }
        Ok(rejection.is_some() && change.r#type() == raftpb::ConfChangeType::ConfChangeAddNode)
    }

    /// Returns true if this member does not lead and the change adds a voter that raft already has, so raft need not
    /// get it. Raft starts with all initial voters, and each addition would make it visit all of them.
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

    /// Writes raft's configuration to the `meta` table, and logs it. As in etcd, this also follows a mere update of
    /// URLs: the old row may belong to another cluster, and hashes cover it.
    pub(super) fn store_conf_state(&mut self, txn: &mut ApplyTxn) {
        let conf = self.node.store().conf_state().clone();
        txn.put(Table::Meta, CONF_STATE_KEY, conf_state_json(&conf).into());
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
