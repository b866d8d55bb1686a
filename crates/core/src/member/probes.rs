//! Repeated probes of a follower's log.
//!
//! Raft repeats an unanswered probe after each heartbeat response, with a full batch of entries. On a slow link, the copies queue
//! up behind the first. Here the repetition has no entries. If the follower acknowledges it without having advanced, the entries
//! were lost, and only then are they sent again.
use std::collections::BTreeMap;

use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use super::Member;

/// Followers whose probe was sent again within the last tick, with the time in milliseconds. Several empty probes may be in
/// flight, and all their acknowledgements report the same loss.
#[derive(Debug, Default)]
pub(super) struct ResentProbes(BTreeMap<u64, u64>);

impl Member {
    /// Passes the response to a heartbeat or an append to raft.
    pub(super) fn step_follower_response(&mut self, response: Message) {
        let raft = &self.node.raft;
        let from = response.from;
        let is_current = self.is_leader() && response.term == raft.term;
        let probed = raft
            .prs()
            .get(from)
            .filter(|p| is_current && p.state == ProgressState::Probe && p.paused);
        let is_heartbeat = response.get_msg_type() == MessageType::MsgHeartbeatResponse;
        // A follower acknowledges any empty append below its commit index. Until it has matched this log once, it needs the
        // entries to detect a leader that contradicts them.
        let is_repeated =
            is_heartbeat && probed.is_some_and(|p| p.matched > 0 || response.commit < p.next_idx);
        let is_lost = !is_heartbeat
            && !response.reject
            && probed.is_some_and(|p| response.index <= p.matched);
        let earlier = raft.msgs.len();
        // Raft rejects only responses of unknown members, which are useless.
        let _ = self.node.step(response);
        if is_repeated {
            let messages = self.node.raft.msgs.iter_mut().skip(earlier);
            messages
                .filter(|message| message.get_msg_type() == MessageType::MsgAppend)
                .for_each(Message::clear_entries);
        } else if is_lost {
            self.resend_probe(from);
        }
    }

    fn resend_probe(&mut self, to: u64) {
        let resent = &mut self.resent_probes.0;
        resent.retain(|_, at_ms| self.now_ms < *at_ms + self.config.tick_ms);
        if !resent.contains_key(&to)
            && let Some(progress) = self.node.raft.mut_prs().get_mut(to)
        {
            resent.insert(to, self.now_ms);
            progress.resume();
            self.node.raft.send_append(to);
        }
    }
}
