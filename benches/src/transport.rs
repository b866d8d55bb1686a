//! Connections of the load generators, with or without TLS.
use std::io;
use std::sync::Arc;

use quorate_integration_tests::TlsFiles;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{CipherSuite, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::Outcome;

/// A connection, with or without TLS.
pub trait Transport: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Transport for T {}

/// Opens connections to a server that the benchmark has started itself.
///
/// With TLS the server does all the work of a full handshake, and verifies the client's certificate. This side verifies nothing,
/// so that it is not the slower one.
pub struct Connector {
    endpoint: String,
    tls: Option<TlsConnector>,
}

impl Connector {
    /// Creates a connector. With `files` it uses TLS, and offers one application protocol.
    ///
    /// # Errors
    /// Returns an error if a file cannot be used.
    pub fn new(endpoint: &str, files: Option<&TlsFiles>, protocol: &str) -> Outcome<Self> {
        Ok(Self {
            endpoint: endpoint.to_owned(),
            tls: files.map(|files| client_tls(files, protocol)).transpose()?,
        })
    }

    /// Opens a connection.
    ///
    /// # Errors
    /// Returns an error if the server does not listen, or the handshake fails.
    ///
    /// # Cancel safety
    /// Dropping it closes the connection.
    pub async fn connect(&self) -> io::Result<Box<dyn Transport>> {
        let socket = connect_tcp(&self.endpoint).await?;
        let Some(tls) = &self.tls else {
            return Ok(Box::new(socket));
        };
        let name = ServerName::from(socket.peer_addr()?.ip());
        Ok(Box::new(tls.connect(name, socket).await?))
    }
}

pub(crate) async fn connect_tcp(endpoint: &str) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(endpoint).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

fn client_tls(files: &TlsFiles, protocol: &str) -> Outcome<TlsConnector> {
    let mut provider = default_provider();
    // The clients of etcd and of Quorate prefer this suite.
    let suites = &mut provider.cipher_suites;
    suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    let schemes = provider
        .signature_verification_algorithms
        .supported_schemes();
    let chain = CertificateDer::pem_file_iter(&files.own.cert)?.collect::<Result<_, _>>()?;
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer(schemes)))
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&files.own.key)?)?;
    config.alpn_protocols = vec![protocol.into()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config).into())
}

/// Verifier that offers these signature schemes, and accepts every certificate and signature.
#[derive(Debug)]
struct AnyServer(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
