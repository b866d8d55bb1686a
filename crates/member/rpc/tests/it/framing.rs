//! Accepted and rejected requests, with the exact error texts.
use bytes::Bytes;
use http::Request;
use quorate_frontend::{Code, Method, Options};

use crate::echo_server::{
    TestServer, call, collect, connect, framed, open, post, put_for_response_len, run, unary,
    wait_until,
};

const RANGE: &str = "/etcdserverpb.KV/Range";

#[test]
fn unary_call_gets_response_and_is_counted() {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        let called = unary(&client, RANGE, b"hello").await;
        assert_eq!(called.value(), "hello");
        assert_eq!(called.head.headers()["content-type"], "application/grpc");
        assert_eq!(
            unary(&client, "/etcdserverpb.KV/Txn", b"later")
                .await
                .value(),
            "later"
        );
    });
    let metrics = server.registry.thread(0);
    assert_eq!(metrics.started_total(Method::KvRange), 1);
    assert_eq!(metrics.handled_total(Method::KvRange, Code::Ok), 1);
    assert_eq!(metrics.bytes_total().0, 10);
}

#[test]
fn concurrent_calls_get_their_own_responses() {
    let server = TestServer::start(Options {
        threads: 2,
        ..Options::default()
    });
    run(async {
        let (client, _) = connect(server.addr).await;
        let calls: Vec<_> = (0..500)
            .map(|n| {
                let client = client.clone();
                tokio::task::spawn_local(async move {
                    let path = if n % 2 == 0 {
                        RANGE
                    } else {
                        "/etcdserverpb.KV/Txn"
                    };
                    assert_eq!(
                        unary(&client, path, format!("{n}").as_bytes())
                            .await
                            .value(),
                        format!("{n}")
                    );
                })
            })
            .collect();
        for call in calls {
            call.await.unwrap();
        }
    });
}

#[test]
fn message_in_many_frames_gets_response_before_client_half_closes() {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        let mut client = client.ready().await.unwrap();
        let (response, mut send) = client
            .send_request(post(RANGE).body(()).unwrap(), false)
            .unwrap();
        for byte in framed(b"pieces").chunks(1) {
            send.send_data(Bytes::copy_from_slice(byte), false).unwrap();
            tokio::task::yield_now().await;
        }
        // The sending side is still open: a unary call only waits for its first message.
        assert_eq!(
            collect(response.await.unwrap()).await.unwrap().value(),
            "pieces"
        );
    });
}

#[test]
fn large_messages_work_in_both_directions() {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        let large: Vec<u8> = (0..1_500_000_u32).map(|n| n.to_le_bytes()[0]).collect();
        assert_eq!(unary(&client, RANGE, &large).await.value(), large);
        for len in [
            0, 1, 255, 256, 2_047, 2_048, 2_049, 16_384, 70_000, 9_000_000,
        ] {
            assert_eq!(
                unary(&client, "/etcdserverpb.KV/Put", &put_for_response_len(len))
                    .await
                    .value()
                    .len(),
                len
            );
        }
    });
}

/// Rejected request, with the expected HTTP status, gRPC code and text.
type Refusal = (Request<()>, Option<Bytes>, u16, u8, &'static str);

fn check_rejected(cases: Vec<Refusal>) {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        for (request, body, http_status, code, text) in cases {
            let called = call(&client, request, body).await.unwrap();
            assert_eq!(called.head.status(), http_status, "{text}");
            assert_eq!(called.status(), (code, text.to_owned()));
        }
        // The connection still works.
        assert_eq!(unary(&client, RANGE, b"still").await.value(), "still");
    });
}

fn plain(request: http::request::Builder) -> Request<()> {
    request.body(()).unwrap()
}

/// Returns a complete call of `path`, which is expected to be rejected.
fn path(path: &str, text: &'static str) -> Refusal {
    (plain(post(path)), Some(framed(b"x")), 200, 12, text)
}

/// Returns a range request with an unusual header, which is expected to be rejected.
fn header(
    request: http::request::Builder,
    http_status: u16,
    code: u8,
    text: &'static str,
) -> Refusal {
    (plain(request), Some(framed(b"x")), http_status, code, text)
}

/// Returns a call with these bytes as its body, which is expected to be rejected.
fn body(path: &str, bytes: Option<&[u8]>, code: u8, text: &'static str) -> Refusal {
    (
        plain(post(path)),
        bytes.map(Bytes::copy_from_slice),
        200,
        code,
        text,
    )
}

#[test]
fn invalid_headers_get_errors_of_grpc_go() {
    let range = || Request::post(format!("http://test{RANGE}"));
    let get =
        Request::get(format!("http://test{RANGE}")).header("content-type", "application/grpc");
    check_rejected(vec![
        path("/a.B/C", "unknown service a.B"),
        path(
            "/etcdserverpb.KV/Nope",
            "unknown method Nope for service etcdserverpb.KV",
        ),
        path("/Range", "malformed method name: \"/Range\""),
        header(range(), 415, 3, "invalid gRPC request content-type \"\""),
        header(
            range().header("content-type", "text/plain"),
            415,
            3,
            "invalid gRPC request content-type \"text/plain\"",
        ),
        (
            plain(get),
            None,
            405,
            13,
            "Received a HEADERS frame with :method \"GET\" which should be POST",
        ),
        header(
            post(RANGE).header("grpc-timeout", "5x"),
            400,
            13,
            "malformed grpc-timeout: transport: timeout unit is not recognized: \"5x\"",
        ),
        header(
            post(RANGE).header("grpc-timeout", "0S"),
            200,
            4,
            "context deadline exceeded",
        ),
        header(
            post(RANGE).header("grpc-encoding", "snappy"),
            200,
            12,
            "grpc: Decompressor is not installed for grpc-encoding \"snappy\"",
        ),
        header(
            post(RANGE).header("authorization", "Bearer bad"),
            200,
            16,
            "etcdserver: invalid auth token",
        ),
    ]);
}

#[test]
fn invalid_bodies_get_errors_of_grpc_go() {
    const STREAM: &str = "/etcdserverpb.KV/RangeStream";
    let two = [framed(b"1"), framed(b"2")].concat();
    check_rejected(vec![
        body(
            RANGE,
            Some(&[1, 0, 0, 0, 1, 7]),
            13,
            "grpc: compressed flag set with identity or empty encoding",
        ),
        body(
            RANGE,
            Some(&[9, 0, 0, 0, 1, 7]),
            13,
            "grpc: received unexpected payload format 9",
        ),
        body(
            RANGE,
            Some(&[0, 0xff, 0xff, 0xff, 0xff]),
            8,
            "grpc: received message larger than max (4294967295 vs. 2097152)",
        ),
        body(RANGE, None, 2, "EOF"),
        body(RANGE, Some(&[0, 0, 0]), 2, "unexpected EOF"),
        body(
            "/etcdserverpb.Watch/Watch",
            Some(&[0]),
            13,
            "unexpected EOF",
        ),
        body(
            STREAM,
            None,
            13,
            "cardinality violation: received no request message from non-client-streaming RPC",
        ),
        body(
            STREAM,
            Some(&two),
            13,
            "cardinality violation: received multiple request messages for non-client-streaming RPC",
        ),
    ]);
}

#[test]
fn gzip_encoded_requests_are_accepted() {
    // Output of `gzip -c` for `packed`.
    const PACKED: &[u8] = &[
        0x1f, 0x8b, 0x08, 0x00, 0x00, 0x00, 0x00, 0x00, 0x02, 0x03, 0x2b, 0x48, 0x4c, 0xce, 0x4e,
        0x4d, 0x01, 0x00, 0x10, 0xb4, 0xf6, 0x21, 0x06, 0x00, 0x00, 0x00,
    ];
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        let mut body = framed(PACKED).to_vec();
        body[0] = 1;
        let request = post(RANGE)
            .header("grpc-encoding", "gzip")
            .body(())
            .unwrap();
        let called = call(&client, request, Some(body.into())).await.unwrap();
        assert_eq!(called.value(), "packed");
        let request = post(RANGE)
            .header("grpc-encoding", "gzip")
            .body(())
            .unwrap();
        let called = call(&client, request, Some(framed(b"plain")))
            .await
            .unwrap();
        assert_eq!(called.value(), "plain");
    });
}

#[test]
fn deadline_ends_waiting_call_and_open_stream() {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        for path in [
            "/etcdserverpb.Lease/LeaseGrant",
            "/etcdserverpb.Watch/Watch",
        ] {
            let mut ready = client.clone().ready().await.unwrap();
            let request = post(path).header("grpc-timeout", "60m").body(()).unwrap();
            let (response, mut send) = ready.send_request(request, false).unwrap();
            send.send_data(framed(b"x"), false).unwrap();
            let called = collect(response.await.unwrap()).await.unwrap();
            assert_eq!(
                called.status(),
                (4, "context deadline exceeded".to_owned()),
                "{path}"
            );
        }
        server.wait_for_handlers(0).await;
    });
}

#[test]
fn stream_returns_all_messages_and_ends_after_client_half_closes() {
    let server = TestServer::start(Options::default());
    run(async {
        let (client, _) = connect(server.addr).await;
        let body = [framed(b"a"), framed(b""), framed(b"ccc")].concat();
        let called = call(
            &client,
            post("/etcdserverpb.Watch/Watch").body(()).unwrap(),
            Some(body.into()),
        )
        .await
        .unwrap();
        assert_eq!(called.status(), (0, String::new()));
        let values: Vec<u8> = called
            .data
            .iter()
            .copied()
            .filter(|b| b.is_ascii_lowercase())
            .collect();
        assert_eq!(values, b"accc");
    });
}

#[test]
fn server_stop_ends_streams_at_once_but_lets_unary_calls_finish() {
    let server = TestServer::start(Options {
        drain_ms: 10_000,
        ..Options::default()
    });
    run(async {
        let (client, ended) = connect(server.addr).await;
        let (unary, mut send_unary) = open(&client, "/etcdserverpb.KV/Txn").await;
        send_unary
            .send_data(framed(b"after")[..3].to_vec().into(), false)
            .unwrap();
        let (response, mut send) = open(&client, "/etcdserverpb.Watch/Watch").await;
        send.send_data(framed(b"before"), false).unwrap();
        let mut response = response.await.unwrap();
        assert!(response.body_mut().data().await.unwrap().is_ok());
        server.begin_stop();
        // The client keeps its sending side open; only the server ends the stream.
        let called = collect(response).await.unwrap();
        let stopped = (14, "etcdserver: server stopped".to_owned());
        assert_eq!(called.status(), stopped);
        assert_eq!(
            server.seen.alive.load(std::sync::atomic::Ordering::SeqCst),
            0
        );
        send_unary
            .send_data(framed(b"after")[3..].to_vec().into(), true)
            .unwrap();
        let called = collect(unary.await.unwrap()).await.unwrap();
        assert_eq!(called.value(), "after");
        wait_until("the connection is closed", || ended.take().is_some()).await;
    });
    let before = std::time::Instant::now();
    drop(server);
    assert!(
        before.elapsed().as_millis() < 5_000,
        "nothing was left to wait for"
    );
}

#[test]
fn server_stop_waits_for_a_running_call_but_not_for_silent_clients() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    const PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let server = TestServer::start(Options {
        drain_ms: 3_600_000,
        ..Options::default()
    });
    run(async {
        let (client, _) = connect(server.addr).await;
        let (running, mut send) = open(&client, "/etcdserverpb.KV/Txn").await;
        // This response shows that the server has started the earlier call.
        unary(&client, RANGE, b"x").await;
        let mut silent = tokio::net::TcpStream::connect(server.addr).await.unwrap();
        silent.write_all(PREFACE_AND_SETTINGS).await.unwrap();
        silent.readable().await.unwrap();

        server.begin_stop();
        silent.read_to_end(&mut Vec::new()).await.unwrap();
        send.send_data(framed(b"late"), true).unwrap();
        let called = collect(running.await.unwrap()).await.unwrap();
        assert_eq!(called.value(), "late");
    });
}

#[test]
fn server_stop_aborts_unfinished_calls_after_drain_time() {
    let server = TestServer::start(Options {
        drain_ms: 50,
        ..Options::default()
    });
    run(async {
        let (client, ended) = connect(server.addr).await;
        let pending = client.clone();
        let call = tokio::task::spawn_local(async move {
            call(
                &pending,
                post("/etcdserverpb.Lease/LeaseGrant").body(()).unwrap(),
                Some(framed(b"x")),
            )
            .await
        });
        server.wait_for_handlers(1).await;
        server.begin_stop();
        assert!(call.await.unwrap().is_err());
        wait_until("the connection is closed", || ended.take().is_some()).await;
    });
    drop(server);
}

#[test]
fn server_stop_does_not_wait_for_blocking_work_of_aborted_calls() {
    let server = TestServer::start(Options {
        drain_ms: 20,
        ..Options::default()
    });
    let seen = server.seen.clone();
    let gate = seen.gate.lock();
    run(async {
        let (client, ended) = connect(server.addr).await;
        let pending = client.clone();
        let call = tokio::task::spawn_local(async move {
            let request = post("/etcdserverpb.Lease/LeaseRevoke").body(()).unwrap();
            call(&pending, request, Some(framed(b"x"))).await
        });
        server.wait_for_handlers(1).await;
        server.begin_stop();
        assert!(call.await.unwrap().is_err());
        wait_until("the connection is closed", || ended.take().is_some()).await;
    });
    drop(server);
    drop(gate);
}
