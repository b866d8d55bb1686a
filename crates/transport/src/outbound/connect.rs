//! Outgoing connections: TCP or a Unix socket, and the TLS handshake.
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use quorate_net::{Socket, Stream};
use quorate_tls::ClientTls;
use rustix::net::sockopt;
use tokio::net::{TcpSocket, TcpStream, UnixStream};
use tokio::task::JoinSet;

use crate::Error;
use crate::url::PeerUrl;

/// Time after which the next address of a host name is dialed in parallel. Source: RFC 8305, section 5.
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Idle time before the first TCP keepalive probe, and time between two probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of unanswered keepalive probes after which the connection is closed. If the other host responds that it does not know
/// the connection, it is closed immediately.
const KEEPALIVES_MAX: u32 = 30;

/// Connects to a member. All outgoing connections pass through here.
///
/// # Cancel safety
///
/// Cancel safe: an unfinished connection is closed.
pub(crate) async fn connect(
    url: &PeerUrl,
    from: Option<IpAddr>,
    tls: Option<&ClientTls>,
) -> Result<Stream, Error> {
    let socket = match url.socket_path() {
        Some(path) => Socket::Unix(UnixStream::connect(path).await?),
        None => Socket::Tcp(connect_tcp(url.authority(), from).await?),
    };
    match (url.tls_host(), tls) {
        (None, _) => Ok(socket.into()),
        (Some(host), Some(tls)) => Ok(Stream::connect_tls(socket, tls, host).await?),
        (Some(_), None) => Err(Error::Url {
            url: url.to_string(),
            what: "wants TLS, for which there are no settings",
        }),
    }
}

/// Connects to `host:port`, from the local address `from` if given, and enables keepalive and `TCP_NODELAY`.
async fn connect_tcp(authority: &str, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = dial(authority, from).await?;
    // If no process listens on a local port, the system may give this port to the new socket. The socket is then connected to
    // itself and keeps the port occupied.
    if socket.local_addr()? == socket.peer_addr()? {
        return Err(io::Error::from(io::ErrorKind::ConnectionRefused));
    }
    enable_keepalive(&socket)?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Enables TCP keepalive. It detects that the other host has lost power and no longer knows the connection. Without it, only the
/// read timeout would detect this.
fn enable_keepalive(socket: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(socket, KEEPALIVES_MAX)?)
}

/// Connects to an address of a host name, from the local address `from` if given.
async fn dial(authority: &str, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let found = tokio::net::lookup_host(authority).await?;
    let is_fit = |to: &SocketAddr| from.is_none_or(|from| from.is_ipv4() == to.is_ipv4());
    dial_any(found.filter(is_fit).collect(), from).await
}

/// Dials the addresses in turn, and returns the first connection that succeeds. The next attempt starts after a failure or a
/// short delay, so that an address that does not respond does not hold up the others.
async fn dial_any(addresses: Vec<SocketAddr>, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut failed = io::Error::new(
        io::ErrorKind::AddrNotAvailable,
        "the name has no address that can be dialed",
    );
    let mut addresses = addresses.into_iter();
    let mut dials = JoinSet::new();
    loop {
        match addresses.next() {
            Some(address) => {
                dials.spawn(dial_address(address, from));
            }
            None if dials.is_empty() => return Err(failed),
            None => {}
        }
        let ended = if addresses.len() == 0 {
            dials.join_next().await
        } else {
            let attempt = tokio::time::timeout(CONNECTION_ATTEMPT_DELAY, dials.join_next());
            attempt.await.unwrap_or_default()
        };
        match ended {
            Some(Ok(Ok(socket))) => return Ok(socket),
            Some(Ok(Err(error))) => failed = error,
            Some(Err(error)) => failed = io::Error::other(error),
            None => {}
        }
    }
}

async fn dial_address(address: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let Some(from) = from else {
        return TcpStream::connect(address).await;
    };
    let socket = if from.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.bind((from, 0).into())?;
    socket.connect(address).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_uses_requested_local_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let authority = listener.local_addr().unwrap().to_string();
        let from = [127, 0, 0, 9].into();
        let made = dial(&authority, Some(from)).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip(), from);
        drop(made);
        let of_other_kind = std::net::Ipv6Addr::LOCALHOST.into();
        let refused = dial(&authority, Some(of_other_kind)).await.unwrap_err();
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
}
