//! Starts and stops a member: its listeners, its node and its API server, in order.
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use quorate_background::{SAMPLE_INTERVAL, Scheduling};
use quorate_node::{ExitReason, Node, NodeEvent, RootUser};
use quorate_rpc::Mailboxes;
use quorate_trace::Exporter;

use crate::api_options::service_options;
use crate::certificate_reload::{CredentialThread, Credentials};
use crate::config::{Config, Resources};
use crate::connection_limits::ConnectionLimits;
use crate::connection_threads::{
    BoundServer, RunningServer, ServiceParts, start_connection_threads,
};
use crate::error::{REMOVED_MESSAGE, StartError};
use crate::insight::{self, AuditWriter};
use crate::leader_client::PeerLeaderClient;
use crate::listen::{Listeners, SocketFiles};
use crate::log::Logger;
use crate::metrics::{self, MetricsServer};
use crate::remedy::Remedy;
use crate::tls::{self, Acceptors};
use crate::{bound_urls, discovery, observability, recovery, startup_log, v2_options};

/// Largest `--max-request-bytes`. The log accepts larger entries than that.
const REQUEST_BYTES_MAX: usize = 256 << 20;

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
    /// Configuration with the ports that were bound, and the members that were discovered.
    pub(crate) config: Config,
    /// Addresses of the listeners for gRPC.
    pub(crate) client_urls: Vec<String>,
    logger: Logger,
    host: Host,
    root: Option<RootUser>,
    /// The API server until the member is ready, and from then on.
    bound_server: Option<BoundServer>,
    server: Option<RunningServer>,
    metrics_server: Option<MetricsServer>,
    parts: ServiceParts,
    _credential_thread: Option<CredentialThread>,
    node: Node,
    _acceptors: Acceptors,
    socket_files: SocketFiles,
    /// Exporter of traces, which must outlive all calls.
    exporter: Option<Exporter>,
    audit_writer: Option<AuditWriter>,
}

impl RunningMember {
    /// Starts all parts of a member, except for the threads that serve clients. The node reports to `events`. The calling
    /// thread needs a stack of `TXN_STACK_BYTES`, because it applies entries.
    pub(crate) fn start(
        mut config: Config,
        logger: &Logger,
        host: Host,
        events: Sender<MainEvent>,
    ) -> Result<Self, StartError> {
        let _span = tracing::info_span!("start", name = config.name).entered();
        check_request_limit(&config)?;
        let root = RootUser::of(&config).map_err(StartError::Setup)?;
        let exporter = observability::start_exporter(&config)?;
        let resources = Resources::detect(&config);
        resources.log();
        let (threads, budgets) = (resources.threads, resources.budgets);
        let (acceptors, listeners) = open_listeners(&mut config, logger, host, threads)?;
        let credentials = Credentials::open(&config, &acceptors).map_err(StartError::Setup)?;
        let client_urls = bound_urls::client_urls(&listeners);
        // The additional mailbox is for the metrics listeners.
        let mailboxes = Mailboxes::new(threads + 1)
            .with_waiting_bytes_max(budgets.waiting_writes)
            .with_admission(config.extras().controls_admission);
        let audit_file = insight::open_audit_log(&config).map_err(StartError::Setup)?;
        let mut node = quorate_node::start(quorate_node::Options {
            config: &config,
            budgets,
            logger,
            peer_listeners: listeners.peers,
            peer_tls: credentials.peer_client.clone(),
            peer_connections_max: ConnectionLimits::of_process(threads).peers,
            waits_for_data_dir: host == Host::Own,
            // Data that is not synced is that of a test.
            hurries: host == Host::Other || config.unsafe_no_fsync,
            restore: recovery::restore_with_index,
            replies: mailboxes.clone(),
            on_event: Arc::new(move |event| drop(events.send(MainEvent::Node(event)))),
        })?;
        config.set_lost_data(false);
        let mut registry = metrics::registry(&config, logger, &node, threads + 1);
        registry.add_source(credentials.metrics_source());
        let credential_thread = credentials.follow(node.handles().auth.clone(), node.clock())?;
        let audit_writer = audit_file.map(|file| AuditWriter::start(file, node.insight()));
        let parts = ServiceParts {
            insight: insight::options(&config, &mut node),
            threads,
            budgets,
            handles: node.handles().clone(),
            mailboxes,
            registry: Arc::new(registry),
            clock: node.clock(),
            leader: Arc::new(PeerLeaderClient {
                transport: node.transport().clone(),
                view: node.handles().view.clone(),
            }),
            v2: v2_options::options(&config, node.transport()),
        };
        let metrics_server =
            MetricsServer::start(listeners.metrics, &parts, service_options(&config))
                .map_err(StartError::ServeMetrics)?;
        let tracer = exporter.as_ref().map(Exporter::tracer);
        Ok(Self {
            bound_server: Some(BoundServer::new(&config, listeners.clients, &parts, tracer)),
            config,
            client_urls,
            logger: logger.clone(),
            host,
            root,
            server: None,
            metrics_server,
            parts,
            _credential_thread: credential_thread,
            node,
            _acceptors: acceptors,
            socket_files: listeners.socket_files,
            exporter,
            audit_writer: audit_writer.transpose().map_err(StartError::Setup)?,
        })
    }

    /// Serves clients from the moment that the member is ready, and calls `on_ready` then. On a request to stop it closes
    /// the API server and then stops the raft loop. Returns when the raft loop has ended.
    pub(crate) fn run(
        &mut self,
        events: &Receiver<MainEvent>,
        mut on_ready: impl FnMut(),
    ) -> ExitReason {
        // The policy concerns all threads of the process.
        let (mut scheduling, mut interval) = match self.host {
            Host::Own if self.config.extras().schedules_batches => {
                (Some(Scheduling::of_process()), SAMPLE_INTERVAL)
            }
            Host::Own | Host::Other => (None, Duration::MAX),
        };
        let mut waits_for_root = false;
        loop {
            let event =
                match events.recv_timeout(if waits_for_root { ROOT_PAUSE } else { interval }) {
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
                    waits_for_root = self
                        .root
                        .as_ref()
                        .is_some_and(|root| !self.node.set_up_root(root));
                    if waits_for_root {
                        tracing::warn!("cannot turn authentication on yet; clients have to wait");
                        continue;
                    }
                    tracing::info!("ready to serve client requests");
                    quorate_node::rejoin::finish(&self.config);
                    let serve =
                        |server| start_connection_threads(&self.config, server, &self.parts);
                    self.server = self.bound_server.take().map(serve);
                    on_ready();
                }
                Ok(MainEvent::Stop) => {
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
        exit_reason
    }

    /// Returns the remedy for the member's end, if there is one.
    pub(crate) fn remedy(&self, exit_reason: &ExitReason) -> Option<Remedy> {
        match exit_reason {
            ExitReason::Fatal(failure) => {
                Remedy::of_failure(&self.config, self.node.handles(), failure)
            }
            ExitReason::Removed if self.bound_server.is_some() => {
                Remedy::of_early_removal(&self.config, self.node.handles())
            }
            ExitReason::Removed | ExitReason::Stopped => None,
        }
    }

    /// Takes a sample of the load, and returns the time until the next.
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
            ExitReason::Removed => {
                tracing::warn!(error = REMOVED_MESSAGE, "server error");
                tracing::warn!("data-dir" = %self.config.data_dir.display(), "data-dir used by this member must be removed");
            }
            ExitReason::Fatal(error) => tracing::error!(%error, "the member cannot go on"),
        }
    }

    /// Closes only what would outlast the process, which is about to exit. Waiting for callers or for background work would
    /// delay the restart that recovers the member.
    pub(crate) fn abandon(mut self) {
        drop(self.metrics_server.take());
        drop(std::mem::take(&mut self.socket_files));
        drop(self.exporter.take());
        drop(self.audit_writer.take());
        std::mem::forget(self);
    }
}

/// Opens the listeners with their certificates. Completes the configuration with self-signed certificates and discovered members.
fn open_listeners(
    config: &mut Config,
    logger: &Logger,
    host: Host,
    threads: usize,
) -> Result<(Acceptors, Listeners), StartError> {
    startup_log::log_listeners(config, logger);
    tls::add_self_signed(config).map_err(StartError::Setup)?;
    let acceptors = Acceptors::start(config, logger, threads).map_err(StartError::Setup)?;
    let listeners = Listeners::open(config, &acceptors).map_err(StartError::Setup)?;
    if host == Host::Other {
        bound_urls::advertise(&listeners, config);
    }
    // Discovery comes after binding, so that a member registers only addresses that it has. It comes before the
    // credentials, because DNS may set the name that the certificates of peers must have.
    discovery::find_initial_cluster(config).map_err(StartError::Discovery)?;
    Ok((acceptors, listeners))
}

fn check_request_limit(config: &Config) -> Result<(), StartError> {
    if config.max_request_bytes > REQUEST_BYTES_MAX {
        let why = format!("--max-request-bytes may be at most {REQUEST_BYTES_MAX}");
        return Err(StartError::Setup(why));
    }
    Ok(())
}
