//! Connects the raft loop with the other members.
//!
//! A Raft message takes these steps:
//!
//! 1. Send messages; entry acknowledgments and votes wait for the WAL (`core/src/parts/raft_node/outgoing_messages.rs`; on `engine`).
//! 2. Write small messages directly to the stream's socket if nothing is queued (`transport/src/stream_writer.rs`,
//!    `transport/src/timeout_stream.rs`; on `engine`).
//! 3. Otherwise queue them for the stream, or for POST requests if no stream is open (`transport/src/outbound`; on `peers`, or on
//!    `peer-streams` for entries with 8 CPUs or more).
//! 4. Receive messages up to a size limit, and queue them for the Raft loop (`transport/src/inbound`, `node/src/peers/message_handler.rs`;
//!    on `peers`).
//! 5. Reject messages that would crash Raft or violate a guarantee (`core/src/message_validation.rs`, `core/src/parts/guard/message_checks.rs`;
//!    on `engine`).
//!
//! A follower forwards writes to the leader as Raft messages, and responds after it has applied the entry locally. While there is no
//! leader, or during a leadership transfer, writes wait for the next leader (`core/src/parts/proposals/pending_proposals.rs`). Between Quorate
//! members, a write is bound to the leader's term (`core/src/parts/proposals/bound_writes.rs`).
//!
//! Lease renewals, TTL queries and learner promotions go to the leader as HTTP requests rather than log entries
//! (`rpc/src/leader_client.rs`, `server/src/leader_client.rs`, `node/peer_service.rs`). Quorate members batch lease requests, with up to 32
//! batches in flight.
//!
//! Quorate members exchange their release and capabilities once per connection (`capabilities.rs`). Like all extensions to etcd's protocol,
//! this uses `/quorate/` paths, never the Raft log.
mod addresses;
mod answers;
mod backup_report;
pub(crate) mod capabilities;
mod client;
mod client_api;
mod clock;
pub(crate) mod guard;
mod handshakes;
pub(crate) mod hashes;
pub(crate) mod member_list_probe;
pub(crate) mod message_handler;
mod metrics;
pub(crate) mod moves;
pub(crate) mod quotas;
pub(crate) mod reachability;
mod unanswered;
mod versions;
pub(crate) mod volumes;
mod waiting;

use std::collections::BTreeMap;
use std::time::Instant;

use quorate_core::{Member, Output, PeerChange};
use quorate_net::ms;
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};

use crate::storage::snapshot::SnapshotEncoder;

pub use addresses::PeerAddresses;
pub(crate) use answers::{ANSWER_TIMEOUT, ask_member};
pub use answers::{Answer, Reply, RunningCluster};
pub(crate) use backup_report::{BACKUP_TOPIC, OwnReport};
pub use capabilities::Capabilities;
pub(crate) use capabilities::PeerCapabilities;
pub(crate) use client::ClusterClient;
pub(crate) use client_api::{ClientApi, ROOT};
pub(crate) use clock::ClusterClock;
pub use handshakes::token_checksum;
pub(crate) use handshakes::{
    HANDSHAKE_TOPIC, Handshakes, decode_summary, encode_summary, render_foreign_peers,
};
pub(crate) use metrics::source as metrics_source;
pub(crate) use quotas::{pass_reports, reports_of};
pub(crate) use unanswered::UnansweredRequests;
pub use volumes::KnownVolumes;
pub use waiting::ask_waiting_member;

/// Parts of the peer connections that the raft loop uses.
pub(crate) struct PeerConnections {
    pub(crate) cluster: ClusterClient,
    pub(crate) snapshot_encoder: SnapshotEncoder,
    pub(crate) handshakes: Handshakes,
    pub(crate) capabilities: PeerCapabilities,
    pub(crate) leader_priority: i64,
    pub(crate) unanswered: UnansweredRequests,
    /// Start of the raft loop's clock.
    pub(crate) clock_zero: Instant,
}

impl PeerConnections {
    /// Does the work that concerns other members: changes peers, sends snapshots and other messages,
    /// and requests versions. Removed peers are dropped after the messages are sent.
    pub(crate) fn perform(&self, output: &mut Output) {
        let removed = output.take_removed_peers();
        for change in std::mem::take(&mut output.peers) {
            self.apply_peer_change(change);
        }
        if !output.images.is_empty() {
            // `images` has the state to send for each snapshot message, in the same order.
            let is_snapshot = |message: &mut Message| message.r#type() == MessageType::MsgSnap;
            let messages = output.send.extract_if(.., is_snapshot);
            for (message, source) in messages.zip(output.images.drain(..)) {
                let open = self.snapshot_encoder.opener(source.state);
                self.cluster.transport.send_snapshot(message, open);
            }
        }
        if !output.send.is_empty() {
            self.cluster
                .transport
                .send(std::mem::take(&mut output.send));
        }
        for change in removed {
            self.apply_peer_change(change);
        }
        if output.ask_versions {
            self.cluster
                .spawn(versions::ask(self.cluster.clone(), self.unanswered.clone()));
        }
    }

    /// Adds, updates or removes a peer in the transport.
    fn apply_peer_change(&self, mut change: PeerChange) {
        let addresses = &self.cluster.addresses;
        if let PeerChange::Add { id, urls } | PeerChange::Update { id, urls } = &mut change {
            *urls = addresses.dialed(*id, urls);
            // With `--update-peer-urls`, a peer is dialed once the search has found it. Until then, it may dial this member.
            if urls.is_empty() && addresses.moving.is_some() {
                *urls = moves::nowhere(*id);
            }
        }
        let changed = match &change {
            PeerChange::Add { id, urls } => self.cluster.transport.add_peer(*id, urls),
            PeerChange::Update { id, urls } => self.cluster.transport.update_peer(*id, urls),
            PeerChange::Remove { id } => {
                self.cluster.transport.remove_peer(*id);
                Ok(())
            }
            PeerChange::Clear => {
                self.cluster.transport.clear_peers();
                Ok(())
            }
        };
        if let Err(e) = changed {
            // The cluster has accepted the URL without checking it. The member can be reached again after an update.
            tracing::error!(error = %e, "cannot update the peer connections: {change:?}");
        }
    }

    /// Returns the connected peers, each with the time at which it became connected, in milliseconds of the raft loop's
    /// clock.
    pub(crate) fn active_since_ms(&self) -> BTreeMap<MemberId, u64> {
        let since = |(id, _)| {
            let active = self.cluster.transport.active_since(id)?;
            Some((id, ms(active.saturating_duration_since(self.clock_zero))))
        };
        self.cluster
            .other_members()
            .into_iter()
            .filter_map(since)
            .collect()
    }

    /// Tells the member the leader priorities, the capabilities of the connected peers, and which peers run etcd.
    pub(crate) fn pass_capabilities(&self, member: &mut Member) {
        for id in self.cluster.transport.etcd_readers() {
            member.handle_etcd_peer(id);
        }
        self.capabilities
            .pass_to(member, &self.cluster.transport, self.leader_priority);
    }
}
