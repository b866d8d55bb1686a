//! Certificates, and HTTP/2 clients with TLS.
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::LazyLock;

use bytes::Bytes;
use h2::client::SendRequest;
use quorate_net::quorate_tls::{ClientTls, ServerTls, TlsOptions};
use quorate_net::{Socket, Stream, TlsAcceptor};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// Runtime for the handshakes of all members.
static HANDSHAKES: LazyLock<Handle> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let handle = runtime.handle().clone();
    let run = move || runtime.block_on(std::future::pending::<()>());
    std::thread::Builder::new().spawn(run).unwrap();
    handle
});

/// Authority that signs the certificates of a member and its clients.
pub(crate) struct Authority {
    dir: TempDir,
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::default();
        let key = crate::jwt::key_pair();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self {
            dir: TempDir::new().unwrap(),
            certificate: params.self_signed(&key).unwrap().pem(),
            issuer: Issuer::new(params, key),
        }
    }

    fn write(&self, text: &str) -> Option<PathBuf> {
        let (mut file, path) = tempfile::NamedTempFile::new_in(&self.dir)
            .unwrap()
            .keep()
            .unwrap();
        file.write_all(text.as_bytes()).unwrap();
        Some(path)
    }

    /// Returns options with a new certificate for `localhost`. It has no common name if `name` is empty.
    fn options(&self, name: &str) -> TlsOptions {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::OrganizationName, "test");
        if !name.is_empty() {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        let key = crate::jwt::key_pair();
        let mut options = TlsOptions::default();
        options.cert_file = self.write(&params.signed_by(&key, &self.issuer).unwrap().pem());
        options.key_file = self.write(&key.serialize_pem());
        options.trusted_ca_file = self.write(&self.certificate);
        options
    }

    /// Returns the TLS of a member, which demands certificates. Its own has the name `root`, which no call may get.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        let tls = ServerTls::new(&self.options("root"), &[b"h2", b"http/1.1"]).unwrap();
        TlsAcceptor::new(tls, "client", vec![HANDSHAKES.clone()])
    }

    /// Connects with a certificate of this common name.
    pub(crate) async fn dial(&self, addr: SocketAddr, name: &str, protocol: &[u8]) -> Stream {
        let tls = ClientTls::new(&self.options(name), &[protocol]).unwrap();
        let socket = TcpStream::connect(addr).await.unwrap();
        socket.set_nodelay(true).unwrap();
        Stream::connect_tls(Socket::Tcp(socket), &tls, "localhost")
            .await
            .unwrap()
    }

    /// Connects an HTTP/2 client with a certificate of this common name.
    pub(crate) async fn connect(&self, addr: SocketAddr, name: &str) -> SendRequest<Bytes> {
        let (client, connection) = h2::client::Builder::new()
            .initial_connection_window_size(1 << 30)
            .handshake(self.dial(addr, name, b"h2").await)
            .await
            .unwrap();
        tokio::task::spawn_local(connection);
        client
    }
}
