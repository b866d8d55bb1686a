//! Keep-alive pings from both sides.
use std::time::Duration;

use quorate_frontend::Options;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::echo_server::{
    TestServer, begin, collect, connect, put_for_response_len, run, unary, wait_until,
};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
const PING: [u8; 17] = [0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];

/// Parses frames: type, flags, payload.
fn frames(mut bytes: &[u8]) -> Vec<(u8, u8, Vec<u8>)> {
    let mut frames = Vec::new();
    while let Some((header, rest)) = bytes.split_at_checked(9) {
        let len =
            usize::from(header[0]) << 16 | usize::from(header[1]) << 8 | usize::from(header[2]);
        let Some((payload, rest)) = rest.split_at_checked(len) else {
            break;
        };
        frames.push((header[3], header[4], payload.to_vec()));
        bytes = rest;
    }
    frames
}

#[test]
fn ping_flood_gets_goaway_with_reason_too_many_pings() {
    let server = TestServer::start(Options::default());
    run(async {
        let mut socket = TcpStream::connect(server.addr).await.unwrap();
        socket
            .write_all(&[PREFACE, &SETTINGS].concat())
            .await
            .unwrap();
        let mut answer = Vec::new();
        for _ in 0..4 {
            // The server may have closed the socket before the last ping.
            let _ = socket.write_all(&PING).await;
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        let _ = tokio::time::timeout(Duration::from_secs(10), socket.read_to_end(&mut answer))
            .await
            .unwrap();
        let frames = frames(&answer);
        let (_, _, payload) = frames
            .iter()
            .find(|(kind, ..)| *kind == 7)
            .expect("a GOAWAY");
        assert_eq!(payload[4..8], [0, 0, 0, 0xb], "ENHANCE_YOUR_CALM");
        assert_eq!(&payload[8..], b"too_many_pings");
        assert_eq!(
            frames
                .iter()
                .filter(|(kind, flags, _)| (*kind, *flags) == (6, 1))
                .count(),
            4
        );
        let (other, _) = connect(server.addr).await;
        assert_eq!(
            unary(&other, "/etcdserverpb.KV/Range", b"fine")
                .await
                .value(),
            "fine"
        );
    });
}

#[test]
fn pings_are_allowed_while_a_response_is_still_being_sent() {
    let server = TestServer::start(Options {
        keepalive_min_ms: 50,
        ..Options::default()
    });
    run(async {
        let socket = TcpStream::connect(server.addr).await.unwrap();
        let (client, mut connection) = h2::client::Builder::new()
            .initial_window_size(100)
            .handshake::<_, bytes::Bytes>(socket)
            .await
            .unwrap();
        let mut pings = connection.ping_pong().unwrap();
        let connection = tokio::task::spawn_local(connection);
        let put = put_for_response_len(10_000);
        let response = begin(&client, "/etcdserverpb.KV/Put", &put).await;
        let response = response.await.unwrap();
        // The handler is done, but its response does not fit the window.
        for _ in 0..6 {
            tokio::time::sleep(Duration::from_millis(80)).await;
            pings.ping(h2::Ping::opaque()).await.unwrap();
        }
        assert!(!connection.is_finished());
        let called = collect(response).await.unwrap();
        assert_eq!(called.value().len(), 10_000);
    });
}

#[test]
fn settings_flood_closes_connection() {
    let server = TestServer::start(Options::default());
    run(async {
        let mut socket = TcpStream::connect(server.addr).await.unwrap();
        socket.write_all(PREFACE).await.unwrap();
        let flood = SETTINGS.repeat(100);
        let closed = async {
            loop {
                if socket.write_all(&flood).await.is_err() {
                    return;
                }
                let mut sink = [0; 4096];
                while let Ok(read) = socket.try_read(&mut sink) {
                    if read == 0 {
                        return;
                    }
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), closed)
            .await
            .expect("it is closed");
    });
}

#[test]
fn silent_connection_is_closed_after_unanswered_ping() {
    let options = Options {
        keepalive_interval_ms: 100,
        keepalive_timeout_ms: 100,
        ..Options::default()
    };
    let server = TestServer::start(options);
    run(async {
        let mut socket = TcpStream::connect(server.addr).await.unwrap();
        socket
            .write_all(&[PREFACE, &SETTINGS].concat())
            .await
            .unwrap();
        let mut answer = Vec::new();
        let _ = tokio::time::timeout(Duration::from_secs(20), socket.read_to_end(&mut answer))
            .await
            .unwrap();
        assert!(
            frames(&answer)
                .iter()
                .any(|(kind, flags, _)| (*kind, *flags) == (6, 0)),
            "it was pinged first"
        );
    });
}

#[test]
fn connection_that_answers_pings_stays_open() {
    let options = Options {
        keepalive_interval_ms: 100,
        keepalive_timeout_ms: 300,
        ..Options::default()
    };
    let server = TestServer::start(options);
    run(async {
        let (client, ended) = connect(server.addr).await;
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        assert!(ended.take().is_none());
        assert_eq!(
            unary(&client, "/etcdserverpb.KV/Range", b"here")
                .await
                .value(),
            "here"
        );
        drop(client);
        wait_until("the client leaves", || ended.take().is_some()).await;
    });
}
