//! The client of a connection.
use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use quorate_net::Stream;

thread_local! {
    /// Origin of the call that is being polled.
    static CURRENT: Cell<CallOrigin> = const { Cell::new(CallOrigin::UNKNOWN) };
}

/// Connection and timeout of a call, by which calls share the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CallOrigin {
    /// Even number that no other open connection has.
    pub(crate) connection: u64,
    pub(crate) remote: SocketAddr,
    /// Time until the call's deadline, in milliseconds.
    pub(crate) timeout_ms: Option<u64>,
}

impl CallOrigin {
    /// Origin of the server's own work, and of requests of the v2 API.
    pub(crate) const UNKNOWN: Self = Self {
        connection: 0,
        remote: SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
        timeout_ms: None,
    };

    pub(crate) fn new(client: &Rc<ConnectionInfo>, timeout_ms: Option<u64>) -> Self {
        Self {
            connection: Rc::as_ptr(client).addr() as u64,
            remote: client.remote,
            timeout_ms,
        }
    }

    /// Returns the origin of the call that is being polled.
    pub(crate) fn current() -> Self {
        CURRENT.get()
    }

    /// Runs `poll` with this origin as the thread's current one, and then restores the previous origin.
    pub(crate) fn enter<T>(self, poll: impl FnOnce() -> T) -> T {
        let before = CURRENT.replace(self);
        let result = poll();
        CURRENT.set(before);
        result
    }
}

/// Facts about the client of a connection, which all of its calls share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionInfo {
    /// Address of the client; unspecified on a Unix socket.
    pub(crate) remote: SocketAddr,
    /// True if the connection uses TLS.
    pub(crate) is_tls: bool,
    /// Common name of the client's verified certificate; `None` if the client has shown no certificate.
    pub(crate) common_name: Option<Arc<str>>,
    /// Requests that the listener of the connection serves.
    pub(crate) traffic: Traffic,
}

/// Requests that a client listener serves.
///
/// Source: etcd v3.7.1 server/embed/serve.go `serve`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Traffic {
    /// All requests.
    #[default]
    GrpcAndHttp,
    /// Only gRPC: `listen-client-urls`, if there are `listen-client-http-urls`.
    Grpc,
    /// Only the JSON gateway, health, metrics and version: `listen-client-http-urls`.
    Http,
}

impl Traffic {
    /// Returns the name in the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::GrpcAndHttp => "grpc+http",
            Self::Grpc => "grpc",
            Self::Http => "http",
        }
    }
}

impl ConnectionInfo {
    /// Returns the facts about the client of an established connection.
    pub(crate) fn new(stream: &Stream, remote: Option<SocketAddr>, traffic: Traffic) -> Self {
        Self {
            remote: remote.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into()),
            is_tls: stream.is_tls(),
            common_name: stream.common_name().map(Arc::from),
            traffic,
        }
    }

    /// Returns the facts about a client without TLS.
    #[cfg(test)]
    pub(crate) fn plain(remote: SocketAddr) -> Self {
        Self {
            remote,
            is_tls: false,
            common_name: None,
            traffic: Traffic::GrpcAndHttp,
        }
    }
}
