//! gRPC client for the generated messages.

use std::sync::Arc;
use std::time::Duration;

use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use quorate_tls::{ClientTls, TlsOptions};
use test_kit::TlsFiles;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::codec::Codec;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::failure::{Failure, Outcome};
use crate::login::Login;

/// Time limit of a unary call.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit of a connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit of a connection attempt that is repeated on demand.
const LAZY_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of queued requests of a stream.
const QUEUE_MAX: usize = 1_024;

/// Sender for the requests of a stream. Dropping it ends the requests.
pub type Sender<T> = mpsc::Sender<T>;

/// Connection to a server.
#[derive(Debug, Clone)]
pub struct Client {
    channel: Channel,
    login: Option<Arc<Login>>,
}

impl Client {
    /// Connects to a server.
    ///
    /// # Errors
    /// Nobody listens at the endpoint.
    ///
    /// # Cancel safety
    /// A cancelled call has no effect.
    pub async fn connect(endpoint: &str) -> Outcome<Client> {
        let channel = Endpoint::from_shared(format!("http://{endpoint}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .connect()
            .await?;
        Ok(Client {
            channel,
            login: None,
        })
    }

    /// Connects to a server with TLS.
    ///
    /// # Errors
    /// Nobody listens at the endpoint, or the handshake fails.
    ///
    /// # Cancel safety
    /// A cancelled call has no effect.
    pub async fn connect_tls(endpoint: &str, files: &TlsFiles) -> Outcome<Client> {
        let channel = Endpoint::from_shared(format!("http://{endpoint}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .connect_with_connector(tls_connector(endpoint, files)?)
            .await?;
        Ok(Client {
            channel,
            login: None,
        })
    }

    /// Creates a client that connects on demand, and again whenever the connection is lost.
    ///
    /// # Errors
    /// The endpoint is no valid address.
    pub fn lazy(endpoint: &str) -> Outcome<Client> {
        Client::lazy_with(endpoint, None, None)
    }

    /// Creates a client as [`Client::lazy`] does. It may use TLS, and may log in before its calls.
    pub(crate) fn lazy_with(
        endpoint: &str,
        tls: Option<&TlsFiles>,
        login: Option<Arc<Login>>,
    ) -> Outcome<Client> {
        let builder = Endpoint::from_shared(format!("http://{endpoint}"))?
            .connect_timeout(LAZY_CONNECT_TIMEOUT)
            .tcp_nodelay(true);
        let channel = match tls {
            Some(files) => builder.connect_with_connector_lazy(tls_connector(endpoint, files)?),
            None => builder.connect_lazy(),
        };
        Ok(Client { channel, login })
    }

    fn grpc(&self) -> tonic::client::Grpc<Channel> {
        tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX)
    }

    /// Sends a unary call. `method` is, for example, `KV/Put`.
    ///
    /// # Errors
    /// The status of the server, or that it could not be reached.
    ///
    /// # Cancel safety
    /// The server may have executed a cancelled call.
    pub async fn call<Q, A>(&self, method: &str, request: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let codec = ProstCodec::<Q, A>::default();
        self.unary(&etcd_path(method), request, codec, MetadataMap::new())
            .await
    }

    /// Sends a unary call as [`Client::call`] does, with a deadline that the server knows.
    ///
    /// # Errors
    /// As [`Client::call`].
    ///
    /// # Cancel safety
    /// As [`Client::call`].
    pub async fn call_within<Q, A>(
        &self,
        method: &str,
        request: Q,
        limit: Duration,
    ) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut request = Request::new(request);
        request.set_timeout(limit);
        let path = etcd_path(method);
        let codec = ProstCodec::<Q, A>::default();
        let call = async {
            let mut grpc = self.ready(request.metadata_mut()).await?;
            grpc.unary(request, path_and_query(&path), codec).await
        };
        let answer = tokio::time::timeout(limit, call).await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("the call took too long"))?;
        Ok(answer?.into_inner())
    }

    /// Sends a unary call with the given codec and metadata.
    ///
    /// # Errors
    /// As [`Client::call`].
    ///
    /// # Cancel safety
    /// As [`Client::call`].
    pub async fn unary<C>(
        &self,
        path: &str,
        request: C::Encode,
        codec: C,
        mut metadata: MetadataMap,
    ) -> Result<C::Decode, Status>
    where
        C: Codec,
        C::Encode: Send + Sync + 'static,
        C::Decode: Send + Sync + 'static,
    {
        let mut grpc = self.ready(&mut metadata).await?;
        let mut request = Request::from_parts(metadata, tonic::Extensions::default(), request);
        request.set_timeout(CALL_TIMEOUT);
        let answer = tokio::time::timeout(
            CALL_TIMEOUT,
            grpc.unary(request, path_and_query(path), codec),
        )
        .await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("the call took too long"))?;
        Ok(answer?.into_inner())
    }

    /// Sends a call whose response is a stream.
    ///
    /// # Errors
    /// As [`Client::call`].
    ///
    /// # Cancel safety
    /// A cancelled call is dropped.
    pub async fn server_stream<C>(
        &self,
        path: &str,
        request: C::Encode,
        codec: C,
        mut metadata: MetadataMap,
    ) -> Result<Streaming<C::Decode>, Status>
    where
        C: Codec,
        C::Encode: Send + Sync + 'static,
        C::Decode: Send + Sync + 'static,
    {
        let mut grpc = self.ready(&mut metadata).await?;
        let request = Request::from_parts(metadata, tonic::Extensions::default(), request);
        let answer = grpc
            .server_streaming(request, path_and_query(path), codec)
            .await?;
        Ok(answer.into_inner())
    }

    /// Opens a bidirectional stream with a first request. Servers may wait for this request before they respond at all.
    ///
    /// # Errors
    /// As [`Client::call`].
    ///
    /// # Cancel safety
    /// The stream of a cancelled call is dropped.
    pub async fn stream<Q, A>(
        &self,
        method: &str,
        first: Q,
    ) -> Result<(Sender<Q>, Streaming<A>), Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let (sender, requests) = mpsc::channel(QUEUE_MAX);
        sender
            .try_send(first)
            .map_err(|e| Status::internal(e.to_string()))?;
        let codec = ProstCodec::<Q, A>::default();
        let answers = self
            .both_ways(&etcd_path(method), requests, codec, MetadataMap::new())
            .await?;
        Ok((sender, answers))
    }

    /// Opens a bidirectional stream with the requests from `requests`.
    ///
    /// # Errors
    /// As [`Client::call`].
    ///
    /// # Cancel safety
    /// The stream of a cancelled call is dropped.
    pub async fn both_ways<C>(
        &self,
        path: &str,
        requests: mpsc::Receiver<C::Encode>,
        codec: C,
        mut metadata: MetadataMap,
    ) -> Result<Streaming<C::Decode>, Status>
    where
        C: Codec,
        C::Encode: Send + Sync + 'static,
        C::Decode: Send + Sync + 'static,
    {
        let mut grpc = self.ready(&mut metadata).await?;
        let request = Request::from_parts(metadata, tonic::Extensions::default(), Outbox(requests));
        let answer = grpc.streaming(request, path_and_query(path), codec).await?;
        Ok(answer.into_inner())
    }

    /// Waits until a call can be sent, and adds the token of the login to its metadata.
    async fn ready(
        &self,
        metadata: &mut MetadataMap,
    ) -> Result<tonic::client::Grpc<Channel>, Status> {
        if let Some(login) = &self.login {
            login.add_token(self.grpc(), metadata).await?;
        }
        let mut grpc = self.grpc();
        grpc.ready()
            .await
            .map_err(|e| Status::unavailable(e.to_string()))?;
        Ok(grpc)
    }
}

/// Returns the client side of TLS with these files, for one application protocol.
///
/// # Errors
/// If a file cannot be used.
pub fn client_tls(files: &TlsFiles, protocol: &str) -> Outcome<ClientTls> {
    let options = TlsOptions {
        cert_file: Some(files.own.cert.clone()),
        key_file: Some(files.own.key.clone()),
        trusted_ca_file: Some(files.authority.clone()),
        ..TlsOptions::default()
    };
    ClientTls::new(&options, &[protocol.as_bytes()]).map_err(|e| Failure::new(e.to_string()))
}

fn tls_connector(
    endpoint: &str,
    files: &TlsFiles,
) -> Outcome<
    impl tower::Service<http::Uri, Response = TlsSocket, Error = std::io::Error, Future: Send>
    + Send
    + use<>,
> {
    let tls = client_tls(files, "h2")?;
    let address = endpoint.to_owned();
    Ok(tower::service_fn(move |_| {
        let tls = tls.clone();
        let address = address.clone();
        async move {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            tls.connect("127.0.0.1", socket).await.map(TokioIo::new)
        }
    }))
}

type TlsSocket = TokioIo<quorate_tls::ClientStream<TcpStream>>;

/// Queue as a stream of requests.
struct Outbox<T>(mpsc::Receiver<T>);

impl<T> futures_core::Stream for Outbox<T> {
    type Item = T;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<T>> {
        self.0.poll_recv(cx)
    }
}

fn etcd_path(method: &str) -> String {
    format!("/etcdserverpb.{method}")
}

fn path_and_query(path: &str) -> PathAndQuery {
    path.parse().expect("method names are plain ASCII")
}

/// Returns code and message of a status, for comparisons.
#[must_use]
pub fn error_text(status: &Status) -> String {
    Failure::from(status.clone()).to_string()
}
