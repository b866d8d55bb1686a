//! Metrics of a server.

use std::io;
use std::time::Duration;

use quorate_client::{Settings, http_get};

pub(crate) use quorate_insight::Metrics;

/// Reads `/metrics` of an endpoint.
pub(crate) async fn fetch_metrics(
    settings: &Settings,
    endpoint: &str,
    timeout: Duration,
) -> Result<Metrics, String> {
    match tokio::time::timeout(timeout, http_get(settings, endpoint, "/metrics")).await {
        Ok(Ok(text)) => Ok(Metrics::parse(&text)),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("context deadline exceeded".to_owned()),
    }
}

/// Returns the URL at which a listener on this machine is reached: a wildcard address becomes the loopback address.
pub(crate) fn local_url(listen_url: &str) -> String {
    listen_url
        .replace("//0.0.0.0:", "//127.0.0.1:")
        .replace("//[::]:", "//[::1]:")
}

/// Returns true if a request has failed because no server exists: the port is closed, or DNS does not have the name.
pub(crate) fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound
    )
}
