//! Peers that may have ended their introduction to this member, and cannot ask for another.
//!
//! A member behind a firewall, or with a stale peer URL, dials its peers but cannot be dialed. It learns only from their silence that
//! they drop its messages.
//!
//! | this member | expects messages from | introduces itself to |
//! |---|---|---|
//! | leads | each peer | a silent one |
//! | does not lead | a leader | all peers, because any of them may lead by now, or be needed for a vote |
use quorate_proto::raftpb::{Message, MessageType};

use super::Acquaintance;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::guard::DataGuard;
use crate::parts::raft_node::RaftNode;

impl DataGuard {
    /// Records the time of a message.
    pub(super) fn note_message(&mut self, now_ms: u64, message: &Message) {
        let Some(state) = &mut self.introductions else {
            return;
        };
        let Some(peer) = state.peers.get_mut(&message.from()) else {
            return;
        };
        peer.heard_ms = now_ms;
        if message.r#type() == MessageType::MsgHeartbeat {
            state.led_ms = now_ms;
        }
    }

    /// Introduces this member to the connected peers that may be dropping its messages: when a silence has begun, and then once per
    /// election timeout.
    pub(crate) fn ask_silent_peers(&mut self, cx: &Context, node: &RaftNode) {
        let Some(state) = &mut self.introductions else {
            return;
        };
        if node.is_leader() {
            state.led_ms = cx.now_ms;
        }
        let mut requests = Vec::new();
        for (&id, peer) in &state.peers {
            let heard_ms = match node.is_leader() {
                true => peer.heard_ms,
                false => state.led_ms,
            };
            let silent_ms = cx.now_ms - heard_ms;
            let is_silent = silent_ms >= cx.settings.silence_ms();
            if is_silent && peer.is_admitted() && peer.link_ms.is_some() {
                requests.push((id, silent_ms.min(cx.settings.election_timeout_ms())));
            }
        }
        for (id, pause_ms) in requests {
            state.ask(id, cx.now_ms, pause_ms);
        }
    }

    /// Logs each member from which this leader has withheld its messages for an election timeout, for lack of an introduction.
    pub(crate) fn log_withheld_messages(&mut self, cx: &mut Context, node: &RaftNode) {
        let Some(state) = &mut self.introductions else {
            return;
        };
        for (&id, peer) in &mut state.peers {
            let is_follower = node.is_leader() && node.progress(id).is_some();
            if !is_follower || peer.acquaintance != Acquaintance::Unmet {
                peer.withheld_since_ms = None;
                peer.is_withholding_logged = false;
                continue;
            }
            let since_ms = *peer.withheld_since_ms.get_or_insert(cx.now_ms);
            let has_lasted = cx.now_ms >= since_ms + cx.settings.election_timeout_ms();
            // A member that is down has its own log lines.
            let is_running = peer.link_ms.is_some() || peer.heard_ms > since_ms;
            if has_lasted && is_running && !peer.is_withholding_logged {
                peer.is_withholding_logged = true;
                cx.log(LogEvent::MessagesWithheld { id });
            }
        }
    }
}
