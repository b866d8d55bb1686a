//! Starts and stops a member: the order of the steps, and the threads that run them.
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_core::{Handles, Member, backend_path, has_new_history};
use quorate_disk::{Disk, RealDisk};
use quorate_net::Listener;
use quorate_proto::{TXN_STACK_BYTES, etcdserverpb as pb};
use quorate_rpc::{Clock, LeaderClient, Mailboxes};
use quorate_tls::ClientTls;
use quorate_trace::Exporter;
use quorate_transport::Transport;

use crate::bootstrap::{Opened, Start};
use crate::certificate_reload::Credentials;
use crate::config::{COMPACTION_SLEEP_INTERVAL, Config, Gate, LOOKUP_TIMEOUT};
use crate::connection_threads::{BoundServer, ServiceParts, start_connection_threads};
use crate::crate_options::{self, member_config, service_options};
use crate::data_dir;
use crate::data_dir_lock;
use crate::defragment;
use crate::discovery;
use crate::disk_threads::{DiskThreadOptions, DiskThreads};
use crate::found_or_join;
use crate::listen::Listeners;
use crate::local_client::{LocalClient, ReplyRouter};
use crate::log::{Level, Logger, Record};
use crate::memory_budgets::MemoryBudgets;
use crate::memory_lock;
use crate::metrics::{self, MeteredDisk, Metrics, MetricsServer};
use crate::no_sync::NoSyncDisk;
use crate::observability;
use crate::peers::{self, PeerLeaderClient};
use crate::queue::{Event, Queue};
use crate::raft_logger::RaftLogger;
use crate::raft_loop::{ExitReason, RaftLoop, SharedRaftLoop};
use crate::recovery;
use crate::resources::Resources;
use crate::scheduling::{SAMPLE_INTERVAL, Scheduling};
use crate::sd_notify::{self, StartProgress};
use crate::signals;
use crate::snapshot::SnapshotReceiver;
use crate::start_error::StartError;
use crate::startup_log;
use crate::tls::{self, Acceptors};

/// Largest `--max-request-bytes`. The log accepts larger entries than that.
const REQUEST_BYTES_MAX: usize = 256 << 20;

/// Event for the main thread.
enum MainEvent {
    Ready,
    Signal,
    RaftLoopExited(ExitReason),
}

/// Runs a member until it is stopped or cannot continue.
///
/// Returns the exit code of the process: 0 after the member's removal, 1 if it did not start or has failed. After a stop by
/// a signal it ends the process by that signal, or returns 0 if the process has PID 1.
pub fn run(config: &Config, logger: &Logger) -> ExitCode {
    let started = data_dir::inspect(&config.data_dir, logger)
        .map_err(StartError::from)
        .and_then(|()| start_on_large_stack(config, logger));
    let code = match started {
        Ok(code) => {
            startup_log::log_closing(config, logger, "closed etcd server");
            code
        }
        Err(StartError { message, reason }) => {
            logger.write(&Record::new(Level::Fatal, message).text("error", reason));
            ExitCode::from(1)
        }
    };
    logger.flush();
    if code == ExitCode::SUCCESS {
        signals::exit_by_received_signal();
    }
    code
}

/// Runs `start` on a thread with a large stack, and waits until the member has ended. Entries of the log are applied
/// there, and the process' first thread has too small a stack for the deepest transactions.
fn start_on_large_stack(config: &Config, logger: &Logger) -> Result<ExitCode, StartError> {
    thread::scope(|scope| {
        thread::Builder::new()
            .name("start".to_owned())
            .stack_size(TXN_STACK_BYTES)
            .spawn_scoped(scope, || start(config, logger))
            .map_err(|e| format!("cannot start a thread: {e}"))?
            .join()
            .unwrap_or_else(|_| Err("the starting thread panicked".to_owned().into()))
    })
}

/// Starts all parts of the member, runs it until it ends, and returns the exit code. An error means that it did not
/// start.
fn start(config: &Config, logger: &Logger) -> Result<ExitCode, StartError> {
    let exporter = prepare_process(config)?;
    let start_progress = StartProgress::report();
    let resources = Resources::detect(config);
    resources.log();
    let (threads, budgets) = (resources.threads, resources.budgets);
    let (events, event_receiver) = channel();
    watch_signals(logger, events.clone())?;
    let (config, listeners, credentials) = open_listeners(config.clone(), logger)?;
    let (config, peer_tls) = (&config, &credentials.peer_client.clone());
    let metrics = Metrics::new();
    let disk = create_disk(config, &metrics);
    let (opened, recovery, remotes) =
        open_data_dir(config, &budgets, &disk, &listeners.peers, peer_tls)
            .inspect_err(|error| tracing::error!(error = %error.reason, "bootstrap failed"))?;
    startup_log::log_data_dir(config, logger, &opened);
    let clock = Clock::start();
    let certificate_metrics = credentials.metrics_source();
    credentials.follow(opened.stores.auth.reader(), clock)?;
    // The additional mailbox is for the metrics listeners.
    let mailboxes = Mailboxes::new(threads + 1).with_waiting_bytes_max(budgets.waiting_writes);
    let queue = Queue::with_message_bytes_max(budgets.uncommitted);
    let peer_setup = PeerSetup {
        listeners: listeners.peers,
        tls: peer_tls,
        recovery,
        remotes,
        logger,
    };
    let started = start_raft_loop(
        config, &budgets, opened, clock, &queue, &metrics, &mailboxes, &events, peer_setup,
    )?;
    // Until here a signal ends the process at once: this thread may be busy for seconds, and no client was served.
    signals::mark_started();
    let handles = &started.handles;
    let mut registry = metrics::registry(config, logger, &metrics, handles, threads + 1);
    let v2 = crate::v2_options::options(config, &started.transport);
    registry.add_source(peers::metrics_source(
        started.transport,
        handles.view.member_id(),
    ));
    registry.add_source(certificate_metrics);
    let parts = ServiceParts {
        threads,
        budgets,
        handles: started.handles,
        mailboxes,
        registry: Arc::new(registry),
        clock,
        leader: started.leader,
        v2,
    };
    let metrics_server = MetricsServer::start(listeners.metrics, &parts, service_options(config))
        .map_err(|e| format!("cannot serve metrics: {e}"))?;
    let tracer = exporter.as_ref().map(Exporter::tracer);
    let bound_server = BoundServer::new(config, listeners.clients, &parts, tracer);
    let exit_code = run_main_loop(
        config,
        logger,
        &event_receiver,
        bound_server,
        &parts,
        &queue,
        start_progress,
    );
    if let Some(server) = metrics_server {
        server.close();
    }
    drop(parts);
    // The raft loop has ended, or was told to end. Its thread ends with it.
    let _ = started.thread.join();
    drop(listeners.socket_files);
    Ok(exit_code)
}

/// Checks the request limit, locks the memory, and starts profiling and tracing, as configured. Returns the exporter of
/// traces, which must outlive all calls; `None` without tracing.
fn prepare_process(config: &Config) -> Result<Option<Exporter>, String> {
    check_request_limit(config)?;
    memory_lock::lock_process(config)?;
    observability::start(config)
}

/// Opens the listeners with their certificates. Completes the configuration with self-signed certificates and discovered members.
fn open_listeners(
    mut config: Config,
    logger: &Logger,
) -> Result<(Config, Listeners, Credentials), StartError> {
    startup_log::log_listeners(&config, logger);
    tls::add_self_signed(&mut config)?;
    let acceptors = Acceptors::start(&config, logger)?;
    let listeners = Listeners::open(&config, &acceptors)?;
    // Discovery comes after binding, so that a member registers only addresses that it has. It comes before the
    // credentials, because DNS may set the name that the certificates of peers must have.
    discovery::find_initial_cluster(&mut config).map_err(StartError::of_discovery)?;
    let credentials = Credentials::open(&config, &acceptors)?;
    Ok((config, listeners, credentials))
}

fn check_request_limit(config: &Config) -> Result<(), String> {
    if config.max_request_bytes > REQUEST_BYTES_MAX {
        return Err(format!(
            "--max-request-bytes may be at most {REQUEST_BYTES_MAX}"
        ));
    }
    Ok(())
}

fn watch_signals(logger: &Logger, events: Sender<MainEvent>) -> Result<(), String> {
    signals::watch(logger, move || drop(events.send(MainEvent::Signal)))
        .map_err(|e| format!("cannot watch signals: {e}"))
}

/// Returns the real disk with metrics, and without syncs if `--unsafe-no-fsync` is set.
fn create_disk(config: &Config, metrics: &Metrics) -> Arc<dyn Disk> {
    let disk: Arc<dyn Disk> = if config.unsafe_no_fsync {
        Arc::new(NoSyncDisk)
    } else {
        Arc::new(RealDisk)
    };
    Arc::new(MeteredDisk::new(disk, metrics.clone(), config.wal_dir()))
}

/// Starts to serve clients once the member is ready, and adapts the scheduling policy to the load. On a signal it stops
/// the API server and then the raft loop. Returns the exit code when the raft loop has ended.
fn run_main_loop(
    config: &Config,
    logger: &Logger,
    events: &Receiver<MainEvent>,
    server: BoundServer,
    parts: &ServiceParts,
    queue: &Queue,
    mut start_progress: Option<StartProgress>,
) -> ExitCode {
    let mut bound = Some(server);
    let mut serving = None;
    let mut scheduling = Scheduling::new();
    loop {
        match events.recv_timeout(SAMPLE_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {
                let is_sole_voter = parts.handles.view.reads_are_linearizable();
                scheduling.update_policy(parts.mailboxes.take_waiters_peak(), is_sole_voter);
                if let Some(interval_ms) = scheduling.update_read_interval() {
                    queue.push(Event::ReadInterval(interval_ms));
                }
            }
            Ok(MainEvent::Ready) => {
                tracing::info!("ready to serve client requests");
                if let Some(server) = bound.take() {
                    serving = Some(start_connection_threads(config, server, parts));
                    drop(start_progress.take());
                    sd_notify::notify_systemd();
                }
            }
            Ok(MainEvent::Signal) => {
                startup_log::log_closing(config, logger, "closing etcd server");
                if let Some(serving) = serving.take() {
                    serving.close(|| queue.push(Event::TransferLeadership));
                }
                queue.push(Event::Stop);
            }
            Ok(MainEvent::RaftLoopExited(ExitReason::Stopped)) => return ExitCode::SUCCESS,
            Ok(MainEvent::RaftLoopExited(ExitReason::Removed)) => {
                let why = "the member has been permanently removed from the cluster";
                tracing::warn!(error = why, "server error");
                tracing::warn!("data-dir" = %config.data_dir.display(), "data-dir used by this member must be removed");
                return ExitCode::SUCCESS;
            }
            Ok(MainEvent::RaftLoopExited(ExitReason::Fatal(why))) => {
                // Nothing is acknowledged any more. Waiting for callers would only delay the restart that recovers the member.
                tracing::error!(error = %why, "the member cannot go on");
                return ExitCode::from(1);
            }
            Err(RecvTimeoutError::Disconnected) => return ExitCode::from(1),
        }
    }
}

/// Opens the data directory, founding or joining a cluster if it has no log, and defragments and locks the database as
/// configured. Also returns the options for restoring, and the members of the joined cluster, which are empty for other
/// starts.
fn open_data_dir(
    config: &Config,
    budgets: &MemoryBudgets,
    disk: &Arc<dyn Disk>,
    peer_listeners: &[Listener],
    peer_tls: &ClientTls,
) -> Result<(Opened, recovery::Options, Vec<pb::Member>), StartError> {
    // A member with data ignores the initial cluster, as in etcd.
    let wal_dir = config.wal_dir();
    data_dir::check_writable([&wal_dir, &config.data_dir.join("member/snap")])?;
    let has_log = quorate_wal::Wal::exists(disk.as_ref(), &wal_dir).map_err(|e| e.to_string())?;
    // A forced start makes a log for a database that has lost its own.
    let has_log = has_log || config.force_new_cluster && backend_path(&config.data_dir).exists();
    let lookup_max = if has_log {
        Duration::ZERO
    } else {
        LOOKUP_TIMEOUT
    };
    let start = match config.parse_initial_cluster(Instant::now() + lookup_max) {
        Ok(initial) if has_log && initial.joins => Start::Restart,
        Ok(initial) if has_log => found_or_join::new_cluster(config, &initial),
        Ok(initial) => {
            found_or_join::bootstrap_without_wal(config, peer_tls, &initial, peer_listeners)
                .map_err(StartError::of_discovery)?
        }
        Err(_) if has_log => Start::Restart,
        Err(e) => return Err(StartError::of_discovery(e.to_string())),
    };
    let options = crate_options::bootstrap_options(config, budgets, start);
    let opened =
        data_dir_lock::open_when_unlocked(disk, &options, config).map_err(|e| e.to_string())?;
    if !config.unsafe_no_fsync {
        data_dir::warn_if_dirs_cannot_sync([&opened.wal_dir, &opened.place.snap_dir]);
    }
    if config.bootstrap_defragment_bytes > 0 {
        defragment::defragment_at_start(config, &opened.stores.backend)
            .map_err(|e| e.to_string())?;
    }
    memory_lock::lock_database(config, &opened.place.snap_dir)?;
    let remotes = match options.start {
        Start::Join { members, .. } => members,
        Start::Restart | Start::Found { .. } => Vec::new(),
    };
    Ok((opened, options.recovery, remotes))
}

/// Parts for the connections to other members.
struct PeerSetup<'a> {
    logger: &'a Logger,
    listeners: Vec<Listener>,
    tls: &'a ClientTls,
    recovery: recovery::Options,
    /// Members of the cluster that this one joins.
    remotes: Vec<pb::Member>,
}

/// A running raft loop.
struct StartedRaftLoop {
    handles: Handles,
    transport: Transport,
    leader: Arc<dyn LeaderClient>,
    thread: JoinHandle<()>,
}

/// Creates the member from the opened data directory, and starts the disk threads, the peer connections and the thread
/// of the raft loop.
#[expect(
    clippy::too_many_arguments,
    clippy::too_many_lines,
    reason = "the ends of everything that the engine is connected to, each used once"
)]
fn start_raft_loop(
    config: &Config,
    budgets: &MemoryBudgets,
    opened: Opened,
    clock: Clock,
    queue: &Queue,
    metrics: &Metrics,
    mailboxes: &Mailboxes,
    events: &Sender<MainEvent>,
    peer_setup: PeerSetup<'_>,
) -> Result<StartedRaftLoop, String> {
    let member_config = member_config(config, budgets, &opened);
    let is_new = opened.is_new;
    let has_new_history = has_new_history(&RealDisk, &config.data_dir)
        .map_err(|e| format!("cannot look into the data directory: {e}"))?;
    let operator_log = startup_log::operator_log(config, peer_setup.logger, &opened);
    startup_log::log_serving(config, peer_setup.logger, &opened);
    let Opened {
        member_id,
        wal,
        log,
        stores,
        snapshotter,
        place: snapshot_dir,
        lock,
        ..
    } = opened;
    let tick = config.heartbeat_interval;
    let raft_logger = RaftLogger::new_slog_logger(peer_setup.logger, member_id);
    let mut member = Member::new(member_config, log, stores, &raft_logger, clock.now_ms())
        .map_err(|e| format!("cannot start raft: {e}"))?;
    member.set_stopwatch(metrics::stopwatch(config));
    if config.feature_gates.is_enabled(Gate::PriorityRequest) {
        member.enable_priority_requests();
    }
    member.expect_member_lists();
    if has_new_history {
        member.set_new_history();
    }
    let stores = member.stores();
    let handles = Handles {
        intake: Arc::new(queue.clone()),
        view: member.status(),
        live: member.current_stores(),
        auth: stores.auth.reader(),
    };
    let options = DiskThreadOptions {
        // With the default, a compaction pauses only while it makes writes slower.
        compaction_pause: Some(config.compaction_sleep_interval)
            .filter(|pause| *pause != COMPACTION_SLEEP_INTERVAL),
        database: backend_path(&config.data_dir),
        keep_snapshots: config
            .max_snapshots
            .map_or(usize::MAX, |n| usize::try_from(n).unwrap_or(usize::MAX)),
    };
    let disk_threads = DiskThreads::start(wal, snapshotter, &handles, queue, metrics, &options)
        .map_err(|e| format!("cannot start a thread: {e}"))?;
    let snapshot_receiver = SnapshotReceiver::new(
        snapshot_dir,
        peer_setup.recovery,
        queue.clone(),
        metrics.clone(),
    );
    let local_client = LocalClient::new(queue.clone());
    let peer_connections = peers::start(peers::StartArgs {
        config,
        handles: &handles,
        local_client: &local_client,
        snapshot_receiver: &snapshot_receiver,
        queue,
        clock,
        listeners: peer_setup.listeners,
        tls: peer_setup.tls,
        remotes: &peer_setup.remotes,
        is_new,
    })?;
    let transport = peer_connections.transport.clone();
    transport.limit_queued_bytes(budgets.peer_messages);
    let leader: Arc<dyn LeaderClient> = Arc::new(PeerLeaderClient {
        transport: transport.clone(),
        view: handles.view.clone(),
    });
    let ready_events = events.clone();
    let raft_loop = SharedRaftLoop::new(RaftLoop {
        member,
        queue: queue.clone(),
        disk_threads,
        reply_sink: ReplyRouter {
            api_sink: mailboxes.clone(),
            local_client,
        },
        tick,
        clock,
        peers: peer_connections,
        snapshot_receiver,
        operator_log,
        removed_ms: None,
        rejected_at_ms: None,
        read_interval: None,
        on_ready: Some(Box::new(move || {
            let _ = ready_events.send(MainEvent::Ready);
        })),
    });
    let exit_events = events.clone();
    let thread = thread::Builder::new()
        .name("engine".to_owned())
        .stack_size(TXN_STACK_BYTES)
        .spawn(move || {
            let exit_reason = raft_loop.run();
            drop(lock);
            let _ = exit_events.send(MainEvent::RaftLoopExited(exit_reason));
        })
        .map_err(|e| format!("cannot start a thread: {e}"))?;
    Ok(StartedRaftLoop {
        handles,
        transport,
        leader,
        thread,
    })
}
