//! Applying of committed entries, and the replies to their callers.
//!
//! The entries come from raft's `Ready`. `Stores::apply` checks alarms, permissions and quota, and calls the store of the
//! request: for a put, `Store::put_within` in `mvcc/src/store.rs`. The replies become `Actions::replies`, which the server's
//! raft loop delivers to the connection threads by their tokens.
use prost::Message as _;
use quorate_backend::{Applied as AppliedPoint, ApplyTxn, Table};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType};

use super::Member;
use crate::actions::{LogEvent, MemberChangeKind, PeerChange};
use crate::apply::{ApplyContext, Effects, response_limit};
use crate::convert::{CONF_STATE_KEY, conf_change_to_raft, conf_state_json};
use crate::envelope::{self, Content};
use crate::memory_log::EntryId;
use crate::versions::Version;
use crate::waiters::Waiter;
use crate::{ApplyResult, ChangeError, ClusterMember, Error, Request, SubmitResult, Token, digest};

/// A batch of entries that is being applied.
struct ApplyBatch {
    txn: ApplyTxn,
    effects: Effects,
    replies: Vec<(Waiter, Result<ApplyResult, Error>)>,
    changes: Vec<(Token, SubmitResult)>,
    /// True if a request exceeded the quota.
    out_of_space: bool,
    /// True if members or their roles changed. The configuration is stored and shown once per batch, because a new
    /// cluster adds each initial member with its own entry.
    is_reconfigured: bool,
}

impl Member {
    /// Applies a batch of committed entries, publishes the new state, then replies to the callers.
    ///
    /// One transaction contains the whole batch: the backend stores all of it or nothing.
    pub(super) fn apply_committed(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        self.node.mut_store().set_snapshot_at(None);
        let mut batch = ApplyBatch {
            txn: self.stores.backend.begin_apply(last.index, last.term),
            effects: Effects::default(),
            replies: Vec::new(),
            changes: Vec::new(),
            out_of_space: false,
            is_reconfigured: false,
        };
        // Kept to find out after the batch whether the cluster version has changed.
        let version_before = self.shared_status.cluster_version();
        self.request_timer.start();
        for entry in entries {
            if let Err(why) = self.apply_entry(&mut batch, entry) {
                // Half of the batch is in memory, and nothing of it on disk. Only a restart makes the two consistent again.
                return self.fail_member(format!("cannot apply entry {}: {why}", entry.index));
            }
        }
        if batch.is_reconfigured {
            self.store_conf_state(&mut batch.txn);
        }
        batch.effects.cluster_changed |= self.update_storage_version(&mut batch.txn);
        let ApplyBatch {
            txn,
            effects,
            replies,
            changes,
            out_of_space,
            is_reconfigured,
        } = batch;
        txn.commit(self.applied.digest);
        self.stores.publish();
        self.actions.published = true;
        self.shared_status.set_applied(last.index);
        self.node.mut_store().set_snapshot_at(Some(EntryId {
            index: last.index,
            term: last.term,
        }));
        // Only now may raft accept the next configuration change, and only then do callers get the result of this one.
        self.node.advance_apply_to(last.index);
        self.finish_effects(effects, &version_before);
        if is_reconfigured {
            self.update_cluster_status();
        }
        self.actions.replies.extend(changes);
        self.finish_replies(replies, out_of_space);
        self.continue_revoking();
        self.compact_log();
        if self.stores.backend.pending_bytes() >= self.config.flush_bytes {
            self.start_flush();
        }
    }

    /// Applies one entry in the batch's transaction, and advances the applied index and the digest. An error is fatal.
    fn apply_entry(&mut self, batch: &mut ApplyBatch, entry: &Entry) -> Result<(), String> {
        let expected = self.applied.index + 1;
        assert_eq!(
            entry.index, expected,
            "committed entries come in order without a gap"
        );
        let is_rejected = match entry.get_entry_type() {
            EntryType::EntryNormal => self.apply_normal(batch, entry)?,
            EntryType::EntryConfChange => self.apply_conf_change(batch, entry)?,
            EntryType::EntryConfChangeV2 => {
                return Err("joint configuration changes are not supported".to_owned());
            }
        };
        let revision = self.stores.kv.current_revision().cast_unsigned();
        // The branch that a transaction took may be visible only in its writes.
        let content = u64::from(batch.txn.take_content());
        let effect = (revision << 1 | u64::from(is_rejected)).rotate_left(32) ^ content;
        let digest = digest::fold_digest(self.applied.digest, entry, effect);
        self.digests.push(entry.index, digest);
        self.applied = AppliedPoint {
            index: entry.index,
            term: entry.term,
            digest,
        };
        Ok(())
    }

    /// Applies a normal entry, and adds the result for its waiter to the batch. Returns true if it was rejected for a
    /// reason that is the same on every member. An error is fatal: the request is damaged or unknown, or a store has
    /// failed.
    fn apply_normal(&mut self, batch: &mut ApplyBatch, entry: &Entry) -> Result<bool, String> {
        if entry.data.is_empty() {
            self.apply_empty_entry(entry.term);
            return Ok(false);
        }
        let header = envelope::header(&entry.data);
        let waiter = header
            .as_ref()
            .and_then(|h| self.waiters.take_for_entry(h.id, &entry.data));
        let id = header.as_ref().map_or(0, |h| h.id);
        let decoded;
        let (identity, request) = match (&waiter, header) {
            // The request was decoded when it was proposed.
            (
                Some(Waiter::Client {
                    request: Some(request),
                    ..
                }),
                Some(header),
            ) => (envelope::identity_of(header), request),
            _ => {
                let envelope = envelope::decode(&entry.data).map_err(|why| {
                    format!("{why}; added to its cluster anew, the member gets the state instead")
                })?;
                match envelope.content {
                    Content::NoOp => {
                        self.record_required_version(entry.index, &entry.data);
                        return Ok(false);
                    }
                    // If this member skipped the request, its state would diverge from the others.
                    Content::Unknown => {
                        return Err(
                            "it holds a request of a newer version; run that one".to_owned()
                        );
                    }
                    Content::Request(request) => decoded = request,
                }
                (envelope.identity, &*decoded)
            }
        };
        let ctx = self.apply_context(entry.index, request, waiter.as_ref());
        let effects = &mut batch.effects;
        let result = self.stores.apply(
            &mut batch.txn,
            ctx,
            &identity,
            request,
            &self.quota,
            effects,
        );
        self.measure_apply(request, &result);
        // Members may have different token settings, so a login may fail on only some. That must not change the digest.
        let is_login = matches!(request, Request::Authenticate(_));
        if let Err(error) = &result
            && error.is_fatal()
        {
            return Err(error.to_string());
        }
        if let Some(job) = effects.compaction.take() {
            self.compactions.schedule(entry.index, job);
        }
        // The quota and the size of the response are checked per member, and such a request is applied anyway.
        let is_rejected = matches!(&result, Err(e) if !e.is_rejection_after_apply());
        batch.out_of_space |= matches!(result, Err(Error::NoSpace));
        if let Some(waiter) = waiter {
            self.finish_own_request_timer(id, true);
            batch.replies.push((waiter, result));
        }
        Ok(is_rejected && !is_login)
    }

    /// Returns the context in which a request is applied.
    fn apply_context(
        &self,
        index: u64,
        request: &Request,
        waiter: Option<&Waiter>,
    ) -> ApplyContext {
        ApplyContext {
            index,
            now_ms: self.now_ms,
            persist_checkpoints: self.config.lease_checkpoint
                || matches!(request, Request::LeaseCheckpoint(_)) && self.stores_checkpoints(),
            response_limit: matches!(waiter, Some(Waiter::Client { .. }))
                .then(|| response_limit(self.config.max_request_bytes)),
        }
    }

    /// Returns true if the cluster version is 3.6 or higher. All members then store lease checkpoints, whatever their
    /// settings.
    ///
    /// Source: etcd v3.7.1 server/lease/lessor.go shouldPersistCheckpoints.
    fn stores_checkpoints(&self) -> bool {
        let version = Version::parse(self.stores.cluster.version());
        version.is_some_and(|version| (version.major, version.minor) >= (3, 6))
    }

    /// Applies an empty entry, and makes pending member changes and the current ReadIndex request be sent again. The
    /// first one of a term shows its leader that all entries of earlier terms are applied, so it promotes its lessor.
    /// Later ones replace member changes that raft dropped while another one was pending. They must not promote the
    /// lessor again, because that would restart the TTL of every lease.
    ///
    /// Differs from etcd, where every empty entry promotes the leader's lessor.
    fn apply_empty_entry(&mut self, term: u64) {
        if self.is_leader() && term == self.node.raft.term && self.leadership.catch_up(term) {
            self.stores
                .lessor
                .promote(self.now_ms, self.config.election_timeout_ms());
            self.poll_versions_now();
        }
        self.mark_conf_changes_lost();
        self.ask_read_index(true);
    }

    /// Applies a configuration change to the cluster and to raft, and adds the result for its caller to the batch.
    /// Returns true if it was rejected. An error is fatal.
    ///
    /// The log keeps etcd's bytes. Only this function translates them for raft.
    fn apply_conf_change(&mut self, batch: &mut ApplyBatch, entry: &Entry) -> Result<bool, String> {
        let change = raftpb::ConfChange::decode(entry.data.clone()).map_err(|e| e.to_string())?;
        let rejection = self.stores.cluster.validate(&change).err();
        if rejection == Some(ChangeError::UnknownType) {
            return Err("it is a configuration change of a newer version".to_owned());
        }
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
        Ok(rejection.is_some())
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
    fn store_conf_state(&mut self, txn: &mut ApplyTxn) {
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

    /// Acts on the effects of an applied batch: updates metrics and status, replies to renewals of revoked leases, and
    /// starts a compaction. `version_before` is the cluster version before the batch.
    fn finish_effects(&mut self, effects: Effects, version_before: &str) {
        self.shared_status
            .metrics()
            .deletes
            .add(effects.revoked_keys);
        self.record_deletions(&effects);
        if effects.cluster_changed {
            self.update_cluster_status();
            if version_before != self.stores.cluster.version() {
                self.handle_cluster_version_change(version_before);
            }
            self.poll_versions_now();
        }
        if effects.alarms_changed {
            self.shared_status.set_alarms(self.stores.alarm_list());
        }
        for token in self.lease_renewals.take_revoked(&effects.revoked) {
            self.reply(token, SubmitResult::LeaseRenewed { ttl_s: 0 });
        }
        self.start_compaction();
    }

    /// Gives each waiter of an applied batch its result. If a request exceeded the quota (`out_of_space`), proposes a
    /// NOSPACE alarm; the callers of such requests get their reply after the alarm.
    fn finish_replies(
        &mut self,
        replies: Vec<(Waiter, Result<ApplyResult, Error>)>,
        out_of_space: bool,
    ) {
        let mut over_quota = Vec::new();
        for (waiter, result) in replies {
            match waiter {
                Waiter::Client {
                    caller, request, ..
                } => match result {
                    Err(Error::NoSpace)
                        if !self.stores.alarms.is_active(pb::AlarmType::Nospace) =>
                    {
                        over_quota.push(caller);
                    }
                    Err(error) => self.reply(caller.token, SubmitResult::Failed(error)),
                    Ok(applied) => self.reply_applied(caller.token, request.as_ref(), applied),
                },
                Waiter::Publish => self.finish_publishing(),
                Waiter::Alarm(refused) => self.reply_no_space(refused),
                Waiter::AutoCompaction { revision, began_ms } => {
                    self.finish_auto_compaction(revision, began_ms, result);
                }
                Waiter::ClusterVersion => {
                    let version = self.stores.cluster.version().to_owned();
                    self.actions.notices.push(LogEvent::VersionUpdated(version));
                }
                Waiter::Renewal(id, caller) => self.renew(caller, id),
                Waiter::Downgrade(caller, _) => self.reply(caller.token, SubmitResult::Done),
                // Configuration changes get their reply when they are applied. No entry has the id of a rejected request.
                Waiter::Internal | Waiter::Change { .. } | Waiter::AwaitingNospaceAlarm(_) => {}
            }
        }
        self.shared_status.set_pending(self.waiters.len() as u64);
        let alarm_is_due = out_of_space && !self.stores.alarms.is_active(pb::AlarmType::Nospace);
        if alarm_is_due || !over_quota.is_empty() {
            // As in etcd, the alarm is raised first, and the callers get their reply afterwards.
            self.actions.notices.push(LogEvent::QuotaExceeded);
            let mut waiter_ids = Vec::with_capacity(over_quota.len());
            for caller in over_quota {
                let id = self.ids.next();
                self.register(id, Waiter::AwaitingNospaceAlarm(caller));
                waiter_ids.push(id);
            }
            let alarm = Request::Alarm(pb::AlarmRequest {
                action: pb::alarm_request::AlarmAction::Activate.into(),
                member_id: self.config.member_id.0,
                alarm: pb::AlarmType::Nospace.into(),
            });
            let mut entries = Vec::new();
            self.add_own_proposal(&alarm, Waiter::Alarm(waiter_ids), &mut entries);
            self.propose(entries);
        }
    }

    /// Replies `NoSpace` to the callers with these request ids, which were waiting for the NOSPACE alarm.
    pub(super) fn reply_no_space(&mut self, ids: Vec<u64>) {
        for id in ids {
            if let Some(Waiter::AwaitingNospaceAlarm(caller)) = self.waiters.take(id) {
                self.reply(caller.token, SubmitResult::Failed(Error::NoSpace));
            }
        }
    }

    /// Replies to a caller. If it requested a physical compaction, it gets the reply when the compaction is done.
    fn reply_applied(&mut self, token: Token, request: Option<&Request>, applied: ApplyResult) {
        let outcome = SubmitResult::Applied(applied);
        match request {
            Some(Request::Compaction(r)) if r.physical => {
                self.compactions.delay_reply(token, outcome);
            }
            _ => self.reply(token, outcome),
        }
    }
}
