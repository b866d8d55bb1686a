//! Responses of a member that has not started yet.
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::{CONNECTION, HeaderValue};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use quorate_net::Listener;

use super::ACCEPT_PAUSE;
use crate::Error;
use crate::headers::{CHECKSUM, PEER_URLS, SERVER_VERSION, checksum_of};
use crate::outbound::EXTENSION_PREFIX;

/// Maximum time for receiving the headers of a request, and then its body.
const REQUEST_TIME_MAX: Duration = crate::config::CONNECTION_TIMEOUT_DEFAULT;
/// Largest body that is read before the response, in bytes. A connection that is closed with unread bytes is reset.
const SKIPPED_BYTES_MAX: usize = 256 << 10;
const NOT_STARTED: &str = "the member has not started";
const EMPTY: &str = "empty";
/// Largest number of callers that are remembered.
const CALLERS_MAX: usize = 16;

/// State of a member that has not started. Its responses contain a token, by which others can tell whether an address
/// leads to its process. It also remembers the members that contact it.
#[derive(Debug, Default)]
pub struct Newcomer {
    token: Option<u64>,
    is_empty: AtomicBool,
    /// The one topic to which it responds, with the response.
    told: Mutex<Option<(&'static str, Bytes)>>,
    callers: Mutex<BTreeSet<Vec<String>>>,
}

impl Newcomer {
    /// Creates one that shows this token.
    #[must_use]
    pub fn new(token: u64) -> Self {
        Self {
            token: Some(token),
            ..Self::default()
        }
    }

    /// Sets what the member tells others. `is_empty` means that it has no data, and has never had any as far as it
    /// knows. `told` is the one topic that it answers, with the response.
    pub fn show(&self, is_empty: bool, told: Option<(&'static str, Bytes)>) {
        self.is_empty.store(is_empty, Ordering::Relaxed);
        *self.told.lock() = told;
    }

    /// Returns the peer URLs of each member that has contacted it.
    pub fn callers(&self) -> BTreeSet<Vec<String>> {
        self.callers.lock().clone()
    }

    /// Returns true if a request has failed because it has reached a member that has not started, and is empty.
    #[must_use]
    pub fn is_empty_in(error: &Error) -> bool {
        matches!(error, Error::Status { text, .. } if text.starts_with(NOT_STARTED) && text.trim_end().ends_with(EMPTY))
    }

    /// Returns the token of the member that a failed request has reached.
    #[must_use]
    pub fn token_in(error: &Error) -> Option<u64> {
        let Error::Status { text, .. } = error else {
            return None;
        };
        let mut words = text.strip_prefix(NOT_STARTED)?.split_whitespace();
        words.next()?.parse().ok()
    }

    /// Remembers the caller's peer URLs, and responds: with the response that was set for the request's topic, or else with
    /// status 503, the token, and whether the member is empty.
    fn respond_to(&self, request: &Parts) -> Response<Bytes> {
        let urls = request.headers.get(PEER_URLS);
        let urls = urls.and_then(|urls| urls.to_str().ok()).unwrap_or("");
        let mut callers = self.callers.lock();
        if !urls.is_empty() && callers.len() < CALLERS_MAX {
            callers.insert(urls.split(',').map(str::to_owned).collect());
        }
        let requested_topic = request.uri.path().strip_prefix(EXTENSION_PREFIX);
        if let Some((topic, body)) = &*self.told.lock()
            && requested_topic == Some(*topic)
        {
            let mut response = Response::new(body.clone());
            response.headers_mut().insert(CHECKSUM, checksum_of(body));
            return response;
        }
        let token = self
            .token
            .map_or_else(String::new, |token| format!("{token}\n"));
        let is_empty = self.is_empty.load(Ordering::Relaxed);
        let empty = if is_empty { EMPTY } else { "" };
        unavailable(format!("{NOT_STARTED}\n{token}{empty}"))
    }
}

fn unavailable(text: String) -> Response<Bytes> {
    let mut response = Response::new(text.into());
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

/// Responds to every request on a listener with status 503, which says that this member has not started yet. Members that
/// bootstrap a cluster together first send requests to each other, and would otherwise all wait. The function runs
/// until it is dropped. It needs a tokio runtime with time and I/O enabled. The responses carry the token and state of
/// `newcomer`, which also records the callers.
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
pub async fn serve_as_newcomer(
    listener: Listener,
    server_version: &str,
    newcomer: Arc<Newcomer>,
) -> Result<Infallible, Error> {
    let version = HeaderValue::from_str(server_version)
        .map_err(|_| Error::Malformed("setting is not a valid header"))?;
    serve(listener, move |request| {
        let mut response = newcomer.respond_to(request);
        // A response without a version would look like that of a member that is too old.
        let headers = response.headers_mut();
        headers.insert(SERVER_VERSION, version.clone());
        response
    })
    .await
}

/// Responds to the probes of a member that has not started: `/livez` succeeds, and all else fails with the text of `reason`.
///
/// # Errors
/// The listener cannot be registered with the runtime.
pub async fn serve_probes(
    listener: Listener,
    reason: Arc<Mutex<String>>,
) -> Result<Infallible, Error> {
    serve(listener, move |request| match request.uri.path() {
        path if path == "/livez" || path.starts_with("/livez/") => Response::new("ok\n".into()),
        _ => unavailable(format!("{NOT_STARTED}: {}\n", reason.lock())),
    })
    .await
}

/// Accepts connections until it is dropped. Answers one request on each with `respond`, and then closes it.
async fn serve(
    listener: Listener,
    respond: impl Fn(&Parts) -> Response<Bytes> + Send + Sync + 'static,
) -> Result<Infallible, Error> {
    let listener = listener.register()?;
    let respond = Arc::new(respond);
    loop {
        let Ok(incoming) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let respond = respond.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let (head, body) = request.into_parts();
            let mut answer = respond(&head).map(Full::new);
            let headers = answer.headers_mut();
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
            async move {
                // The body is read first, because closing a connection with unread bytes would reset it.
                let skipped = Limited::new(body, SKIPPED_BYTES_MAX).collect();
                let _ = tokio::time::timeout(REQUEST_TIME_MAX, skipped).await;
                Ok::<_, Infallible>(answer)
            }
        });
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIME_MAX)
            .title_case_headers(true);
        tokio::spawn(async move {
            let Some(socket) = incoming.establish().await else {
                return;
            };
            // If the connection fails, the client repeats its request.
            let _ = builder
                .serve_connection(TokioIo::new(socket), service)
                .await;
        });
    }
}
