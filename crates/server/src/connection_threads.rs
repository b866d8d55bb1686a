//! Threads of the client connections: start and shutdown.
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_core::Handles;
use quorate_proto::TXN_STACK_BYTES;
use quorate_rpc::{
    ApiServer, Clock, LeaderClient, LeaderLink, Mailboxes, Registry, ServiceOptions, Services, Stop,
};
use quorate_trace::Tracer;

use crate::config::Config;
use crate::crate_options::{api_server_options, http_options, service_options};
use crate::observability::Instrumentation;

/// Time in which most calls finish during a shutdown. This member leads until then, so that their reads get a response. After
/// that the other members need a leader more.
const DRAIN_BEFORE_TRANSFER: Duration = Duration::from_millis(100);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The API server before it serves, and its addresses. A port of 0 is replaced by the free port that the system chose.
pub(crate) struct BoundServer {
    server: ApiServer,
    addresses: Vec<SocketAddr>,
    instrumentation: Instrumentation,
}

impl BoundServer {
    /// Prepares the API server on open listeners.
    pub(crate) fn new(
        config: &Config,
        listeners: Vec<TcpListener>,
        threads: usize,
        clock: Clock,
        registry: &Arc<Registry>,
        tracer: Option<&Tracer>,
    ) -> Result<Self, String> {
        let addresses = listeners.iter().flat_map(TcpListener::local_addr).collect();
        let options = api_server_options(config, threads);
        let mut server = ApiServer::new(listeners, &options, clock, registry)
            .map_err(|e| format!("cannot serve clients: {e}"))?;
        server.set_http_options(http_options(config));
        Ok(Self {
            server,
            addresses,
            instrumentation: Instrumentation::new(config, tracer),
        })
    }
}

/// The running API server.
pub(crate) struct RunningServer {
    stop: Stop,
    threads: Vec<JoinHandle<()>>,
}

impl RunningServer {
    /// Lets running calls finish, and waits for the connection threads. Calls the given function if that takes long.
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
        for thread in self.threads {
            let _ = thread.join();
        }
    }
}

/// Serves clients: starts a thread for each share of the connections.
pub(crate) fn start_connection_threads(
    config: &Config,
    bound_server: BoundServer,
    handles: &Handles,
    mailboxes: &Mailboxes,
    registry: &Arc<Registry>,
    clock: Clock,
    leader: &Arc<dyn LeaderClient>,
) -> RunningServer {
    let ApiServer { workers, stop } = bound_server.server;
    let options = ServiceOptions {
        leader: LeaderLink(Some(leader.clone())),
        ..service_options(config)
    };
    let mut threads = Vec::new();
    for worker in workers {
        let index = worker.index();
        let (handles, mailboxes) = (handles.clone(), mailboxes.clone());
        let (registry, mut options) = (registry.clone(), options.clone());
        options.seed = options.seed.wrapping_add(index as u64);
        let instrumentation = bound_server.instrumentation.clone();
        let serve = move || {
            let services = || Services::new(index, handles, mailboxes, registry, clock, options);
            if let Err(e) = worker.run(|| instrumentation.wrap(services())) {
                tracing::error!(error = %e, "a connection thread ended");
            }
        };
        match thread::Builder::new()
            .name(format!("conn-{index}"))
            .stack_size(TXN_STACK_BYTES)
            .spawn(serve)
        {
            Ok(thread) => threads.push(thread),
            Err(e) => tracing::error!(error = %e, "cannot start a connection thread"),
        }
    }
    for address in bound_server.addresses {
        tracing::info!(
            traffic = "grpc+http",
            address = %address,
            "serving client traffic insecurely; this is strongly discouraged!"
        );
    }
    RunningServer { stop, threads }
}
