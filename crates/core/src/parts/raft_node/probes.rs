//! Repeated probes of a follower's log.
//!
//! Raft repeats an unanswered probe after each heartbeat response, with a full batch of entries. On a slow link, the copies queue
//! up behind the first. Here the repetition has no entries. If the follower acknowledges it without having advanced, the entries
//! were lost, and only then are they sent again.
use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};
use raft::{Progress, ProgressState};

use super::RaftNode;
use crate::parts::context::Context;

/// Followers whose probe was sent again within the last tick, with the time in milliseconds. Several empty probes may be in
/// flight, and all their acknowledgements report the same loss.
#[derive(Debug, Default)]
pub(super) struct ResentProbes(BTreeMap<u64, u64>);

impl RaftNode {
    /// Passes the response to a heartbeat or an append to raft. If raft then repeats a probe, removes the entries from it. If the
    /// response shows that the entries of a probe were lost, sends them again.
    pub(super) fn step_follower_response(&mut self, cx: &Context, response: Message) {
        let from = response.from;
        let mut repeats_probe = false;
        let mut is_probe_lost = false;
        if let Some(progress) = self.unanswered_probe(&response) {
            if response.get_msg_type() == MessageType::MsgHeartbeatResponse {
                // A follower acknowledges any empty append below its commit index without comparing logs. So a follower
                // that has never matched this log and has committed that far still gets the entries: it needs them to
                // detect a leader that contradicts its committed ones.
                repeats_probe = progress.matched > 0 || response.commit < progress.next_idx;
            } else {
                // The follower has acknowledged the empty probe without advancing, so it never got the entries.
                is_probe_lost = !response.reject && response.index <= progress.matched;
            }
        }
        let messages_before = self.raw.raft.msgs.len();
        // Raft rejects only responses of unknown members, which are useless.
        let _ = self.raw.step(response);
        if repeats_probe {
            for message in self.raw.raft.msgs.iter_mut().skip(messages_before) {
                if message.get_msg_type() == MessageType::MsgAppend {
                    message.clear_entries();
                }
            }
        } else if is_probe_lost {
            self.resend_probe(cx, from);
        }
    }

    /// Returns the progress of the sender of a response, if this leader has probed it in the response's term and still waits
    /// for the answer.
    fn unanswered_probe(&self, response: &Message) -> Option<&Progress> {
        let raft = &self.raw.raft;
        if !self.is_leader() || response.term != raft.term {
            return None;
        }
        let progress = raft.prs().get(response.from)?;
        (progress.state == ProgressState::Probe && progress.paused).then_some(progress)
    }

    /// Sends the probe to a follower again with its entries, at most once per tick.
    fn resend_probe(&mut self, cx: &Context, to: u64) {
        let resent = &mut self.resent_probes.0;
        resent.retain(|_, at_ms| cx.now_ms < *at_ms + cx.settings.tick_ms);
        if !resent.contains_key(&to)
            && let Some(progress) = self.raw.raft.mut_prs().get_mut(to)
        {
            resent.insert(to, cx.now_ms);
            progress.resume();
            self.raw.raft.send_append(to);
        }
    }
}
