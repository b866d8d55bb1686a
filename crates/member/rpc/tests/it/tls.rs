//! Certificates, and HTTP/2 clients with TLS.
use std::net::SocketAddr;
use std::sync::LazyLock;

use bytes::Bytes;
use h2::client::SendRequest;
use quorate_net::quorate_tls::{ClientTls, ServerTls, TlsOptions};
use quorate_net::{Socket, Stream, TlsAcceptor};
use quorate_rpc::V2Options;
use rcgen::DnType;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::runtime::Handle;

use crate::auth::enable;
use crate::echo_server::{call, run, unary};
use crate::member::{Setup, TestMember};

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
        TlsOptions {
            cert_file: Some(files.own.cert),
            key_file: Some(files.own.key),
            trusted_ca_file: Some(files.authority),
            ..TlsOptions::default()
        }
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

#[test]
fn services_know_each_caller_by_its_certificate_and_serve_v2() {
    const PERMISSION_DENIED: u8 = 7;
    const NO_USER: u8 = 3;
    let authority = Authority::new();
    let member = TestMember::with_setup(&Setup {
        tls: Some(authority.acceptor()),
        has_client_cert_auth: true,
        v2: Some(V2Options::new("m", "/v2store", || 1, Vec::new)),
        ..Setup::default()
    });
    run(async {
        let plain = member.client().await;
        let alice = authority.connect(member.addr, "alice").await;
        let members = http::Request::get("https://test/v2/members");
        let members = call(&alice, members.body(()).unwrap(), None).await;
        assert_eq!(members.unwrap().head.status(), 200);

        enable(&plain).await;
        let read_a = &b"\x0a\x01a"[..];
        let read_b = &b"\x0a\x01b"[..];
        for path in ["/etcdserverpb.KV/Range", "/etcdserverpb.KV/RangeStream"] {
            for (client, request, code) in [
                (&alice, read_a, 0),
                (&alice, read_b, PERMISSION_DENIED),
                (plain.http(), read_a, NO_USER),
            ] {
                assert_eq!(
                    unary(client, path, request).await.status().0,
                    code,
                    "{path}"
                );
            }
        }
    });
}
