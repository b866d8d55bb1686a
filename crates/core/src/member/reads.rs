//! Linearizable reads of this member, and ReadIndex requests of its followers.
//!
//! A leader that is the only voter already knows the read index (`MemberStatus::reads_are_linearizable`). Other members send one Raft
//! request per batch of reads (`read_index.rs`), and then wait until that index is applied. With up to three voters, the leader answers a
//! follower without a heartbeat round, because the two form a quorum.
use raft::eraftpb::Message;
use raft::{ReadOnlyOption, StateRole};

use super::Member;
use crate::read_index::{AfterRead, WaitingRead};
use crate::waiters::Caller;
use crate::{DowngradeAction, Error, SubmitResult};

impl Member {
    /// Queues a linearizable read; `then` runs once its read index is applied. Rejects the caller if too many reads
    /// wait.
    pub(super) fn enqueue_read(&mut self, caller: Caller, then: AfterRead) {
        if self.callers.reads.len() >= self.config.bounds.reads {
            return self.reply(caller.token, SubmitResult::Failed(Error::TooManyRequests));
        }
        self.callers
            .reads
            .enqueue(caller.token, then, caller.ends_ms);
    }

    /// Sets the minimum time between the starts of two batches of linearizable reads, in milliseconds. It is 0 at
    /// first. Each batch sends one ReadIndex request for all its callers.
    ///
    /// Callers of the next batch wait for [`Self::handle_reads_due`], or for any other event of the member.
    pub fn set_read_interval(&mut self, interval_ms: u64) {
        self.callers.reads.interval_ms = interval_ms;
    }

    /// Starts the next batch of linearizable reads if it is due.
    pub fn handle_reads_due(&mut self) {
        if self.callers.reads.is_due(self.now_ms) {
            self.process_ready();
        }
    }

    /// Sends raft the ReadIndex request of the next batch if it is due, or repeats that of the current batch after its
    /// timeout or if `at_once` is true. Does nothing while raft would drop the request.
    pub(super) fn ask_read_index(&mut self, at_once: bool) {
        let raft = &self.node.raft;
        let can_ask = raft.leader_id != 0
            && (raft.state != StateRole::Leader || raft.commit_to_current_term());
        if !can_ask {
            return;
        }
        let ids = &mut self.ids;
        if let Some(id) = self
            .callers
            .reads
            .begin_or_retry(self.now_ms, at_once, || ids.next())
        {
            self.node.read_index(id.to_be_bytes().to_vec());
            self.log_read_index_retry(at_once);
        }
    }

    /// Runs the `AfterRead` action of each linearizable read whose read index is applied.
    pub(super) fn release_reads(&mut self) {
        for read in self.callers.reads.take_ready(self.applied.index) {
            let caller = read.caller();
            match read.then {
                AfterRead::Reply => self.reply(caller.token, SubmitResult::ReadReady),
                AfterRead::Renew(id) => self.renew_now(caller, id),
                AfterRead::Downgrade(action, target) => self.downgrade_now(caller, action, target),
                AfterRead::Publish => self.finish_publishing_by_read(),
            }
        }
    }

    /// Handles a failed linearizable read: replies with `error`, or with `NotPrimaryLessor` to a renewal. The
    /// cancelling of a downgrade succeeds anyway, and the publishing of this member is retried.
    pub(super) fn fail_read(&mut self, read: WaitingRead, error: Error) {
        let outcome = match read.then {
            AfterRead::Publish => return self.retry_publishing(),
            AfterRead::Renew(_) => SubmitResult::Failed(Error::NotPrimaryLessor),
            AfterRead::Downgrade(DowngradeAction::Cancel, _) => SubmitResult::Done,
            AfterRead::Reply | AfterRead::Downgrade(..) => SubmitResult::Failed(error),
        };
        self.reply(read.token, outcome);
    }

    /// Passes on the ReadIndex requests that arrived before this leader committed an entry in its term. Raft would have
    /// dropped them.
    pub(super) fn step_pending_read_index(&mut self) {
        if !self.pending_read_index.is_empty()
            && self.is_leader()
            && self.node.raft.commit_to_current_term()
        {
            for message in std::mem::take(&mut self.pending_read_index) {
                self.step_read_index(message);
            }
        }
    }

    /// Passes a follower's ReadIndex request to raft, with a new, unique id in front of the follower's own.
    ///
    /// The network may deliver a request twice. Raft would then count acknowledgements of the first copy for the second
    /// one, and for all requests between them. A leader that was paused meanwhile, and has been replaced, would let its
    /// clients read stale data.
    ///
    /// Differs from etcd, which does not handle duplicate requests.
    pub(super) fn step_read_index(&mut self, mut request: Message) {
        let request_id = self.ids.next().to_be_bytes();
        for entry in request.mut_entries() {
            entry.data = [&request_id, &entry.data[..]].concat().into();
        }
        // With `LeaseBased`, raft responds at once, without a round of heartbeats. It is switched on for this request
        // only.
        if self.is_quorum_with(request.from) {
            self.node.raft.read_only.option = ReadOnlyOption::LeaseBased;
        }
        let _ = self.node.step(request);
        self.node.raft.read_only.option = ReadOnlyOption::Safe;
    }

    /// Returns true if this leader and a follower are a majority, as in a cluster of three.
    ///
    /// The follower's read then needs no heartbeat round, which would only prove that a majority is still in the leader's term after
    /// the read began. The leader is in that term when it responds. So is the follower when it accepts the response, because it
    /// drops responses of earlier terms.
    fn is_quorum_with(&self, follower: u64) -> bool {
        let conf = self.node.store().conf_state();
        let own = self.config.member_id.0;
        let are_voters = conf.voters.contains(&own) && conf.voters.contains(&follower);
        are_voters && follower != own && conf.voters.len() <= 3 && conf.voters_outgoing.is_empty()
    }
}

/// Restores the follower's own request id in the response to its ReadIndex request.
pub(super) fn restore_request_id(response: &mut Message) {
    for entry in response.mut_entries() {
        entry.data = entry.data.slice(size_of::<u64>()..);
    }
}
