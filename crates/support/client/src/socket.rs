//! Opens the socket of an endpoint.

use std::io;
use std::time::Duration;

use quorate_go_std::split_host_port;
use quorate_net::Dialer;
use quorate_tls::{ClientTls, go_error_text};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::channel::ConnectError;
use crate::endpoint::{Address, Endpoint};
use crate::settings::Settings;

/// A connection of any kind.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// Resolves and connects, each within `timeout` unless that is zero, and then performs the TLS handshake if `tls` is given.
pub(crate) async fn open(
    dialer: &Dialer,
    endpoint: &Endpoint,
    tls: Option<&ClientTls>,
    timeout: Duration,
) -> Result<Box<dyn Socket>, ConnectError> {
    let timeout = if timeout.is_zero() {
        Duration::MAX
    } else {
        timeout
    };
    let socket = dial(dialer, &endpoint.address, timeout)
        .await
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
        // A timeout counts as an unreachable endpoint, not as a failed handshake.
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(ConnectError::unreachable(
            "authentication handshake failed: i/o timeout",
        )),
        Err(error) => Err(ConnectError::handshake(format!(
            "authentication handshake failed: {}",
            go_error_text(&error)
        ))),
    }
}

/// Returns true if `endpoint` accepts a connection within `limit`. Nothing is sent, so this also holds for a paused process.
///
/// # Cancel safety
///
/// Cancel safe.
pub async fn accepts_connections(settings: &Settings, endpoint: &str, limit: Duration) -> bool {
    let address = Endpoint::parse(endpoint).address;
    dial(&settings.dialer, &address, limit).await.is_ok()
}

/// Opens a plain socket. `limit` applies to the DNS lookup and to the connection separately.
async fn dial(dialer: &Dialer, address: &Address, limit: Duration) -> io::Result<Box<dyn Socket>> {
    let timed_out = |_| io::Error::other("i/o timeout");
    match address {
        Address::Tcp(address) => {
            let (host, _) = split_host_port(address)
                .ok_or_else(|| io::Error::other("missing port in address"))?;
            // The timeout only ends the wait, so that the caller can report it. The lookup continues, and the next
            // attempt reuses it.
            let lookup = timeout(limit, dialer.resolve(address)).await;
            let addresses =
                lookup.map_err(|_| io::Error::other(format!("lookup {host}: i/o timeout")))??;
            let socket = timeout(limit, quorate_net::connect(addresses, None)).await;
            Ok(Box::new(socket.map_err(timed_out)??))
        }
        Address::Unix(path) => {
            // Go writes a socket in the abstract namespace of Linux with `@`, and tokio with a zero byte.
            let path = match path.strip_prefix('@') {
                Some(name) => format!("\0{name}"),
                None => path.clone(),
            };
            let socket = timeout(limit, UnixStream::connect(path)).await;
            Ok(Box::new(socket.map_err(timed_out)??))
        }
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

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use super::*;

    #[tokio::test]
    async fn lookup_that_times_out_is_named_and_serves_the_next_attempt() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let endpoint = Endpoint::parse(&format!("m1.test:{}", address.port()));
        let answer = Arc::new(Barrier::new(2));
        let answered = answer.clone();
        let dialer = Dialer::new(quorate_net::SharedLookups::new(move |_| {
            answered.wait();
            Ok(vec![address])
        }));
        let attempt = async |ms| {
            open(&dialer, &endpoint, None, Duration::from_millis(ms))
                .await
                .map(drop)
        };
        let error = attempt(10).await.unwrap_err().to_string();
        assert!(error.ends_with("lookup m1.test: i/o timeout"), "{error}");
        answer.wait();
        assert_eq!(attempt(60_000).await, Ok(()));
    }
}
