//! Plain HTTP requests to an endpoint, for its metrics or its v2 tree.

use std::io;

use quorate_tls::ClientTls;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::channel::ConnectError;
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
    let response = http_get_response(settings, endpoint, path, None, RESPONSE_BYTES_MAX).await?;
    match response.status {
        200 => Ok(String::from_utf8_lossy(&response.body).into_owned()),
        status => Err(io::Error::other(format!("unexpected status {status}"))),
    }
}

/// Returns the response to `GET path` as [`http_get`] does, with any status. `authorization` is the value of that header.
///
/// # Errors
/// If the endpoint cannot be reached, or its response is malformed or has `bytes_max` bytes or more.
///
/// # Cancel safety
/// Dropping it closes the connection.
pub async fn http_get_response(
    settings: &Settings,
    endpoint: &str,
    path: &str,
    authorization: Option<&str>,
    bytes_max: u64,
) -> io::Result<HttpResponse> {
    let endpoint = Endpoint::parse(endpoint);
    let tls = endpoint
        .tls(settings.tls.as_ref())
        .map_err(io::Error::other)?;
    // The TLS settings are rebuilt without ALPN, so that the server does not negotiate HTTP/2.
    let tls = tls
        .map(|tls| ClientTls::new(&tls.options, &[]))
        .transpose()
        .map_err(io::Error::other)?;
    let mut socket = socket::open(
        &settings.dialer,
        &endpoint,
        tls.as_ref(),
        settings.dial_timeout,
    )
    .await
    .map_err(ConnectError::into_io_error)?;
    let authorization =
        authorization.map_or_else(String::new, |value| format!("Authorization: {value}\r\n"));
    // With HTTP/1.0 the body is not chunked, and ends when the server closes the connection.
    let request = format!(
        "GET {path} HTTP/1.0\r\nHost: {}\r\n{authorization}\r\n",
        endpoint.authority()
    );
    socket.write_all(request.as_bytes()).await?;
    socket.flush().await?;
    let mut response = Vec::new();
    let mut socket = socket.take(bytes_max);
    match socket.read_to_end(&mut response).await {
        // `UnexpectedEof` is accepted, because some servers close the connection without TLS's `close_notify`.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
        _ if socket.limit() == 0 => return Err(io::Error::other("the response is too large")),
        _ => {}
    }
    HttpResponse::parse(response).ok_or_else(|| io::Error::other("malformed HTTP response"))
}

/// Response to a plain HTTP request.
#[derive(Debug, Clone)]
pub struct HttpResponse {
    /// Status code.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
    head: String,
}

impl HttpResponse {
    /// Returns the value of a header field.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut fields = self.head.lines().filter_map(|line| line.split_once(':'));
        let (_, value) = fields.find(|(field, _)| field.eq_ignore_ascii_case(name))?;
        Some(value.trim())
    }

    /// Parses a complete HTTP/1 response. Returns `None` if the end of the headers or the status code is missing.
    fn parse(mut bytes: Vec<u8>) -> Option<Self> {
        let head_bytes = bytes.windows(4).position(|end| end == b"\r\n\r\n")? + 4;
        let head = String::from_utf8_lossy(&bytes[..head_bytes]).into_owned();
        bytes.drain(..head_bytes);
        Some(Self {
            status: head.split(' ').nth(1)?.parse().ok()?,
            body: bytes,
            head,
        })
    }
}
