//! Opens the socket of an endpoint.

use std::io;
use std::time::Duration;

use quorate_go_std::split_host_port;
use quorate_tls::{ClientTls, go_error_text};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;

use crate::channel::ConnectError;
use crate::endpoint::{Address, Endpoint};

/// A connection of any kind.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// Connects within `timeout`, unless that is zero, and then performs the TLS handshake if `tls` is given.
pub(crate) async fn open(
    endpoint: &Endpoint,
    tls: Option<&ClientTls>,
    timeout: Duration,
) -> Result<Box<dyn Socket>, ConnectError> {
    let timeout = if timeout.is_zero() {
        Duration::MAX
    } else {
        timeout
    };
    let dialed = tokio::time::timeout(timeout, dial(&endpoint.address)).await;
    let socket = dialed
        .unwrap_or_else(|_| Err(io::Error::other("i/o timeout")))
        .map_err(|error| {
            let (network, address) = match &endpoint.address {
                Address::Tcp(address) => ("tcp", address),
                Address::Unix(path) => ("unix", path),
            };
            ConnectError::unreachable(format!(
                "Error while dialing: dial {network} {address}: {}",
                dial_error_text(&error)
            ))
            .with_kind(error.kind())
        })?;
    let Some(tls) = tls else {
        return Ok(socket);
    };
    match tls.connect(endpoint.host(), socket).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(ConnectError::unreachable(
            "authentication handshake failed: i/o timeout",
        )),
        Err(error) => Err(ConnectError::handshake(format!(
            "authentication handshake failed: {}",
            go_error_text(&error)
        ))),
    }
}

async fn dial(address: &Address) -> io::Result<Box<dyn Socket>> {
    match address {
        Address::Tcp(address) => {
            split_host_port(address).ok_or_else(|| io::Error::other("missing port in address"))?;
            Ok(Box::new(quorate_net::dial(address, None).await?))
        }
        // Go writes a socket in the abstract namespace of Linux with `@`, and tokio with a zero byte.
        Address::Unix(path) => match path.strip_prefix('@') {
            Some(name) => Ok(Box::new(UnixStream::connect(format!("\0{name}")).await?)),
            None => Ok(Box::new(UnixStream::connect(path).await?)),
        },
    }
}

/// Returns the text of Go for an error of the system, such as `connect: connection refused`.
fn dial_error_text(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((reason, _)) => format!("connect: {}", reason.to_lowercase()),
        None => text,
    }
}
