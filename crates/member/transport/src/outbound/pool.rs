//! Connection pool for requests with short responses.
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_net::Dialer;
use quorate_tls::ClientTls;

use super::body::RequestBody;
use super::connect::{Step, connect};
use crate::Error;
use crate::timeout::timeout;
use crate::timeout_stream::TimeoutStream;
use crate::url::PeerUrl;

/// Maximum idle time of a pooled connection. Peers close it after their read timeout of 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a request that may be repeated. Probes come every 4 s, and would otherwise need a TLS handshake each.
const IDEMPOTENT_IDLE_TIMEOUT: Duration = Duration::from_millis(4_500);

/// Maximum number of idle connections to one URL.
const IDLE_CONNECTIONS_MAX: usize = 32;

/// Maximum length of an error text in bytes.
const ERROR_TEXT_BYTES_MAX: usize = 4096;

/// Request with a complete body, so that it can be repeated.
#[derive(Clone, Debug)]
pub(crate) struct PeerRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// True if the request may arrive twice. It is then repeated if a reused connection fails.
    pub(crate) idempotent: bool,
    /// Maximum time until the complete response has arrived.
    pub(crate) timeout: Duration,
    /// Maximum size of the response body in bytes.
    pub(crate) response_bytes_max: usize,
}

/// Complete response.
#[derive(Debug)]
pub(crate) struct PeerResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl PeerResponse {
    /// Returns the beginning of the body as text, without the line feed at its end.
    pub(crate) fn text(&self) -> String {
        let shown = &self.body[..self.body.len().min(ERROR_TEXT_BYTES_MAX)];
        let text = String::from_utf8_lossy(shown);
        text.strip_suffix('\n').unwrap_or(&text).to_owned()
    }

    pub(crate) fn unexpected_status(&self) -> Error {
        Error::Status {
            code: self.status.as_u16(),
            text: self.text(),
        }
    }
}

/// Idle connections by URL.
pub(crate) struct Pool {
    idle: Mutex<BTreeMap<String, Vec<IdleConnection>>>,
    pub(super) dial: DialOptions,
}

/// Options for new connections.
#[derive(Clone, Debug)]
pub(crate) struct DialOptions {
    pub(crate) dialer: Dialer,
    /// Maximum time for connecting, without the lookup and the TLS handshake.
    pub(crate) connect_timeout: Duration,
    /// Time after which another attempt to connect starts beside a slow one.
    pub(crate) attempt_delay: Duration,
    /// Maximum time for which a write may be blocked.
    pub(crate) write_timeout: Duration,
    /// Local address. The system chooses one if this is `None`.
    pub(crate) local_address: Option<IpAddr>,
    /// Settings for URLs with TLS. Without them, such URLs cannot be reached.
    pub(crate) tls: Option<ClientTls>,
}

struct IdleConnection {
    sender: SendRequest<RequestBody>,
    since: Instant,
}

impl Pool {
    pub(crate) fn new(dial: DialOptions) -> Self {
        Self {
            idle: Mutex::new(BTreeMap::new()),
            dial,
        }
    }

    /// Sends a request and waits for the complete response. If a reused connection turns out to be closed, the request is
    /// repeated once on a new connection, provided that it was not sent or may arrive twice.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the connection is closed. The request may or may not have had its effect.
    pub(crate) async fn call(
        &self,
        url: &PeerUrl,
        call: &PeerRequest,
    ) -> Result<PeerResponse, Error> {
        let mut step = Step::Response;
        let response = timeout(call.timeout, self.call_untimed(url, call, &mut step)).await;
        response.ok_or(step.timed_out())?
    }

    /// Sends a request on an idle connection, without a time limit for the response. Uses a new connection if there is
    /// no idle one, or if it fails and the request can safely be repeated. Keeps `step` up to date for the caller's
    /// timeout error.
    async fn call_untimed(
        &self,
        url: &PeerUrl,
        call: &PeerRequest,
        step: &mut Step,
    ) -> Result<PeerResponse, Error> {
        if let Some(mut sender) = self.take_idle(url, call.idempotent)
            && sender.ready().await.is_ok()
        {
            let result = self.call_on(url, sender, call).await;
            let may_repeat = match &result {
                // A canceled request was never sent. An incomplete one may have arrived before the connection closed.
                Err(Error::Http(error)) => {
                    error.is_canceled() || (call.idempotent && error.is_incomplete_message())
                }
                _ => false,
            };
            if !may_repeat {
                return result;
            }
        }
        let sender = dial(url, &self.dial, step).await?;
        *step = Step::Response;
        self.call_on(url, sender, call).await
    }

    /// Opens a connection that is not part of the pool.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub(crate) async fn dial(&self, url: &PeerUrl) -> Result<SendRequest<RequestBody>, Error> {
        dial(url, &self.dial, &mut Step::Lookup).await
    }

    /// Same as [`Self::dial`], but with another write timeout.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub(crate) async fn dial_with_write_timeout(
        &self,
        url: &PeerUrl,
        stall_max: Duration,
    ) -> Result<SendRequest<RequestBody>, Error> {
        let options = DialOptions {
            write_timeout: stall_max,
            ..self.dial.clone()
        };
        dial(url, &options, &mut Step::Lookup).await
    }

    /// Sends a request on the connection `sender`, reads the whole response, and returns the connection to the pool.
    async fn call_on(
        &self,
        url: &PeerUrl,
        mut sender: SendRequest<RequestBody>,
        call: &PeerRequest,
    ) -> Result<PeerResponse, Error> {
        let body = RequestBody::from(call.body.clone());
        let request = build_request(
            url,
            call.method.clone(),
            &call.path,
            call.headers.clone(),
            body,
        )?;
        let (parts, body) = sender.send_request(request).await?.into_parts();
        let body = read_whole(body, call.response_bytes_max).await?;
        if sender.ready().await.is_ok() {
            self.put_idle(url, sender);
        }
        Ok(PeerResponse {
            status: parts.status,
            headers: parts.headers,
            body,
        })
    }

    /// Removes the most recently used idle connection to a URL from the pool, if one is still usable. An idempotent
    /// request accepts an older one, because it can be repeated if the peer has just closed the connection.
    fn take_idle(&self, url: &PeerUrl, is_idempotent: bool) -> Option<SendRequest<RequestBody>> {
        let mut idle = self.idle.lock();
        let connections = idle.get_mut(url.as_str())?;
        let timeout = if is_idempotent {
            IDEMPOTENT_IDLE_TIMEOUT
        } else {
            IDLE_TIMEOUT
        };
        connections.retain(|connection| {
            connection.since.elapsed() < timeout && !connection.sender.is_closed()
        });
        let newest = connections.pop();
        if connections.is_empty() {
            idle.remove(url.as_str());
        }
        newest.map(|connection| connection.sender)
    }

    /// Keeps a connection for reuse unless the URL has enough idle ones. Also closes all that were idle for too long.
    fn put_idle(&self, url: &PeerUrl, sender: SendRequest<RequestBody>) {
        let mut idle = self.idle.lock();
        idle.retain(|_, connections| {
            connections.retain(|connection| connection.since.elapsed() < IDEMPOTENT_IDLE_TIMEOUT);
            !connections.is_empty()
        });
        let connections = idle.entry(url.as_str().to_owned()).or_default();
        if connections.len() < IDLE_CONNECTIONS_MAX {
            connections.push(IdleConnection {
                sender,
                since: Instant::now(),
            });
        }
    }

    /// Closes all idle connections.
    pub(crate) fn clear(&self) {
        self.idle.lock().clear();
    }
}

/// Opens a connection and starts the task that drives it. Keeps `step` up to date, for a caller that times out.
///
/// # Cancel safety
///
/// Cancel safe.
async fn dial(
    url: &PeerUrl,
    options: &DialOptions,
    step: &mut Step,
) -> Result<SendRequest<RequestBody>, Error> {
    let socket = connect(url, options, step).await?;
    let (sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .handshake(TokioIo::new(TimeoutStream::new(
            socket,
            options.write_timeout,
        )))
        .await?;
    // The task ends when the sender and the response body are dropped, or when the socket fails.
    tokio::spawn(connection);
    Ok(sender)
}

/// Creates an HTTP request with the `Host` header of `url`. Fails if the path or the host is invalid.
pub(crate) fn build_request(
    url: &PeerUrl,
    method: Method,
    path: &str,
    headers: HeaderMap,
    body: RequestBody,
) -> Result<Request<RequestBody>, Error> {
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = path
        .parse()
        .map_err(|_| Error::Malformed("path of a request"))?;
    *request.headers_mut() = headers;
    let host = http::HeaderValue::from_str(url.authority())
        .map_err(|_| Error::Malformed("host of a request"))?;
    request.headers_mut().insert(http::header::HOST, host);
    Ok(request)
}

/// Reads a whole body. Fails if it has more than `bytes_max` bytes.
pub(crate) async fn read_whole(mut body: Incoming, bytes_max: usize) -> Result<Bytes, Error> {
    let mut whole = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        if whole.len() + data.len() > bytes_max {
            return Err(Error::TooLarge {
                bytes: (whole.len() + data.len()) as u64,
                limit: bytes_max as u64,
            });
        }
        whole.extend_from_slice(&data);
    }
    Ok(whole.freeze())
}
