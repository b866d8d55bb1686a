//! Threads of the client connections: start and shutdown.
use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_core::Handles;
use quorate_frontend::{ApiServer, Clock, Registry, Stop, Traffic};
use quorate_net::Listener;
use quorate_node::TurnLog;
use quorate_rpc::{
    Extras, LeaderClient, LeaderLink, Mailboxes, ServiceOptions, ServiceThreads, Services,
    V2Options,
};

use crate::api_options::{api_server_options, http_options, service_options};
use crate::config::{Config, MemoryBudgets};
use crate::member::Host;
use crate::observability::{Instrumentation, release_idle_memory};
use crate::serving_thread;
use crate::traces::Tracer;

/// Time in which most calls finish during a shutdown. After it, a leader transfers its leadership and completes the remaining calls
/// as a follower, so that a supervisor that kills it causes no election.
const DRAIN_BEFORE_TRANSFER: Duration = Duration::from_millis(100);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

const SERVING_SECURELY: &str = "serving client traffic securely";
const SERVING_INSECURELY: &str = "serving client traffic insecurely; this is strongly discouraged!";

/// Parts of a running member that the services of each thread use.
#[derive(Clone)]
pub(crate) struct ServiceParts {
    /// Number of connection threads. Mailboxes and registry have one more place, for the metrics listeners.
    pub(crate) threads: usize,
    pub(crate) budgets: MemoryBudgets,
    pub(crate) handles: Handles,
    pub(crate) mailboxes: Mailboxes,
    pub(crate) _service_threads: ServiceThreads,
    pub(crate) registry: Arc<Registry>,
    pub(crate) clock: Clock,
    pub(crate) leader: Arc<dyn LeaderClient>,
    pub(crate) extras: Extras,
    /// `None` if the v2 API is not served.
    pub(crate) v2: Option<V2Options>,
}

impl ServiceParts {
    /// Creates the services of the thread with index `thread`. Must be called on that thread.
    pub(crate) fn services(self, thread: usize, options: ServiceOptions) -> Services {
        Services::new(
            thread,
            self.handles,
            self.mailboxes,
            self.registry,
            self.clock,
            options,
            &self.extras,
        )
    }
}

/// The API server before it serves.
pub(crate) struct BoundServer {
    server: ApiServer,
    /// Log message, traffic and address for each way in which a listener serves.
    announcements: Vec<(&'static str, Traffic, String)>,
    instrumentation: Instrumentation,
}

impl BoundServer {
    /// Prepares the API server on open listeners, and the log lines that announce them once it serves.
    pub(crate) fn new(
        config: &Config,
        listeners: Vec<(Listener, Traffic)>,
        parts: &ServiceParts,
        tracer: Option<&Tracer>,
        host: Host,
    ) -> Self {
        let mut announcements = Vec::new();
        for (listener, traffic) in &listeners {
            if listener.accepts_plain() {
                announcements.push((SERVING_INSECURELY, *traffic, listener.address()));
            }
            if listener.accepts_tls() {
                announcements.push((SERVING_SECURELY, *traffic, listener.address()));
            }
        }
        let options = api_server_options(config, &parts.budgets, parts.threads);
        let mut server = ApiServer::new(listeners, &options, parts.clock, &parts.registry);
        server.set_memory_release(release_idle_memory);
        server.set_http_options(http_options(config, &parts.handles.auth));
        if host == Host::Other {
            // A client of an embedded member may run on the very thread that waits for the stop.
            server.stop_without_clients();
        }
        Self {
            server,
            announcements,
            instrumentation: Instrumentation::new(config, tracer),
        }
    }
}

/// The running API server. Dropping it stops it, and waits for the connection threads.
pub(crate) struct RunningServer {
    stop: Stop,
    threads: Vec<JoinHandle<()>>,
}

impl RunningServer {
    /// Stops the API server: lets running calls finish, and waits for the connection threads when `self` is dropped at
    /// the end. Calls `on_late` before that if they are still running after `DRAIN_BEFORE_TRANSFER`.
    pub(crate) fn close(self, on_late: impl FnOnce()) {
        self.stop.stop();
        let late_at = Instant::now() + DRAIN_BEFORE_TRANSFER;
        let is_open = || self.threads.iter().any(|thread| !thread.is_finished());
        while is_open() && Instant::now() < late_at {
            thread::sleep(DRAIN_POLL_INTERVAL);
        }
        if is_open() {
            on_late();
        }
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        self.stop.stop();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Starts the connection threads, which serve the clients, and logs the addresses that are served.
///
/// # Errors
/// A thread cannot start. The others are stopped then.
pub(crate) fn start_connection_threads(
    config: &Config,
    bound_server: BoundServer,
    parts: &ServiceParts,
) -> io::Result<RunningServer> {
    let ApiServer { workers, stop } = bound_server.server;
    let options = ServiceOptions {
        leader: LeaderLink(Some(parts.leader.clone())),
        ..service_options(config)
    };
    let client_cert_auth = config.client_tls.options.client_cert_auth;
    let threads = Vec::new();
    let mut server = RunningServer { stop, threads };
    for worker in workers {
        let index = worker.index();
        let parts = parts.clone();
        let mut options = options.clone();
        options.seed = options.seed.wrapping_add(index as u64);
        let instrumentation = bound_server.instrumentation.clone();
        let serve = move |on_started: &dyn Fn()| {
            // A read of the database file would block all connections of this thread, so debug builds assert that none
            // happens.
            quorate_backend::forbid_file_reads();
            let insight = parts
                .extras
                .insight
                .as_ref()
                .map(|options| options.insight.clone());
            let mut turn_log = TurnLog::for_this_thread();
            let make_services = || {
                let v2 = parts.v2.clone();
                let mut services = parts
                    .services(index, options)
                    .with_client_cert_auth(client_cert_auth);
                if let Some(v2) = &v2 {
                    services = services.with_v2(v2);
                }
                let services = instrumentation.wrap(services);
                on_started();
                services
            };
            worker.run_timed(make_services, |turn| {
                if let Some(insight) = &insight {
                    let turns = &insight.stalls.connection_turns;
                    turn_log.record(turns, turn.ended, turn.took, || turn.cause());
                }
            })
        };
        let thread = serving_thread::spawn(format!("conn-{index}"), serve)?;
        server.threads.push(thread);
    }
    tracing::info!("ready to serve client requests");
    for (message, traffic, address) in bound_server.announcements {
        tracing::info!(traffic = traffic.name(), address, "{message}");
    }
    if let Some(url) = crate::insight::console_url(config) {
        tracing::info!(url, "serving the console");
    }
    Ok(server)
}
