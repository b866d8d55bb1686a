//! Starts a node: the order of the steps, and the threads that run them.
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use quorate_core::{Handles, Member, RecoveredLog, ReplySink, Settings, Stores, backend_path};
use quorate_net::Clock;
use quorate_shadow::Record;
use quorate_snap::Snapshotter;
use quorate_wal::Wal;

use super::peer_startup::{self, Peers};
use super::peer_threads::PeerThreads;
use super::{Node, NodeEvent, Options};
use crate::config::{COMPACTION_SLEEP_INTERVAL, Config, Gate, url_texts};
use crate::data_dir::reserve::plain_disk;
use crate::error::{ExitReason, Failure, StartError};
use crate::extras::insight::{RevisionLog, SharedInsight};
use crate::extras::{self, RunningExtras};
use crate::healing::{moves, scrub};
use crate::node::member_settings::member_settings;
use crate::queue::{LocalClient, Queue, ReplyRouter};
use crate::raft_loop::{RaftLoop, SharedRaftLoop};
use crate::report::operator_log::OperatorLog;
use crate::report::raft_logger::RaftLogger;
use crate::report::startup_log;
use crate::start::OpenedDir;
use crate::storage::disk_threads::lost_files::PathCheck;
use crate::storage::disk_threads::{DiskThreadOptions, DiskThreads};
use crate::storage::feed::{FeedChannels, Feeds};
use crate::storage::snapshot::SnapshotReceiver;
use crate::tasks::{self, Workers};

/// Starts a node on an opened data directory: first the member, which replays its WAL, then the peer connections, and
/// then the Raft loop and the other threads.
pub(super) fn start<R: ReplySink + Send + 'static>(
    dir: OpenedDir,
    mut options: Options<'_, R>,
) -> Result<Node, StartError> {
    let config = options.config;
    let logger = options.logger;
    startup_log::log_data_dir(config, logger, &dir.opened);
    startup_log::log_serving(config, logger, &dir.opened);
    let operator_log = startup_log::operator_log(config, logger, &dir.opened);
    let clock = Clock::start();
    let settings = member_settings(config, &options.budgets, &dir)?;
    let opened = dir.opened;
    let log = opened.log;
    let stores = opened.stores;
    let member = start_member(&options, settings, log, stores, clock)?;
    let queue = Queue::with_message_bytes_max(options.budgets.uncommitted);
    let handles = handles_of(&member, &queue);
    let workers = Workers::new(&queue);
    workers.start_pool().map_err(StartError::Thread)?;
    let metrics = dir.metrics;
    let snapshot_receiver = SnapshotReceiver::new(
        opened.place,
        dir.recovery,
        options.restore,
        queue.clone(),
        workers.clone(),
        metrics.clone(),
    );
    let peer_threads = PeerThreads::start(options.processors).map_err(StartError::Thread)?;
    let (insight, activity_calls) = SharedInsight::new(config, &dir.disk, dir.is_forced);
    if let Some(lineage) = member.lineage().filter(|_| dir.shadow.is_none()) {
        insight.note_restore(lineage);
    }
    let mut moving = dir.moving;
    let advertised = url_texts(&config.initial_advertise_peer_urls);
    let disk = plain_disk(config, &dir.disk);
    moves::begin(
        moving.as_mut(),
        &advertised,
        &member,
        &*disk,
        &config.data_dir,
    )
    .map_err(StartError::Open)?;
    let peers = peer_startup::start(peer_startup::StartArgs {
        config,
        disk: &dir.disk,
        budgets: options.budgets,
        lineage: member.lineage().cloned().unwrap_or_default(),
        handles: &handles,
        local_client: &LocalClient::new(queue.clone()),
        snapshot_receiver: &snapshot_receiver,
        queue: &queue,
        clock,
        runtime: peer_threads.peers(),
        stream_threads: peer_threads.streams(),
        workers: &workers,
        connections_max: options.peer_connections_max,
        listeners: std::mem::take(&mut options.peer_listeners),
        tls: &options.peer_tls,
        remotes: &dir.remotes,
        is_new: opened.is_new,
        moving,
        insight: &insight,
    })?;
    let (feeds, feed_channels) = Feeds::new(queue.clone(), dir.disk.clone(), config.wal_dir());
    let mut node = Node {
        handles,
        transport: peers.connections.cluster.transport.clone(),
        addresses: peers.connections.cluster.addresses.clone(),
        transfers: peers.transfers.clone(),
        local_client: peers.connections.cluster.local_client.clone(),
        feeds,
        extras: RunningExtras::default(),
        _topics: peers.topics.clone(),
        insight: insight.statistics.clone(),
        activity_calls: Some(activity_calls),
        scrubber: None,
        _warm_up: dir.warm_up,
        metrics,
        clock,
        queue,
        engine: None,
        peer_threads: Some(peer_threads),
        workers,
        disk: dir.disk,
        is_forced: dir.is_forced,
        _lock: opened.lock,
    };

    let parts = LoopParts {
        member,
        wal: opened.wal,
        snapshotter: opened.snapshotter,
        peers,
        snapshot_receiver,
        feeds: feed_channels,
        insight,
        operator_log,
    };
    start_threads(&mut node, options, parts, dir.shadow)?;
    Ok(node)
}

/// Starts the scrub, the extras and the raft loop. `shadow` is the stored state of a member that follows another cluster.
fn start_threads<R: ReplySink + Send + 'static>(
    node: &mut Node,
    options: Options<'_, R>,
    parts: LoopParts,
    shadow: Option<Record>,
) -> Result<(), StartError> {
    let peers = &parts.peers;
    let on_event = Arc::clone(&options.on_event);
    let args = extras::StartArgs {
        config: options.config,
        budgets: options.budgets,
        handles: node.handles.clone(),
        cluster: peers.connections.cluster.clone(),
        workers: node.workers.clone(),
        clock: node.clock,
        cluster_clock: peers.cluster_clock.clone(),
        feeds: node.feeds.clone(),
        handshakes: peers.connections.handshakes.clone(),
        backup_report: peers.backup_report.clone(),
        insight: parts.insight.clone(),
        is_forced: node.is_forced,
        shadow,
        restart: Arc::new(move || on_event(NodeEvent::NeedsRestart)),
    };
    node.scrubber =
        Some(scrub::start(args.config, &args.cluster, &args.workers).map_err(StartError::Thread)?);
    node.extras
        .start_before_raft(&args)
        .map_err(StartError::Thread)?;
    node.engine = Some(start_raft_loop(node, options, parts)?);
    node.extras.start_after_raft(&args)
}

/// Parts that go to the raft loop and to its disk threads.
struct LoopParts {
    member: Member,
    wal: Wal,
    snapshotter: Snapshotter,
    peers: Peers,
    insight: SharedInsight,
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
    let disk_options = disk_thread_options(options.config, options.budgets, node);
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
        revision_log: RevisionLog::new(options.config, parts.insight.clone()),
        insight: parts.insight,
        member: parts.member,
        queue: node.queue.clone(),
        disk_threads,
        path_check: disk_options.path_check,
        postponed_exit: None,
        has_failed_append: false,
        reply_sink: ReplyRouter {
            api_sink: options.replies,
            local_client: node.local_client.clone(),
        },
        tick: options.config.heartbeat_interval,
        clock: node.clock,
        times: crate::raft_loop::times::Times::new(
            options.config,
            parts.peers.cluster_clock,
            node.extras.shadow.as_ref(),
        ),
        peers: parts.peers.connections,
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
    settings: Settings,
    log: RecoveredLog,
    stores: Stores,
    clock: Clock,
) -> Result<Member, StartError> {
    let logger = RaftLogger::new_slog_logger(options.logger, settings.member_id);
    Member::start(settings, log, stores, &logger, clock.now_ms())
        .map_err(|e| StartError::Raft(e.into()))
}

fn handles_of(member: &Member, queue: &Queue) -> Handles {
    Handles {
        intake: Arc::new(queue.clone()),
        view: member.status(),
        live: member.current_stores(),
        auth: member.stores().auth.reader(),
    }
}

fn disk_thread_options(
    config: &Config,
    budgets: quorate_config::MemoryBudgets,
    node: &Node,
) -> DiskThreadOptions {
    DiskThreadOptions {
        budgets,
        disk: node.disk.clone(),
        path_check: PathCheck::new(config, node.disk.clone()),
        insight: node.insight.clone(),
        compares_hashes: config.feature_gates.is_enabled(Gate::CompactHashCheck),
        // With the default, a compaction pauses only while it makes writes slower.
        compaction_pause: Some(config.compaction_sleep_interval)
            .filter(|pause| *pause != COMPACTION_SLEEP_INTERVAL),
        database: backend_path(&config.data_dir),
        extras: config.extras,
        keep_snapshots: config
            .max_snapshots
            .map_or(usize::MAX, |n| usize::try_from(n).unwrap_or(usize::MAX)),
    }
}

/// Starts the thread of the raft loop. It reports `NodeEvent::Exited` when the loop ends, even by a panic.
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
        .name(tasks::ENGINE.name().to_owned())
        .stack_size(tasks::ENGINE.stack_bytes())
        .spawn(run)
        .map_err(StartError::Thread)
}
