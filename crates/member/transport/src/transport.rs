//! Public interface of the transport.
mod requests;

use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use quorate_net::Listener;
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use quorate_threads::ThreadPool;
use quorate_tls::ClientTls;
use tokio::runtime::Handle;

use crate::codec::StreamKind;
use crate::headers::Identity;
use crate::inbound;
use crate::metrics::PeerStatus;
use crate::peer::{Peer, Remote};
use crate::shared::Shared;
use crate::url::PeerUrl;
use crate::{Config, Error, OpenSnapshot, PeerMetrics, Receiver, Service, SnapshotStore};

/// Maximum number of members that get responses although they are not known from the log yet.
const REMOTES_MAX: usize = 16;

/// Connections of one member to all others. It is cheap to clone and may be used from any thread. Only the `async` functions
/// wait, and they may be awaited on any runtime.
#[derive(Clone)]
pub struct Transport {
    shared: Arc<Shared>,
}

/// Parts of the member that a transport uses.
pub struct Parts {
    /// Receives messages and reports.
    pub receiver: Arc<dyn Receiver>,
    /// Handles requests from other members.
    pub service: Arc<dyn Service>,
    /// Stores the images of received snapshots.
    pub store: Arc<dyn SnapshotStore>,
}

impl Transport {
    /// Creates a transport without peers. Its tasks run on the runtime of `handle`, which needs time and I/O enabled. It shares the
    /// lookups of `dialer`, and reads and writes snapshots on `threads`.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if a version or URL in the configuration is invalid.
    pub fn start(
        config: Config,
        parts: Parts,
        handle: Handle,
        tls: Option<ClientTls>,
        dialer: quorate_net::Dialer,
        threads: ThreadPool,
    ) -> Result<Self, Error> {
        let identity = Identity::new(&config)?;
        let shared = Arc::new(Shared::new(
            config, identity, parts, handle, tls, dialer, threads,
        ));
        Ok(Self { shared })
    }

    /// Starts to serve other members on a listener, in addition to earlier listeners.
    ///
    /// # Errors
    ///
    /// If the listener cannot be registered with the runtime.
    pub fn serve(&self, listener: Listener) -> Result<(), Error> {
        let _context = self.shared.handle.enter();
        let serving = inbound::serve(Arc::clone(&self.shared), listener.register()?);
        self.shared.handle.spawn(serving);
        Ok(())
    }

    /// Lets these runtimes write the streams of entries that peers open from now on. They must end before that of the transport.
    pub fn set_stream_threads(&self, threads: Vec<Handle>) {
        *self.shared.stream_threads.lock() = threads;
    }

    /// Sets the maximum number of incoming connections over all listeners. The default is 1024. When all are in use, the
    /// connection that has been idle for the longest time is closed for the next one.
    pub fn set_connections_max(&self, count: usize) {
        self.shared.connection_slots.set_max(count);
    }

    /// Lowers the limits of the messages that are queued for each stream, and of all incomplete requests, to `bytes`.
    pub fn limit_queued_bytes(&self, bytes: usize) {
        self.shared
            .queued_bytes_max
            .fetch_min(bytes, Ordering::Relaxed);
        self.shared.receive_budget.limit(bytes);
    }

    /// Sends each message to the member in its `to` field, and never blocks. Messages keep their order only within one stream.
    /// Those that cannot be sent are dropped and reported to the [`Receiver`]; for an unknown member only snapshots are
    /// reported. Messages without a recipient are ignored.
    pub fn send(&self, mut messages: Vec<Message>) {
        // A stable sort keeps the order of messages to the same peer.
        messages.sort_by_key(Message::to);
        // Each round splits off the messages to the last recipient.
        while let Some(last) = messages.last() {
            let to = last.to();
            let group_start = messages.partition_point(|message| message.to() < to);
            self.send_to(MemberId(to), messages.split_off(group_start));
        }
    }

    /// Sends a `MsgSnap` with the data that `open` returns. [`Transport::send`] reports such a message as a failed snapshot.
    pub fn send_snapshot(&self, message: Message, open: OpenSnapshot) {
        let to = MemberId(message.to());
        let peer = self.shared.peers.read().get(&to).cloned();
        match peer {
            Some(peer) => peer.send_snapshot(&self.shared, message, open),
            // Only peers get snapshots, so this reports a failure.
            None => self.send_to(to, vec![message]),
        }
    }

    /// Sends messages to one member, which is a peer or a remote. If the member is unknown, drops them and reports a snapshot
    /// as failed.
    fn send_to(&self, to: MemberId, messages: Vec<Message>) {
        // Id 0 means that the message has no recipient.
        if to == MemberId(0) {
            return;
        }
        let peer = self.shared.peers.read().get(&to).cloned();
        if let Some(peer) = peer {
            peer.send(&self.shared, messages);
            return;
        }
        let remote = self.shared.remotes.read().get(&to).cloned();
        if let Some(remote) = remote {
            remote.send(messages);
            return;
        }
        tracing::debug!(
            "unknown-target-peer-id" = %to,
            "ignored message send request; unknown remote peer target"
        );
        let is_snapshot = |message: &Message| message.r#type() == MessageType::MsgSnap;
        if messages.iter().any(is_snapshot) {
            self.shared.receiver.snapshot_sent(to, false);
        }
    }

    /// Adds a peer and starts to connect to it. An existing peer is not changed, and a remote with this id is replaced.
    /// The id of this member itself is ignored.
    ///
    /// # Errors
    ///
    /// [`Error::Url`] if there is no URL or one is invalid; [`Error::Stopped`].
    pub fn add_peer(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        if id == self.shared.identity.member_id {
            return Ok(());
        }
        let parsed = PeerUrl::parse_all(urls)?;
        let mut peers = self.shared.peers.write();
        if self.shared.is_stopped() {
            return Err(Error::Stopped);
        }
        if let Entry::Vacant(entry) = peers.entry(id) {
            entry.insert(Peer::start(&self.shared, id, parsed));
            if let Some(remote) = self.shared.remotes.write().remove(&id) {
                remote.stop();
            }
            tracing::info!("remote-peer-id" = %id, "remote-peer-urls" = ?urls, "added remote peer");
        }
        Ok(())
    }

    /// Changes the URLs of a peer. Adds the peer if it does not exist, for example because its earlier URLs were invalid.
    ///
    /// # Errors
    ///
    /// [`Error::Url`] if there is no URL or one is invalid; [`Error::Stopped`].
    pub fn update_peer(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        let parsed = PeerUrl::parse_all(urls)?;
        self.add_peer(id, urls)?;
        if let Some(peer) = self.shared.peers.read().get(&id) {
            peer.state.picker.update(parsed);
            tracing::info!(
                "updated-remote-peer-id" = %id,
                "updated-remote-peer-urls" = ?urls,
                "updated remote peer"
            );
        }
        Ok(())
    }

    /// Removes a peer, or a remote with this id. A peer's streams first send their queued messages.
    pub fn remove_peer(&self, id: MemberId) {
        let removed = self.shared.peers.write().remove(&id);
        if let Some(remote) = self.shared.remotes.write().remove(&id) {
            remote.stop();
        }
        if let Some(peer) = removed {
            peer.stop();
            tracing::info!("removed-remote-peer-id" = %id, "removed remote peer");
        }
    }

    /// Removes all peers, but not the remotes. Their streams first send their queued messages.
    pub fn clear_peers(&self) {
        let peers = std::mem::take(&mut *self.shared.peers.write());
        for (id, peer) in peers {
            peer.stop();
            tracing::info!("removed-remote-peer-id" = %id, "removed remote peer");
        }
    }

    /// Adds a member that is not known from the log yet. It gets its messages as POST requests until it becomes a peer. Does
    /// nothing for a known or removed member, or if there are too many remotes.
    ///
    /// # Errors
    ///
    /// [`Error::Url`] if there is no URL or one is invalid.
    pub fn add_remote(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        add_remote(&self.shared, id, urls)
    }

    /// Returns the time since which a connection to the peer works, or `None` if there is none.
    #[must_use]
    pub fn active_since(&self, id: MemberId) -> Option<Instant> {
        let peers = self.shared.peers.read();
        peers.get(&id).and_then(|peer| peer.state.active_since())
    }

    /// Returns the cause of the last failed connection to the peer.
    #[must_use]
    pub fn last_error(&self, id: MemberId) -> Option<String> {
        self.shared.peers.read().get(&id)?.state.last_error()
    }

    /// Returns the time at which a member of another cluster last called this one, or responded at the address of a peer.
    #[must_use]
    pub fn met_other_cluster(&self) -> Option<Instant> {
        *self.shared.met_other_cluster.lock()
    }

    /// Returns true if this member reaches a peer that has not reached it at its peer URLs.
    #[must_use]
    pub fn is_one_way(&self, id: MemberId) -> bool {
        self.shared
            .peers
            .read()
            .get(&id)
            .is_some_and(|peer| peer.is_one_way())
    }

    /// Returns the peers that read a stream which they have requested as etcd does, without checksums.
    #[must_use]
    pub fn etcd_readers(&self) -> Vec<MemberId> {
        let peers = self.shared.peers.read();
        let readers = peers.iter().filter(|(_, peer)| {
            peer.stream_writer(StreamKind::Message)
                .is_attached_without_checksums()
        });
        readers.map(|(id, _)| *id).collect()
    }

    /// Returns the number of peers with a working connection.
    #[must_use]
    pub fn active_peers(&self) -> usize {
        let peers = self.shared.peers.read();
        let active = peers.values().filter(|p| p.state.active_since().is_some());
        active.count()
    }

    /// Returns the metrics of all current and former peers, and last those of unknown senders with the id 0.
    #[must_use]
    pub fn metrics(&self) -> Vec<PeerMetrics> {
        let peers = self.shared.peers.read();
        self.shared.registry.read(|id| {
            let peer = peers.get(&id);
            peer.map_or_else(PeerStatus::default, |peer| peer.status())
        })
    }

    /// Drops all messages to and from a peer, like a failed network, until [`Transport::mend`] is called.
    pub fn cut(&self, id: MemberId) {
        self.set_paused(id, true);
    }

    /// Ends the effect of [`Transport::cut`].
    pub fn mend(&self, id: MemberId) {
        self.set_paused(id, false);
    }

    fn set_paused(&self, id: MemberId, paused: bool) {
        if let Some(peer) = self.shared.peers.read().get(&id) {
            peer.state.set_paused(paused);
        }
        if let Some(remote) = self.shared.remotes.read().get(&id) {
            remote.state.set_paused(paused);
        }
    }

    /// Stops the transport: it accepts no more connections, peers or requests. Streams first send their queued messages.
    pub fn stop(&self) {
        self.shared.stopped.send_replace(true);
        self.clear_peers();
        for (_, remote) in std::mem::take(&mut *self.shared.remotes.write()) {
            remote.stop();
        }
        self.shared.pool.clear();
    }
}

/// Adds a remote: a member that is not known from the log yet, and gets its messages as POST requests. Does nothing for
/// a known or removed member, for this member itself, if there are `REMOTES_MAX` already, or after the transport has
/// stopped.
pub(crate) fn add_remote(shared: &Arc<Shared>, id: MemberId, urls: &[String]) -> Result<(), Error> {
    let parsed = PeerUrl::parse_all(urls)?;
    if id == shared.identity.member_id || id == MemberId(0) || shared.service.is_removed(id) {
        return Ok(());
    }
    let peers = shared.peers.read();
    let mut remotes = shared.remotes.write();
    let is_known = peers.contains_key(&id) || remotes.contains_key(&id);
    if is_known || remotes.len() >= REMOTES_MAX || shared.is_stopped() {
        return Ok(());
    }
    remotes.insert(id, Remote::start(shared, id, parsed));
    tracing::info!("remote-peer-id" = %id, "remote-peer-urls" = ?urls, "added new remote peer");
    Ok(())
}
