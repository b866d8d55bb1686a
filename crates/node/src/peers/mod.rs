//! Connects the raft loop with the other members.
mod backup_report;
mod capabilities;
mod clock;
mod comparison;
mod digests;
mod handshakes;
mod lag;
mod learners;
mod member_list_probe;
mod message_handler;
mod metrics;
mod monitor;
mod quotas;
mod service;
mod start;
mod states;
mod version_and_hash_checks;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use quorate_core::{Actions, PeerChange};
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use quorate_transport::Transport;

use crate::snapshot::SnapshotEncoder;

pub(crate) use backup_report::BACKUP_TOPIC;
pub use capabilities::Capabilities;
pub(crate) use capabilities::PeerCapabilities;
pub(crate) use clock::ClusterClock;
pub(crate) use handshakes::{
    HANDSHAKE_TOPIC, HandshakeRequest, decode_summary, encode_summary, render_foreign_peers,
};
pub use learners::CatchUp;
pub(crate) use learners::JOIN_TOPIC;
pub(crate) use metrics::source as metrics_source;
pub(crate) use monitor::Monitor;
pub(crate) use quotas::{Report, pass_reports};
pub(crate) use start::{StartArgs, start};

/// Parts of the peer connections that the raft loop uses.
pub(crate) struct PeerConnections {
    pub(crate) transport: Transport,
    pub(crate) snapshot_encoder: SnapshotEncoder,
    pub(crate) monitor: Monitor,
    /// Keeps the monitor for the requests of other members. Their service has only a weak reference, since the monitor
    /// refers to it through the transport.
    _service_monitor: Arc<OnceLock<Monitor>>,
    /// Start of the raft loop's clock.
    pub(crate) clock_zero: Instant,
}

impl PeerConnections {
    /// Executes the actions that concern other members: changes peers, sends snapshots and other messages,
    /// and requests versions. Removed peers are dropped after the messages are sent.
    pub(crate) fn perform(&self, actions: &mut Actions) {
        let removed = actions.take_removed_peers();
        for change in std::mem::take(&mut actions.peers) {
            self.apply_peer_change(change);
        }
        if !actions.images.is_empty() {
            let is_snapshot = |message: &mut Message| message.r#type() == MessageType::MsgSnap;
            let messages = actions.send.extract_if(.., is_snapshot);
            for (message, source) in messages.zip(actions.images.drain(..)) {
                let open = self.snapshot_encoder.opener(source.state);
                self.transport.send_snapshot(message, open);
            }
        }
        if !actions.send.is_empty() {
            self.transport.send(std::mem::take(&mut actions.send));
        }
        for change in removed {
            self.apply_peer_change(change);
        }
        if actions.ask_versions {
            self.monitor.ask_versions();
        }
    }

    fn apply_peer_change(&self, change: PeerChange) {
        let changed = match &change {
            PeerChange::Add { id, urls } => self.transport.add_peer(*id, urls),
            PeerChange::Update { id, urls } => self.transport.update_peer(*id, urls),
            PeerChange::Remove { id } => {
                self.transport.remove_peer(*id);
                Ok(())
            }
            PeerChange::Clear => {
                self.transport.clear_peers();
                Ok(())
            }
        };
        if let Err(e) = changed {
            // The cluster has accepted the URL without checking it. The member can be reached again after an update.
            tracing::error!(error = %e, "cannot change the links to a member: {change:?}");
        }
    }

    /// Returns the connected peers, each with the time at which it became connected, in milliseconds of the raft loop's
    /// clock.
    pub(crate) fn active_since_ms(&self) -> BTreeMap<MemberId, u64> {
        self.monitor.active_since_ms(self.clock_zero)
    }
}
