//! Starts and stops a member: its listeners, its node and its API server, in order.
//!
//! The node starts in `node/src/node/startup.rs`. If a root password is configured, `node/src/extras/root_user.rs` enables authentication
//! before clients are served. `run.rs` adds process-wide setup, and `embed.rs` provides a handle instead. Threads, budgets and locks belong
//! to the member, not to the process.
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use quorate_background::{SAMPLE_INTERVAL, Scheduling};
use quorate_node::data_dir::Note;
use quorate_node::start::{OpenedDir, Starter, Stop};
use quorate_node::{AuditWriter, ExitReason, Node, NodeEvent, RootUser};
use quorate_rpc::Mailboxes;

use crate::api_options::service_options;
use crate::config::{Config, Resources};
use crate::connection_limits::ConnectionLimits;
use crate::connection_threads::{
    BoundServer, RunningServer, ServiceParts, start_connection_threads,
};
use crate::credentials::{CredentialThread, Credentials};
use crate::error::{REMOVED_MESSAGE, StartError};
use crate::leader_client::PeerLeaderClient;
use crate::log::Logger;
use crate::metrics::{self, MetricsServer};
use crate::ports::Ports;
use crate::traces::Exporter;
use crate::{insight, recovery, shadow, startup_log, v2_options};

/// Time between two attempts to turn authentication on.
const ROOT_PAUSE: Duration = Duration::from_secs(1);

/// Event for the thread that has started a member.
#[derive(Debug)]
pub(crate) enum MainEvent {
    Node(NodeEvent),
    /// A signal or the handle asks the member to stop.
    Stop,
}

/// Program in which a member runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Host {
    /// The process exists for this member.
    Own,
    /// Another program has embedded it.
    Other,
}

/// A member that has started. Dropping it ends all its threads, in the order of the fields.
pub(crate) struct RunningMember {
    config: Config,
    logger: Logger,
    host: Host,
    /// True once it was asked to stop.
    is_stopping: bool,
    /// True once its node has asked for a restart.
    is_restarting: bool,
    root: Option<RootUser>,
    /// True once it has served clients.
    has_served: bool,
    server: Option<RunningServer>,
    metrics_server: Option<MetricsServer>,
    parts: ServiceParts,
    _credential_thread: Option<CredentialThread>,
    node: Node,
    /// Exporter of traces, which must outlive all calls.
    exporter: Option<Exporter>,
    audit_writer: Option<AuditWriter>,
}

/// Parts of a member that are made before its data directory is opened, so that a wrong setting changes nothing.
pub(crate) struct Prepared {
    pub(crate) root: Option<RootUser>,
    pub(crate) exporter: Option<Exporter>,
    pub(crate) credentials: Credentials,
    pub(crate) audit_file: Option<quorate_log::RotatingFile>,
}

impl RunningMember {
    /// Starts all parts of a member, except for the threads that serve clients. The node reports to `events`. The calling
    /// thread needs a stack of `TXN_STACK_BYTES`, because it applies entries.
    pub(crate) fn start(
        dir: OpenedDir,
        prepared: Prepared,
        ports: &mut Ports,
        resources: &Resources,
        logger: &Logger,
        host: Host,
        events: Sender<MainEvent>,
    ) -> Result<Self, StartError> {
        let Prepared {
            root,
            exporter,
            credentials,
            audit_file,
        } = prepared;
        let config = ports.config.clone();
        let threads = resources.threads;
        let budgets = resources.budgets;
        // The additional mailbox is for the metrics listeners.
        let mailboxes = Mailboxes::new(threads + 1)
            .with_waiting_bytes_max(budgets.waiting_writes)
            .with_admission(config.extras.controls_admission);
        let mut node = Node::start(
            dir,
            quorate_node::Options {
                config: &config,
                budgets,
                logger,
                peer_listeners: ports.take_peers()?,
                peer_tls: credentials.peer_client.clone(),
                peer_connections_max: ConnectionLimits::of_process(threads).peers,
                processors: threads,
                // An embedded member or one without syncs usually serves a test, which needs a fast start.
                hurries: host == Host::Other || config.unsafe_no_fsync,
                restore: recovery::restore_with_index,
                replies: mailboxes.clone(),
                on_event: Arc::new(move |event| drop(events.send(MainEvent::Node(event)))),
            },
        )?;
        let mut registry = metrics::registry(&config, logger, &node, threads + 1);
        registry.add_source(credentials.metrics_source());
        let credential_thread = credentials
            .follow(node.handles().auth.clone(), node.clock())
            .map_err(StartError::Thread)?;
        let audit_writer = audit_file.map(|file| AuditWriter::start(file, node.insight()));
        let service_threads = mailboxes
            .start_threads(&registry, node.handles())
            .map_err(StartError::Thread)?;
        let parts = ServiceParts {
            extras: quorate_rpc::Extras {
                insight: Some(insight::options(&config, &mut node)),
                v2_prefix: Some(config.stored_v2_prefix.clone()),
                limiter: node.extras().limiter(),
                shadow: node
                    .extras()
                    .shadow()
                    .map(|shadow| Arc::new(shadow::Link(shadow)) as _),
            },
            threads,
            budgets,
            handles: node.handles().clone(),
            mailboxes,
            _service_threads: service_threads,
            registry: Arc::new(registry),
            clock: node.clock(),
            leader: Arc::new(PeerLeaderClient {
                transport: node.transport().clone(),
                addresses: node.addresses().clone(),
            }),

            v2: v2_options::options(&config, node.transport()),
        };
        let metrics_server =
            MetricsServer::start(ports.take_metrics()?, &parts, service_options(&config))
                .map_err(StartError::ServeMetrics)?;
        Ok(Self {
            has_served: false,
            config,
            logger: logger.clone(),
            host,
            is_stopping: false,
            is_restarting: false,
            root,
            server: None,
            metrics_server,
            parts,
            _credential_thread: credential_thread,
            node,
            exporter,
            audit_writer: audit_writer.transpose().map_err(StartError::Setup)?,
        })
    }

    /// Serves clients from the moment that the member is ready and its root user is set up, and calls `on_ready` then.
    /// On a request to stop or restart, it closes the API server and then stops the raft loop. Returns when the raft
    /// loop has ended.
    ///
    /// If the member has its own process and `schedules_batches` is set, it samples the load between events, and adapts
    /// the scheduling policy to it.
    pub(crate) fn run(
        &mut self,
        ports: &mut Ports,
        events: &Receiver<MainEvent>,
        mut on_ready: impl FnMut(),
    ) -> Result<ExitReason, StartError> {
        // The scheduling policy affects all threads of the process, so an embedded member must not change it.
        let (mut scheduling, mut interval) = match self.host {
            Host::Own if self.config.extras.schedules_batches => {
                (Some(Scheduling::of_process()), SAMPLE_INTERVAL)
            }
            Host::Own | Host::Other => (None, Duration::MAX),
        };
        let mut waits_for_root = false;
        loop {
            let timeout = if waits_for_root { ROOT_PAUSE } else { interval };
            let event = match events.recv_timeout(timeout) {
                // Handling `Ready` again retries the setup of the root user.
                Err(RecvTimeoutError::Timeout) if waits_for_root => {
                    Ok(MainEvent::Node(NodeEvent::Ready))
                }
                event => event,
            };
            match event {
                Err(RecvTimeoutError::Timeout) => {
                    if let Some(scheduling) = &mut scheduling {
                        interval = self.adapt_to_load(scheduling);
                    }
                }
                Ok(MainEvent::Node(NodeEvent::Ready)) => {
                    waits_for_root = match &self.root {
                        Some(root) => !self.node.set_up_root(root),
                        None => false,
                    };
                    if waits_for_root {
                        tracing::warn!("cannot enable authentication yet; clients must wait");
                        continue;
                    }
                    self.serve(ports)?;
                    on_ready();
                }
                Ok(event @ (MainEvent::Stop | MainEvent::Node(NodeEvent::NeedsRestart))) => {
                    self.is_stopping = matches!(event, MainEvent::Stop);
                    self.is_restarting = !self.is_stopping;
                    startup_log::log_closing(&self.config, &self.logger, "closing etcd server");
                    if let Some(server) = self.server.take() {
                        server.close(|| self.node.transfer_leadership());
                    }
                    break;
                }
                Ok(MainEvent::Node(NodeEvent::Exited)) | Err(RecvTimeoutError::Disconnected) => {
                    break;
                }
            }
        }
        let exit_reason = self.node.stop_raft_loop();
        self.log_exit(&exit_reason);
        Ok(exit_reason)
    }

    /// Starts to serve clients. Also removes the note of a rejoin, which is complete now.
    fn serve(&mut self, ports: &mut Ports) -> Result<(), StartError> {
        let tracer = self.exporter.as_ref().map(Exporter::tracer);
        let listeners = ports.take_clients()?;
        let server = BoundServer::new(&self.config, listeners, &self.parts, tracer, self.host);
        Note::remove(&**self.node.disk(), &self.config.data_dir);
        let server = start_connection_threads(&self.config, server, &self.parts);
        self.server = Some(server.map_err(StartError::Thread)?);
        self.has_served = true;
        Ok(())
    }

    /// Decides what follows the member's end. Returns the reason if that is final, and `None` if the member starts
    /// again. A requested stop is final, a requested restart is not, and the starter decides about any other end.
    pub(crate) fn report_exit(
        &self,
        starter: &mut Starter,
        exit_reason: ExitReason,
    ) -> Option<Stop> {
        if self.is_stopping {
            return Some(Stop::Exit(exit_reason));
        } else if self.is_restarting && matches!(exit_reason, ExitReason::Stopped) {
            return None;
        }
        starter.handle_exit(exit_reason, self.node.handles(), self.has_served)
    }

    /// Takes a sample of the load, adapts the threads' scheduling policy and the batching of linearizable reads to it,
    /// and returns the time until the next sample.
    fn adapt_to_load(&self, scheduling: &mut Scheduling) -> Duration {
        let most_waiting = self.parts.mailboxes.take_waiters_peak();
        let is_sole_voter = self.parts.handles.view.reads_are_linearizable();
        scheduling.update_policy(most_waiting, is_sole_voter);
        if let Some(interval_ms) = scheduling.update_read_interval() {
            self.node.set_read_interval(interval_ms);
        }
        scheduling.sample_interval(most_waiting)
    }

    fn log_exit(&self, exit_reason: &ExitReason) {
        match exit_reason {
            ExitReason::Stopped => {}
            ExitReason::Removed => tracing::warn!(error = REMOVED_MESSAGE, "server error"),
            ExitReason::Fatal(error) => tracing::error!(%error, "the member cannot continue"),
        }
    }

    /// Closes only what would outlast the process, which is about to exit. Waiting for callers or for background work would
    /// delay the restart that recovers the member.
    pub(crate) fn abandon(mut self) {
        drop(self.metrics_server.take());
        self.exporter = None;
        drop(self.audit_writer.take());
        std::mem::forget(self);
    }
}
