//! A running node: its start, its handles, and its stop.
mod member_settings;
mod metrics;
mod peer_service;
mod peer_startup;
mod peer_threads;
mod startup;
mod topics;

use std::sync::mpsc::SyncSender;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use quorate_core::{Handles, ReplySink};
use quorate_disk::{File, PinnedDisk};
use quorate_insight::Insight;
use quorate_net::{Clock, Listener};
use quorate_tls::ClientTls;
use quorate_transport::Transport;
use tokio::sync::mpsc;

use self::peer_threads::PeerThreads;
use crate::config::{Config, MemoryBudgets};
use crate::data_dir::recovery::Restore;
use crate::error::{ExitReason, Failure, StartError};
use crate::extras::insight::ActivityCall;
use crate::extras::{MetricsSource, RunningExtras};
use crate::healing::repair;
use crate::log::Logger;
use crate::peers::PeerAddresses;
use crate::queue::{Event, LocalClient, Queue};
use crate::report::metrics::Metrics;
use crate::start::OpenedDir;
use crate::storage::feed::Feeds;
use crate::storage::warm_up::WarmUpGuard;
use crate::tasks::Workers;

/// Options for [`Node::start`].
pub struct Options<'a, R> {
    /// Settings of the member.
    pub config: &'a Config,
    /// Its shares of the memory.
    pub budgets: MemoryBudgets,
    /// Log for the lines that do not go through `tracing`.
    pub logger: &'a Logger,
    /// Open listeners for other members.
    pub peer_listeners: Vec<Listener>,
    /// TLS of the connections to other members.
    pub peer_tls: ClientTls,
    /// Largest number of connections from other members.
    pub peer_connections_max: usize,
    /// Number of processors that the member may use.
    pub processors: usize,
    /// True if a sole voter is ready without waiting for a tick. Members of a cluster that it has forgotten then have no time to
    /// show it that it has lost its data, before it serves.
    pub hurries: bool,
    /// Restores the state, at the start and from each received snapshot.
    pub restore: Restore,
    /// Takes the results of submissions.
    pub replies: R,
    /// Takes the events of the node, on one of its threads. It must not block.
    pub on_event: Arc<dyn Fn(NodeEvent) + Send + Sync>,
}

/// Event of a node. Each happens at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// The member has published itself, and can serve clients.
    Ready,
    /// The raft loop has ended. [`Node::stop`] returns the reason.
    Exited,
    /// A shadow has a new copy, is promoted, or must tell its archive that it has stopped following. It must be stopped, and started again.
    NeedsRestart,
}

/// A running member. Dropping it stops it.
pub struct Node {
    handles: Handles,
    transport: Transport,
    addresses: PeerAddresses,
    transfers: repair::source::Transfers,
    local_client: LocalClient,
    feeds: Feeds,
    extras: RunningExtras,
    /// Handlers of the requests of other members, to which the transport has only a weak reference.
    _topics: Arc<OnceLock<topics::Topics>>,
    insight: Arc<Insight>,
    activity_calls: Option<mpsc::Receiver<ActivityCall>>,
    /// Dropping it ends the thread `scrub`.
    scrubber: Option<SyncSender<()>>,
    _warm_up: Option<WarmUpGuard>,
    metrics: Metrics,
    clock: Clock,
    queue: Queue,
    /// Thread of the raft loop, until it has been joined.
    engine: Option<JoinHandle<ExitReason>>,
    peer_threads: Option<PeerThreads>,
    /// Threads of the extras and the scrub, and the pool for jobs.
    workers: Workers,
    disk: Arc<PinnedDisk>,
    /// True if this start has forced a single-member cluster.
    is_forced: bool,
    /// Lock of the data directory. It is the last field, so that all files are closed before it is released.
    _lock: Box<dyn File>,
}

impl Node {
    /// Starts the threads of a node on its opened directory. Entries of the log are applied on the calling thread, which needs a
    /// stack of [`TXN_STACK_BYTES`](quorate_proto::TXN_STACK_BYTES), and must not belong to a tokio runtime.
    ///
    /// # Errors
    /// Returns the reason why the node did not start.
    pub fn start<R: ReplySink + Send + 'static>(
        dir: OpenedDir,
        options: Options<'_, R>,
    ) -> Result<Self, StartError> {
        startup::start(dir, options)
    }

    /// Returns the extras.
    #[must_use]
    pub fn extras(&self) -> &RunningExtras {
        &self.extras
    }

    /// Turns authentication on if that is due, and waits for it. Returns false if it has to be tried again.
    #[must_use]
    pub fn set_up_root(&self, root: &crate::extras::root_user::RootUser) -> bool {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime
            .is_ok_and(|runtime| runtime.block_on(root.set_up(&self.handles, &self.local_client)))
    }

    /// Returns the handles with which other threads submit requests and read the stores.
    #[must_use]
    pub fn handles(&self) -> &Handles {
        &self.handles
    }

    /// Returns the only way to the member's files.
    #[must_use]
    pub fn disk(&self) -> &Arc<PinnedDisk> {
        &self.disk
    }

    /// Returns the connections to other members.
    #[must_use]
    pub fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Returns the URLs at which other members are dialed.
    #[must_use]
    pub fn addresses(&self) -> &PeerAddresses {
        &self.addresses
    }

    /// Returns the handle that opens feeds of committed entries.
    #[must_use]
    pub fn feeds(&self) -> &Feeds {
        &self.feeds
    }

    /// Returns the statistics of the member.
    #[must_use]
    pub fn insight(&self) -> &Arc<Insight> {
        &self.insight
    }

    /// Takes the requests of other members for these statistics.
    pub fn take_activity_calls(&mut self) -> Option<mpsc::Receiver<ActivityCall>> {
        self.activity_calls.take()
    }

    /// Returns the clock of the raft loop.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Returns the sources of all metrics of the node.
    #[must_use]
    pub fn metrics(&self, config: &Config) -> Vec<MetricsSource> {
        metrics::sources(self, config)
    }

    /// Makes batches of linearizable reads start at least this many milliseconds apart.
    pub fn set_read_interval(&self, interval_ms: u64) {
        self.queue.push(Event::ReadInterval(interval_ms));
    }

    /// Lets another member become leader, if this one leads, because a stop will follow.
    pub fn transfer_leadership(&self) {
        self.queue.push(Event::TransferLeadership);
    }

    /// Stops the node, unless it has ended by itself, and waits for its threads. A leader first passes on its leadership.
    /// The database is closed once the clones of its handles, its transport and its sources of metrics are dropped too.
    ///
    /// # Durability
    /// Everything that was applied is flushed when it returns [`ExitReason::Stopped`].
    #[must_use]
    pub fn stop(mut self) -> ExitReason {
        self.stop_raft_loop()
    }

    /// Stops the extras, the raft loop and the threads that write log and database, and returns why the loop has ended.
    /// A second call returns `ExitReason::Stopped`. Other threads may still work, and all files stay open until the
    /// node is dropped. That is enough for a process that will exit.
    pub fn stop_raft_loop(&mut self) -> ExitReason {
        // `tasks/mod.rs` lists what ends in each step.
        self.scrubber = None;
        let extras = std::mem::take(&mut self.extras);
        let Some(engine) = self.engine.take() else {
            return ExitReason::Stopped;
        };
        let after_flush = extras.stop();
        self.queue.push(Event::Stop);
        let reason = engine.join().unwrap_or(ExitReason::Fatal(Failure::Panic));
        // A shadow's record may be stored only after the final flush, which only a clean stop guarantees.
        if let (Some(after_flush), ExitReason::Stopped) = (after_flush, &reason) {
            after_flush();
        }
        reason
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop_raft_loop();
        drop(self.peer_threads.take());
        self.workers.join();
    }
}
