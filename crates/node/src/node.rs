//! A running node: its start, its handles, and its stop.
mod startup;

use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::thread::JoinHandle;

use quorate_core::{Handles, ReplySink};
use quorate_disk::File;
use quorate_insight::Insight;
use quorate_insight::service::Backups;
use quorate_limits::Limiter;
use quorate_metrics::TextEncoder;
use quorate_net::{Clock, Listener};
use quorate_proto::MemberId;
use quorate_tls::ClientTls;
use quorate_transport::Transport;
use tokio::sync::mpsc;

use self::startup::start_without_backup;
use crate::backup::{self, Backup, OpenArchive};
use crate::config::{Config, MemoryBudgets};
use crate::error::{ExitReason, Failure, StartError};
use crate::feed::Feeds;
use crate::insight::ActivityCall;
use crate::limits::Limits;
use crate::local_client::LocalClient;
use crate::log::Logger;
use crate::metrics::Metrics;
use crate::peers::{self, Capabilities, PeerCapabilities};
use crate::queue::{Event, Queue};
use crate::recovery::Restore;
use crate::runtime_thread::RuntimeThread;
use crate::start::OpenedDir;
use crate::workers::Workers;
use crate::{repair, scrub, shadow};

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
    capabilities: PeerCapabilities,
    transfers: repair::source::Transfers,
    local_client: LocalClient,
    feeds: Feeds,
    backup: Option<Backup>,
    shadow: Option<shadow::Running>,
    limits: Option<Limits>,
    insight: Arc<Insight>,
    activity_calls: Option<mpsc::Receiver<ActivityCall>>,
    /// Dropping it ends the thread `scrub`.
    scrubber: Option<SyncSender<()>>,
    metrics: Metrics,
    clock: Clock,
    queue: Queue,
    /// Thread of the raft loop, until it has been joined.
    engine: Option<JoinHandle<ExitReason>>,
    peers_runtime: Option<RuntimeThread>,
    /// Threads that exist only while they are needed.
    workers: Workers,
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
        let (config, budgets, is_forced) = (options.config, options.budgets, dir.is_forced);
        let archive = OpenArchive::open(config)?;
        let (mut node, monitor) = start_without_backup(dir, options)?;
        if let Some(archive) = archive {
            node.backup = Some(archive.start(backup::StartArgs {
                config,
                budgets: &budgets,
                handles: &node.handles,
                feeds: &node.feeds,
                monitor,
                is_forced,
                shadow: node.shadow.as_ref().map(|shadow| &shadow.record),
            })?);
        }
        Ok(node)
    }
}

impl Node {
    /// Turns authentication on if that is due, and waits for it. Returns false if it has to be tried again.
    #[must_use]
    pub fn set_up_root(&self, root: &crate::RootUser) -> bool {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime
            .is_ok_and(|runtime| runtime.block_on(root.set_up(&self.handles, &self.local_client)))
    }

    /// Returns the handles with which other threads submit requests and read the stores.
    #[must_use]
    pub fn handles(&self) -> &Handles {
        &self.handles
    }

    /// Returns the connections to other members.
    #[must_use]
    pub fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Returns what another member can do. Returns `None` for a member of etcd, and for one that is not connected or has
    /// not responded yet.
    #[must_use]
    pub fn capabilities_of(&self, id: MemberId) -> Option<Capabilities> {
        self.capabilities.get(id, self.transport.active_since(id)?)
    }

    /// Returns the handle that opens feeds of committed entries.
    #[doc(hidden)]
    #[must_use]
    pub fn feeds(&self) -> &Feeds {
        &self.feeds
    }

    /// Returns the statistics of the member.
    #[doc(hidden)]
    #[must_use]
    pub fn insight(&self) -> &Arc<Insight> {
        &self.insight
    }

    /// Takes the requests of other members for these statistics.
    #[doc(hidden)]
    pub fn take_activity_calls(&mut self) -> Option<mpsc::Receiver<ActivityCall>> {
        self.activity_calls.take()
    }

    /// Returns a function that lists what the continuous backup can restore, if there is one. It waits for the store.
    #[doc(hidden)]
    pub fn backup_listing(
        &self,
    ) -> impl Fn() -> Result<Option<Backups>, String> + Send + Sync + use<> {
        let listing = self.backup.as_ref().map(Backup::listing);
        move || listing.as_ref().map(|list| list()).transpose()
    }

    /// Returns the handle of the follower, if the member is a shadow.
    #[must_use]
    pub fn shadow(&self) -> Option<shadow::Shadow> {
        self.shadow.as_ref().map(|running| running.handle.clone())
    }

    /// Returns the limits by prefix, and the source of their metrics.
    #[doc(hidden)]
    #[must_use]
    pub fn limits(
        &self,
    ) -> Option<(
        Arc<Limiter>,
        impl Fn(&mut TextEncoder) + Send + Sync + use<>,
    )> {
        let shared = self.limits.as_ref()?.shared.clone();
        Some((shared.limiter.clone(), move |text: &mut TextEncoder| {
            shared.render_metrics(text)
        }))
    }

    /// Returns the clock of the raft loop.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Returns the source of the metrics of log, snapshots, flushes and compactions.
    pub fn disk_metrics(&self) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
        let metrics = self.metrics.clone();
        move |text| metrics.render(text)
    }

    /// Returns the source of the metrics of the connections to other members.
    pub fn peer_metrics(&self) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
        peers::metrics_source(self.transport.clone(), self.handles.view.member_id())
    }

    /// Returns the source of the metrics of foreign peers, repairs and scrubs.
    pub fn healing_metrics(
        &self,
        config: &Config,
    ) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
        let repairs = repair::metrics(config, self.transfers.clone());
        let (view, transport) = (self.handles.view.clone(), self.transport.clone());
        move |text| {
            peers::render_foreign_peers(&view, &transport, text);
            repairs(text);
            scrub::render_metrics(&view, text);
        }
    }

    /// Returns the source of the metrics of the continuous backup, if there is one.
    pub fn backup_metrics(&self) -> Option<impl Fn(&mut TextEncoder) + Send + Sync + use<>> {
        self.backup.as_ref().map(Backup::metrics)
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

    /// Stops the raft loop and the threads that write log and database, and returns why the loop has ended. Other threads
    /// may still work, and all files stay open until the node is dropped. That is enough for a process that will exit.
    pub fn stop_raft_loop(&mut self) -> ExitReason {
        let Some(engine) = self.engine.take() else {
            return ExitReason::Stopped;
        };
        let store_record = self.shadow.take().map(shadow::Running::stop);
        if let Some(backup) = self.backup.take() {
            backup.finish();
        }
        self.queue.push(Event::Stop);
        let reason = engine.join().unwrap_or(ExitReason::Fatal(Failure::Panic));
        if let (Some(store_record), ExitReason::Stopped) = (store_record, &reason) {
            store_record();
        }
        reason
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        drop((self.scrubber.take(), self.limits.take()));
        self.stop_raft_loop();
        drop(self.shadow.take());
        drop(self.peers_runtime.take());
        self.workers.join();
    }
}
