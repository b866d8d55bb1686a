//! Plain HTTP requests to an endpoint, for its metrics.

use std::io;

use quorate_tls::ClientTls;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::endpoint::Endpoint;
use crate::settings::Settings;
use crate::socket;

/// Largest response that is read.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// Returns the body of `GET path` from one endpoint, with the certificates of the settings. The caller limits the time.
///
/// # Errors
/// If the endpoint cannot be reached, or responds with another status than 200 or with more than 16 MiB.
///
/// # Cancel safety
/// Dropping it closes the connection.
pub async fn http_get(settings: &Settings, endpoint: &str, path: &str) -> io::Result<String> {
    let endpoint = Endpoint::parse(endpoint);
    let tls = endpoint
        .tls(settings.tls.as_ref())
        .map_err(io::Error::other)?;
    let tls = tls
        .map(|tls| ClientTls::new(&tls.options, &[]))
        .transpose()
        .map_err(io::Error::other)?;
    let mut socket = socket::open(&endpoint, tls.as_ref(), settings.dial_timeout)
        .await
        .map_err(io::Error::other)?;
    // In version 1.0 the body has no chunks, and ends with the connection.
    let request = format!(
        "GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n",
        endpoint.authority()
    );
    socket.write_all(request.as_bytes()).await?;
    socket.flush().await?;
    let mut response = Vec::new();
    let mut socket = socket.take(RESPONSE_BYTES_MAX);
    match socket.read_to_end(&mut response).await {
        // Some servers close the connection without the last message of TLS.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
        _ if socket.limit() == 0 => return Err(io::Error::other("the response is too large")),
        _ => {}
    }
    let response = String::from_utf8_lossy(&response);
    match (
        response
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse::<u16>().ok()),
        response.split_once("\r\n\r\n"),
    ) {
        (Some(200), Some((_, body))) => Ok(body.to_owned()),
        (Some(status), Some(_)) => Err(io::Error::other(format!("unexpected status {status}"))),
        _ => Err(io::Error::other("malformed HTTP response")),
    }
}
