//! An accepted socket before its first byte.
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpStream, UnixStream};

use crate::socket::Socket;
use crate::stream::Stream;
use crate::tls_acceptor::TlsAcceptor;

/// TCP keep-alive: idle time before the first probe, interval between probes, and number of probes.
const TCP_KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const TCP_KEEPALIVE_COUNT: u32 = 9;

/// Connections that a listener accepts.
#[derive(Clone, Debug)]
pub(crate) enum Security {
    Plain,
    Tls(TlsAcceptor),
    /// The first byte decides.
    Either(TlsAcceptor),
}

/// An accepted socket that belongs to no runtime yet.
#[derive(Debug)]
pub struct Incoming {
    socket: OwnedFd,
    remote: Option<SocketAddr>,
    security: Security,
}

impl Incoming {
    pub(crate) fn new(socket: OwnedFd, remote: Option<SocketAddr>, security: Security) -> Self {
        Self {
            socket,
            // A listener for IPv6 and IPv4 reports addresses of IPv4 in the form of IPv6.
            remote: remote.map(|remote| (remote.ip().to_canonical(), remote.port()).into()),
            security,
        }
    }

    /// Returns the address of the client; `None` on a Unix socket.
    #[must_use]
    pub fn remote(&self) -> Option<SocketAddr> {
        self.remote
    }

    /// Registers the socket with the current runtime, and performs the TLS handshake if there is one. Returns `None` if the
    /// registration or the handshake fails; a failed handshake is logged.
    ///
    /// # Cancel safety
    ///
    /// Dropping it closes the connection.
    pub async fn establish(self) -> Option<Stream> {
        let socket = register(self.socket, self.remote.is_some()).ok()?;
        match self.security {
            Security::Plain => Some(socket.into()),
            Security::Tls(acceptor) => acceptor.accept(socket, self.remote, false).await,
            Security::Either(acceptor) => acceptor.accept(socket, self.remote, true).await,
        }
    }
}

/// Registers a socket with the current runtime. On a TCP socket, also sets `TCP_NODELAY` and keep-alive, as etcd does.
///
/// Source: etcd v3.7.1 client/pkg/transport/keepalive_listener.go; interval and count are Go's defaults.
fn register(socket: OwnedFd, is_tcp: bool) -> io::Result<Socket> {
    if !is_tcp {
        return UnixStream::from_std(socket.into()).map(Socket::Unix);
    }
    // Errors are ignored: the socket works without these options, and a broken one fails at its first read.
    let _ = sockopt::set_tcp_nodelay(&socket, true);
    let _ = sockopt::set_socket_keepalive(&socket, true);
    let _ = sockopt::set_tcp_keepidle(&socket, TCP_KEEPALIVE_IDLE);
    let _ = sockopt::set_tcp_keepintvl(&socket, TCP_KEEPALIVE_INTERVAL);
    let _ = sockopt::set_tcp_keepcnt(&socket, TCP_KEEPALIVE_COUNT);
    TcpStream::from_std(socket.into()).map(Socket::Tcp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tcp_nodelay_and_keepalive_match_etcd() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        socket.set_nonblocking(true).unwrap();
        let _registered = register(socket.try_clone().unwrap().into(), true).unwrap();
        assert!(socket.nodelay().unwrap());
        assert!(sockopt::socket_keepalive(&socket).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&socket).unwrap().as_secs(), 30);
        assert_eq!(sockopt::tcp_keepintvl(&socket).unwrap().as_secs(), 15);
        assert_eq!(sockopt::tcp_keepcnt(&socket).unwrap(), 9);
    }
}
