//! State that all tasks of a transport share.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use quorate_proto::MemberId;
use quorate_threads::ThreadPool;
use quorate_tls::ClientTls;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

use crate::headers::Identity;
use crate::inbound::{CONNECTIONS_MAX, ConnectionSlots, INCOMING_SNAPSHOTS_MAX};
use crate::log_rate_limiter::LogRateLimiter;
use crate::memory_budget::Budget;
use crate::metrics::Registry;
use crate::outbound::{DialOptions, Pool};
use crate::peer::{Peer, Remote};
use crate::stream_writer::QUEUED_BYTES_MAX;
use crate::{Config, Parts, Receiver, Service, SnapshotStore, dial_timeout};

/// Maximum number of concurrent lease requests with a connection of their own. Additional ones wait.
const LEASE_REQUESTS_MAX: usize = 64;

/// Maximum total size of incomplete requests in bytes.
const PARTIAL_REQUEST_BYTES_MAX: usize = 256 << 20;

/// Peers, and the resources that all of them use.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) identity: Identity,
    pub(crate) receiver: Arc<dyn Receiver>,
    pub(crate) service: Arc<dyn Service>,
    pub(crate) store: Arc<dyn SnapshotStore>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) registry: Registry,
    pub(crate) handle: Handle,
    /// Runtimes that checksum, encrypt and write the streams of entries. Without any, that of `handle` does.
    pub(crate) stream_threads: Mutex<Vec<Handle>>,
    /// Threads that read and write snapshots.
    pub(crate) threads: ThreadPool,
    pub(crate) peers: RwLock<BTreeMap<MemberId, Arc<Peer>>>,
    pub(crate) remotes: RwLock<BTreeMap<MemberId, Arc<Remote>>>,
    pub(crate) log_limiter: LogRateLimiter,
    /// Slots for incoming connections.
    pub(crate) connection_slots: Arc<ConnectionSlots>,
    /// Memory budget for incomplete requests.
    pub(crate) receive_budget: Budget,
    /// Maximum size of the messages queued for each stream, in bytes.
    pub(crate) queued_bytes_max: Arc<AtomicUsize>,
    /// Permits for lease requests with a connection of their own.
    pub(crate) lease_request_permits: Semaphore,
    /// Permits for receiving snapshots.
    pub(crate) snapshot_permits: Semaphore,
    /// True after the transport was stopped. Connections and listeners watch this value.
    pub(crate) stopped: watch::Sender<bool>,
    /// Time at which a member of another cluster last called this one, or responded at the address of a peer.
    pub(crate) met_other_cluster: Mutex<Option<Instant>>,
}

impl Shared {
    pub(crate) fn new(
        config: Config,
        identity: Identity,
        parts: Parts,
        handle: Handle,
        tls: Option<ClientTls>,
        dialer: quorate_net::Dialer,
        threads: ThreadPool,
    ) -> Self {
        Self {
            pool: Arc::new(Pool::new(DialOptions {
                dialer,
                connect_timeout: dial_timeout(config.election_timeout),
                attempt_delay: config.election_timeout.max(config.redial_interval),
                write_timeout: config.write_timeout,
                local_address: config.local_address,
                tls,
            })),
            registry: Registry::new(),
            peers: RwLock::new(BTreeMap::new()),
            remotes: RwLock::new(BTreeMap::new()),
            log_limiter: LogRateLimiter::default(),
            connection_slots: ConnectionSlots::new(CONNECTIONS_MAX),
            receive_budget: Budget::new(PARTIAL_REQUEST_BYTES_MAX),
            queued_bytes_max: Arc::new(AtomicUsize::new(QUEUED_BYTES_MAX)),
            lease_request_permits: Semaphore::new(LEASE_REQUESTS_MAX),
            snapshot_permits: Semaphore::new(INCOMING_SNAPSHOTS_MAX),
            stopped: watch::Sender::new(false),
            met_other_cluster: Mutex::new(None),
            config,
            identity,
            receiver: parts.receiver,
            service: parts.service,
            store: parts.store,
            handle,
            stream_threads: Mutex::default(),
            threads,
        }
    }

    /// Returns the runtime for the stream of entries to a peer. The peers are spread evenly.
    pub(crate) fn stream_thread_of(&self, peer: MemberId) -> Option<Handle> {
        let rank = self.peers.read().range(..peer).count();
        let threads = self.stream_threads.lock();
        threads.get(rank.checked_rem(threads.len())?).cloned()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }
}
