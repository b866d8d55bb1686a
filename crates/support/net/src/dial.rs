//! Outgoing TCP connections.
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

use quorate_dns::SharedLookups;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::system::interface_index;

/// Time after which the next address of a host name is dialed in parallel. Source: RFC 8305, section 5.
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Opens TCP connections. Its owner keeps it across retries, so that a slow lookup serves the next attempt. Clones share their lookups.
#[derive(Clone, Debug)]
pub struct Dialer {
    hosts: SharedLookups<SocketAddr>,
}

impl Default for Dialer {
    fn default() -> Self {
        Self::new(SharedLookups::of_hosts())
    }
}

impl Dialer {
    /// Creates a dialer that resolves host names with `hosts`.
    #[must_use]
    pub fn new(hosts: SharedLookups<SocketAddr>) -> Self {
        Self { hosts }
    }

    /// Resolves `host:port`, and then connects within `timeout`.
    ///
    /// # Errors
    /// As [`Self::resolve`] and [`connect`], and [`io::ErrorKind::TimedOut`].
    ///
    /// # Cancel safety
    /// Cancel safe: the lookup continues, and unfinished connections are closed.
    pub async fn dial(&self, address: &str, timeout: Duration) -> io::Result<TcpStream> {
        let found = self.resolve(address).await?;
        let connected = tokio::time::timeout(timeout, connect(found, None)).await;
        connected.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "connect: i/o timeout"))?
    }

    /// Starts the lookups of alternative addresses, and waits until one has succeeded or all have failed. A request that follows
    /// then spends little of its time limit on a lookup.
    ///
    /// # Cancel safety
    /// Cancel safe: the lookups continue.
    pub async fn prefetch(&self, addresses: Vec<String>) {
        let mut lookups = JoinSet::new();
        for address in addresses {
            let dialer = self.clone();
            lookups.spawn(async move { dialer.resolve(&address).await });
        }
        while let Some(Ok(resolved)) = lookups.join_next().await {
            if resolved.is_ok() {
                break;
            }
        }
    }

    /// Returns the addresses of `host:port`. The resolver limits the time.
    ///
    /// An empty host is `localhost`, and an IPv6 address may have a zone: `[fe80::1%eth0]:2379`.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if the host name does not exist. Another error if the address is malformed, or the lookup fails.
    ///
    /// # Cancel safety
    /// Cancel safe: the lookup continues.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let invalid = |text| io::Error::new(io::ErrorKind::InvalidInput, text);
        let (host, port) = address
            .rsplit_once(':')
            .ok_or_else(|| invalid("missing port in address"))?;
        let port = port.parse().map_err(|_| invalid("invalid port"))?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if let Some((ip, zone)) = host.split_once('%')
            && let Ok(ip) = ip.parse::<Ipv6Addr>()
        {
            return Ok(vec![
                SocketAddrV6::new(ip, port, 0, zone_index(zone)).into(),
            ]);
        }
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![(ip, port).into()]);
        }
        let host = if host.is_empty() { "localhost" } else { host };
        match self.hosts.lookup(host).await {
            Ok(mut addresses) => {
                for address in &mut addresses {
                    address.set_port(port);
                }
                Ok(addresses)
            }
            // A minimal container may have no hosts file. A member that is told to listen on `localhost` uses this
            // address.
            Err(_) if host == "localhost" => Ok(vec![(std::net::Ipv4Addr::LOCALHOST, port).into()]),
            Err(error) => {
                let kind = if is_unknown_name(&error) {
                    io::ErrorKind::NotFound
                } else {
                    error.kind()
                };
                Err(io::Error::new(kind, format!("lookup {host}: {error}")))
            }
        }
    }
}

/// Connects to one of the addresses, from the local address `from` if given, and enables `TCP_NODELAY`. An address that does not
/// respond does not hold up the others. The caller limits the time.
///
/// # Errors
/// If no address accepts the connection.
///
/// # Cancel safety
/// Cancel safe: unfinished connections are closed.
pub async fn connect(
    mut addresses: Vec<SocketAddr>,
    from: Option<IpAddr>,
) -> io::Result<TcpStream> {
    // A socket that is bound to `from` can only reach addresses of the same family.
    addresses.retain(|to| from.is_none_or(|from| from.is_ipv4() == to.is_ipv4()));
    let socket = dial_any(alternate_families(addresses), from).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Returns true for `EAI_NONAME`. The standard library passes on only its text, which glibc and musl word differently.
fn is_unknown_name(error: &io::Error) -> bool {
    let text = error.to_string();
    text.ends_with("not known") || text.ends_with("does not resolve")
}

/// Returns the index of the interface with this name or number, or 0 if there is none. The resolver of the system takes a name
/// only after a link-local address.
///
/// Source: Go 1.26 net/interface.go `ipv6ZoneCache.index`.
fn zone_index(zone: &str) -> u32 {
    interface_index(zone)
        .or_else(|| zone.parse().ok())
        .unwrap_or(0)
}

/// Orders addresses so that IPv6 and IPv4 take turns, beginning with the first address. Source: RFC 8305, section 4.
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let is_ipv4_first = addresses.first().is_some_and(SocketAddr::is_ipv4);
    let (preferred, others): (Vec<_>, Vec<_>) = addresses
        .into_iter()
        .partition(|address| address.is_ipv4() == is_ipv4_first);
    let mut ordered = Vec::new();
    for turn in 0..preferred.len().max(others.len()) {
        ordered.extend(preferred.get(turn).copied());
        ordered.extend(others.get(turn).copied());
    }
    ordered
}

/// Dials the addresses in turn, and returns the first connection that succeeds, or the last error. The next attempt
/// starts after a failure or a short delay, so that an address that does not respond does not hold up the others.
async fn dial_any(addresses: Vec<SocketAddr>, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(
        io::ErrorKind::AddrNotAvailable,
        "the name has no address that can be dialed",
    );
    let mut addresses = addresses.into_iter();
    let mut dials = JoinSet::new();
    loop {
        if let Some(address) = addresses.next() {
            dials.spawn(dial_address(address, from));
        } else if dials.is_empty() {
            return Err(last_error);
        }
        let joined = if addresses.len() == 0 {
            dials.join_next().await
        } else {
            let attempt = tokio::time::timeout(CONNECTION_ATTEMPT_DELAY, dials.join_next());
            attempt.await.unwrap_or_default()
        };
        // Without a result, the delay has passed.
        let Some(joined) = joined else {
            continue;
        };
        match joined.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(socket) => return Ok(socket),
            Err(error) => last_error = error,
        }
    }
}

/// Connects to one address, from the local address `from` if given.
async fn dial_address(address: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    if let Some(from) = from {
        socket.bind((from, 0).into())?;
    }
    let socket = socket.connect(address).await?;
    // If no process listens on a local port, the system may give this port to the new socket. The socket is then connected to
    // itself and keeps the port occupied.
    if socket.local_addr()? == socket.peer_addr()? {
        return Err(io::Error::from(io::ErrorKind::ConnectionRefused));
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_uses_requested_local_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let from = [127, 0, 0, 9].into();
        let made = connect(vec![address], Some(from)).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip(), from);
        drop(made);
        let of_other_kind = Ipv6Addr::LOCALHOST.into();
        let refused = connect(vec![address], Some(of_other_kind))
            .await
            .unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AddrNotAvailable);
    }

    #[tokio::test]
    async fn unresponsive_address_does_not_delay_next_address() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(1).unwrap();
        let mut waiting = Vec::new();
        // The listener accepts connections until its backlog is full. It then ignores further ones.
        let silence = Duration::from_millis(200);
        while let Ok(Ok(one)) =
            tokio::time::timeout(silence, TcpStream::connect(full.local_addr().unwrap())).await
        {
            waiting.push(one);
        }
        let answering = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = vec![full.local_addr().unwrap(), answering.local_addr().unwrap()];
        let made = tokio::time::timeout(Duration::from_secs(60), dial_any(addresses, None));
        let made = made.await.expect("the other has its turn").unwrap();
        assert_eq!(made.peer_addr().unwrap(), answering.local_addr().unwrap());
    }

    #[test]
    fn families_take_turns() {
        let parse = |list: &str| Vec::from_iter(list.split(' ').map(|one| one.parse().unwrap()));
        assert_eq!(
            alternate_families(parse("[::1]:1 [::1]:2 [::1]:3 127.0.0.1:4")),
            parse("[::1]:1 127.0.0.1:4 [::1]:2 [::1]:3")
        );
    }

    #[tokio::test]
    async fn zone_is_the_name_or_the_number_of_an_interface() {
        for address in ["[::1%lo]:5", "[::1%1]:5"] {
            let expected = SocketAddrV6::new(Ipv6Addr::LOCALHOST, 5, 0, 1);
            assert_eq!(
                Dialer::default().resolve(address).await.unwrap(),
                [expected.into()]
            );
        }
    }

    #[tokio::test]
    async fn lookup_does_not_count_toward_the_dial_timeout() {
        const TIMEOUT: Duration = Duration::from_secs(1);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let dialer = Dialer::new(SharedLookups::new(|_| {
            #[expect(clippy::disallowed_methods, reason = "a lookup has its own thread")]
            std::thread::sleep(TIMEOUT * 2);
            Ok(vec![([127, 0, 0, 1], 0).into()])
        }));
        let address = listener.local_addr().unwrap();
        let socket = dialer
            .dial(&format!("m1.test:{}", address.port()), TIMEOUT)
            .await;
        assert_eq!(socket.unwrap().peer_addr().unwrap(), address);
    }

    #[tokio::test]
    async fn failed_lookup_names_its_host() {
        let dialer = Dialer::new(SharedLookups::new(|_| Err(io::Error::other("no answer"))));
        let error = dialer.resolve("m1.test:1").await.unwrap_err();
        assert_eq!(error.to_string(), "lookup m1.test: no answer");
    }
}
