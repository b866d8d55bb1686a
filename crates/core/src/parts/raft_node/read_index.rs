//! ReadIndex requests of followers. With up to three voters, the leader answers without a heartbeat round, because the two form a quorum.
use raft::ReadOnlyOption;
use raft::eraftpb::Message;

use super::RaftNode;
use crate::parts::context::Context;

impl RaftNode {
    /// Passes a follower's ReadIndex request to raft, with a new, unique id in front of the follower's own.
    ///
    /// The network may deliver a request twice. Raft would then count acknowledgements of the first copy for the second
    /// one, and for all requests between them. A leader that was paused meanwhile, and has been replaced, would let its
    /// clients read stale data.
    ///
    /// Differs from etcd, which does not handle duplicate requests.
    pub(crate) fn step_read_index(&mut self, cx: &mut Context, mut request: Message) {
        let request_id = cx.ids.next().to_be_bytes();
        for entry in request.mut_entries() {
            entry.data = [&request_id, &entry.data[..]].concat().into();
        }
        // With `LeaseBased`, raft responds at once, without a round of heartbeats. It is switched on for this request
        // only.
        if self.is_quorum_with(cx, request.from) {
            self.raw.raft.read_only.option = ReadOnlyOption::LeaseBased;
        }
        let _ = self.raw.step(request);
        self.raw.raft.read_only.option = ReadOnlyOption::Safe;
    }

    /// Returns true if this leader and a follower are a majority, as in a cluster of three.
    ///
    /// The follower's read then needs no heartbeat round, which would only prove that a majority is still in the leader's term after
    /// the read began. The leader is in that term when it responds. So is the follower when it accepts the response, because it
    /// drops responses of earlier terms.
    fn is_quorum_with(&self, cx: &Context, follower: u64) -> bool {
        let conf = self.raw.store().conf_state();
        let own = cx.settings.member_id.0;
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
