//! Listening sockets.
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use rustix::net::{self, AddressFamily, sockopt};

use crate::incoming::{Incoming, Security};
use crate::system::stream_socket;
use crate::tls_acceptor::TlsAcceptor;

/// Largest number of connections that wait to be accepted. The system has a limit of its own.
const BACKLOG: i32 = 4096;

/// Options of TCP listeners. `SO_REUSEADDR` is always set, as in Go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketOptions {
    /// True if other processes may listen on the same port (`SO_REUSEPORT`).
    pub reuse_port: bool,
}

/// A listening socket that belongs to no runtime yet.
#[derive(Debug)]
pub struct Listener {
    socket: OwnedFd,
    security: Security,
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self::plain(listener.into())
    }
}

impl Listener {
    fn plain(socket: OwnedFd) -> Self {
        Self {
            socket,
            security: Security::Plain,
        }
    }

    /// Listens on an IP address or on `localhost`. As in Go, an unspecified address stands for all of IPv4 and IPv6.
    ///
    /// # Errors
    ///
    /// If the host is no address, or cannot be bound.
    pub fn bind_tcp(host: &str, port: u16, options: SocketOptions) -> io::Result<Self> {
        let ip: IpAddr = match host {
            "localhost" => Ipv4Addr::LOCALHOST.into(),
            _ => host
                .parse()
                .map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?,
        };
        if ip.is_unspecified() {
            // An IPv6 socket on the unspecified address accepts IPv4 too, so it is tried first.
            let error = match bind((Ipv6Addr::UNSPECIFIED, port).into(), options) {
                Ok(socket) => return Ok(Self::plain(socket)),
                Err(error) => error,
            };
            // These two errors are final. Any other may mean that the system has no IPv6, so the given address is tried
            // next.
            if matches!(
                error.kind(),
                ErrorKind::AddrInUse | ErrorKind::PermissionDenied
            ) {
                return Err(error);
            }
        }
        bind((ip, port).into(), options).map(Self::plain)
    }

    /// Listens on a Unix socket. Replaces a socket on which nobody listens any more. The caller removes the file at the end.
    ///
    /// Differs from etcd, which replaces any file, also the socket of a running server.
    ///
    /// # Errors
    ///
    /// If the path is in use, or cannot be bound.
    pub fn bind_unix(path: &Path) -> io::Result<Self> {
        let is_socket =
            std::fs::symlink_metadata(path).is_ok_and(|metadata| metadata.file_type().is_socket());
        let is_refused = |error: io::Error| error.kind() == ErrorKind::ConnectionRefused;
        if is_socket && UnixStream::connect(path).is_err_and(is_refused) {
            std::fs::remove_file(path)?;
        }
        UnixListener::bind(path).map(|listener| Self::plain(listener.into()))
    }

    /// Accepts only connections with TLS.
    #[must_use]
    pub fn with_tls(mut self, acceptor: TlsAcceptor) -> Self {
        self.security = Security::Tls(acceptor);
        self
    }

    /// Accepts connections with and without TLS.
    #[must_use]
    pub fn with_optional_tls(mut self, acceptor: TlsAcceptor) -> Self {
        self.security = Security::Either(acceptor);
        self
    }

    /// Returns true if the listener accepts connections with TLS.
    #[must_use]
    pub fn accepts_tls(&self) -> bool {
        !matches!(self.security, Security::Plain)
    }

    /// Returns true if the listener accepts connections without TLS.
    #[must_use]
    pub fn accepts_plain(&self) -> bool {
        !matches!(self.security, Security::Tls(_))
    }

    /// Returns the address with the port that the system has chosen, or the path of a Unix socket. Returns an empty text if
    /// the system cannot tell.
    #[must_use]
    pub fn address(&self) -> String {
        let Ok(address) = net::getsockname(&self.socket) else {
            return String::new();
        };
        if let Ok(address) = SocketAddr::try_from(address.clone()) {
            return address.to_string();
        }
        let address = net::SocketAddrUnix::try_from(address).ok();
        let path = address.as_ref().and_then(net::SocketAddrUnix::path_bytes);
        String::from_utf8_lossy(path.unwrap_or_default()).into_owned()
    }

    /// Returns another handle for the same socket.
    ///
    /// # Errors
    ///
    /// If the process has no free file descriptor.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self {
            socket: self.socket.try_clone()?,
            security: self.security.clone(),
        })
    }

    /// Registers the socket with the current runtime.
    ///
    /// # Errors
    ///
    /// If the runtime rejects it.
    ///
    /// # Panics
    ///
    /// Outside of a runtime with I/O.
    pub fn register(self) -> io::Result<ActiveListener> {
        rustix::io::ioctl_fionbio(&self.socket, true)?;
        let socket = if net::getsockname(&self.socket)?.address_family() == AddressFamily::UNIX {
            Registered::Unix(tokio::net::UnixListener::from_std(self.socket.into())?)
        } else {
            Registered::Tcp(tokio::net::TcpListener::from_std(self.socket.into())?)
        };
        Ok(ActiveListener {
            socket,
            security: self.security,
        })
    }
}

/// Creates a TCP socket that listens on `address`. One for IPv6 also accepts IPv4.
fn bind(address: SocketAddr, options: SocketOptions) -> io::Result<OwnedFd> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let socket = stream_socket(family)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    sockopt::set_socket_reuseaddr(&socket, true)?;
    if options.reuse_port {
        sockopt::set_socket_reuseport(&socket, true)?;
    }
    net::bind(&socket, &address)?;
    net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

/// A listening socket of a runtime.
#[derive(Debug)]
pub struct ActiveListener {
    socket: Registered,
    security: Security,
}

#[derive(Debug)]
enum Registered {
    Tcp(tokio::net::TcpListener),
    Unix(tokio::net::UnixListener),
}

impl ActiveListener {
    /// Waits for the next connection.
    ///
    /// # Errors
    ///
    /// Those of the system, mostly for a lack of file descriptors. The listener stays usable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn accept(&self) -> io::Result<Incoming> {
        let (socket, remote) = match &self.socket {
            Registered::Tcp(listener) => {
                let (socket, remote) = listener.accept().await?;
                (socket.into_std()?.into(), Some(remote))
            }
            Registered::Unix(listener) => {
                let (socket, _) = listener.accept().await?;
                (socket.into_std()?.into(), None)
            }
        };
        Ok(Incoming::new(socket, remote, self.security.clone()))
    }
}
