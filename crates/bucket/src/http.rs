//! The HTTP client of `object_store`: hyper, with our own dialing and TLS.
use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use http::header::PROXY_AUTHORIZATION;
use http::{HeaderValue, Uri};
use http_body_util::BodyExt as _;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use percent_encoding::percent_decode_str;
use quorate_tls::{ClientTls, go_error_text};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tower_service::Service;

use crate::Usage;

/// Longest time for the response to a request without a body, and for the next bytes of a response.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(8);
/// Lowest speed of an upload, in bytes per second.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// Time after which an unused connection is not used again. Amazon closes it after 20 seconds.
const IDLE_MAX: Duration = Duration::from_secs(15);

type BoxError = Box<dyn Error + Send + Sync>;

/// HTTP client. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    client: Client<Connector, HttpRequestBody>,
    connector: Connector,
    usage: Arc<Usage>,
}

#[derive(Clone, Debug)]
struct Connector {
    tls: ClientTls,
    /// The proxy, and the value of its header with credentials.
    proxy: Option<(Uri, Option<HeaderValue>)>,
}

/// Opens TCP connections.
#[derive(Clone)]
struct Dialer;

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

struct Stream {
    io: TokioIo<Box<dyn Socket>>,
    /// True if it leads to a proxy that takes whole URLs.
    is_proxied: bool,
}

impl Http {
    pub(crate) fn new(tls: ClientTls, proxy: Option<Uri>, usage: Arc<Usage>) -> Self {
        let proxy = proxy.map(|proxy| (proxy.clone(), basic_authorization(&proxy)));
        let connector = Connector { tls, proxy };
        let mut builder = Client::builder(TokioExecutor::new());
        Self {
            client: builder.pool_idle_timeout(IDLE_MAX).build(connector.clone()),
            connector,
            usage,
        }
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let bytes = request.body().content_length() as u64;
        self.usage.count_request(bytes);
        if let Some((_, Some(authorization))) = self.connector.proxy_for(request.uri())
            && !is_tls(request.uri())
        {
            (request.headers_mut()).insert(PROXY_AUTHORIZATION, authorization.clone());
        }
        let timeout = TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        let response = match tokio::time::timeout(timeout, self.client.request(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(http_error(HttpErrorKind::Request, &error)),
            Err(_) => {
                let text = format!("no response within {} s", timeout.as_secs());
                return Err(HttpError::new(
                    HttpErrorKind::Timeout,
                    io::Error::other(text),
                ));
            }
        };
        let interrupted = |error| http_error(HttpErrorKind::Interrupted, &error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}

impl Connector {
    /// Returns the proxy, unless the URL is on a link-local address, as the metadata of a cloud is.
    fn proxy_for(&self, url: &Uri) -> Option<&(Uri, Option<HeaderValue>)> {
        let is_link_local = url.host().is_some_and(|host| host.starts_with("169.254."));
        self.proxy.as_ref().filter(|_| !is_link_local)
    }

    async fn open(self, url: Uri) -> Result<Stream, BoxError> {
        let proxy = self.proxy_for(&url).cloned();
        let is_proxied = proxy.is_some() && !is_tls(&url);
        let tcp = match proxy {
            None => Dialer.call(url.clone()).await?,
            Some((proxy, _)) if is_proxied => Dialer.call(proxy).await?,
            Some((proxy, authorization)) => {
                let tunnel = Tunnel::new(proxy, Dialer);
                let mut tunnel = authorization.into_iter().fold(tunnel, Tunnel::with_auth);
                tunnel.call(url.clone()).await?
            }
        };
        let socket: Box<dyn Socket> = if is_tls(&url) {
            let host = url.host().unwrap_or_default();
            let stream = self.tls.connect(host, tcp.into_inner()).await;
            Box::new(stream.map_err(|error| go_error_text(&error))?)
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
        let port = url
            .port_u16()
            .unwrap_or(if is_tls(&url) { 443 } else { 80 });
        let address = format!("{}:{port}", url.host().unwrap_or_default());
        Box::pin(async move {
            let failed = |error| io::Error::other(format!("cannot reach {address}: {error}"));
            let tcp = quorate_net::dial(&address, None).await.map_err(failed)?;
            tcp.set_nodelay(true)?;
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

fn is_tls(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

fn basic_authorization(proxy: &Uri) -> Option<HeaderValue> {
    let (user, _) = proxy.authority()?.as_str().rsplit_once('@')?;
    let user: Vec<u8> = percent_decode_str(user).collect();
    let mut value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(user))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Returns the last error in the chain of sources. Those before it only name layers.
pub(crate) fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root_cause)
}

fn http_error(kind: HttpErrorKind, error: &(dyn Error + 'static)) -> HttpError {
    HttpError::new(kind, io::Error::other(root_cause(error).to_string()))
}
