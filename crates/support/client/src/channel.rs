//! Opens a gRPC channel to one endpoint.
//!
//! A channel counts as open once the server has sent its first frame. An open socket proves less: the kernel also accepts
//! connections for a process that is stopped, and with TLS 1.3 a server rejects a certificate after the client's handshake has ended.

use std::fmt;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use quorate_net::Dialer;
use quorate_tls::{ClientTls, go_error_text};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tonic::transport::Channel;

use crate::endpoint::Endpoint;
use crate::progress::Progress;
use crate::settings::Settings;
use crate::socket::{self, Socket};

/// Reason why an endpoint could not be connected, in the words of Go's gRPC library.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectError {
    reason: String,
    is_handshake: bool,
    kind: ErrorKind,
}

impl ConnectError {
    /// Returns true if a server was reached, and the handshake of TLS or HTTP/2 failed. Waiting rarely helps then.
    pub fn is_handshake(&self) -> bool {
        self.is_handshake
    }

    /// Adds the kind of the failed dial.
    pub(crate) fn with_kind(self, kind: ErrorKind) -> Self {
        Self { kind, ..self }
    }

    /// Returns an I/O error with the kind of the failed dial.
    pub(crate) fn into_io_error(self) -> io::Error {
        io::Error::new(self.kind, self)
    }

    /// Creates the error for an endpoint that could not be dialed, or did not respond in time.
    pub(crate) fn unreachable(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            is_handshake: false,
            kind: ErrorKind::Other,
        }
    }

    /// Creates the error for a failed handshake of TLS or HTTP/2, or for TLS settings that cannot be loaded.
    pub(crate) fn handshake(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            is_handshake: true,
            kind: ErrorKind::Other,
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "transport: {}", self.reason)
    }
}

impl std::error::Error for ConnectError {}

/// Decides what a channel does with a call after its connection has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reconnect {
    /// It dials the same endpoint again.
    SameEndpoint,
    /// It fails with a [`ConnectError`], so that the caller can choose an endpoint.
    Never,
}

/// A channel with the state of its first connection.
#[derive(Debug, Clone)]
pub(crate) struct Opened {
    pub(crate) channel: Channel,
    pub(crate) progress: Progress,
    socket: Weak<()>,
}

impl Opened {
    /// Returns true if the first connection has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.socket.strong_count() == 0
    }
}

/// Opens a channel, and waits at most `timeout` for the first frame of the server, its HTTP/2 preface.
///
/// The socket is opened here instead of by tonic, and wrapped so that it reports the result of its first read.
pub(crate) async fn open(
    endpoint: Endpoint,
    settings: &Settings,
    timeout: Duration,
    reconnect: Reconnect,
) -> Result<Opened, ConnectError> {
    let tls = endpoint
        .tls(settings.tls.as_ref())
        .map_err(|error| ConnectError::handshake(error.to_string()))?;
    let tls = tls.map(|tls| tls.grpc);
    let socket = socket::open(
        &settings.dialer,
        &endpoint,
        tls.as_ref(),
        settings.dial_timeout,
    )
    .await?;
    let (report, first_read) = oneshot::channel();
    let uses_tls = tls.is_some();
    let builder = builder(&endpoint, settings, uses_tls);
    // The socket owns `alive`, so the weak reference shows whether tonic has dropped it.
    let alive = Arc::new(());
    let weak = Arc::downgrade(&alive);
    let progress = Progress::default();
    let connector = Connector {
        first: Some(Box::new(Observed {
            socket,
            report: Some(report),
            progress: progress.clone(),
            _alive: alive,
        })),
        progress: progress.clone(),
        reconnect,
        endpoint,
        tls,
        dialer: settings.dialer.clone(),
        dial_timeout: settings.dial_timeout,
    };
    // tonic does not wait for the server's first frame. Its result is judged below, together with that of the first
    // read.
    let connected = builder.connect_with_connector(connector).await;
    let Ok(reported) = tokio::time::timeout(timeout, first_read).await else {
        return Err(ConnectError::unreachable(
            "error reading server preface: i/o timeout",
        ));
    };
    // Without a report, the socket was dropped before its first read.
    let preface = reported.unwrap_or_else(|_| Err("EOF".to_owned()));
    let reason = match (preface, connected) {
        (Ok(()), Ok(channel)) => {
            return Ok(Opened {
                channel,
                progress,
                socket: weak,
            });
        }
        (Ok(()), Err(_)) => "EOF".to_owned(),
        (Err(reason), _) => reason,
    };
    let hint = if uses_tls {
        ""
    } else {
        " (the server may expect TLS)"
    };
    Err(ConnectError::handshake(format!(
        "error reading server preface: {reason}{hint}"
    )))
}

/// Largest flow-control window of HTTP/2.
const WINDOW_BYTES_MAX: u32 = 0x7fff_ffff;

/// Returns tonic's settings for a channel to the endpoint: URI, flow-control windows and pings.
fn builder(endpoint: &Endpoint, settings: &Settings, uses_tls: bool) -> tonic::transport::Endpoint {
    let uri = Uri::builder()
        .scheme(if uses_tls { "https" } else { "http" })
        .authority(endpoint.authority());
    let uri = uri
        .path_and_query("/")
        .build()
        .expect("all parts are valid");
    let builder = tonic::transport::Endpoint::from(uri)
        .user_agent(USER_AGENT)
        .expect("the name is plain text")
        .initial_stream_window_size(settings.stream_window_bytes)
        // The connection's own window is the largest possible, so that an unread stream does not block the others. h2 also
        // derives from it how many small frames may wait unread before it closes the connection.
        .initial_connection_window_size(WINDOW_BYTES_MAX);
    match ping_interval(settings.keepalive_time) {
        None => builder,
        Some(interval) => builder
            .http2_keep_alive_interval(interval)
            .keep_alive_timeout(ping_timeout(settings.keepalive_timeout))
            .keep_alive_while_idle(settings.pings_while_idle),
    }
}

const USER_AGENT: &str = concat!("quoratectl/", env!("CARGO_PKG_VERSION"));

/// Gives tonic the first socket, and a new one after a connection has ended if `reconnect` allows it.
struct Connector {
    first: Option<Box<dyn Socket>>,
    progress: Progress,
    reconnect: Reconnect,
    endpoint: Endpoint,
    tls: Option<ClientTls>,
    dialer: Dialer,
    dial_timeout: Duration,
}

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Socket>>;
    type Error = ConnectError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, ConnectError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        Poll::Ready(Ok(()))
    }

    /// Returns the socket that `open` has prepared on the first call. Later calls dial the endpoint again, or fail with
    /// `Reconnect::Never`.
    fn call(&mut self, _: Uri) -> Self::Future {
        let first = self.first.take();
        let endpoint = self.endpoint.clone();
        let tls = self.tls.clone();
        let timeout = self.dial_timeout;
        let reconnect = self.reconnect;
        let dialer = self.dialer.clone();
        let progress = self.progress.clone();
        Box::pin(async move {
            match first {
                Some(socket) => Ok(TokioIo::new(socket)),
                None if reconnect == Reconnect::Never => {
                    Err(ConnectError::unreachable("the connection is closed"))
                }
                None => {
                    let socket = socket::open(&dialer, &endpoint, tls.as_ref(), timeout).await?;
                    let socket: Box<dyn Socket> = Box::new(Observed {
                        socket,
                        report: None,
                        progress,
                        _alive: Arc::new(()),
                    });
                    Ok(TokioIo::new(socket))
                }
            }
        })
    }
}

/// A socket that reports the result of its first read, and counts the received bytes.
struct Observed {
    socket: Box<dyn Socket>,
    report: Option<oneshot::Sender<Result<(), String>>>,
    progress: Progress,
    /// Tells [`Opened`] that the socket exists.
    _alive: Arc<()>,
}

impl Observed {
    /// Passes on the result of a write. If it failed before the first read, reads once first: the server may have sent
    /// the reason before it closed the connection.
    fn after_write<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: io::Result<T>,
    ) -> Poll<io::Result<T>> {
        if result.is_err() && self.report.is_some() {
            let _ = ready!(Pin::new(self).poll_read(cx, &mut ReadBuf::new(&mut [0; 1])));
        }
        Poll::Ready(result)
    }
}

impl AsyncRead for Observed {
    /// Reads from the socket and counts the bytes. After the first read, reports whether the server has begun to speak
    /// HTTP/2.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.socket).poll_read(cx, buffer));
        self.progress.add(buffer.filled().len() - before);
        if let Some(report) = self.report.take() {
            let first_byte = buffer.filled().get(before);
            let preface = match (&result, first_byte) {
                (Err(error), _) => Err(go_error_text(error)),
                (Ok(()), None) => Err("EOF".to_owned()),
                // A server's first frame is SETTINGS. It is shorter than 64 KiB, so the first byte of its 24-bit length
                // is zero.
                (Ok(()), Some(0)) => Ok(()),
                (Ok(()), Some(_)) => Err("the response is not HTTP/2".to_owned()),
            };
            // The receiver is gone if the caller has given up.
            let _ = report.send(preface);
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for Observed {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.socket).poll_write(cx, bytes));
        self.after_write(cx, result)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.socket).poll_flush(cx));
        self.after_write(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// Minimum interval between two pings. Servers disconnect a client that pings more often than every 5 s while they are
/// silent.
///
/// Source: grpc-go v1.82.1 internal/internal.go `KeepaliveMinPingTime`.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Returns the interval between two pings to a silent server, or `None` for no pings.
fn ping_interval(configured: Duration) -> Option<Duration> {
    (!configured.is_zero()).then(|| configured.max(PING_INTERVAL_MIN))
}

/// Default time to wait for the response to a ping.
///
/// Source: grpc-go v1.82.1 internal/transport/defaults.go `defaultClientKeepaliveTimeout`.
const PING_TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);

/// Returns the time to wait for the response to a ping.
fn ping_timeout(configured: Duration) -> Duration {
    if configured.is_zero() {
        PING_TIMEOUT_DEFAULT
    } else {
        configured
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ping_interval_is_at_least_10_seconds() {
        let of = |seconds| ping_interval(Duration::from_secs(seconds)).map(|d| d.as_secs());
        assert_eq!([0, 2, 10, 60].map(of), [None, Some(10), Some(10), Some(60)]);
    }

    #[test]
    fn ping_timeout_defaults_to_20_seconds() {
        let of = |seconds| ping_timeout(Duration::from_secs(seconds)).as_secs();
        assert_eq!([0, 1, 60].map(of), [20, 1, 60]);
    }
}
