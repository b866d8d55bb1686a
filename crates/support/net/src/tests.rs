//! Tests with real sockets.
use std::io::{ErrorKind, IoSlice};

use quorate_tls::{ClientTls, ServerTls, TlsOptions, self_signed};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Handle;

use crate::{ActiveListener, Listener, Socket, SocketOptions, Stream, TlsAcceptor};

fn tls(dir: &TempDir, unfinished_max: usize) -> (TlsAcceptor, ClientTls) {
    let (cert, key) = self_signed(dir.path(), &["localhost".into()], 1).unwrap();
    let mut server = TlsOptions::default();
    let client = TlsOptions {
        trusted_ca_file: Some(cert.clone()),
        ..TlsOptions::default()
    };
    server.cert_file = Some(cert);
    server.key_file = Some(key);
    let server = ServerTls::new(&server, &[]).unwrap();
    let runtimes = vec![Handle::current()];
    let acceptor = TlsAcceptor::with_limit(server, "client", runtimes, unfinished_max);
    (acceptor, ClientTls::new(&client, &[]).unwrap())
}

fn bind_tcp() -> (Listener, String) {
    let listener = Listener::bind_tcp("localhost", 0, SocketOptions::default()).unwrap();
    let address = listener.address();
    (listener, address)
}

async fn dial(address: &str) -> Socket {
    Socket::Tcp(TcpStream::connect(address).await.unwrap())
}

/// Returns both ends of a new TLS connection, that of the server first.
async fn pair(listener: &ActiveListener, socket: Socket, tls: &ClientTls) -> (Stream, Stream) {
    let accept = listener.accept().await.unwrap().establish();
    let (server, client) = tokio::join!(accept, Stream::connect_tls(socket, tls, "localhost"));
    (server.unwrap(), client.unwrap())
}

#[tokio::test]
async fn direct_writes_over_tls_arrive_whole_after_a_flush() {
    let dir = TempDir::new().unwrap();
    let (acceptor, client) = tls(&dir, 10);
    let path = dir.path().join("localhost:1");
    let listener = Listener::bind_unix(&path).unwrap().with_tls(acceptor);
    assert_eq!(listener.address(), path.to_str().unwrap());
    let listener = listener.register().unwrap();
    let socket = Socket::Unix(UnixStream::connect(&path).await.unwrap());
    let (mut server, mut client) = pair(&listener, socket, &client).await;
    let data: Vec<u8> = (0..8_000_000_u32).map(|n| (n % 251) as u8).collect();
    let mut sent = 0;
    let error = loop {
        match server.try_write_vectored(&[IoSlice::new(&data[sent..])]) {
            Ok(count) => sent += count,
            Err(error) => break error,
        }
    };
    assert!(error.kind() == ErrorKind::WouldBlock && server.needs_flush());
    let send = async {
        server.write_all(&data[sent..]).await.unwrap();
        server.flush().await.unwrap();
        // The client takes an end without an alert as an ordinary end.
        drop(server);
    };
    let mut received = Vec::new();
    tokio::join!(send, client.read_to_end(&mut received))
        .1
        .unwrap();
    assert!(received == data);
}

#[tokio::test]
async fn plain_connections_are_served_only_where_tls_is_optional() {
    let dir = TempDir::new().unwrap();
    let (acceptor, client) = tls(&dir, 10);
    for is_optional in [false, true] {
        let (listener, address) = bind_tcp();
        let listener = match is_optional {
            true => listener.with_optional_tls(acceptor.clone()),
            false => listener.with_tls(acceptor.clone()),
        };
        let listener = listener.register().unwrap();
        let mut plain = dial(&address).await;
        plain.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
        let served = listener.accept().await.unwrap().establish().await;
        assert_eq!(served.is_some(), is_optional);
        if let Some(mut served) = served {
            assert_eq!(
                (served.is_tls(), served.read_u8().await.unwrap()),
                (false, b'G')
            );
        }
        let (server, _) = pair(&listener, dial(&address).await, &client).await;
        assert!(server.is_tls() && server.common_name().is_none());
    }
}

#[tokio::test]
async fn oldest_unfinished_handshake_makes_room() {
    let dir = TempDir::new().unwrap();
    let (acceptor, client) = tls(&dir, 2);
    let (listener, address) = bind_tcp();
    let listener = listener.with_tls(acceptor).register().unwrap();
    let mut stalled = Vec::new();
    for _ in 0..2 {
        let mut socket = dial(&address).await;
        socket.write_all(&[22, 3, 1]).await.unwrap();
        let task = tokio::spawn(listener.accept().await.unwrap().establish());
        tokio::task::yield_now().await;
        stalled.push((socket, task));
    }
    pair(&listener, dial(&address).await, &client).await;
    let (mut oldest, task) = stalled.remove(0);
    assert!(task.await.unwrap().is_none() && oldest.read_u8().await.is_err());
    // The finished handshake counts no more.
    pair(&listener, dial(&address).await, &client).await;
    assert!(!stalled[0].1.is_finished());
}

#[test]
fn only_abandoned_unix_sockets_are_replaced() {
    let dir = TempDir::new().unwrap();
    let socket = dir.path().join("socket");
    let file = dir.path().join("file");
    let first = Listener::bind_unix(&socket).unwrap();
    std::fs::File::create(&file).unwrap();
    for path in [&socket, &file] {
        assert_eq!(
            Listener::bind_unix(path).unwrap_err().kind(),
            ErrorKind::AddrInUse
        );
    }
    drop(first);
    Listener::bind_unix(&socket).unwrap();
}

#[test]
fn port_is_shared_only_on_request() {
    for reuse_port in [false, true] {
        let options = SocketOptions { reuse_port };
        let first = Listener::bind_tcp("127.0.0.1", 0, options).unwrap();
        let port = first.address().rsplit(':').next().unwrap().parse().unwrap();
        assert_eq!(
            Listener::bind_tcp("127.0.0.1", port, options).is_ok(),
            reuse_port
        );
    }
}
