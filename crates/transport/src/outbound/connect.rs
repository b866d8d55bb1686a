//! Outgoing connections: TCP or a Unix socket, and the TLS handshake.
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use quorate_net::{Socket, Stream, dial};
use quorate_tls::ClientTls;
use rustix::net::sockopt;
use tokio::net::{TcpStream, UnixStream};

use crate::Error;
use crate::url::PeerUrl;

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
            what: "requires TLS, which is not configured",
        }),
    }
}

/// Connects to `host:port`, from the local address `from` if given, and enables keepalive and `TCP_NODELAY`.
async fn connect_tcp(authority: &str, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = dial(authority, from).await?;
    enable_keepalive(&socket)?;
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
