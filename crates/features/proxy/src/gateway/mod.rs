//! The gateway: forwards each TCP connection to one endpoint.
//!
//! Source: etcd v3.7.1 server/etcdmain/gateway.go, server/proxy/tcpproxy/userspace.go.
mod balancer;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_dns::Resolver;
use quorate_go_std::pflag::{Flag, Kind};
use quorate_go_std::{GoDuration, split_host_port};
use quorate_log::{Level, Logger, Record};
use quorate_net::{ActiveListener, Dialer, Incoming};
use rustix::net::sockopt;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::flags::Flags;
use crate::process;
use crate::srv::EndpointOptions;
use balancer::Balancer;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    Flag::new("listen-addr", Kind::Text, "127.0.0.1:23790", "Address to listen on for clients."),
    Flag::new("endpoints", Kind::List, "127.0.0.1:2379", "Comma-separated client addresses of the members."),
    Flag::text("discovery-srv", "DNS domain whose SRV records list the endpoints."),
    Flag::text("discovery-srv-name", "Suffix of the SRV service name."),
    Flag::boolean("insecure-discovery", "Accept SRV records for endpoints without TLS, and skip certificate verification."),
    Flag::text("trusted-ca-file", "Path to the CA bundle for verifying discovered endpoints."),
    Flag::new("retry-delay", Kind::Text, "1m", "Delay before retrying a failed endpoint."),
];

/// Largest number of connections of clients; more wait in the kernel.
const CONNECTIONS_MAX: usize = 100_000;
/// Size of the buffer for each direction of a connection.
const BUFFER_BYTES: usize = 16 * 1024;
/// Time after which the next endpoint is dialed beside a slow one.
const ATTEMPT_DELAY: Duration = Duration::from_secs(3);
/// Time limit of a connection attempt, after the lookup. etcd leaves it to Linux, which gives up after 127 seconds.
const DIAL_TIMEOUT: Duration = Duration::from_secs(130);
/// Time of silence before, and between, TCP keep-alive probes, as in Go.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// Pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Meaning of a retry delay of zero.
const RETRY_DELAY_DEFAULT: Duration = Duration::from_mins(5);

#[derive(Debug)]
pub(crate) struct Options {
    listen_address: String,
    pub(crate) endpoints: EndpointOptions,
    authority: Option<PathBuf>,
    retry_delay: Duration,
}

impl Options {
    /// Reads the options from the flags. A retry delay of zero means `RETRY_DELAY_DEFAULT`.
    pub(crate) fn new(flags: &Flags) -> Result<Self, String> {
        let retry_delay = Some(flags.duration("retry-delay")?).filter(|delay| !delay.is_zero());
        Ok(Self {
            listen_address: flags.text("listen-addr"),
            endpoints: EndpointOptions::new(flags),
            authority: flags.path("trusted-ca-file"),
            retry_delay: retry_delay.unwrap_or(RETRY_DELAY_DEFAULT),
        })
    }
}

/// Resolves the endpoints, listens, calls `on_ready`, and forwards connections forever. Returns only if the start
/// fails.
pub(crate) fn run(
    options: &Options,
    logger: &Logger,
    on_ready: impl FnOnce(),
) -> Result<Infallible, String> {
    let listen_address = process::listen_address(&options.listen_address)?;
    process::runtime()?.block_on(async {
        let resolver = Resolver::default();
        let authority = options.authority.as_deref();
        let endpoints = options
            .endpoints
            .resolve(&resolver, authority, logger)
            .await?;
        let addresses: Vec<String> = endpoints
            .iter()
            .map(|one| one.address().to_owned())
            .collect();
        for address in &addresses {
            check_endpoint(address, listen_address).await?;
        }
        let listener = process::listen(listen_address)?
            .register()
            .map_err(|error| error.to_string())?;
        let ready = Record::new(Level::Info, "ready to proxy client requests")
            .list("endpoints", addresses.clone());
        let gateway = Arc::new(Gateway {
            dialer: Dialer::default(),
            addresses,
            balancer: Mutex::new(Balancer::new(endpoints, process::random())),
            retry_delay: options.retry_delay,
        });
        for at in 0..gateway.addresses.len() {
            tokio::spawn(gateway.clone().monitor(at));
        }
        on_ready();
        logger.write(&ready);
        Ok(gateway.accept(listener).await)
    })
}

/// Rejects an endpoint without a valid port, and one that resolves to the gateway's own `listen_address`, which would
/// make the gateway connect to itself. An endpoint whose name does not resolve is accepted.
async fn check_endpoint(address: &str, listen_address: SocketAddr) -> Result<(), String> {
    let port = split_host_port(address).and_then(|(_, port)| port.parse::<u16>().ok());
    let port = port.ok_or_else(|| format!("error parsing endpoint {address:?}"))?;
    if port != listen_address.port() {
        return Ok(());
    }
    // Differs from etcd, which does not start while the name of one member has no address.
    let Ok(resolved) = lookup_host(address).await else {
        return Ok(());
    };
    // Binding succeeds only for an address of this machine.
    let is_local = |ip| std::net::UdpSocket::bind((ip, 0)).is_ok();
    let listens_everywhere = listen_address.ip().is_unspecified();
    for target in resolved {
        if target.ip() == listen_address.ip() || (listens_everywhere && is_local(target.ip())) {
            return Err(format!(
                "SRV or endpoint ({address}->{target}) should not resolve to the gateway listen addr ({listen_address})"
            ));
        }
    }
    Ok(())
}

struct Gateway {
    dialer: Dialer,
    addresses: Vec<String>,
    balancer: Mutex<Balancer>,
    retry_delay: Duration,
}

impl Gateway {
    /// Accepts clients forever, up to the limit of open connections, and forwards each in a task of its own.
    async fn accept(self: Arc<Self>, listener: ActiveListener) -> Infallible {
        // Each client needs a second socket, to its endpoint.
        let clients_max = (process::raise_descriptor_limit() / 2).clamp(1, CONNECTIONS_MAX);
        let limit = Arc::new(Semaphore::new(clients_max));
        loop {
            let permit = limit.clone().acquire_owned().await;
            match listener.accept().await {
                Ok(incoming) => {
                    let gateway = self.clone();
                    tokio::spawn(async move {
                        gateway.forward(incoming).await;
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Connects a client to an endpoint, and copies bytes in both directions until the connections end.
    async fn forward(self: &Arc<Self>, incoming: Incoming) {
        if let Some(mut client) = incoming.establish().await
            && let Some(mut server) = self.connect().await
        {
            // An error ends both connections, which tells both sides.
            let _ = tokio::io::copy_bidirectional_with_sizes(
                &mut client,
                &mut server,
                BUFFER_BYTES,
                BUFFER_BYTES,
            )
            .await;
        }
    }

    /// Connects to the first reachable endpoint that the balancer picks, and deactivates those that fail or are slow. A slow
    /// attempt continues beside the next. Returns `None` after each has failed once.
    async fn connect(self: &Arc<Self>) -> Option<TcpStream> {
        let mut tried = Vec::new();
        let mut dials = JoinSet::new();
        loop {
            let picked = self.balancer.lock().pick(&tried);
            if let Some(at) = picked {
                tried.push(at);
                let gateway = self.clone();
                dials.spawn(async move { (at, gateway.dial(at).await) });
            }
            match timeout(ATTEMPT_DELAY, dials.join_next()).await {
                Ok(ended) => match ended?.ok()? {
                    (_, Ok(socket)) => return Some(socket),
                    (at, Err(error)) => self.deactivate(at, &error),
                },
                Err(_) => {
                    if let Some(at) = picked {
                        self.deactivate(at, &io::ErrorKind::TimedOut.into());
                    }
                }
            }
        }
    }

    fn deactivate(&self, at: usize, error: &io::Error) {
        let was_active = self.balancer.lock().set_active(at, false);
        if was_active {
            self.warn(at, error, "deactivated endpoint");
        }
    }

    /// Connects to the endpoint with the index `at`, enables TCP keepalive, and marks the endpoint as active on
    /// success.
    async fn dial(&self, at: usize) -> io::Result<TcpStream> {
        let address = self.addresses[at].as_str();
        let socket = self.dialer.dial(address, DIAL_TIMEOUT).await?;
        sockopt::set_socket_keepalive(&socket, true)?;
        sockopt::set_tcp_keepidle(&socket, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(&socket, KEEPALIVE)?;
        if self.balancer.lock().set_active(at, true) {
            tracing::info!(address, "activated");
        }
        Ok(socket)
    }

    /// Dials the endpoint with the index `at` after each retry delay while it is inactive. Runs forever.
    async fn monitor(self: Arc<Self>, at: usize) {
        loop {
            sleep(self.retry_delay).await;
            let is_active = self.balancer.lock().is_active(at);
            if !is_active && let Err(error) = self.dial(at).await {
                self.warn(
                    at,
                    &error,
                    "failed to activate endpoint (stay inactive for another interval)",
                );
            }
        }
    }

    /// Logs a failed connection to the endpoint with the index `at`.
    fn warn(&self, at: usize, error: &io::Error, message: &str) {
        let interval = GoDuration::from(self.retry_delay);
        tracing::warn!(address = self.addresses[at], %interval, %error, "{message}");
    }
}
