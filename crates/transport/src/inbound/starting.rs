//! Responses of a member that has not started yet.
use std::convert::Infallible;
use std::net::TcpListener;
use std::time::Duration;

use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_net::Listener;

use super::ACCEPT_PAUSE;
use crate::Error;
use crate::headers::SERVER_VERSION;

/// Maximum time for receiving the headers of a request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(1);

/// Responds to every request on a listener with status 503, which says that this member has not started yet. Members that
/// bootstrap a cluster together send requests to each other first, and this way none of them waits. The function runs until it
/// is dropped. It needs a tokio runtime with time and I/O enabled.
///
/// Differs from etcd, where these requests wait until they time out.
///
/// # Errors
///
/// If `server_version` is not valid in a header, or if the listener cannot be registered with the runtime.
///
/// # Cancel safety
///
/// Cancel safe: later connections wait for the next server on the listener.
pub async fn answer_while_starting(
    listener: TcpListener,
    server_version: &str,
) -> Result<Infallible, Error> {
    serve_while_starting(listener.into(), server_version).await
}

/// Does the same as [`answer_while_starting`] for a listener of any kind.
///
/// # Errors
///
/// If `server_version` is not valid in a header, or if the listener cannot be registered with the runtime.
///
/// # Cancel safety
///
/// Cancel safe: later connections wait for the next server on the listener.
pub async fn serve_while_starting(
    listener: Listener,
    server_version: &str,
) -> Result<Infallible, Error> {
    let version = HeaderValue::from_str(server_version)
        .map_err(|_| Error::Malformed("setting fits no header"))?;
    let listener = listener.register()?;
    loop {
        let Ok(incoming) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let version = version.clone();
        let answer = service_fn(move |_: Request<Incoming>| {
            let text = Bytes::from_static(b"the member has not started\n");
            let mut answer = Response::new(Full::new(text));
            *answer.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            let headers = answer.headers_mut();
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
            // A response without a version would look like that of a member that is too old.
            headers.insert(SERVER_VERSION, version.clone());
            async move { Ok::<_, Infallible>(answer) }
        });
        let mut serving = http1::Builder::new();
        serving
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIME_MAX)
            .title_case_headers(true);
        tokio::spawn(async move {
            let Some(socket) = incoming.establish().await else {
                return;
            };
            // If the connection fails, the client repeats its request.
            let _ = serving.serve_connection(TokioIo::new(socket), answer).await;
        });
    }
}
