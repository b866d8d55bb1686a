//! The work that follows each input: raft's Readys are processed until nothing is left to do.
use super::Member;
use crate::parts::membership;
use crate::parts::next_step::{NextStep, WaitingRequest};
use crate::parts::raft_node::RoleChange;
use crate::read_index::AfterRead;
use crate::{MemberChange, SubmitResult};

impl Member {
    /// Passes waiting proposals and reads to raft, and processes all of its Readys. Then finishes the reads, leader
    /// transfers and other requests that waited for them. After a fatal error, only updates the status.
    pub(super) fn process_ready(&mut self) {
        self.pace_replay();
        loop {
            if self.cx.has_failed() {
                // The applied state may be newer than the published one, so no read may be released.
                return self.update_raft_status();
            }
            self.node.request_leadership_confirmation(&mut self.cx);
            self.proposals.propose_stalled(
                &mut self.cx,
                &mut self.node,
                &self.stores.backend,
                &self.peers,
            );
            self.proposals.propose_pending(
                &mut self.cx,
                &mut self.node,
                &self.stores.backend,
                &self.applying,
                &self.peers,
            );
            self.proposals.propose_self_removal(
                &self.cx,
                &mut self.node,
                &self.stores.cluster,
                self.applying.applied(),
            );
            self.reads
                .step_pending_read_index(&mut self.cx, &mut self.node);
            self.reads
                .ask_read_index(&mut self.cx, &mut self.node, false);
            if self.node.has_ready() {
                self.process_next_ready();
            } else if self.applying.can_apply(&self.node) {
                self.apply_committed();
            } else {
                break;
            }
        }
        self.update_raft_status();
        self.release_reads();
        self.transfers.finish_transfers(&mut self.cx, &self.node);
        self.finish_apply_waits();
    }

    /// Has raft's next Ready sent and written, and passes what it brings to the other parts: a change of role, the responses to
    /// ReadIndex requests, and the committed entries.
    fn process_next_ready(&mut self) {
        let now_ms = self.cx.now_ms;
        let may_send = |id| self.guard.may_send_to(id, now_ms);
        let news = self.node.take_ready(&mut self.cx, &self.stores, may_send);
        if let Some(change) = news.role_change {
            self.handle_role_change(change);
        }
        for (id, index) in news.read_indexes {
            self.reads.confirm_read_index(id, index);
        }
        self.storage.add_log_bytes(news.log_bytes);
        self.applying.add_committed(news.committed);
        self.apply_committed();
    }

    /// Tells the parts of a change of the leader, or of this member's role in raft.
    fn handle_role_change(&mut self, change: RoleChange) {
        self.reads.note_role_change(&self.cx, change);
        if !change.is_leader {
            self.leases
                .step_down(&mut self.cx, &mut self.stores, change.leader);
        }
        if change.has_leader_changed {
            self.transfers.note_leader(&self.cx, change.leader);
        }
        // Member changes may have been lost even if the same leader is back. No empty entry of a new term shows that.
        if change.has_leader_changed && change.leader != 0 {
            self.proposals.mark_conf_changes_lost(&self.cx);
        }
    }

    /// Runs the `AfterRead` action of each linearizable read whose read index is applied.
    fn release_reads(&mut self) {
        for read in self.reads.take_ready(self.applying.applied()) {
            let caller = read.caller();
            let step = match read.then {
                AfterRead::Reply => NextStep::Reply(SubmitResult::ReadReady),
                AfterRead::Renew(id) => self.renew_now(caller, id),
                AfterRead::Downgrade(action, target) => {
                    membership::downgrade_now(&self.stores.cluster, caller, action, target)
                }
                AfterRead::Publish => {
                    self.membership
                        .finish_publishing_by_read(&mut self.cx, &self.stores.cluster);
                    continue;
                }
            };
            self.continue_request(caller, step);
        }
    }

    /// Executes the requests whose entries are applied now, and fails those that waited too long.
    fn finish_apply_waits(&mut self) {
        let mut entries = Vec::new();
        while let Some((caller, request)) = self.applying.take_finished_wait() {
            let token = caller.token;
            match request {
                WaitingRequest::Renew(id) => {
                    let step = self.renew_now(caller, id);
                    self.continue_request(caller, step);
                }
                WaitingRequest::TimeToLive { id, keys } => {
                    self.leases
                        .time_to_live_now(&mut self.cx, &self.stores, token, id, keys)
                }
                WaitingRequest::Promote(id) => {
                    entries.extend(self.change_members(token, MemberChange::Promote { id }));
                }
            }
        }
        // Right after a pause of the process, the entries may be about to be applied, so nothing times out.
        if !self.node.is_resuming(&self.cx) {
            self.applying.expire_waits(&mut self.cx);
        }
        self.propose(entries);
    }

    /// Copies term, leader and log indexes from raft to the status that other threads read. Also publishes whether
    /// local reads are linearizable without a ReadIndex request, whether a long write runs, and whether the log in
    /// memory is large.
    pub(super) fn update_raft_status(&self) {
        self.cx.status.set_raft(
            self.node.term(),
            self.guard.reported_leader(&self.node),
            self.node.last_index(),
            self.node.committed(),
        );
        // While applying is blocked, a learner may have applied and acknowledged entries that this member has not
        // applied yet. A local read would then be stale, even on the only voter.
        let may_lag = self.node.is_waiting_for_disk()
            || (self.applying.awaits_job() && !self.node.is_single_member());
        let reads_need_no_index =
            self.node.is_caught_up_leader() && self.node.is_sole_voter() && !may_lag;
        self.cx.status.set_long_write(self.applying.awaits_job());
        self.cx.status.set_linearizable_reads(reads_need_no_index);
        let held_bytes = self.node.store().entry_bytes();
        let is_long = held_bytes > self.cx.settings.thresholds.held_bytes / 2;
        self.cx.status.set_long_log(is_long);
    }
}
