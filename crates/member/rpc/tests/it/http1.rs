//! HTTP/1.1 on the gRPC port.
use std::net::SocketAddr;

use quorate_frontend::Options;
use test_kit::http1::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::echo_server::{TestServer, connect, run, unary};

/// Sends a request without a body, such as `GET /health`, and returns the whole response.
pub(crate) async fn ask(socket: &mut TcpStream, line: &str) -> String {
    exchange(socket, &Request::new(line).encode()).await
}

/// Returns the response to `GET /metrics` on a new connection.
pub(crate) async fn scrape(addr: SocketAddr) -> String {
    let mut socket = TcpStream::connect(addr).await.unwrap();
    ask(&mut socket, "GET /metrics").await
}

/// Opens a connection and sends its only request.
pub(crate) async fn send_only(addr: SocketAddr, request: Request) -> TcpStream {
    let mut socket = TcpStream::connect(addr).await.unwrap();
    let request = request.header("connection", "close").encode();
    socket.write_all(request.as_bytes()).await.unwrap();
    socket
}

/// Reads until the server closes the connection.
pub(crate) async fn response(mut socket: TcpStream) -> String {
    let mut text = String::new();
    socket.read_to_string(&mut text).await.unwrap();
    text
}

async fn exchange(socket: &mut TcpStream, request: &str) -> String {
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let mut buf = [0; 1024];
    loop {
        let read = socket.read(&mut buf).await.unwrap();
        answer.extend_from_slice(&buf[..read]);
        let text = String::from_utf8_lossy(&answer);
        let Some((head, body)) = text.split_once("\r\n\r\n") else {
            assert!(read > 0, "closed: {text}");
            continue;
        };
        let len: usize = head
            .lines()
            .find_map(|l| l.strip_prefix("Content-Length: "))
            .unwrap()
            .parse()
            .unwrap();
        if body.len() >= len || read == 0 {
            return text.into_owned();
        }
    }
}

#[test]
fn http1_and_grpc_share_the_port() {
    let server = TestServer::start(Options::default());
    run(async {
        let mut socket = TcpStream::connect(server.addr).await.unwrap();
        let request = "GET /health?serializable=true HTTP/1.1\r\nhost: x\r\n\r\n";
        let answer = exchange(&mut socket, request).await;
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        assert!(
            answer.ends_with("GET /health serializable=true"),
            "{answer}"
        );
        // The connection stays open, and the first bytes may arrive one by one.
        for byte in "POST /version HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\nh".bytes() {
            socket.write_all(&[byte]).await.unwrap();
        }
        assert!(exchange(&mut socket, "i").await.ends_with("POST /version "));
        let (client, _) = connect(server.addr).await;
        assert_eq!(
            unary(&client, "/etcdserverpb.KV/Range", b"both")
                .await
                .value(),
            "both"
        );
    });
}

#[test]
fn http_1_1_request_needs_exactly_one_host_header() {
    let server = TestServer::start(Options::default());
    run(async {
        for (version, hosts, status) in [
            ("1.1", "", "400 Bad Request"),
            ("1.1", "host: x\r\nhost: x\r\n", "400 Bad Request"),
            ("1.1", "host: x\r\n", "200 OK"),
            ("1.0", "", "200 OK"),
        ] {
            let mut socket = TcpStream::connect(server.addr).await.unwrap();
            let request = format!("GET /version HTTP/{version}\r\n{hosts}\r\n");
            let answer = exchange(&mut socket, &request).await;
            let expected = format!("HTTP/{version} {status}\r\n");
            assert!(answer.starts_with(&expected), "{request}: {answer}");
        }
        let mut socket = TcpStream::connect(server.addr).await.unwrap();
        let answer = exchange(&mut socket, "GET / HTTP/1.1\r\n\r\n").await;
        assert!(
            answer.ends_with("\r\n\r\n400 Bad Request: missing required Host header"),
            "{answer}"
        );
        let left = socket.read(&mut [0; 1]).await.unwrap();
        assert_eq!(left, 0, "the connection is closed");
    });
}

#[test]
fn requests_that_arrive_in_any_pieces_around_idle_times_are_all_answered() {
    let server = TestServer::start(Options::default());
    run(async {
        let mut socket = TcpStream::connect(server.addr).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let request = "GET /b HTTP/1.1\r\nhost: x\r\n\r\n";
        for cut in 0..request.len() {
            let (early, late) = request.split_at(cut);
            let first = format!("GET /a HTTP/1.1\r\nhost: x\r\n\r\n{early}");
            assert!(exchange(&mut socket, &first).await.ends_with("GET /a "));
            assert!(exchange(&mut socket, late).await.ends_with("GET /b "));
        }
    });
}

#[test]
fn late_body_of_an_answered_request_is_not_taken_for_a_request() {
    let server = TestServer::start(Options::default());
    run(async {
        let mut socket = TcpStream::connect(server.addr).await.unwrap();
        let body = "GET /b HTTP/1.1\r\nhost: x\r\n\r\n";
        let len = body.len();
        let head = format!("POST /a HTTP/1.1\r\nhost: x\r\ncontent-length: {len}\r\n\r\n");
        assert!(exchange(&mut socket, &head).await.ends_with("POST /a "));
        socket.write_all(body.as_bytes()).await.unwrap();
        socket.shutdown().await.unwrap();
        let mut rest = String::new();
        socket.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "");
    });
}
