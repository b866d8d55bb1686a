//! Certificates, and HTTP/2 clients with TLS.
use std::net::SocketAddr;
use std::sync::LazyLock;

use bytes::Bytes;
use h2::client::SendRequest;
use quorate_net::quorate_tls::{ClientTls, ServerTls, TlsOptions};
use quorate_net::{Socket, Stream, TlsAcceptor};
use rcgen::DnType;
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
    issuer: test_kit::Authority,
    _dir: TempDir,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let dir = TempDir::new().unwrap();
        Self {
            issuer: test_kit::Authority::create(dir.path()).unwrap(),
            _dir: dir,
        }
    }

    /// Returns options with a new certificate for `localhost`. It has no common name if `name` is empty.
    fn options(&self, file: &str, name: &str) -> TlsOptions {
        let files = self.issuer.issue_with(file, name, |params| {
            let subject = &mut params.distinguished_name;
            subject.push(DnType::OrganizationName, "test");
            if name.is_empty() {
                subject.remove(DnType::CommonName);
            }
        });
        let files = files.unwrap();
        let mut options = TlsOptions::default();
        options.cert_file = Some(files.own.cert);
        options.key_file = Some(files.own.key);
        options.trusted_ca_file = Some(files.authority);
        options
    }

    /// Returns the TLS of a member, which demands certificates. Its own has the name `root`, which no call may get.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        let tls = ServerTls::new(&self.options("member", "root"), &[b"h2", b"http/1.1"]).unwrap();
        TlsAcceptor::new(tls, "client", vec![HANDSHAKES.clone()])
    }

    /// Connects with a certificate of this common name.
    pub(crate) async fn dial(&self, addr: SocketAddr, name: &str, protocol: &[u8]) -> Stream {
        let options = self.options(&format!("user-{name}"), name);
        let tls = ClientTls::new(&options, &[protocol]).unwrap();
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
