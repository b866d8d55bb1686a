//! The gRPC proxy: its listeners, its threads, and the state that they share.
//!
//! Source: etcd v3.7.1 server/etcdmain/grpc_proxy.go `startGRPCProxy`.
mod cache;
mod http;
mod leasing;
mod members;
mod message;
mod namespace;
mod options;
mod response_budget;
mod service;
mod tls;
mod upstream;
mod watch;

use std::convert::Infallible;
use std::sync::{Arc, mpsc};
use std::thread;

use parking_lot::{Mutex, RwLock};
use quorate_dns::Resolver;
use quorate_frontend::{ApiServer, Clock, HttpOptions, ProfiledService, Registry, Traffic};
use quorate_go_std::Url;
use quorate_log::Logger;
use quorate_net::Listener;
use quorate_proto::TXN_STACK_BYTES;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use crate::process;
use cache::Cache;
use namespace::Namespace;
pub(crate) use options::{FLAGS, Options};
use service::Proxy;
use upstream::Upstream;

/// Largest number of connection threads.
const THREADS_MAX: usize = 16;

/// State of all threads.
struct Shared {
    options: Options,
    namespace: Namespace,
    leasing_prefix: Option<Namespace>,
    /// **Invariant:** not empty.
    endpoints: RwLock<Vec<String>>,
    cache: Mutex<Cache>,
    hub: Mutex<watch::Hub>,
    responses: response_budget::ProcessBudget,
}

impl Shared {
    fn new(options: Options) -> Self {
        Self {
            namespace: Namespace(options.namespace.clone().unwrap_or_default().into()),
            leasing_prefix: options
                .leasing_prefix
                .clone()
                .map(|prefix| Namespace(prefix.into())),
            endpoints: RwLock::new(options.client.endpoints.clone()),
            cache: Mutex::default(),
            hub: Mutex::default(),
            responses: response_budget::ProcessBudget::default(),
            options,
        }
    }
}

/// Starts the gRPC proxy's listeners and threads, calls `on_ready`, and blocks. Returns only if the start fails or a
/// thread ends. `args` is the command line that the profiling endpoint shows.
pub(crate) fn run(
    mut options: Options,
    args: Vec<String>,
    logger: &Logger,
    on_ready: impl FnOnce(),
) -> Result<Infallible, String> {
    options.client.tls = tls::for_members(&options.security)?;
    // Every connection verifies the certificate of its member, so discovery need not.
    let endpoints = process::runtime()?.block_on(options.endpoints.resolve(
        &Resolver::default(),
        None,
        logger,
    ))?;
    options.client.endpoints = endpoints.into_iter().map(|endpoint| endpoint.url).collect();
    options.server.threads = thread::available_parallelism()
        .map_or(1, usize::from)
        .min(THREADS_MAX);
    options.server.max_connections = options
        .server
        .max_connections
        .min(process::raise_descriptor_limit());
    let listeners = listen(&options)?;
    if options.has_profiles {
        quorate_profile::enable_heap_sampling();
        tracing::info!(path = "/debug/pprof", "gRPC proxy enabled pprof");
    }
    let shared = Arc::new(Shared::new(options));
    let (server, registry) = api_server(&shared, listeners);
    // Threads begin with consecutive endpoints from a random one on, which spreads them and other proxies over the
    // members.
    let first_endpoint = process::random().index(shared.options.client.endpoints.len());
    let (report_end, ended) = mpsc::sync_channel(THREADS_MAX);
    for worker in server.workers {
        let shared = shared.clone();
        let registry = registry.clone();
        let logger = logger.clone();
        let report_end = report_end.clone();
        let index = worker.index();
        let command_line = shared.options.has_profiles.then(|| args.clone());
        let service = move || {
            let proxy = Proxy {
                upstream: Upstream::new(shared.clone(), first_endpoint + index),
                shared,
                registry,
            };
            if index == 0 {
                spawn_background_tasks(&proxy, logger);
            }
            ProfiledService::new(proxy, command_line)
        };
        thread::Builder::new()
            .name(format!("conn-{index}"))
            .stack_size(TXN_STACK_BYTES)
            .spawn(move || report_end.send(worker.run(service)))
            .map_err(|error| format!("cannot start a thread: {error}"))?;
    }
    tracing::info!(
        address = shared.options.listen_address,
        "started gRPC proxy"
    );
    on_ready();
    match ended.recv() {
        Ok(Err(error)) => Err(format!("a connection thread ended: {error}")),
        _ => Err("a connection thread ended".to_owned()),
    }
}

/// Creates the server for `listeners`, without the JSON gateway, and the registry of its and the proxy's metrics.
fn api_server(
    shared: &Arc<Shared>,
    listeners: Vec<(Listener, Traffic)>,
) -> (ApiServer, Arc<Registry>) {
    let mut registry = Registry::new(shared.options.server.threads);
    let counted = shared.clone();
    registry.add_source(move |text| http::write_metrics(&counted, text));
    let registry = Arc::new(registry);
    let mut server = ApiServer::new(listeners, &shared.options.server, Clock::start(), &registry);
    let mut http_options = HttpOptions::default();
    http_options.has_gateway = false;
    server.set_http_options(http_options);
    (server, registry)
}

/// Binds the listener for clients, and the one for metrics if it is configured. Returns each with the protocols that it
/// serves. An `https` metrics URL uses the certificate of the client listener.
fn listen(options: &Options) -> Result<Vec<(Listener, Traffic)>, String> {
    let tls = tls::for_clients(options)?;
    let mut clients = process::listen(process::listen_address(&options.listen_address)?)?;
    if let Some(tls) = &tls {
        clients = clients.with_tls(tls::acceptor(tls, "client", &[b"h2", b"http/1.1"])?);
    }
    tracing::info!(
        address = options.listen_address,
        "listening for gRPC proxy client requests"
    );
    let mut listeners = vec![(clients, Traffic::Proxy)];
    if let Some(text) = &options.metrics_url {
        let url = Url::parse(text)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(|| {
            format!("cannot parse {text:?}: --metrics-addr must be an http or https URL")
        })?;
        let mut metrics = process::listen(process::listen_address(url.host())?)?;
        if url.scheme() == "https" {
            let tls = tls.ok_or_else(|| {
                format!(
                    "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
                    url.host()
                )
            })?;
            metrics = metrics.with_tls(tls::acceptor(&tls, "metrics", &[b"http/1.1"])?);
        }
        tracing::info!(address = text, "gRPC proxy listening for metrics");
        listeners.push((metrics, Traffic::Http));
    }
    Ok(listeners)
}

/// Spawns the cache expiry and, if configured, the registration of this proxy and the sync of the endpoints.
fn spawn_background_tasks(proxy: &Proxy, logger: Logger) {
    let shared = proxy.shared.clone();
    let options = &proxy.shared.options;
    spawn_local(async move {
        loop {
            sleep(cache::AGE_MAX / 4).await;
            shared.cache.lock().remove_expired(Instant::now());
        }
    });
    if let (Some((prefix, ttl_seconds)), Some(url)) = (&options.resolver, &options.advertised_url) {
        spawn_local(members::register(
            proxy.clone(),
            prefix.clone(),
            url.clone(),
            *ttl_seconds,
        ));
    }
    if !options.auto_sync_interval.is_zero() {
        spawn_local(members::sync_endpoints(
            proxy.clone(),
            options.auto_sync_interval,
            logger,
        ));
    }
}
