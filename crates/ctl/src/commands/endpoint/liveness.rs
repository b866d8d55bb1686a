//! The check of `endpoint health --liveness`: whether a member on this machine has any port open.
//!
//! Docker Swarm publishes the name of a member only once it is healthy, so a health check must not need the other members.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cli::flags::Flags;
use crate::cli::global_flags::ENDPOINTS;

const DEFAULT_PEER_URL: &str = "http://127.0.0.1:2380";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the `HOST:PORT` of each endpoint and of the local member's peer URLs. The peer port is included because a
/// member that waits for others may have closed its client port.
pub(super) fn addresses(flags: &Flags) -> Vec<String> {
    let endpoints = flags.get(&ENDPOINTS).join(",");
    let peer_urls = std::env::var("ETCD_LISTEN_PEER_URLS")
        .ok()
        .filter(|urls| !urls.is_empty())
        .unwrap_or(DEFAULT_PEER_URL.to_owned());
    let address = |url: &str| {
        let (_, address) = url.split_once("://").unwrap_or(("", url));
        address.trim().trim_end_matches('/').to_owned()
    };
    let urls = endpoints.split(',').chain(peer_urls.split(','));
    urls.map(address).collect()
}

/// Returns true if one of the addresses accepts a connection.
pub(super) async fn is_listening(addresses: &[String]) -> bool {
    let connect = |address| timeout(CONNECT_TIMEOUT, TcpStream::connect(address));
    let connections = join_all(addresses.iter().map(connect)).await;
    connections.iter().any(|result| matches!(result, Ok(Ok(_))))
}
