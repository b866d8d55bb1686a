//! Outgoing connections: TCP or a Unix socket, and the TLS handshake.
use std::io;
use std::time::Duration;

use quorate_net::{Socket, Stream};
use rustix::net::sockopt;
use tokio::net::{TcpStream, UnixStream};

use super::attempts::first_success;
use super::pool::DialOptions;
use crate::Error;
use crate::timeout::timeout;
use crate::url::PeerUrl;

/// Idle time before the first TCP keepalive probe, and time between two probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of unanswered keepalive probes after which the connection is closed. If the other host responds that it does not know
/// the connection, it is closed immediately.
const KEEPALIVES_MAX: u32 = 30;

/// Step that a request has reached. A timeout names it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Lookup,
    Connect,
    Handshake,
    Response,
}

impl Step {
    pub(crate) fn timed_out(self) -> Error {
        Error::TimedOut(match self {
            Self::Lookup => "no answer to the DNS lookup",
            Self::Connect => "no connection",
            Self::Handshake => "no TLS handshake",
            Self::Response => "no answer",
        })
    }
}

/// Connects to a member. All outgoing connections pass through here.
///
/// Each step has its own time limit, and is recorded in `step` for a caller that gives up earlier.
///
/// # Cancel safety
///
/// Cancel safe: an unfinished connection is closed.
pub(crate) async fn connect(
    url: &PeerUrl,
    options: &DialOptions,
    step: &mut Step,
) -> Result<Stream, Error> {
    let socket = if let Some(path) = url.socket_path() {
        *step = Step::Connect;
        let connected = timeout(options.connect_timeout, UnixStream::connect(path)).await;
        let socket = connected.ok_or(step.timed_out())??;
        Socket::Unix(socket)
    } else {
        *step = Step::Lookup;
        let addresses = options.dialer.resolve(url.authority()).await?;
        *step = Step::Connect;
        // The system repeats a lost SYN only after a second, and then ever more rarely.
        let attempt = || quorate_net::connect(addresses.clone(), options.local_address);
        let connecting = first_success(options.attempt_delay, usize::MAX, |_| attempt());
        let socket = timeout(options.connect_timeout, connecting)
            .await
            .ok_or(step.timed_out())??;
        enable_keepalive(&socket)?;
        Socket::Tcp(socket)
    };
    *step = Step::Handshake;
    let Some(host) = url.tls_host() else {
        return Ok(socket.into());
    };
    let Some(tls) = &options.tls else {
        return Err(Error::Url {
            url: url.to_string(),
            what: "requires TLS, which is not configured",
        });
    };
    match Stream::connect_tls(socket, tls, host).await {
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(step.timed_out()),
        stream => Ok(stream?),
    }
}

/// Enables TCP keepalive. It detects that the other host has lost power and no longer knows the connection. Without it, only the
/// read timeout would detect this.
fn enable_keepalive(socket: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(socket, KEEPALIVES_MAX)?)
}
