//! The HTTP client: hyper, with our own dialing and TLS.
use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::PROXY_AUTHORIZATION;
use http::{HeaderValue, Response, Uri};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use object_store::client::{HttpError, HttpRequest, HttpRequestBody};
use percent_encoding::percent_decode_str;
use quorate_tls::{ClientTls, go_error_text};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tower_service::Service;

use crate::Usage;
use crate::failure::Failure;

/// Largest body of a response that is no object. A page of a listing has up to about 1 MiB.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// Size of the pieces in which an upload shows its progress.
const UPLOAD_PIECE_BYTES: usize = 64 << 10;
/// Speed that is assumed for an upload whose progress is hidden by buffers, in bytes per second.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// Time after which an unused connection is not used again. Amazon closes it after 20 seconds.
const IDLE_MAX: Duration = Duration::from_secs(15);

type BoxError = Box<dyn Error + Send + Sync>;

/// HTTP client. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    client: Client<Connector, Upload>,
    connector: Connector,
    usage: Arc<Usage>,
}

#[derive(Clone, Debug)]
struct Connector {
    dialer: Dialer,
    tls: ClientTls,
    /// The proxy, and the value of its header with credentials.
    proxy: Option<(Uri, Option<HeaderValue>)>,
}

/// Opens TCP connections.
#[derive(Clone, Debug)]
struct Dialer {
    tcp: quorate_net::Dialer,
    /// Time limit after the lookup.
    timeout: Duration,
}

/// Body of a request that reports each piece which the connection takes.
#[derive(Debug)]
struct Upload {
    body: HttpRequestBody,
    /// Rest of the last frame of `body`.
    rest: Bytes,
    left_bytes: u64,
    progress: Arc<Notify>,
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

struct Stream {
    io: TokioIo<Box<dyn Socket>>,
    /// True if it leads to a proxy that takes whole URLs.
    is_proxied: bool,
}

impl Http {
    /// Creates a client with a connection pool. Credentials in the URL of `proxy` are sent as basic authorization.
    pub(crate) fn new(
        tls: ClientTls,
        proxy: Option<Uri>,
        dial_timeout: Duration,
        usage: Arc<Usage>,
    ) -> Self {
        let proxy = proxy.map(|proxy| (proxy.clone(), basic_authorization(&proxy)));
        let dialer = Dialer {
            tcp: quorate_net::Dialer::default(),
            timeout: dial_timeout,
        };
        let connector = Connector { dialer, tls, proxy };
        let mut builder = Client::builder(TokioExecutor::new());
        Self {
            client: builder.pool_idle_timeout(IDLE_MAX).build(connector.clone()),
            connector,
            usage,
        }
    }

    /// Sends a request, and returns the head of the response. The time limit is `silence`, plus the time that the upload of the body
    /// takes at the lowest assumed speed.
    pub(crate) async fn send(
        &self,
        mut request: HttpRequest,
        silence: Duration,
    ) -> Result<Response<Incoming>, Failure> {
        let bytes = request.body().content_length() as u64;
        self.usage.count_request(bytes);
        // With TLS, the credentials of the proxy are sent when the tunnel is opened.
        if let Some((_, Some(authorization))) = self.connector.proxy_for(request.uri())
            && !is_tls(request.uri())
        {
            request
                .headers_mut()
                .insert(PROXY_AUTHORIZATION, authorization.clone());
        }
        let timeout = silence + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        self.send_unless_stalled(request, timeout).await
    }

    /// Sends a request, and fails after `timeout` without progress of its body and without a response.
    async fn send_unless_stalled(
        &self,
        request: HttpRequest,
        timeout: Duration,
    ) -> Result<Response<Incoming>, Failure> {
        let progress = Arc::new(Notify::new());
        let mut request = request.map(|body| Upload {
            left_bytes: body.content_length() as u64,
            body,
            rest: Bytes::new(),
            progress: progress.clone(),
        });
        let mut connection = capture_connection(&mut request);
        // The lookup, the dial and the handshakes have their own limits and errors.
        let stalled = async {
            drop(connection.wait_for_connection_metadata().await);
            loop {
                let next_progress = tokio::time::timeout(timeout, progress.notified()).await;
                if next_progress.is_err() {
                    break;
                }
            }
        };
        let response = tokio::select! {
            biased;
            response = self.client.request(request) => response,
            () = stalled => {
                let text = format!("no response within {} s", timeout.as_secs());
                return Err(Failure::Transient(text));
            }
        };
        response.map_err(|error| Failure::of(&error, Failure::Transient))
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = HttpError;

    /// Returns the next piece of at most `UPLOAD_PIECE_BYTES`, and signals `progress`, which restarts the stall
    /// timeout.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        while self.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else {
                return Poll::Ready(None);
            };
            self.rest = frame.into_data().unwrap_or_default();
        }
        let len = self.rest.len().min(UPLOAD_PIECE_BYTES);
        self.left_bytes -= len as u64;
        self.progress.notify_one();
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.left_bytes == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left_bytes)
    }
}

/// Returns the next bytes of a body, or `None` at its end. Fails if nothing arrives within `silence`.
pub(crate) async fn next_piece(
    body: &mut Incoming,
    silence: Duration,
) -> Result<Option<Bytes>, Failure> {
    let Ok(next) = tokio::time::timeout(silence, body.frame()).await else {
        return Err(Failure::Transient(
            "the server stopped sending data".to_owned(),
        ));
    };
    let Some(frame) = next else {
        return Ok(None);
    };
    let frame = frame.map_err(|error| Failure::of(&error, Failure::Transient))?;
    // A frame with trailers counts as an empty piece.
    Ok(Some(frame.into_data().unwrap_or_default()))
}

/// Reads the whole body of a response that is not an object, such as a listing or an error. Fails if it exceeds
/// `DOCUMENT_BYTES_MAX`, or if the server sends nothing for `silence`.
pub(crate) async fn read_document(
    response: Response<Incoming>,
    silence: Duration,
) -> Result<Response<Vec<u8>>, Failure> {
    let (head, mut body) = response.into_parts();
    let mut bytes = Vec::new();
    while let Some(piece) = next_piece(&mut body, silence).await? {
        if bytes.len() + piece.len() > DOCUMENT_BYTES_MAX {
            return Err(Failure::Final("the response is too large".to_owned()));
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(Response::from_parts(head, bytes))
}

impl Connector {
    fn proxy_for(&self, url: &Uri) -> Option<&(Uri, Option<HeaderValue>)> {
        let is_direct = url.host().is_some_and(is_on_this_link);
        self.proxy.as_ref().filter(|_| !is_direct)
    }

    /// Connects to the server of `url`. Through a proxy, plain HTTP goes to the proxy itself, and HTTPS through a `CONNECT` tunnel.
    async fn open(mut self, url: Uri) -> Result<Stream, BoxError> {
        let proxy = self.proxy_for(&url).cloned();
        let is_proxied = proxy.is_some() && !is_tls(&url);
        let tcp = match proxy {
            None => self.dialer.call(url.clone()).await?,
            Some((proxy, _)) if is_proxied => self.dialer.call(proxy).await?,
            Some((proxy, authorization)) => {
                // Resolve the proxy first, so that a slow lookup does not count against the timeout of the tunnel. The
                // dial below reuses this answer if the resolver is slow.
                self.dialer.tcp.resolve(&address_of(&proxy)).await?;
                let mut tunnel = Tunnel::new(proxy, self.dialer.clone());
                if let Some(authorization) = authorization {
                    tunnel = tunnel.with_auth(authorization);
                }
                let opened =
                    tokio::time::timeout(self.dialer.timeout, tunnel.call(url.clone())).await;
                opened.map_err(|_| "the proxy did not open a tunnel in time")??
            }
        };
        let socket: Box<dyn Socket> = if is_tls(&url) {
            let host = url.host().unwrap_or_default();
            let handshake = self.tls.connect(host, tcp.into_inner()).await;
            let stream = handshake.map_err(|error| match error.kind() {
                // A rejected certificate would be rejected again.
                io::ErrorKind::InvalidData => Failure::Final(go_error_text(&error)),
                _ => Failure::Transient(go_error_text(&error)),
            })?;
            Box::new(stream)
        } else {
            Box::new(tcp.into_inner())
        };
        let io = TokioIo::new(socket);
        Ok(Stream { io, is_proxied })
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().open(url))
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let Self { tcp, timeout } = self.clone();
        let address = address_of(&url);
        Box::pin(async move {
            let failed = |error| io::Error::other(format!("cannot reach {address}: {error}"));
            let tcp = tcp.dial(&address, timeout).await.map_err(failed)?;
            Ok(TokioIo::new(tcp))
        })
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxied)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Returns `host:port`.
fn address_of(url: &Uri) -> String {
    let port = url.port_u16().unwrap_or(if is_tls(url) { 443 } else { 80 });
    format!("{}:{port}", url.host().unwrap_or_default())
}

fn is_tls(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

/// Returns the `Proxy-Authorization` value for the `user:password` in the URL of a proxy, if it has one.
fn basic_authorization(proxy: &Uri) -> Option<HeaderValue> {
    let (user_info, _) = proxy.authority()?.as_str().rsplit_once('@')?;
    let user_info: Vec<u8> = percent_decode_str(user_info).collect();
    let mut value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(user_info))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Returns true for an address that no proxy can reach: a link-local one, or one of Amazon's metadata and Pod Identity in IPv6.
fn is_on_this_link(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) => ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.is_unicast_link_local() || ip.segments()[..2] == [0xfd00, 0xec2],
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn metadata_addresses_are_kept_off_the_proxy() {
        for host in [
            "169.254.170.23",
            "[fd00:ec2::23]",
            "[FD00:EC2:0::254]",
            "[fe80::1]",
        ] {
            assert!(is_on_this_link(host), "{host}");
        }
        for host in [
            "169.254.example.com",
            "10.0.0.1",
            "[fd00:ec3::23]",
            "s3.test",
        ] {
            assert!(!is_on_this_link(host), "{host}");
        }
    }

    #[tokio::test]
    async fn slow_lookup_and_slow_upload_do_not_use_up_the_response_timeout() {
        const TIMEOUT: Duration = Duration::from_secs(2);
        const MIB: usize = 1 << 20;
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(128 << 10).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        let listener = socket.listen(1).unwrap();
        let _server = tokio::spawn(async move {
            let mut socket = listener.accept().await.unwrap().0;
            let mut piece = vec![0; MIB];
            for _ in 0..64 {
                tokio::time::sleep(TIMEOUT / 50).await;
                socket.read_exact(&mut piece).await.unwrap();
            }
            socket
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .await
                .unwrap();
            socket
        });
        let tls = ClientTls::new(&quorate_tls::TlsOptions::default(), &[]).unwrap();
        let mut http = Http::new(tls, None, TIMEOUT, Arc::default());
        http.connector.dialer.tcp =
            quorate_net::Dialer::new(quorate_net::SharedLookups::new(move |_| {
                #[expect(clippy::disallowed_methods, reason = "a lookup has its own thread")]
                std::thread::sleep(TIMEOUT + TIMEOUT / 10);
                Ok(vec![address])
            }));
        http.client = Client::builder(TokioExecutor::new()).build(http.connector.clone());
        let request = http::Request::put(format!("http://s3.test:{}/a", address.port()));
        let request = request.body(vec![0; 64 * MIB].into()).unwrap();
        assert_eq!(
            http.send_unless_stalled(request, TIMEOUT)
                .await
                .unwrap()
                .status(),
            204
        );
    }
}
