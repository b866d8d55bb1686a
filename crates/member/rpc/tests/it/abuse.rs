//! Malicious and broken clients: the server never panics, its memory stays bounded, and others are served.
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use quorate_frontend::{Code, Method, Options};
use test_kit::http1::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::echo_server::{
    TestServer, begin, call, connect, framed, open, post, put_for_response_len, run, unary,
    wait_until,
};

const RANGE: &str = "/etcdserverpb.KV/Range";

#[test]
fn connection_with_invalid_data_is_closed_and_others_still_work() {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        let garbage: Vec<Vec<u8>> = vec![
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(),
            vec![0; 100],
            b"GET / HTTP/9.9\r\n\r\n".to_vec(),
            b"nonsense\r\n\r\n".to_vec(),
            b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n".to_vec(),
            [&preface[..], &[0xff; 64]].concat(),
            // A DATA frame on stream 0, a HEADERS frame on an even stream, a frame longer than allowed.
            [
                &preface[..],
                &[0, 0, 0, 4, 0, 0, 0, 0, 0],
                &[0, 0, 1, 0, 0, 0, 0, 0, 0, 7],
            ]
            .concat(),
            [
                &preface[..],
                &[0, 0, 0, 4, 0, 0, 0, 0, 0],
                &[0, 0, 1, 1, 5, 0, 0, 0, 2, 0x82],
            ]
            .concat(),
            [
                &preface[..],
                &[0, 0, 0, 4, 0, 0, 0, 0, 0],
                &[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1],
            ]
            .concat(),
        ];
        for bytes in garbage {
            let mut socket = tokio::net::TcpStream::connect(server.addr).await.unwrap();
            socket.write_all(&bytes).await.unwrap();
            let mut answer = Vec::new();
            // The server closes the connection, normally or with a reset, without waiting for more.
            let closed =
                tokio::time::timeout(Duration::from_secs(10), socket.read_to_end(&mut answer))
                    .await;
            assert!(
                closed.is_ok(),
                "still open after {:?}",
                &bytes[..bytes.len().min(30)]
            );
        }
        assert_eq!(unary(&client, RANGE, b"fine").await.value(), "fine");
    });
}

#[test]
fn partial_http2_preface_does_not_affect_other_connections() {
    let server = TestServer::start(Options::default());
    run(async {
        let mut sockets = Vec::new();
        for cut in [0, 1, 5, 12, 20] {
            let mut socket = tokio::net::TcpStream::connect(server.addr).await.unwrap();
            socket
                .write_all(&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..cut])
                .await
                .unwrap();
            sockets.push(socket);
        }
        let (client, _) = connect(server.addr).await;
        assert_eq!(unary(&client, RANGE, b"fine").await.value(), "fine");
    });
}

#[test]
fn stream_reset_drops_handler_and_counts_as_canceled() {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        for path in [
            "/etcdserverpb.Lease/LeaseGrant",
            "/etcdserverpb.Watch/Watch",
        ] {
            let (_response, mut send) = open(&client, path).await;
            send.send_data(framed(b"x"), false).unwrap();
            server.wait_for_handlers(1).await;
            send.send_reset(Reason::CANCEL);
            server.wait_for_handlers(0).await;
        }
    });
    let metrics = server.registry.thread(0);
    assert_eq!(metrics.handled_total(Method::LeaseGrant, Code::Canceled), 1);
    assert_eq!(metrics.handled_total(Method::WatchWatch, Code::Canceled), 1);
}

#[test]
fn call_that_ends_with_its_connection_counts_as_canceled() {
    let server = TestServer::start(Options::default());
    run(async {
        let socket = tokio::net::TcpStream::connect(server.addr).await.unwrap();
        let (client, connection) = h2::client::handshake(socket).await.unwrap();
        let connection = tokio::task::spawn_local(connection);
        let _call = open(&client, "/etcdserverpb.Watch/Watch").await;
        server.wait_for_handlers(1).await;
        connection.abort();
        let metrics = server.registry.thread(0);
        let is_counted = || metrics.handled_total(Method::WatchWatch, Code::Canceled) == 1;
        wait_until("the call is counted", is_counted).await;
    });
}

#[test]
fn rapid_stream_resets_leave_no_handlers_and_block_no_client() {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        for _ in 0..20_000 {
            let Ok(mut ready) = client.clone().ready().await else {
                break;
            };
            let request = post("/etcdserverpb.Lease/LeaseGrant").body(()).unwrap();
            let Ok((_response, mut send)) = ready.send_request(request, false) else {
                break;
            };
            let _ = send.send_data(framed(b"x"), false);
            send.send_reset(Reason::CANCEL);
        }
        let (other, _) = connect(server.addr).await;
        assert_eq!(unary(&other, RANGE, b"fine").await.value(), "fine");
        server.wait_for_handlers(0).await;
    });
}

#[test]
fn closed_connections_drop_all_their_handlers() {
    let server = TestServer::start(Options::default());
    run(async {
        let mut clients = Vec::new();
        for _ in 0..3 {
            let (client, _) = connect(server.addr).await;
            for _ in 0..50 {
                let pending = client.clone();
                clients.push(tokio::task::spawn_local(async move {
                    let request = post("/etcdserverpb.Lease/LeaseGrant").body(()).unwrap();
                    let _ = call(&pending, request, Some(framed(b"x"))).await;
                }));
            }
        }
        server.wait_for_handlers(150).await;
    });
    // The runtime of the clients is gone, and their sockets with it.
    run(server.wait_for_handlers(0));
}

#[test]
fn response_stream_pauses_at_its_limit_until_client_reads() {
    let limit = 256 * 1024;
    let server = TestServer::start(Options {
        stream_unsent_max_bytes: limit,
        ..Options::default()
    });
    run(async {
        let (client, _) = connect(server.addr).await;
        let response = begin(&client, "/etcdserverpb.KV/RangeStream", b"go").await;
        let mut response = response.await.unwrap();
        // The client only opens its window when it reads. It reads nothing: 64 KiB are sent, and the limit waits here.
        let mut last = 0;
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            last = server.seen.streamed.load(Ordering::SeqCst);
        }
        assert!(
            last * 16 * 1024 <= limit + 64 * 1024 + 32 * 1024,
            "{last} messages were sent"
        );
        assert!(last > 0);
        // Messages flow again when the client reads.
        let mut read = 0;
        while read < 2_000_000 {
            let data = response.body_mut().data().await.unwrap().unwrap();
            read += data.len();
            response
                .body_mut()
                .flow_control()
                .release_capacity(data.len())
                .unwrap();
        }
        assert!(server.seen.streamed.load(Ordering::SeqCst) > last);
    });
}

#[test]
fn connection_with_unread_responses_starts_no_new_calls() {
    let limit = 4 * 1024 * 1024;
    let server = TestServer::start(Options {
        connection_unsent_max_bytes: limit,
        ..Options::default()
    });
    run(async {
        let (client, _) = connect(server.addr).await;
        let mut responses = Vec::new();
        for _ in 0..200 {
            let put = put_for_response_len(1_000_000);
            let response = begin(&client, "/etcdserverpb.KV/Put", &put).await;
            responses.push(response);
        }
        wait_until("one is served", || {
            server.seen.unary.load(Ordering::SeqCst) > 0
        })
        .await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        let handled = server.seen.unary.load(Ordering::SeqCst);
        assert!(
            (1..=6).contains(&handled),
            "{handled} calls were handled, 1 MB each"
        );
        // Other connections are not affected.
        let (other, _) = connect(server.addr).await;
        assert_eq!(unary(&other, RANGE, b"fine").await.value(), "fine");
        // All calls are answered when the client reads.
        let reads: Vec<_> = responses
            .into_iter()
            .map(|response| {
                tokio::task::spawn_local(async move {
                    let called = crate::echo_server::collect(response.await.unwrap())
                        .await
                        .unwrap();
                    assert_eq!(called.value().len(), 1_000_000);
                })
            })
            .collect();
        for read in reads {
            read.await.unwrap();
        }
    });
}

#[test]
fn streams_to_slow_reader_share_limit_of_their_connection() {
    let limit = 512 * 1024;
    let server = TestServer::start(Options {
        connection_unsent_max_bytes: limit,
        ..Options::default()
    });
    run(async {
        let (client, _) = connect(server.addr).await;
        let mut responses = Vec::new();
        for _ in 0..200 {
            let response = begin(&client, "/etcdserverpb.KV/RangeStream", b"go").await;
            responses.push(response);
        }
        wait_until("some are served", || {
            server.seen.streamed.load(Ordering::SeqCst) > 20
        })
        .await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        let sent = server.seen.streamed.load(Ordering::SeqCst) * 16 * 1024;
        // The windows of the stream and of the connection hold some bytes too.
        assert!(sent <= limit + 64 * 1024 + 32 * 1024, "{sent} bytes");
        let (other, _) = connect(server.addr).await;
        assert_eq!(unary(&other, RANGE, b"fine").await.value(), "fine");
        // When the client reads, all streams continue, and the calls that were held back start.
        let reads = responses.into_iter().map(|response| {
            tokio::task::spawn_local(async move {
                let mut response = response.await.unwrap();
                let mut read = 0;
                while read < 300_000 {
                    let data = response.body_mut().data().await.unwrap().unwrap();
                    read += data.len();
                    let flow = response.body_mut().flow_control();
                    flow.release_capacity(data.len()).unwrap();
                }
            })
        });
        for read in reads.collect::<Vec<_>>() {
            read.await.unwrap();
        }
    });
}

#[test]
fn only_clients_that_read_nothing_are_disconnected_if_memory_is_low() {
    let server = TestServer::start(Options {
        thread_unsent_max_bytes: 1024 * 1024,
        stall_ms: 50,
        ..Options::default()
    });
    run(async {
        let (idle, idle_ended) = connect(server.addr).await;
        let (client, ended) = connect(server.addr).await;
        let put = put_for_response_len(900_000);
        let _unread = begin(&client, "/etcdserverpb.KV/Put", &put).await;
        wait_until("it is cut", || ended.take().is_some()).await;
        assert!(idle_ended.take().is_none());
        assert_eq!(unary(&idle, RANGE, b"fine").await.value(), "fine");
    });
}

#[test]
fn calls_over_thread_limit_are_rejected() {
    let server = TestServer::start(Options {
        thread_streams_max: 2,
        ..Options::default()
    });
    run(async {
        let mut held = Vec::new();
        for _ in 0..2 {
            let (client, _) = connect(server.addr).await;
            held.push((open(&client, "/etcdserverpb.Watch/Watch").await, client));
        }
        server.wait_for_handlers(2).await;
        let (other, _) = connect(server.addr).await;
        let refused = (8, "etcdserver: too many requests".to_owned());
        assert_eq!(unary(&other, RANGE, b"x").await.status(), refused);
        held.clear();
        server.wait_for_handlers(0).await;
        assert_eq!(unary(&other, RANGE, b"fine").await.value(), "fine");
    });
}

#[test]
fn calls_over_max_concurrent_streams_wait_until_a_stream_ends() {
    let server = TestServer::start(Options {
        max_concurrent_streams: 2,
        ..Options::default()
    });
    run(async {
        let (client, _) = connect(server.addr).await;
        assert_eq!(unary(&client, RANGE, b"settle").await.value(), "settle");
        let mut held = Vec::new();
        for _ in 0..2 {
            let (response, mut send) = open(&client, "/etcdserverpb.Lease/LeaseGrant").await;
            send.send_data(framed(b"x"), false).unwrap();
            held.push((response, send));
        }
        server.wait_for_handlers(2).await;
        let third = client.clone();
        let third =
            tokio::task::spawn_local(async move { unary(&third, RANGE, b"third").await.value() });
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert!(
            !third.is_finished(),
            "the client was told of the limit and waits"
        );
        held.pop().unwrap().1.send_reset(Reason::CANCEL);
        assert_eq!(third.await.unwrap(), Bytes::from_static(b"third"));
    });
}

#[test]
fn oversized_header_is_rejected() {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        let request = post(RANGE)
            .header("x-large", "v".repeat(300_000))
            .body(())
            .unwrap();
        let refused = match call(&client, request, Some(framed(b"x"))).await {
            Ok(called) => called.head.status() == 431,
            Err(_) => true,
        };
        assert!(refused);
        let (other, _) = connect(server.addr).await;
        assert_eq!(unary(&other, RANGE, b"fine").await.value(), "fine");
    });
}

#[test]
fn connections_over_limit_wait_until_another_one_closes() {
    let server = TestServer::start(Options {
        max_connections: 1,
        ..Options::default()
    });
    run(async {
        let (first, _) = connect(server.addr).await;
        assert_eq!(unary(&first, RANGE, b"one").await.value(), "one");
        let (second, _) = connect(server.addr).await;
        let waiting =
            tokio::task::spawn_local(async move { unary(&second, RANGE, b"two").await.value() });
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert!(!waiting.is_finished());
        drop(first);
        assert_eq!(waiting.await.unwrap(), Bytes::from_static(b"two"));
    });
}

#[test]
fn silent_connections_do_not_block_clients_at_connection_limit() {
    let server = TestServer::start(Options {
        max_connections: 2,
        ..Options::default()
    });
    run(async {
        let mut silent = Vec::new();
        for _ in 0..4 {
            let socket = tokio::net::TcpStream::connect(server.addr).await.unwrap();
            silent.push(socket);
        }
        let (client, _) = connect(server.addr).await;
        assert_eq!(unary(&client, RANGE, b"fine").await.value(), "fine");
    });
}

/// Starts a server with 1 MB for incomplete requests.
fn server_with_little_memory() -> TestServer {
    TestServer::start(Options {
        thread_unfinished_max_bytes: 1_000_000,
        ..Options::default()
    })
}

#[test]
fn loader_with_more_in_flight_than_fits_is_held_back_and_served() {
    let server = server_with_little_memory();
    run(async {
        let (client, _) = connect(server.addr).await;
        let sizes = [1_500_000, 100_000, 100_000, 9_000].repeat(25);
        let calls = sizes.into_iter().map(async |size| {
            let response = unary(&client, RANGE, &vec![7; size]).await;
            assert_eq!(response.value().len(), size);
        });
        futures_util::future::join_all(calls).await;
    });
}

#[test]
fn incomplete_requests_of_others_get_no_call_refused() {
    let server = server_with_little_memory();
    run(async {
        let mut held = Vec::new();
        let mut responses = Vec::new();
        for _ in 0..4 {
            let (client, _) = connect(server.addr).await;
            for _ in 0..10 {
                let (response, mut send) = open(&client, RANGE).await;
                let part = framed(&vec![1; 249_000]).slice(..60_000);
                send.send_data(part, false).unwrap();
                held.push(send);
                responses.push(response);
            }
            assert_eq!(unary(&client, RANGE, b"small").await.value(), "small");
        }
        let (other, _) = connect(server.addr).await;
        let large = vec![2; 200_000];
        assert_eq!(unary(&other, RANGE, &large).await.value(), large);
        // One of those that stopped has made room.
        let (response, ..) = futures_util::future::select_all(responses).await;
        let refused = crate::echo_server::collect(response.unwrap()).await;
        let expected = (8, "etcdserver: too many requests".to_owned());
        assert_eq!(refused.unwrap().status(), expected);
        assert!(server.registry.scrape().contains("reason=\"incomplete\"}"));
    });
}

#[test]
fn bodies_for_the_gateway_that_do_not_fit_together_are_served_in_turn() {
    let server = server_with_little_memory();
    let body = format!("{{{}}}", " ".repeat(400_000));
    let request = Request::new("POST /v3/kv/range").body(body).encode();
    run(futures_util::future::join_all((0..8).map(async |_| {
        let mut socket = tokio::net::TcpStream::connect(server.addr).await.unwrap();
        for part in request.as_bytes().chunks(50_000) {
            socket.write_all(part).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let mut status = [0; 12];
        socket.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    })));
}
