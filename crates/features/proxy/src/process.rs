//! Resources that both proxies take from the operating system.
use std::hash::{BuildHasher as _, RandomState};
use std::net::{SocketAddr, ToSocketAddrs as _};

use quorate_go_std::split_host_port;
use quorate_net::{Listener, SocketOptions};
use quorate_random::SplitMix64;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

/// File descriptors that are not for the connections of clients.
const RESERVED_DESCRIPTORS: usize = 256;

/// Raises the limit of open files to its maximum, and returns the number that connections may use: all but
/// `RESERVED_DESCRIPTORS`, and at least a quarter.
pub(crate) fn raise_descriptor_limit() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If this fails, the old limit is used.
    let _ = setrlimit(Resource::Nofile, limit);
    let files = getrlimit(Resource::Nofile)
        .current
        .and_then(|files| usize::try_from(files).ok());
    let files = files.unwrap_or(usize::MAX);
    files.saturating_sub(RESERVED_DESCRIPTORS).max(files / 4)
}

/// Resolves `host:port`, and prefers IPv4. An empty host means all addresses of this machine.
pub(crate) fn listen_address(address: &str) -> Result<SocketAddr, String> {
    let parts =
        split_host_port(address).and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (host, port) =
        parts.ok_or_else(|| format!("failed to validate listen address: {address}"))?;
    let bind_host = if host.is_empty() { "0.0.0.0" } else { host };
    let resolved = (bind_host, port).to_socket_addrs().into_iter().flatten();
    let first = resolved.min_by_key(SocketAddr::is_ipv6);
    first.ok_or_else(|| format!("failed to resolve listen host: {host}"))
}

pub(crate) fn listen(address: SocketAddr) -> Result<Listener, String> {
    Listener::bind_tcp(
        &address.ip().to_string(),
        address.port(),
        SocketOptions::default(),
    )
    .map_err(|error| format!("listen tcp {address}: {error}"))
}

/// Creates a single-threaded tokio runtime.
pub(crate) fn runtime() -> Result<Runtime, String> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| format!("cannot start a runtime: {error}"))
}

/// Returns a generator whose seed differs between processes, so that proxies do not all choose the same member.
pub(crate) fn random() -> SplitMix64 {
    SplitMix64::new(RandomState::new().hash_one(()))
}
