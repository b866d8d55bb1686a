//! The gRPC call to the collector.
//!
//! Source: OTLP 1.x, "OTLP/gRPC"; gRPC's PROTOCOL-HTTP2.md.
use std::fmt::Display;
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use h2::client::SendRequest;
use http::HeaderMap;
use prost::Message as _;
use quorate_go_std::url_escape::unescape_lossy;
use quorate_net::Dialer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::task::JoinHandle;

use crate::otlp::{self, ExportTracePartialSuccess, ExportTraceServiceRequest};

/// Longest time of a call, with connecting. Source: opentelemetry-go v1.43.0 otlpconfig `DefaultTimeout`.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response, and largest header of one, in bytes.
const RESPONSE_BYTES_MAX: u32 = 64 << 10;
/// Length of the flag and the length before a gRPC message.
const PREFIX_BYTES: usize = 5;
/// Codes after which a call is repeated: Canceled, DeadlineExceeded, Aborted, OutOfRange, Unavailable and DataLoss.
const RETRYABLE_CODES: [&str; 6] = ["1", "4", "10", "11", "14", "15"];

/// Reason for a failed call.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) message: String,
    pub(crate) is_retryable: bool,
}

fn retryable(error: impl Display) -> Failure {
    Failure {
        message: error.to_string(),
        is_retryable: true,
    }
}

fn permanent(error: impl Display) -> Failure {
    Failure {
        message: error.to_string(),
        is_retryable: false,
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Address {
    /// Host and port.
    Tcp(String),
    Unix(String),
}

impl Address {
    /// Parses the address of a collector. The default host is `localhost`, and the default port 443.
    ///
    /// Source: gRPC's doc/naming.md. Differs from etcd: `http://` is accepted, because collectors are often named so.
    fn parse(text: &str) -> Self {
        if let Some(path) = text
            .strip_prefix("unix://")
            .or_else(|| text.strip_prefix("unix:"))
        {
            return Self::Unix(path.to_owned());
        }
        let schemes = ["dns:///", "passthrough:///", "http://"];
        let host = schemes.iter().find_map(|scheme| text.strip_prefix(scheme));
        let host = host.unwrap_or(text).trim_end_matches('/');
        Self::Tcp(match host {
            _ if host.starts_with(':') => format!("localhost{host}"),
            _ if host.ends_with(']') || !host.contains(':') => format!("{host}:443"),
            _ => host.to_owned(),
        })
    }
}

/// HTTP/2 connection, which is closed when it is dropped.
struct Connection {
    requests: SendRequest<Bytes>,
    task: JoinHandle<Result<(), h2::Error>>,
}

impl Connection {
    async fn open(dialer: &Dialer, address: &Address) -> Result<Self, Failure> {
        match address {
            Address::Unix(path) => {
                Self::handshake(UnixStream::connect(path).await.map_err(retryable)?).await
            }
            Address::Tcp(host) => {
                let socket = dialer.dial(host, CALL_TIMEOUT).await.map_err(retryable)?;
                Self::handshake(socket).await
            }
        }
    }

    async fn handshake(
        socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<Self, Failure> {
        let mut builder = h2::client::Builder::new();
        builder
            .enable_push(false)
            .max_header_list_size(RESPONSE_BYTES_MAX);
        let (requests, connection) = builder.handshake(socket).await.map_err(retryable)?;
        let task = tokio::spawn(connection);
        Ok(Self { requests, task })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Client of the collector. It connects at the first call, and again after a failed one.
pub(crate) struct Collector {
    address: Address,
    dialer: Dialer,
    connection: Option<Connection>,
}

impl Collector {
    pub(crate) fn new(address: &str) -> Self {
        Self {
            address: Address::parse(address),
            dialer: Dialer::default(),
            connection: None,
        }
    }

    /// Sends a request that [`frame`] has encoded. Returns the number of spans that the collector rejected, with its
    /// reason.
    pub(crate) async fn export(
        &mut self,
        body: Bytes,
    ) -> Result<ExportTracePartialSuccess, Failure> {
        let result = tokio::time::timeout(CALL_TIMEOUT, self.call(body)).await;
        result.map_err(|_| retryable("the collector is not responding"))?
    }

    /// Makes one export call without a time limit. Connects if needed, and keeps the connection only after a success.
    async fn call(&mut self, body: Bytes) -> Result<ExportTracePartialSuccess, Failure> {
        let authority = match &self.address {
            Address::Tcp(host) => host,
            Address::Unix(_) => "localhost",
        };
        let request = http::Request::post(format!("http://{authority}{}", otlp::EXPORT_PATH))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .map_err(|error| permanent(format!("the address is not host:port: {error}")))?;
        let connection = match self.connection.take() {
            Some(connection) if !connection.task.is_finished() => connection,
            _ => Connection::open(&self.dialer, &self.address).await?,
        };
        let mut requests = connection
            .requests
            .clone()
            .ready()
            .await
            .map_err(retryable)?;
        let (response, mut stream) = requests.send_request(request, false).map_err(retryable)?;
        stream.send_data(body, true).map_err(retryable)?;
        let rejected = read_response(response.await.map_err(retryable)?).await?;
        self.connection = Some(connection);
        Ok(rejected)
    }
}

/// Encodes a request as a gRPC message.
pub(crate) fn frame(request: &ExportTraceServiceRequest) -> Bytes {
    let len = request.encoded_len();
    let mut body = Vec::with_capacity(PREFIX_BYTES + len);
    body.put_u8(0);
    body.put_u32(u32::try_from(len).unwrap_or(u32::MAX));
    request.encode(&mut body).expect("a vector takes all bytes");
    body.into()
}

/// Reads the collector's response to its end. Returns the number of spans that it rejected, with its reason. Fails if the
/// HTTP or gRPC status is an error, or if the response is too large or malformed.
async fn read_response(
    response: http::Response<h2::RecvStream>,
) -> Result<ExportTracePartialSuccess, Failure> {
    let (head, mut stream) = response.into_parts();
    if head.status != http::StatusCode::OK {
        return Err(Failure {
            message: format!("the collector returned HTTP status {}", head.status),
            is_retryable: matches!(head.status.as_u16(), 429 | 502..=504),
        });
    }
    let mut body = Vec::new();
    while let Some(data) = stream.data().await {
        let data = data.map_err(retryable)?;
        if body.len() + data.len() > RESPONSE_BYTES_MAX as usize {
            return Err(permanent("the collector's response is too large"));
        }
        stream
            .flow_control()
            .release_capacity(data.len())
            .map_err(retryable)?;
        body.extend(data);
    }
    // A call that fails at once has its status in the header.
    let trailers = stream.trailers().await.map_err(retryable)?;
    check_status(&trailers.unwrap_or(head.headers))?;
    let message = body.get(PREFIX_BYTES..).unwrap_or_default();
    let response = otlp::ExportTraceServiceResponse::decode(message).map_err(permanent)?;
    Ok(response.partial_success.unwrap_or_default())
}

/// Fails unless `fields` has the `grpc-status` 0. The failure is retryable for the `RETRYABLE_CODES`.
fn check_status(fields: &HeaderMap) -> Result<(), Failure> {
    let text = |name| fields.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        Some("0") => Ok(()),
        None => Err(permanent(
            "the response is not gRPC; use the collector's port for OTLP over gRPC",
        )),
        Some(code) => Err(Failure {
            message: format!(
                "gRPC status {code}: {}",
                unescape_lossy(text("grpc-message").unwrap_or("").as_bytes())
            ),
            is_retryable: RETRYABLE_CODES.contains(&code),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_grpc_targets() {
        for (text, host) in [
            ("a:4317", "a:4317"),
            ("dns:///a:1", "a:1"),
            ("http://a:1/", "a:1"),
            (":1", "localhost:1"),
            ("a", "a:443"),
            ("[::1]", "[::1]:443"),
            ("[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(Address::parse(text), Address::Tcp(host.to_owned()));
        }
        assert_eq!(
            Address::parse("unix:///a/b"),
            Address::Unix("/a/b".to_owned())
        );
        assert_eq!(Address::parse("unix:b"), Address::Unix("b".to_owned()));
    }
}
