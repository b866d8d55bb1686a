//! The client of a connection.
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_net::Stream;

/// Connection and deadline of a call, by which calls share the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallOrigin {
    /// Even number that no other open connection has.
    pub connection: u64,
    /// Address of the client.
    pub remote: SocketAddr,
    /// Time at which the client gives the call up.
    pub deadline: Option<Instant>,
    /// Unread requests behind the call, if it is being read now.
    pub backlog: InputBacklog,
}

impl CallOrigin {
    /// Origin of the server's own work.
    pub const UNKNOWN: Self = Self {
        connection: 0,
        remote: SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
        deadline: None,
        backlog: InputBacklog::None,
    };

    /// Returns the time from `now` until the deadline.
    pub fn timeout(&self, now: Instant) -> Option<Duration> {
        Some(self.deadline?.saturating_duration_since(now))
    }
}

/// Cause of requests that have waited long to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputBacklog {
    /// The thread reads as fast as its clients send.
    None,
    /// The clients of the thread together send faster than it reads.
    AllConnections,
    /// The connection that has its turn sends faster than it is read.
    ThisConnection,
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
pub enum Traffic {
    /// All requests.
    #[default]
    GrpcAndHttp,
    /// Only gRPC: `listen-client-urls`, if there are `listen-client-http-urls`.
    Grpc,
    /// Only the JSON gateway, health, metrics and version: `listen-client-http-urls`.
    Http,
    /// All requests, at `grpc-proxy`.
    Proxy,
}

impl Traffic {
    /// Returns the name in the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::GrpcAndHttp | Self::Proxy => "grpc+http",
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
