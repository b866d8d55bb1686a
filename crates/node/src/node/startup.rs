//! Starts a node: the order of the steps, and the threads that run them.
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use quorate_core::{
    Handles, Member, RecoveredLog, ReplySink, Stores, backend_path, has_new_history,
};
use quorate_disk::RealDisk;
use quorate_insight::Insight;
use quorate_net::Clock;
use quorate_proto::TXN_STACK_BYTES;
use quorate_shadow::Record;
use quorate_snap::Snapshotter;
use quorate_wal::Wal;

use super::{Node, NodeEvent, Options};
use crate::config::{COMPACTION_SLEEP_INTERVAL, Config, Gate};
use crate::crate_options::member_config;
use crate::disk_threads::{DiskThreadOptions, DiskThreads};
use crate::error::{ExitReason, Failure, StartError};
use crate::feed::{FeedChannels, Feeds};
use crate::insight::{RevisionLog, SharedInsight};
use crate::limits::Limits;
use crate::local_client::{LocalClient, ReplyRouter};
use crate::operator_log::OperatorLog;
use crate::peers::{self, Monitor, PeerConnections};
use crate::queue::Queue;
use crate::raft_logger::RaftLogger;
use crate::raft_loop::{RaftLoop, SharedRaftLoop};
use crate::runtime_thread::RuntimeThread;
use crate::snapshot::SnapshotReceiver;
use crate::start::OpenedDir;
use crate::workers::Workers;
use crate::{metrics, scrub, shadow, startup_log};

pub(super) fn start_without_backup<R: ReplySink + Send + 'static>(
    data_dir: OpenedDir,
    mut options: Options<'_, R>,
) -> Result<(Node, Monitor), StartError> {
    let (config, logger) = (options.config, options.logger);
    let (opened, metrics) = (data_dir.opened, data_dir.metrics);
    startup_log::log_data_dir(config, logger, &opened);
    startup_log::log_serving(config, logger, &opened);
    let operator_log = startup_log::operator_log(config, logger, &opened);
    let (is_shadow, clock) = (data_dir.shadow.is_some(), Clock::start());
    let member_config = member_config(config, &options.budgets, &opened, is_shadow);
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
        history: member.history_summary().history,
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
        shadow: None,
        limits: None,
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
    start_tasks(&mut node, &options, &monitor, data_dir.shadow).map_err(StartError::Thread)?;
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

/// Starts the background work, with the follower if the directory has the `record` of a shadow. The raft loop must not run yet.
fn start_tasks<R>(
    node: &mut Node,
    options: &Options<'_, R>,
    monitor: &Monitor,
    record: Option<Record>,
) -> std::io::Result<()> {
    monitor
        .runtime
        .spawn(monitor.insight.recorder.clone().keep());
    node.scrubber = Some(scrub::start(options.config, monitor)?);
    node.limits = Some(Limits::start(
        options.config,
        &node.handles.live,
        node.clock,
        &node.workers,
    )?);
    if record.is_some() {
        node.handles.view.set_shadow();
    }
    let on_event = Arc::clone(&options.on_event);
    let args = shadow::StartArgs {
        config: options.config,
        budgets: &options.budgets,
        handles: &node.handles,
        monitor,
        clock: node.clock,
        on_end: Box::new(move || on_event(NodeEvent::NeedsRestart)),
    };
    node.shadow = shadow::start(record, args)?;
    Ok(())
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
    let disk_options = disk_thread_options(options.config, options.budgets, &node.insight);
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
        times: crate::raft_loop::times::Times::new(options.config, node.shadow.as_ref()),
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
    member.enable_long_writes(crate::crate_options::LONG_WRITE_KEYS);
    if !config.platform().version.server.starts_with("3.7.") {
        member.status().enable_leader_in_headers();
    }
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

fn disk_thread_options(
    config: &Config,
    budgets: quorate_config::MemoryBudgets,
    insight: &Arc<Insight>,
) -> DiskThreadOptions {
    DiskThreadOptions {
        budgets,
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
