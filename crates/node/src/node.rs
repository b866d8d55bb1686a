//! Starts and stops a node: the order of the steps, and the threads that run them.
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::thread::{self, JoinHandle};

use quorate_core::{
    Handles, Member, RecoveredLog, ReplySink, Stores, backend_path, has_new_history,
};
use quorate_disk::{File, RealDisk};
use quorate_insight::Insight;
use quorate_insight::service::Backups;
use quorate_metrics::TextEncoder;
use quorate_net::{Clock, Listener};
use quorate_proto::{MemberId, TXN_STACK_BYTES};
use quorate_snap::Snapshotter;
use quorate_tls::ClientTls;
use quorate_transport::Transport;
use quorate_wal::Wal;
use tokio::sync::mpsc;

use crate::backup::{self, Backup, OpenArchive};
use crate::config::{COMPACTION_SLEEP_INTERVAL, Config, Gate, MemoryBudgets};
use crate::crate_options::member_config;
use crate::disk_threads::{DiskThreadOptions, DiskThreads};
use crate::error::{ExitReason, Failure, StartError};
use crate::feed::{FeedChannels, Feeds};
use crate::insight::{ActivityCall, RevisionLog, SharedInsight};
use crate::local_client::{LocalClient, ReplyRouter};
use crate::log::Logger;
use crate::metrics::{self, Metrics};
use crate::operator_log::OperatorLog;
use crate::peers::{self, Capabilities, Monitor, PeerCapabilities, PeerConnections};
use crate::queue::{Event, Queue};
use crate::raft_logger::RaftLogger;
use crate::raft_loop::{RaftLoop, SharedRaftLoop};
use crate::recovery::Restore;
use crate::runtime_thread::RuntimeThread;
use crate::snapshot::SnapshotReceiver;
use crate::start::OpenedDir;
use crate::workers::Workers;
use crate::{repair, scrub, startup_log};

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
    /// stack of [`TXN_STACK_BYTES`], and must not belong to a tokio runtime.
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
            })?);
        }
        Ok(node)
    }
}

fn start_without_backup<R: ReplySink + Send + 'static>(
    data_dir: OpenedDir,
    mut options: Options<'_, R>,
) -> Result<(Node, Monitor), StartError> {
    let (config, logger) = (options.config, options.logger);
    let (opened, metrics) = (data_dir.opened, data_dir.metrics);
    startup_log::log_data_dir(config, logger, &opened);
    startup_log::log_serving(config, logger, &opened);
    let operator_log = startup_log::operator_log(config, logger, &opened);
    let member_config = member_config(config, &options.budgets, &opened);
    let clock = Clock::start();
    let mut member = start_member(&options, member_config, opened.log, opened.stores, clock)?;
    member.expect_introductions(data_dir.history, &data_dir.remotes);
    member.expect_leader(data_dir.leader_within_ms);
    let queue = Queue::with_message_bytes_max(options.budgets.uncommitted);
    let (handles, workers) = (handles_of(&member, &queue), Workers::new(&queue));
    let (place, recovery, restore) = (opened.place, data_dir.recovery, options.restore);
    let (events, threads) = (queue.clone(), workers.clone());
    let snapshot_receiver =
        SnapshotReceiver::new(place, recovery, restore, events, threads, metrics.clone());
    let peers_runtime = RuntimeThread::start("peers".to_owned()).map_err(StartError::Thread)?;
    let (insight, activity_calls) = SharedInsight::new(config, data_dir.is_forced);
    let peers = peers::start(peers::StartArgs {
        config,
        history: member.story().history,
        handles: &handles,
        local_client: &LocalClient::new(queue.clone()),
        snapshot_receiver: &snapshot_receiver,
        queue: &queue,
        clock,
        runtime: peers_runtime.handle(),
        workers: &workers,
        connections_max: options.peer_connections_max,
        listeners: std::mem::take(&mut options.peer_listeners),
        tls: &options.peer_tls,
        remotes: &data_dir.remotes,
        is_new: opened.is_new,
        insight: &insight,
    })?;
    let (feeds, feed_channels) = Feeds::new(queue.clone(), config.wal_dir());
    let mut node = Node {
        handles,
        transport: peers.transport.clone(),
        capabilities: peers.monitor.capabilities.clone(),
        transfers: peers.monitor.transfers.clone(),
        local_client: peers.monitor.local_client.clone(),
        feeds,
        backup: None,
        insight: insight.statistics,
        activity_calls: Some(activity_calls),
        scrubber: None,
        metrics,
        clock,
        queue,
        engine: None,
        peers_runtime: Some(peers_runtime),
        workers,
        _lock: opened.lock,
    };
    let monitor = peers.monitor.clone();
    monitor.runtime.spawn(insight.recorder.keep());
    node.scrubber = Some(scrub::start(config, &monitor).map_err(StartError::Thread)?);
    let parts = LoopParts {
        member,
        wal: opened.wal,
        snapshotter: opened.snapshotter,
        peers,
        snapshot_receiver,
        feeds: feed_channels,
        operator_log,
    };
    node.engine = Some(start_raft_loop(&node, options, parts)?);
    Ok((node, monitor))
}

/// Parts that go to the raft loop and to its disk threads.
struct LoopParts {
    member: Member,
    wal: Wal,
    snapshotter: Snapshotter,
    peers: PeerConnections,
    snapshot_receiver: SnapshotReceiver,
    feeds: FeedChannels,
    operator_log: OperatorLog,
}

/// Starts the disk threads, and the thread of the raft loop, which it returns.
fn start_raft_loop<R: ReplySink + Send + 'static>(
    node: &Node,
    options: Options<'_, R>,
    parts: LoopParts,
) -> Result<JoinHandle<ExitReason>, StartError> {
    node.transport
        .limit_queued_bytes(options.budgets.peer_messages);
    let disk_options = disk_thread_options(options.config, &node.insight);
    let disk_threads = DiskThreads::start(
        parts.wal,
        parts.snapshotter,
        &node.handles,
        &node.queue,
        &node.metrics,
        &disk_options,
    )
    .map_err(StartError::Thread)?;
    let on_event = Arc::clone(&options.on_event);
    let raft_loop = SharedRaftLoop::new(RaftLoop {
        revision_log: RevisionLog::new(options.config, parts.peers.monitor.insight.clone()),
        member: parts.member,
        queue: node.queue.clone(),
        disk_threads,
        reply_sink: ReplyRouter {
            api_sink: options.replies,
            local_client: parts.peers.monitor.local_client.clone(),
        },
        tick: options.config.heartbeat_interval,
        clock: node.clock,
        times: crate::raft_loop::times::Times::new(options.config),
        peers: parts.peers,
        snapshot_receiver: parts.snapshot_receiver,
        feeds: parts.feeds,
        operator_log: parts.operator_log,
        removed_ms: None,
        rejected_at_ms: None,
        read_interval: None,
        ticks_early: options.hurries,
        on_ready: Some(Box::new(move || on_event(NodeEvent::Ready))),
    });
    spawn_engine(raft_loop, options.on_event)
}

/// Creates the member, which applies the committed entries of its log.
fn start_member<R>(
    options: &Options<'_, R>,
    member_config: quorate_core::Config,
    log: RecoveredLog,
    stores: Stores,
    clock: Clock,
) -> Result<Member, StartError> {
    let config = options.config;
    let has_new_history =
        has_new_history(&RealDisk, &config.data_dir).map_err(StartError::FindHistoryMark)?;
    let raft_logger = RaftLogger::new_slog_logger(options.logger, member_config.member_id);
    let mut member = Member::with_authors(
        member_config,
        log,
        stores,
        &raft_logger,
        clock.now_ms(),
        RevisionLog::is_wanted(config),
    )
    .map_err(|e| StartError::Raft(e.into()))?;
    member.set_stopwatch(metrics::stopwatch(config));
    if config.feature_gates.is_enabled(Gate::PriorityRequest) {
        member.enable_priority_requests();
    }
    member.set_small_flush_interval(crate::crate_options::small_flush_interval_ms(config));
    member.expect_member_lists();
    if !config.extras().hands_over_leadership {
        member.keep_leadership();
    }
    if !config.extras().disarms {
        member.keep_nospace_alarms();
    }
    member
        .status()
        .set_read_replica(config.healing().is_read_replica);
    if has_new_history {
        member.set_new_history();
    }
    Ok(member)
}

fn handles_of(member: &Member, queue: &Queue) -> Handles {
    Handles {
        intake: Arc::new(queue.clone()),
        view: member.status(),
        live: member.current_stores(),
        auth: member.stores().auth.reader(),
    }
}

fn disk_thread_options(config: &Config, insight: &Arc<Insight>) -> DiskThreadOptions {
    DiskThreadOptions {
        insight: insight.clone(),
        compares_hashes: config.feature_gates.is_enabled(Gate::CompactHashCheck),
        // With the default, a compaction pauses only while it makes writes slower.
        compaction_pause: Some(config.compaction_sleep_interval)
            .filter(|pause| *pause != COMPACTION_SLEEP_INTERVAL),
        database: backend_path(&config.data_dir),
        extras: config.extras(),
        keep_snapshots: config
            .max_snapshots
            .map_or(usize::MAX, |n| usize::try_from(n).unwrap_or(usize::MAX)),
    }
}

/// Starts the thread of the raft loop.
fn spawn_engine<R: ReplySink + Send + 'static>(
    raft_loop: Arc<SharedRaftLoop<R>>,
    on_event: Arc<dyn Fn(NodeEvent) + Send + Sync>,
) -> Result<JoinHandle<ExitReason>, StartError> {
    let run = move || {
        let exit_reason = catch_unwind(AssertUnwindSafe(|| raft_loop.run()));
        on_event(NodeEvent::Exited);
        exit_reason.unwrap_or(ExitReason::Fatal(Failure::Panic))
    };
    thread::Builder::new()
        .name("engine".to_owned())
        .stack_size(TXN_STACK_BYTES)
        .spawn(run)
        .map_err(StartError::Thread)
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
        if let Some(backup) = self.backup.take() {
            backup.finish();
        }
        self.queue.push(Event::Stop);
        engine.join().unwrap_or(ExitReason::Fatal(Failure::Panic))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        drop(self.scrubber.take());
        self.stop_raft_loop();
        drop(self.peers_runtime.take());
        self.workers.join();
    }
}
