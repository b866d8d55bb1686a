//! Test service, an API server that runs it, and a client.
use std::cell::Cell;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

use bytes::{Bytes, BytesMut};
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::{HeaderMap, Request, Response};
use prost::Message as _;
use quorate_frontend::Traffic;
use quorate_frontend::{
    ApiServer, Call, Clock, HttpOptions, HttpRequest, HttpResponse, LocalBoxFuture, Message,
    Method, Options, Registry, RequestStream, ResponseSink, Service, Status, Stop, UnaryResponse,
};
use quorate_proto::etcdserverpb::PutRequest;

/// Counters of the service, for the test to check.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// Number of handled unary calls.
    pub(crate) unary: AtomicUsize,
    /// Number of handlers that exist.
    pub(crate) alive: AtomicUsize,
    /// Number of messages that streams could send.
    pub(crate) streamed: AtomicUsize,
    /// Lock that blocks slow work while the test holds it.
    pub(crate) gate: parking_lot::Mutex<()>,
}

/// Test service:
///
/// - Range: returns the request as the value of a put.
/// - Put: returns a value whose length is the key, in decimal.
/// - LeaseGrant: never responds.
/// - LeaseRevoke: responds when its work on the blocking pool has acquired the gate.
/// - Watch: echoes every message until the client has sent its last one.
/// - RangeStream: sends messages of 16 KiB forever.
#[derive(Debug)]
pub(crate) struct Echo {
    seen: Arc<Seen>,
    ticks: Cell<u64>,
}

struct Alive(Arc<Seen>);

impl Alive {
    fn new(seen: &Arc<Seen>) -> Self {
        seen.alive.fetch_add(1, Ordering::SeqCst);
        Self(seen.clone())
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        self.0.alive.fetch_sub(1, Ordering::SeqCst);
    }
}

fn value(bytes: Bytes) -> Message {
    Message::encode(&PutRequest {
        value: bytes,
        ..Default::default()
    })
}

impl Service for Echo {
    fn unary(&self, method: Method, call: Call, body: Bytes) -> UnaryResponse {
        self.seen.unary.fetch_add(1, Ordering::SeqCst);
        match method {
            Method::KvRange if call.metadata.token.as_deref() == Some("bad") => {
                UnaryResponse::Now(Err(Status::INVALID_AUTH_TOKEN))
            }
            Method::KvRange => UnaryResponse::Now(Ok(value(body))),
            Method::KvPut => {
                let put = PutRequest::decode(body).unwrap();
                let len: usize = std::str::from_utf8(&put.key).unwrap().parse().unwrap();
                UnaryResponse::Now(Ok(value(vec![b'v'; len].into())))
            }
            Method::KvTxn => {
                let alive = Alive::new(&self.seen);
                UnaryResponse::later(async move {
                    let _alive = alive;
                    tokio::task::yield_now().await;
                    Ok(value(body))
                })
            }
            Method::LeaseGrant => {
                let alive = Alive::new(&self.seen);
                UnaryResponse::later(async move {
                    let _alive = alive;
                    std::future::pending().await
                })
            }
            Method::LeaseRevoke => {
                let alive = Alive::new(&self.seen);
                let seen = self.seen.clone();
                UnaryResponse::later(async move {
                    let _alive = alive;
                    #[expect(clippy::disallowed_methods, reason = "a test has no limit of threads")]
                    let passed = tokio::task::spawn_blocking(move || drop(seen.gate.lock()));
                    passed.await.map_err(|_| Status::STOPPED)?;
                    Ok(value(body))
                })
            }
            other => UnaryResponse::Now(Err(Status::unknown_method(other.service(), other.name()))),
        }
    }

    fn stream(
        &self,
        method: Method,
        _: Call,
        mut inbound: RequestStream,
        outbound: ResponseSink,
    ) -> LocalBoxFuture<Result<(), Status>> {
        let alive = Alive::new(&self.seen);
        let seen = self.seen.clone();
        Box::pin(async move {
            let _alive = alive;
            if method == Method::KvRangeStream {
                inbound.only().await?;
                loop {
                    outbound.send(value(vec![b's'; 16 * 1024].into())).await?;
                    seen.streamed.fetch_add(1, Ordering::SeqCst);
                }
            }
            while let Some(message) = inbound.next().await? {
                outbound.send(value(message)).await?;
            }
            Ok(())
        })
    }

    fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
        Box::pin(async move {
            let body = format!("{} {} {}", request.method, request.path, request.query);
            HttpResponse {
                status: 200,
                headers: vec![("content-type", "text/plain".into())],
                body: body.into(),
            }
        })
    }

    fn stop(&self) {}

    fn tick(&self, now_ms: u64) {
        assert!(now_ms >= self.ticks.get(), "the clock never goes back");
        self.ticks.set(now_ms);
    }
}

/// Running API server, stopped and joined when dropped.
#[derive(Debug)]
pub(crate) struct TestServer {
    /// Address of the server.
    pub(crate) addr: SocketAddr,
    /// Counters of the service.
    pub(crate) seen: Arc<Seen>,
    /// Metrics of the server.
    pub(crate) registry: Arc<Registry>,
    stop: Stop,
    threads: Vec<JoinHandle<()>>,
}

impl TestServer {
    /// Starts an API server on a free port.
    pub(crate) fn start(options: Options) -> Self {
        Self::with_http_options(options, HttpOptions::default())
    }

    /// Starts an API server on a free port, with options for HTTP requests other than gRPC.
    pub(crate) fn with_http_options(options: Options, http: HttpOptions) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let seen = Arc::new(Seen::default());
        let registry = Arc::new(Registry::new(options.threads));
        let mut server = ApiServer::new(
            vec![(listener.into(), Traffic::GrpcAndHttp)],
            &options,
            Clock::start(),
            &registry,
        );
        server.set_http_options(http);
        let threads = server
            .workers
            .into_iter()
            .map(|worker| {
                let seen = seen.clone();
                let run = move || {
                    worker
                        .run(|| Echo {
                            seen,
                            ticks: Cell::new(0),
                        })
                        .unwrap()
                };
                std::thread::Builder::new()
                    .name("worker".to_owned())
                    .spawn(run)
                    .unwrap()
            })
            .collect();
        Self {
            addr,
            seen,
            registry,
            stop: server.stop,
            threads,
        }
    }

    /// Waits until this number of handlers exists.
    pub(crate) async fn wait_for_handlers(&self, count: usize) {
        let what = format!("{count} handlers exist");
        wait_until(&what, || self.seen.alive.load(Ordering::SeqCst) == count).await;
    }

    /// Tells the connection threads to stop, without waiting.
    pub(crate) fn begin_stop(&self) {
        self.stop.stop();
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop.stop();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() && !std::thread::panicking() {
                panic!("a worker panicked");
            }
        }
    }
}

/// Runs the client side of a test, with a time limit.
pub(crate) fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let limit = std::time::Duration::from_secs(300);
    tokio::task::LocalSet::new().block_on(&runtime, async {
        tokio::time::timeout(limit, test)
            .await
            .expect("the test takes too long")
    })
}

/// Waits until a condition is true.
pub(crate) async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..2_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    panic!("never happened: {what}");
}

/// Client, and the result of its connection once that has ended.
type Connected = (SendRequest<Bytes>, Rc<Cell<Option<Result<(), h2::Error>>>>);

/// Connects a client. The cell gets the connection's result when it ends.
pub(crate) async fn connect(addr: SocketAddr) -> Connected {
    handshake(tokio::net::TcpStream::connect(addr).await.unwrap()).await
}

/// Creates a client on an existing connection, as [`connect`] does.
pub(crate) async fn handshake(socket: tokio::net::TcpStream) -> Connected {
    let (client, connection) = h2::client::Builder::new()
        .initial_max_send_streams(100_000)
        .data_frame_budget(1 << 30)
        .handshake(socket)
        .await
        .unwrap();
    let ended = Rc::new(Cell::new(None));
    let result = ended.clone();
    tokio::task::spawn_local(async move { result.set(Some(connection.await)) });
    (client, ended)
}

/// Adds gRPC's prefix to a message.
pub(crate) fn framed(message: &[u8]) -> Bytes {
    let mut out = BytesMut::from(&[0][..]);
    out.extend_from_slice(&u32::try_from(message.len()).unwrap().to_be_bytes());
    out.extend_from_slice(message);
    out.freeze()
}

/// Creates the header of a gRPC request.
pub(crate) fn post(path: &str) -> http::request::Builder {
    Request::post(format!("http://test{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
}

/// Response to a call.
#[derive(Debug, Default)]
pub(crate) struct CallResponse {
    /// Response header.
    pub(crate) head: Response<()>,
    /// All received bytes, with prefixes.
    pub(crate) data: Vec<u8>,
    /// Trailers, or the header if there are none.
    pub(crate) trailers: HeaderMap,
}

impl CallResponse {
    /// Returns the status code and text.
    pub(crate) fn status(&self) -> (u8, String) {
        status_in(&self.trailers)
    }

    /// Returns the value of the put that is the only message of the response.
    pub(crate) fn value(&self) -> Bytes {
        assert_eq!(self.status(), (0, String::new()));
        let (prefix, body) = self.data.split_at(5);
        assert_eq!(prefix[0], 0);
        assert_eq!(
            u32::from_be_bytes(prefix[1..].try_into().unwrap()),
            u32::try_from(body.len()).unwrap()
        );
        PutRequest::decode(body).unwrap().value
    }
}

/// Returns the status code and text in trailers, or in a header that ends its call.
pub(crate) fn status_in(fields: &HeaderMap) -> (u8, String) {
    let code = fields["grpc-status"].to_str().unwrap().parse().unwrap();
    let text = fields
        .get("grpc-message")
        .map_or("", |v| v.to_str().unwrap());
    (code, text.to_owned())
}

/// Sends the header of a call.
pub(crate) async fn open(
    client: &SendRequest<Bytes>,
    path: &str,
) -> (ResponseFuture, SendStream<Bytes>) {
    let mut ready = client.clone().ready().await.unwrap();
    let request = post(path).body(()).unwrap();
    ready.send_request(request, false).unwrap()
}

/// Sends a request, and reads nothing of its response yet.
pub(crate) async fn begin(
    client: &SendRequest<Bytes>,
    path: &str,
    message: &[u8],
) -> ResponseFuture {
    let (response, mut send) = open(client, path).await;
    send.send_data(framed(message), true).unwrap();
    response
}

/// Sends a request with an optional body, and waits for the complete response.
pub(crate) async fn call(
    client: &SendRequest<Bytes>,
    request: Request<()>,
    body: Option<Bytes>,
) -> Result<CallResponse, h2::Error> {
    let mut client = client.clone().ready().await?;
    let (response, mut send) = client.send_request(request, body.is_none())?;
    if let Some(body) = body {
        send.send_data(body, true)?;
    }
    collect(response.await?).await
}

/// Reads a response to its end.
pub(crate) async fn collect(response: Response<h2::RecvStream>) -> Result<CallResponse, h2::Error> {
    let (parts, mut stream) = response.into_parts();
    let mut data = Vec::new();
    while let Some(part) = stream.data().await {
        let part = part?;
        data.extend_from_slice(&part);
        let _ = stream.flow_control().release_capacity(part.len());
    }
    let trailers = stream
        .trailers()
        .await?
        .unwrap_or_else(|| parts.headers.clone());
    Ok(CallResponse {
        head: Response::from_parts(parts, ()),
        data,
        trailers,
    })
}

/// Calls a method with one message.
pub(crate) async fn unary(client: &SendRequest<Bytes>, path: &str, message: &[u8]) -> CallResponse {
    call(client, post(path).body(()).unwrap(), Some(framed(message)))
        .await
        .unwrap()
}

/// Returns a put to which the test service responds with a value of `len` bytes.
pub(crate) fn put_for_response_len(len: usize) -> Vec<u8> {
    PutRequest {
        key: len.to_string().into(),
        ..Default::default()
    }
    .encode_to_vec()
}
