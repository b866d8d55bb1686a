//! The inputs of the guard (`parts/guard.rs`): lineage summaries, member lists, rejections, and the loss of the member's files.
use quorate_proto::{MemberId, etcdserverpb as pb};

use super::Member;
use crate::history::{Lineage, LineageSummary};
use crate::parts::guard::Introduction;
use crate::parts::guard::View;

impl Member {
    /// Checks the member list of another member, which the server requests after that member has contacted this one,
    /// and asks that member for its lineage summary. `is_read_since` is true if a linearizable read succeeded on this
    /// member after the response. A sole voter that has applied all committed entries needs no such read.
    ///
    /// - If the list is consistent and contains the sender, the sender's messages are accepted.
    /// - If it is consistent, and this member's state is known to be current or it has not published itself yet, the sender
    ///   counts as sharing this history. It is no longer ignored, unless a stop is already scheduled.
    /// - If the list shows lost data, the sender is ignored, and `judge_ignored_members` decides whether this member
    ///   must stop. If it continues, a newly ignored sender is logged.
    pub fn handle_member_list(
        &mut self,
        from: MemberId,
        members: &[pb::Member],
        is_read_since: bool,
    ) {
        let (guard, cx, view) = self.split_guard();
        guard.handle_member_list(cx, view, from, members, is_read_since);
    }

    /// Handles a peer that has opened its streams as etcd does. It has no lineage summary, so it need not be dialed for one.
    pub fn handle_etcd_peer(&mut self, id: MemberId) {
        self.guard.admit_etcd_peer(id);
    }

    /// Returns the lineage with all its branches, unless the member does not keep one.
    pub fn lineage(&self) -> Option<&Lineage> {
        self.guard.lineage()
    }

    /// Returns the lineage summary with which this member responds to a request that has the summary `asker`.
    pub fn history_summary_for(&self, asker: Option<&LineageSummary>) -> LineageSummary {
        self.guard
            .history_summary_for(&self.cx, self.guard_view(), asker)
    }

    /// Returns the lineage summary with which this member asks the peer `id` for its own.
    pub fn introduction_to(&self, id: MemberId) -> LineageSummary {
        self.guard.introduction_to(&self.cx, self.guard_view(), id)
    }

    fn guard_view(&self) -> View<'_> {
        View {
            node: &self.node,
            stores: &self.stores,
            applying: &self.applying,
            peers: &self.peers,
        }
    }

    /// Handles a peer's claim that this member was removed. If it is believed, [`Output::is_rejected`](crate::Output::is_rejected)
    /// follows. The peer repeats the claim.
    pub fn handle_rejection(&mut self, from: MemberId) {
        self.guard
            .handle_rejection(&mut self.cx, &self.stores.cluster, from);
    }
}

impl Member {
    /// Handles the result of a request for the lineage summary of a peer in [`Output::introductions`](crate::Output::introductions). Without a
    /// usable response, the peer is asked again later; one with another lineage no longer counts as having a leader.
    pub fn handle_introduction(&mut self, id: MemberId, introduction: Introduction) {
        let Some(request) = self.guard.end_request(id, &introduction) else {
            return;
        };
        // The summary counts only if it is from the expected member, because its address may lead to another one by now.
        if let Some(summary) = introduction.summary_of(id)
            && summary.is_running
        {
            self.handle_history_summary(summary);
        }
        let (guard, cx, view) = self.split_guard();
        guard.judge_response(cx, view, request, &introduction);
    }

    /// Handles the lineage summary of a peer, from its request or its response. Completes this member's lineage from
    /// it, and decides whether raft may exchange messages with the peer. If the peer has another lineage, this member
    /// may have to stop, as the table in `parts/guard/introductions.rs` says.
    pub fn handle_history_summary(&mut self, summary: &LineageSummary) {
        let (guard, cx, view) = self.split_guard();
        let is_admitted = guard.judge_summary(cx, view, summary);
        if is_admitted && self.node.is_leader() && !self.guard.is_suspended() {
            // The peer may have just started, and cannot serve before it knows the leader. So heartbeats are sent at
            // once.
            self.node.ping();
            self.process_ready();
        }
    }

    /// Suspends the member, unless it is suspended already. `cause` names the lost file.
    pub fn suspend(&mut self, cause: String) {
        if self.guard.is_suspended() {
            return;
        }
        // The others then need not wait for an election timeout.
        self.transfer_leadership_for_stop();
        self.guard.begin_suspension(&self.cx, cause);
        self.update_raft_status();
        self.flush_for_rescue();
    }

    /// Ends a suspension. To Raft, it was like a pause of the process.
    pub fn resume(&mut self) {
        self.guard.end_suspension(&self.cx);
        self.update_raft_status();
    }

    /// Returns the lineage summary of this member, with its newest branches.
    pub fn history_summary(&self) -> LineageSummary {
        self.history_summary_for(None)
    }
}
