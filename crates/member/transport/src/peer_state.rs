//! State of a peer that its streams, pipeline and snapshots share.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use quorate_proto::{MemberId, Version};

use crate::Receiver;
use crate::metrics::Counters;
use crate::url::Picker;

/// Shared state of one peer.
pub(crate) struct PeerState {
    pub(crate) id: MemberId,
    pub(crate) picker: Picker,
    pub(crate) counters: Arc<Counters>,
    pub(crate) receiver: Arc<dyn Receiver>,
    /// True if all messages to and from the peer are dropped, for tests.
    paused: AtomicBool,
    /// True if the peer is a Quorate member, which the response on one of its streams has shown.
    ///
    /// **Invariant:** reset only after [`PLAIN_STREAMS_MIN`] responses without the header in a row. A single one may have been
    /// changed on the way.
    quorate: AtomicBool,
    /// Number of responses without that header since the last one with it.
    plain_streams: AtomicU32,
    /// Has a clone for each open stream with checksums from the peer.
    checksummed_streams: Arc<()>,
    /// Version in the peer's last response with a stream.
    server_version: Mutex<Option<Version>>,
    /// True if the peer has requested checksums.
    takes_checksums: AtomicBool,
    /// True if the last snapshot to the peer failed.
    snapshot_failed: AtomicBool,
    /// Time since which a connection to the peer works; `None` if there is none.
    active_since: Mutex<Option<Instant>>,
    /// True if a member of another cluster rejected the last stream that failed.
    pub(crate) is_foreign: AtomicBool,
    /// Is notified when the peer has opened a stream from this member, which shows that it runs.
    pub(crate) has_dialed: tokio::sync::Notify,
    /// Cause of the last failed connection, for messages.
    last_error: Mutex<Option<String>>,
}

/// Number of consecutive streams without checksums after which a Quorate peer counts as a member of etcd.
const PLAIN_STREAMS_MIN: u32 = 3;

impl PeerState {
    pub(crate) fn new(
        id: MemberId,
        picker: Picker,
        counters: Arc<Counters>,
        receiver: Arc<dyn Receiver>,
    ) -> Arc<Self> {
        Arc::new(Self {
            id,
            picker,
            counters,
            receiver,
            paused: AtomicBool::new(false),
            has_dialed: tokio::sync::Notify::new(),
            quorate: AtomicBool::new(false),
            plain_streams: AtomicU32::new(0),
            checksummed_streams: Arc::new(()),
            server_version: Mutex::new(None),
            takes_checksums: AtomicBool::new(false),
            snapshot_failed: AtomicBool::new(false),
            active_since: Mutex::new(None),
            is_foreign: AtomicBool::new(false),
            last_error: Mutex::new(None),
        })
    }

    pub(crate) fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Ordering::Relaxed);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    /// Records that the peer is a Quorate member, which also means that it accepts checksums.
    pub(crate) fn set_quorate(&self) {
        self.plain_streams.store(0, Ordering::Relaxed);
        self.quorate.store(true, Ordering::Relaxed);
        self.set_takes_checksums();
    }

    /// Records that the peer responded with a stream without checksums. Returns true if it now counts as a member of
    /// etcd, so that the stream may be used.
    ///
    /// A Quorate peer counts as one only after `PLAIN_STREAMS_MIN` such streams in a row. A single response may have
    /// been damaged, but several mean that an operator has restarted the peer as etcd.
    pub(crate) fn record_plain_stream(&self) -> bool {
        if self.is_quorate() {
            let streams_in_a_row = self.plain_streams.fetch_add(1, Ordering::Relaxed) + 1;
            if streams_in_a_row < PLAIN_STREAMS_MIN {
                return false;
            }
        }
        self.quorate.store(false, Ordering::Relaxed);
        self.takes_checksums.store(false, Ordering::Relaxed);
        true
    }

    /// Counts an open stream with checksums from the peer, until the result is dropped.
    pub(crate) fn count_checksummed_stream(&self) -> Arc<()> {
        self.checksummed_streams.clone()
    }

    /// Returns true if the peer is a Quorate member right now. Without an open stream, it may have been restarted as etcd.
    pub(crate) fn has_checksummed_stream(&self) -> bool {
        Arc::strong_count(&self.checksummed_streams) > 1
    }

    pub(crate) fn set_server_version(&self, version: Version) {
        *self.server_version.lock() = Some(version);
    }

    pub(crate) fn server_version(&self) -> Option<Version> {
        *self.server_version.lock()
    }

    /// Records that the peer has requested checksums. The peer may not know yet that this member supports them, so its own
    /// messages may have none.
    pub(crate) fn set_takes_checksums(&self) {
        self.takes_checksums.store(true, Ordering::Relaxed);
    }

    /// Records that the peer posted a message without a checksum. It may have been restarted as etcd, and this message may make
    /// the leader send it a snapshot before any stream is open.
    pub(crate) fn record_plain_post(&self) {
        self.takes_checksums.store(false, Ordering::Relaxed);
    }

    /// Returns true if the peer has requested checksums or is known to be a Quorate member.
    pub(crate) fn takes_checksums(&self) -> bool {
        self.takes_checksums.load(Ordering::Relaxed) || self.has_checksummed_stream()
    }

    /// Records whether a snapshot arrived. After a failure, the transport asks for an image, which every member accepts. The caller
    /// can still choose rows: `quorate-node` does so for a Quorate peer.
    pub(crate) fn record_snapshot_result(&self, ok: bool) {
        self.snapshot_failed.store(!ok, Ordering::Relaxed);
    }

    pub(crate) fn snapshot_failed(&self) -> bool {
        self.snapshot_failed.load(Ordering::Relaxed)
    }

    pub(crate) fn is_quorate(&self) -> bool {
        self.quorate.load(Ordering::Relaxed)
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        self.last_error.lock().clone()
    }

    pub(crate) fn active_since(&self) -> Option<Instant> {
        *self.active_since.lock()
    }

    /// Records that a connection to the peer works, and logs it if none did before.
    pub(crate) fn activate(&self) {
        let mut since = self.active_since.lock();
        if since.is_none() {
            *since = Some(Instant::now());
            tracing::info!("peer-id" = %self.id, "peer became active");
        }
    }

    /// Marks the peer as inactive because a connection failed or could not be opened. `action` (such as "dial") and
    /// `source` (the kind of connection) are for the log.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/peer_status.go `deactivate`.
    pub(crate) fn deactivate(&self, action: &str, source: &str, reason: &dyn std::fmt::Display) {
        *self.last_error.lock() = Some(reason.to_string());
        let was_active = self.active_since.lock().take().is_some();
        let id = self.id;
        if was_active {
            self.counters.disconnected.add(1);
            tracing::warn!(
                "peer-id" = %id,
                error = %format_args!("failed to {action} {id} on {source} ({reason})"),
                "peer became inactive (message send to peer failed)"
            );
        } else {
            tracing::debug!(
                "peer-id" = %id,
                error = %format_args!("failed to {action} {id} on {source} ({reason})"),
                "peer deactivated again"
            );
        }
    }

    /// Counts `count` messages as lost, and reports the peer to raft as unreachable.
    pub(crate) fn report_lost(&self, count: usize) {
        self.counters.sent_failures.add(count as u64);
        self.receiver.unreachable(self.id);
    }
}
