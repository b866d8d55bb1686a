//! The gRPC call to the collector.
//!
//! Source: OTLP 1.x, "OTLP/gRPC".
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_client::{RawChannel, RawError, Settings};
use tokio::sync::mpsc;

use crate::otlp::{self, ExportTracePartialSuccess, ExportTraceServiceResponse};

/// Longest time of a call, with connecting. Source: opentelemetry-go v1.43.0 otlpconfig `DefaultTimeout`.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response, in bytes.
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
            RawError::NotSent(_) | RawError::Interrupted(_) => retryable(error),
        }
    }
}

/// Returns the endpoint for the address of a collector. The default host is `localhost`, and the default port 443.
///
/// Source: gRPC's doc/naming.md. Differs from etcd: `http://` is accepted, because collectors are often named so.
fn endpoint(address: &str) -> String {
    if address.starts_with("unix:") {
        return address.to_owned();
    }
    let schemes = ["dns:///", "passthrough:///", "http://"];
    let host = schemes
        .iter()
        .find_map(|scheme| address.strip_prefix(scheme));
    let host = host.unwrap_or(address).trim_end_matches('/');
    match host {
        _ if host.starts_with(':') => format!("localhost{host}"),
        _ if host.ends_with(']') || !host.contains(':') => format!("{host}:443"),
        _ => host.to_owned(),
    }
}

/// Client of the collector. It connects at the first call, and again after a failed one.
pub(crate) struct Collector {
    endpoint: String,
    channel: Option<RawChannel>,
}

impl Collector {
    pub(crate) fn new(address: &str) -> Self {
        Self {
            endpoint: endpoint(address),
            channel: None,
        }
    }

    /// Sends an encoded request. Returns the number of spans that the collector rejected, with its reason.
    pub(crate) async fn export(
        &mut self,
        body: Bytes,
    ) -> Result<ExportTracePartialSuccess, Failure> {
        let result = tokio::time::timeout(CALL_TIMEOUT, self.call(body)).await;
        result.map_err(|_| retryable("the collector is not responding"))?
    }

    /// Makes one export call without a time limit. Connects if needed, and keeps the connection only after a success.
    async fn call(&mut self, body: Bytes) -> Result<ExportTracePartialSuccess, Failure> {
        let channel = match self.channel.take() {
            Some(channel) => channel,
            None => self.connect().await?,
        };
        let (sender, requests) = mpsc::channel(1);
        sender.try_send(body).map_err(permanent)?;
        drop(sender);
        let mut responses = channel.call(otlp::EXPORT_PATH, &[], requests).await?;
        let mut response = Bytes::new();
        // The status of the call follows its response.
        while let Some(message) = responses.message().await? {
            response = message;
        }
        let response = ExportTraceServiceResponse::decode(response).map_err(permanent)?;
        self.channel = Some(channel);
        Ok(response.partial_success.unwrap_or_default())
    }

    async fn connect(&self) -> Result<RawChannel, Failure> {
        let mut settings = Settings::default();
        settings.dial_timeout = CALL_TIMEOUT;
        settings.keepalive_time = Duration::ZERO;
        settings.max_response_bytes = RESPONSE_BYTES_MAX;
        RawChannel::open(&self.endpoint, &settings)
            .await
            .map_err(retryable)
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
            ("unix:///a/b", "unix:///a/b"),
            ("unix:b", "unix:b"),
        ] {
            assert_eq!(endpoint(text), host);
        }
    }
}
