//! HTTP/1.1 connections: health, version, metrics, and the JSON gateway with its websockets.
mod chunk;
mod idle;
mod target;

use std::cell::Cell;
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::HeaderMap;
use hyper::body::Incoming;
use hyper::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HOST, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;

use self::chunk::ChunkWriter;
use self::idle::{ObservedIo, Progress, Wait};
pub(crate) use self::target::escape_target;
use crate::client_http::{ClientHttp, plain_error};
use crate::close_log::ClientLog;
use crate::connection_info::ConnectionInfo;
use crate::gateway::{
    ClientConnection, HttpBody, RequestBody, SharedIo, WebSocketCall, encode_handshake,
};
use crate::gzip;
use crate::http2::ConnectionState;
use crate::request_budget::TOO_MANY_CALLS;
use crate::service_api::{HttpRequest, HttpResponse, Service};
use crate::thread_state::{CALL_BYTES, ThreadState};

/// Time that a client has to send a request's header, once it has begun.
///
/// Source: etcd v3.7.1 server/embed/serve.go, `ReadHeaderTimeout`.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Maximum number of buffered bytes of a request.
const BUFFER_MAX_BYTES: usize = 64 * 1024;

/// Maximum number of header fields: as many as fit the buffer, since each has at least a letter, a colon and a line
/// end.
const HEADERS_MAX: usize = BUFFER_MAX_BYTES / 4;

/// Time that a client may still send after the last response. The system resets a connection that is closed with unread
/// bytes, and the client could lose the response.
///
/// Source: Go 1.26 net/http/server.go `rstAvoidanceDelay`.
const LINGER: Duration = Duration::from_millis(500);

/// Path with the only long response, which is compressed for clients that prefer it.
const COMPRESSED_PATH: &str = "/metrics";

/// Approximate memory of a decoded header field without its name and value, in bytes. A growing list has unused room.
const FIELD_OVERHEAD_BYTES: usize = 96;

/// Returns the approximate memory of decoded header fields with these lengths.
pub(crate) fn header_bytes(lengths: impl Iterator<Item = usize>) -> usize {
    lengths.map(|len| FIELD_OVERHEAD_BYTES + len).sum()
}

/// Serves an HTTP/1.1 connection of a client, with the JSON gateway and its websockets, until it ends or is closed for
/// reading too slowly. If `stop` becomes true, it ends after the request in progress.
///
/// # Cancel safety
///
/// Dropping it drops the connection.
pub(crate) async fn serve_client<S, T>(
    io: T,
    client: Rc<ConnectionInfo>,
    http: Rc<ClientHttp<S>>,
    thread: Rc<ThreadState>,
    stop: watch::Receiver<bool>,
) where
    S: Service,
    T: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let io = SharedIo::new(io);
    let client = ClientConnection::new(&io, client, &thread);
    let now_ms = thread.now_ms.get();
    let log = thread.client_log(client.info().remote);
    // Registering lets the thread's tick check this connection. `too_slow` becomes ready when the thread closes it.
    let (state, too_slow) =
        ConnectionState::for_http1(client.unsent().clone(), log.clone(), now_ms);
    thread.register(&state);
    // A response that accepts a websocket leaves its call here. The call is served after hyper has released the
    // connection.
    let websocket = Cell::new(None);
    let answer = async |request: hyper::Request<RequestBody>| {
        let fields = request.headers().iter();
        let bytes = header_bytes(fields.map(|(name, value)| name.as_str().len() + value.len()));
        // A large header counts as several calls. A usual one counts nothing, so that health checks are never refused.
        let Some(_header_guard) = thread.begin_stream(bytes / CALL_BYTES, 0) else {
            let status = client.requests().refuse(TOO_MANY_CALLS);
            return respond(plain_error(429, status.message()), false);
        };
        let mut response = http.respond(request, &client).await;
        let call = response.extensions_mut().remove::<WebSocketCall>();
        websocket.set(call.map(Box::new));
        response
    };
    let served = async {
        let read_ahead = serve_with(&io, &answer, &log, stop.clone()).await;
        if let (Some(call), Some(read_ahead)) = (websocket.take(), read_ahead) {
            // The box keeps the tasks of all other connections small.
            Box::pin(
                http.gateway()
                    .serve_websocket(*call, io.clone(), read_ahead.into(), &client),
            )
            .await;
        }
        Box::pin(linger(io, stop)).await;
    };
    tokio::select! {
        () = served => {}
        () = too_slow => {}
    }
}

/// Serves an HTTP/1.1 connection by passing each request to `service`, without the JSON gateway or access rules. If `stop`
/// becomes true, it ends after the request in progress.
///
/// # Cancel safety
///
/// Dropping it drops the connection.
pub(crate) async fn serve<S, T>(io: T, service: Rc<S>, log: &ClientLog, stop: watch::Receiver<bool>)
where
    S: Service,
    T: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let io = SharedIo::new(io);
    let answer = |request: hyper::Request<RequestBody>| {
        let service = service.clone();
        async move {
            let (head, _) = request.into_parts();
            respond(
                service.http(to_http_request(&head)).await,
                may_compress(&head),
            )
        }
    };
    serve_with(&io, answer, log, stop.clone()).await;
    linger(io, stop).await;
}

/// Answers requests with `answer` until the connection ends or switches to a websocket. In the second
/// case, returns the bytes that were read after the last request; otherwise `None`.
///
/// hyper has the connection only while a request or a response is under way. It is dropped with its buffers while the
/// connection waits for the next request, or for the next chunk of a response such as a watch.
pub(crate) async fn serve_with<T, F>(
    io: &SharedIo<T>,
    answer: impl Fn(hyper::Request<RequestBody>) -> F,
    log: &ClientLog,
    mut stop: watch::Receiver<bool>,
) -> Option<Bytes>
where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
    F: Future<Output = hyper::Response<HttpBody>>,
{
    loop {
        let served = Box::pin(run_hyper(io.clone(), &answer, &mut stop)).await;
        let (read_ahead, wait) = match served {
            Ok(served) => served,
            Err(error) => {
                log_error(log, &error);
                return None;
            }
        };
        match wait {
            // hyper has finished with the connection.
            None => return None,
            Some(Wait::Upgrade(response)) => {
                let mut io = io.clone();
                io.write_all(&response).await.ok()?;
                io.flush().await.ok()?;
                return Some(read_ahead);
            }
            Some(Wait::Request) => io.unread(read_ahead),
            Some(Wait::Chunk { body, is_last }) => {
                io.unread(read_ahead);
                write_chunks(io.clone(), body).await.ok()?;
                if is_last {
                    return None;
                }
            }
        }
        if !wait_for_request(io, &mut stop).await {
            return None;
        }
    }
}

/// Waits for the first byte of the next request, without a time limit. Returns false if the connection or the server ends before.
async fn wait_for_request<T: AsyncRead + Unpin>(
    io: &SharedIo<T>,
    stop: &mut watch::Receiver<bool>,
) -> bool {
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => false,
        is_readable = poll_fn(|cx| io.poll_fill(cx)) => is_readable,
    }
}

/// Logs an error for which hyper has closed the connection, unless the client has gone by itself.
fn log_error(log: &ClientLog, error: &hyper::Error) {
    if error.is_timeout() {
        log.closed("timed out reading the request header");
    } else if error.is_parse_too_large() {
        log.closed("the request header is too large");
    } else if error.is_parse() {
        log.closed("a malformed request");
    }
}

/// Lets hyper serve a connection until hyper has finished with it, or until the connection is merely waiting for the
/// next request or response chunk. Returns the bytes that hyper has read ahead, and in the second case the awaited
/// event.
///
/// Requests that repeat the `Host` field, or lack it where HTTP/1.1 requires it, are rejected without calling `answer`.
async fn run_hyper<T, F>(
    io: SharedIo<T>,
    answer: &impl Fn(hyper::Request<RequestBody>) -> F,
    stop: &mut watch::Receiver<bool>,
) -> hyper::Result<(Bytes, Option<Wait>)>
where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
    F: Future<Output = hyper::Response<HttpBody>>,
{
    let progress = &Rc::new(Progress::default());
    let handler = service_fn(|request: hyper::Request<Incoming>| {
        let request = progress.begin(request);
        let io = io.clone();
        async move {
            let response = match host_header_error(&request) {
                Some(text) => respond(bad_request(text), false),
                None => answer(request).await,
            };
            if response.status() == hyper::StatusCode::SWITCHING_PROTOCOLS {
                progress.upgrade(encode_handshake(response.headers()));
                // hyper flushes while it waits for the response, and then loses the connection.
                return std::future::pending().await;
            }
            Ok::<_, Infallible>(progress.respond(response, io))
        }
    });
    let io = ObservedIo {
        io: io.clone(),
        progress: progress.clone(),
    };
    let mut connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .max_buf_size(BUFFER_MAX_BYTES)
        .max_headers(HEADERS_MAX)
        .half_close(true)
        // Clients in C search for Go's spelling of a name, such as `X-Etcd-Index`.
        .title_case_headers(true)
        .serve_connection(TokioIo::new(io), handler);
    let until_wait = poll_fn(|cx| poll_hyper(&mut connection, cx, || progress.take_wait()));
    let outcome = tokio::select! {
        biased;
        outcome = until_wait => Some(outcome),
        _ = stop.wait_for(|stop| *stop) => None,
    };
    let wait = match outcome {
        Some(outcome) => outcome?,
        None => {
            // The server stops, so hyper only finishes the request in progress.
            Pin::new(&mut connection).graceful_shutdown();
            poll_fn(|cx| poll_hyper(&mut connection, cx, || progress.take_upgrade())).await?
        }
    };
    Ok((connection.into_parts().read_buf, wait))
}

/// Polls hyper's connection. Ready with `None` when hyper has finished, or with the event that `take_wait` finds.
fn poll_hyper(
    connection: &mut (impl Future<Output = hyper::Result<()>> + Unpin),
    cx: &mut Context<'_>,
    take_wait: impl FnOnce() -> Option<Wait>,
) -> Poll<hyper::Result<Option<Wait>>> {
    match Pin::new(connection).poll(cx) {
        Poll::Ready(ended) => Poll::Ready(ended.map(|()| None)),
        Poll::Pending => match take_wait() {
            Some(wait) => Poll::Ready(Ok(Some(wait))),
            None => Poll::Pending,
        },
    }
}

/// Sends the rest of a response in the chunked encoding. A line of JSON becomes one chunk, even if it spans several frames,
/// because some clients parse each chunk as a response. Any other frame is a chunk of its own.
///
/// Source: RFC 9112, section 7.1.
async fn write_chunks(mut io: impl AsyncWrite + Unpin, mut body: HttpBody) -> io::Result<()> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(io::Error::other)?;
        let data = frame.into_data().unwrap_or_default();
        // An empty chunk would end the response.
        if data.is_empty() {
            continue;
        }
        let chunk_len = body.take_line_len().unwrap_or(data.len());
        let mut chunk = ChunkWriter::new(chunk_len, data).map_err(io::Error::other)?;
        // The writer takes the remaining frames of the chunk from the body.
        poll_fn(|cx| chunk.poll_write(cx, &mut io, &mut body)).await?;
    }
    io.write_all(b"0\r\n\r\n").await?;
    io.flush().await
}

/// Closes the sending side, and discards input until the client closes too, the server stops, or [`LINGER`] is over.
async fn linger(mut io: impl AsyncRead + AsyncWrite + Unpin, mut stop: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        _ = tokio::time::timeout(LINGER, drain(&mut io)) => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

/// Closes the sending side, and reads until the client closes its own.
async fn drain(io: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    io.shutdown().await?;
    tokio::io::copy(io, &mut tokio::io::sink()).await?;
    Ok(())
}

/// Returns the parts of a request's header that a service needs.
pub(crate) fn to_http_request(head: &Parts) -> HttpRequest {
    HttpRequest {
        method: head.method.as_str().into(),
        path: head.uri.path().into(),
        query: head.uri.query().unwrap_or("").into(),
        accept: head
            .headers
            .get(hyper::header::ACCEPT)
            .and_then(|value| value.to_str().ok())
            .unwrap_or("")
            .into(),
    }
}

/// Returns the error for a request without the field `Host`, or with several.
///
/// Source: Go 1.26 net/http/server.go `readRequest`, request.go `readRequest`.
fn host_header_error<B>(request: &hyper::Request<B>) -> Option<&'static str> {
    let is_required =
        request.version() == hyper::Version::HTTP_11 && request.method() != hyper::Method::CONNECT;
    match request.headers().get_all(HOST).iter().count() {
        0 if is_required => Some("400 Bad Request: missing required Host header"),
        0 | 1 => None,
        _ => Some("400 Bad Request"),
    }
}

/// Returns the response to a request that Go's server rejects before any handler. It closes the connection.
fn bad_request(text: &'static str) -> HttpResponse {
    HttpResponse {
        status: 400,
        headers: vec![
            ("content-type", "text/plain; charset=utf-8".into()),
            ("connection", "close".into()),
        ],
        body: Bytes::from_static(text.as_bytes()),
    }
}

/// Returns true if the request is for `/metrics`, the only long response, and the client prefers gzip.
pub(crate) fn may_compress(head: &Parts) -> bool {
    head.uri.path() == COMPRESSED_PATH && prefers_gzip(&head.headers)
}

/// Returns true if the client prefers a compressed response.
///
/// Source: client_golang v1.23.2 prometheus/promhttp/http.go `negotiateEncodingWriter`.
fn prefers_gzip(headers: &HeaderMap) -> bool {
    let fields = headers.get_all(ACCEPT_ENCODING).iter();
    let encodings: Vec<(&str, f32)> = fields
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(parse_encoding)
        .collect();
    let weight_of = |offer: &str| {
        let matching = encodings
            .iter()
            .filter(|(name, _)| *name == offer || *name == "*");
        matching.map(|(_, weight)| *weight).fold(0.0, f32::max)
    };
    weight_of(gzip::NAME) > weight_of("identity")
}

/// Splits an item of `Accept-Encoding`, such as `gzip;q=0.5`, into its name and weight. The weight is 1 if it is missing, and 0
/// if it is malformed.
fn parse_encoding(item: &str) -> (&str, f32) {
    let (name, parameters) = item.split_once(';').unwrap_or((item, ""));
    let weight = match parameters.trim().strip_prefix("q=") {
        Some(weight) => weight.parse().unwrap_or(0.0),
        None => 1.0,
    };
    (name.trim(), weight)
}

/// Converts the response of a service to hyper's type. With `may_compress`, a body with status 200 is gzipped.
pub fn respond(answer: HttpResponse, may_compress: bool) -> hyper::Response<HttpBody> {
    let is_compressed = may_compress && answer.status == 200;
    let body = if is_compressed {
        gzip::compress(&answer.body)
    } else {
        answer.body
    };
    let mut response = hyper::Response::new(HttpBody::full(body));
    if is_compressed {
        let name = HeaderValue::from_static(gzip::NAME);
        response.headers_mut().insert(CONTENT_ENCODING, name);
    }
    *response.status_mut() = hyper::StatusCode::from_u16(answer.status)
        .unwrap_or(hyper::StatusCode::INTERNAL_SERVER_ERROR);
    for (name, value) in answer.headers {
        // The location of a redirect contains the query, which may have bytes that no header field allows.
        if let Ok(value) = HeaderValue::from_str(&value) {
            let headers = response.headers_mut();
            headers.insert(HeaderName::from_static(name), value);
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::call::Call;
    use crate::method::Method;
    use crate::service_api::{LocalBoxFuture, RequestStream, ResponseSink, UnaryResponse};
    use crate::status::Status;

    /// Returns the path as the body, after yielding once.
    struct Late;

    impl Service for Late {
        fn unary(&self, _: Method, _: Call, _: Bytes) -> UnaryResponse {
            UnaryResponse::Now(Err(Status::STOPPED))
        }
        fn stream(
            &self,
            _: Method,
            _: Call,
            _: RequestStream,
            _: ResponseSink,
        ) -> LocalBoxFuture<Result<(), Status>> {
            Box::pin(async { Err(Status::STOPPED) })
        }
        fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
            Box::pin(async move {
                tokio::task::yield_now().await;
                HttpResponse {
                    status: 200,
                    headers: vec![],
                    body: Bytes::from(request.path.to_string()),
                }
            })
        }
        fn stop(&self) {}

        fn tick(&self, _: u64) {}
    }

    /// Sends bytes, closes the sending side, and returns everything that the server sends.
    async fn answers(sent: String) -> String {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let (_stop, stopped) = watch::channel(false);
        let exchange = async {
            client.write_all(sent.as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            let mut answers = String::new();
            client.read_to_string(&mut answers).await.unwrap();
            answers
        };
        let log = ClientLog::default();
        tokio::join!(exchange, serve(server, Rc::new(Late), &log, stopped)).0
    }

    #[tokio::test]
    async fn half_closed_connection_gets_all_responses() {
        for version in ["1.0", "1.1"] {
            let request = format!("GET /health HTTP/{version}\r\nhost: x\r\n\r\n");
            let answer = answers(request).await;
            let first = format!("HTTP/{version} 200 OK\r\n");
            assert!(answer.starts_with(&first), "{answer}");
            assert!(answer.ends_with("\r\n\r\n/health"), "{answer}");
        }
        let both = ["/a", "/b"].map(|path| format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n"));
        let both = answers(both.concat()).await;
        assert!(both.contains("\r\n\r\n/aHTTP/1.1 200 OK\r\n"), "{both}");
        assert!(both.ends_with("\r\n\r\n/b"), "{both}");
    }

    #[tokio::test]
    async fn waiting_response_continues_without_hyper_and_keeps_the_connection_as_requested() {
        for (option, is_kept) in [("keep-alive", true), ("Close", false)] {
            let (mut client, server) = tokio::io::duplex(1 << 10);
            let (_stop, mut stopped) = watch::channel(false);
            let request = format!("GET / HTTP/1.1\r\nhost: x\r\nconnection: {option}\r\n\r\n");
            client.write_all(request.as_bytes()).await.unwrap();
            let (send, event) = tokio::sync::oneshot::channel::<Bytes>();
            let event = Cell::new(Some(event));
            let answer = async |_| {
                let frame = event
                    .take()
                    .unwrap()
                    .map(|data| Ok(Frame::data(data.unwrap())));
                let body = StreamBody::new(frame.into_stream());
                hyper::Response::new(HttpBody::Other(Box::pin(body)))
            };
            let io = SharedIo::new(server);
            let waiting = run_hyper(io.clone(), &answer, &mut stopped).await;
            let Ok((_, Some(Wait::Chunk { body, is_last }))) = waiting else {
                panic!("hyper has kept the connection");
            };
            assert_eq!(is_last, !is_kept);
            send.send("seventeen bytes..".into()).unwrap();
            write_chunks(io, body).await.unwrap();
            let mut text = String::new();
            client.read_to_string(&mut text).await.unwrap();
            assert!(text.contains("Transfer-Encoding: chunked"), "{text}");
            let end = "\r\n\r\n11\r\nseventeen bytes..\r\n0\r\n\r\n";
            assert!(text.ends_with(end), "{text}");
        }
    }

    #[tokio::test]
    async fn idle_connection_is_taken_from_hyper() {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let (_stop, mut stopped) = watch::channel(false);
        let request = b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\nhiGE";
        client.write_all(request).await.unwrap();
        let answer = async |request: hyper::Request<RequestBody>| {
            let mut body = request.into_body();
            let data = poll_fn(|cx| body.poll_data(cx)).await;
            hyper::Response::new(HttpBody::full(data.unwrap().unwrap()))
        };
        let idle = run_hyper(SharedIo::new(server), &answer, &mut stopped).await;
        assert!(matches!(idle, Ok((ahead, Some(Wait::Request))) if ahead == "GE"));
    }

    /// Outside of a runtime, a timer panics.
    #[test]
    fn idle_connection_has_no_time_limit() {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let io = SharedIo::new(server);
        let (_stop, mut stopped) = watch::channel(false);
        let mut idle = std::pin::pin!(wait_for_request(&io, &mut stopped));
        assert_eq!(idle.as_mut().now_or_never(), None);
        client.write_all(b"G").now_or_never().unwrap().unwrap();
        assert_eq!(idle.now_or_never(), Some(true));
    }

    #[tokio::test]
    async fn headers_are_limited_by_total_bytes_not_by_count() {
        let request = |headers: &str| format!("GET / HTTP/1.1\r\nhost: x\r\n{headers}\r\n");
        let most = (BUFFER_MAX_BYTES - request("").len()) / 4;
        let distinct: String = (0..4_000).map(|n| format!("x-{n}: v\r\n")).collect();
        for headers in ["a:\r\n".repeat(most), distinct] {
            let answer = answers(request(&headers)).await;
            assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        }
        // The server reads the rest of the request, so that the response arrives.
        let answer = answers(request(&"a: b\r\n".repeat(BUFFER_MAX_BYTES))).await;
        assert!(answer.starts_with("HTTP/1.1 431 "), "{answer}");
    }

    #[test]
    fn gzip_is_negotiated_as_in_prometheus() {
        let cases = [
            ("gzip", true),
            ("deflate, gzip;q=0.5", true),
            ("gzip;q=0", false),
            ("identity, gzip", false),
            ("identity;q=0.2, gzip;q=0.3", true),
            ("*", false),
            ("zstd", false),
            ("gzip;q=x", false),
        ];
        for (wish, expected) in cases {
            let request = hyper::Request::builder().header(ACCEPT_ENCODING, wish);
            assert_eq!(
                prefers_gzip(request.body(()).unwrap().headers()),
                expected,
                "{wish}"
            );
        }
        assert!(!prefers_gzip(&HeaderMap::new()));
    }

    #[test]
    fn only_successful_responses_are_compressed() {
        let answer = |status| HttpResponse {
            status,
            headers: vec![],
            body: Bytes::from_static(b"metrics"),
        };
        let packed =
            |response: &hyper::Response<_>| response.headers().get(CONTENT_ENCODING).is_some();
        assert!(packed(&respond(answer(200), true)));
        assert!(!packed(&respond(answer(500), true)));
        assert!(!packed(&respond(answer(200), false)));
    }
}
