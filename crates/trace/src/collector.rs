//! The gRPC call to the collector.
//!
//! Source: OTLP 1.x, "OTLP/gRPC".
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_client::{RawChannel, RawError, Settings};
use tokio::sync::mpsc;

use crate::otlp::{self, ExportTracePartialSuccess};

/// Longest time of a call, with connecting. Source: opentelemetry-go v1.43.0 otlpconfig `DefaultTimeout`.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Codes after which a call is repeated: Canceled, DeadlineExceeded, Aborted, OutOfRange, Unavailable and DataLoss.
const RETRYABLE_CODES: [i32; 6] = [1, 4, 10, 11, 14, 15];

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

impl From<RawError> for Failure {
    fn from(error: RawError) -> Self {
        match error {
            RawError::Status(code, message) => Self {
                message: format!("gRPC status {code}: {message}"),
                is_retryable: RETRYABLE_CODES.contains(&code),
            },
            broken_connection => retryable(broken_connection),
        }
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

    /// Returns the address as an endpoint without TLS.
    fn endpoint(&self) -> String {
        match self {
            Self::Tcp(host) => format!("http://{host}"),
            Self::Unix(path) => format!("unix://{path}"),
        }
    }
}

/// Client of the collector. It connects at the first call, and again after a failed one.
pub(crate) struct Collector {
    endpoint: String,
    settings: Settings,
    channel: Option<RawChannel>,
}

impl Collector {
    pub(crate) fn new(address: &str) -> Self {
        let mut settings = Settings::default();
        settings.dial_timeout = CALL_TIMEOUT;
        // A collector disconnects a client that pings it too often.
        settings.keepalive_time = Duration::ZERO;
        settings.max_response_bytes = RESPONSE_BYTES_MAX;
        Self {
            endpoint: Address::parse(address).endpoint(),
            settings,
            channel: None,
        }
    }

    /// Sends an encoded export request. Returns the number of spans that the collector rejected, with its reason.
    pub(crate) async fn export(
        &mut self,
        request: Bytes,
    ) -> Result<ExportTracePartialSuccess, Failure> {
        let result = tokio::time::timeout(CALL_TIMEOUT, self.call(request)).await;
        result.map_err(|_| retryable("the collector is not responding"))?
    }

    /// Makes one export call without a time limit. Connects if needed, and keeps the channel only after a success.
    async fn call(&mut self, request: Bytes) -> Result<ExportTracePartialSuccess, Failure> {
        let channel = match self.channel.take() {
            Some(channel) => channel,
            None => RawChannel::open(&self.endpoint, &self.settings)
                .await
                .map_err(retryable)?,
        };
        let (sender, requests) = mpsc::channel(1);
        sender
            .try_send(request)
            .expect("a new queue has space for one request");
        drop(sender);

        let mut responses = channel.call(otlp::EXPORT_PATH, &[], requests).await?;
        // The stream is read to its end, because the call's gRPC status follows its response.
        let mut encoded = Bytes::new();
        while let Some(message) = responses.message().await? {
            encoded = message;
        }
        let response = otlp::ExportTraceServiceResponse::decode(encoded).map_err(permanent)?;
        self.channel = Some(channel);
        Ok(response.partial_success.unwrap_or_default())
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
