//! Tests with invalid, hostile and slow clients. They must get clear errors, while the server continues to serve and uses limited
//! memory.

use std::net::Shutdown;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use quorate_integration_tests::requests::{
    operation, physical_compaction, put_request, range_request, txn_request,
};
use quorate_integration_tests::{Binary, Client, Random, Server, ServerSetup};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    CompactionResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest,
    LeaseKeepAliveResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnResponse, WatchCancelRequest, WatchCreateRequest,
    WatchProgressRequest, WatchRequest, WatchResponse, request_op,
};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

use crate::launch::quorate;
use crate::raw_requests::{
    RawCodec, assert_serves, call_headers, connect, frame, nonstandard_requests, preface, send,
};

/// Maximum increase of the server's memory during a test, in bytes.
const GROWTH_MAX_BYTES: u64 = 300 << 20;

/// Runs a test against the server under test and, if available, against a real etcd. Afterwards the server must still serve.
macro_rules! against_servers {
    ($($test:ident)*) => {$(
        #[tokio::test]
        async fn $test() {
            let mut binaries = vec![quorate()];
            binaries.extend(Binary::reference().unwrap());
            for binary in binaries {
                let site = ServerSetup::new(&binary).unwrap();
                let mut server = site.start().unwrap();
                checks::$test(&site, &server).await;
                assert_serves(&site.endpoint()).await;
                assert!(!site.log().contains("panic"), "{}", site.log());
                server.kill().unwrap();
            }
        }
    )*};
}

against_servers! {
    server_survives_random_bytes_on_client_port
    plain_http_requests_are_answered_or_rejected
    malformed_messages_are_rejected
    unknown_fields_are_ignored_and_unknown_methods_are_rejected
    oversized_requests_are_rejected
    server_survives_invalid_http2_frames
    requests_with_extreme_integers_are_answered
    wide_txn_is_rejected_and_deeply_nested_txn_does_not_crash
    half_closed_watch_continues_and_lease_keep_alive_ends
    watch_stream_survives_invalid_and_excessive_requests
    slow_watchers_do_not_delay_writes
    rapid_stream_resets_and_floods_do_not_exhaust_memory
    abandoned_calls_do_not_exhaust_memory
}

async fn client(setup: &ServerSetup) -> Client {
    Client::connect(&setup.endpoint()).await.unwrap()
}

fn put(key: &str, value: Vec<u8>) -> PutRequest {
    put_request(key.to_owned(), value)
}

pub(crate) async fn call_raw(client: &Client, path: &str, body: &[u8]) -> Result<Bytes, Status> {
    client
        .unary(
            path,
            Bytes::copy_from_slice(body),
            RawCodec,
            MetadataMap::new(),
        )
        .await
}

fn watch(union: RequestUnion) -> WatchRequest {
    WatchRequest {
        request_union: Some(union),
    }
}

fn watch_create_request(key: &'static str, id: i64, start_revision: i64) -> WatchRequest {
    watch(RequestUnion::CreateRequest(WatchCreateRequest {
        key: key.into(),
        watch_id: id,
        start_revision,
        ..WatchCreateRequest::default()
    }))
}

/// Returns the next message of a stream. Panics if none arrives in time.
async fn next<T>(stream: &mut Streaming<T>) -> Result<Option<T>, Status> {
    tokio::time::timeout(Duration::from_secs(10), stream.message())
        .await
        .expect("the server says nothing")
}

mod checks {
    use super::*;

    pub(crate) async fn server_survives_random_bytes_on_client_port(
        setup: &ServerSetup,
        server: &Server,
    ) {
        let before = server.resident_bytes().unwrap();
        let mut random = Random::new(1);
        for round in 0..60 {
            let mut stream = connect(&setup.endpoint());
            let len = usize::try_from(random.below(3_000)).unwrap();
            let mut bytes: Vec<u8> = (0..len).map(|_| random.number().to_le_bytes()[0]).collect();
            match round % 4 {
                // Some connections begin with valid bytes.
                0 => bytes.splice(0..0, preface()).for_each(drop),
                1 => bytes.splice(0..0, preface()[..12].to_vec()).for_each(drop),
                2 => bytes
                    .splice(0..0, b"GET /health HTTP/1.1\r\n".to_vec())
                    .for_each(drop),
                _ => {}
            }
            send(&mut stream, &bytes);
        }
        // One connection begins a TLS handshake, and one sends nothing at all.
        send(
            &mut connect(&setup.endpoint()),
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        );
        drop(connect(&setup.endpoint()));
        assert!(server.resident_bytes().unwrap() < before + GROWTH_MAX_BYTES);
    }

    pub(crate) async fn plain_http_requests_are_answered_or_rejected(
        setup: &ServerSetup,
        _: &Server,
    ) {
        for request in [
            "GET /health HTTP/1.1\r\nHost: x\r\n\r\n",
            "GET /version HTTP/1.1\r\nHost: x\r\n\r\n",
            "GET /nothing HTTP/1.1\r\nHost: x\r\n\r\n",
            "BREW /etcdserverpb.KV/Range HTTP/1.1\r\nHost: x\r\n\r\n",
            "POST /health HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999999999999\r\n\r\n",
        ] {
            let answer = send(&mut connect(&setup.endpoint()), request.as_bytes());
            let answer = String::from_utf8_lossy(&answer);
            assert!(
                answer.starts_with("HTTP/1.1 "),
                "{request:?} is answered with {answer:?}"
            );
        }
        let long = format!("GET /health HTTP/1.1\r\nX: {}\r\n\r\n", "y".repeat(4 << 20));
        let answer = send(&mut connect(&setup.endpoint()), long.as_bytes());
        assert!(
            !answer.starts_with(b"HTTP/1.1 200"),
            "a header of 4 MiB is taken"
        );
    }

    /// Sends invalid message bodies to every unary method.
    pub(crate) async fn malformed_messages_are_rejected(setup: &ServerSetup, _: &Server) {
        let client = client(setup).await;
        let kv = ["Range", "Put", "DeleteRange", "Txn", "Compact"];
        let lease = ["LeaseGrant", "LeaseRevoke", "LeaseTimeToLive"];
        let auth = [
            "Authenticate",
            "UserAdd",
            "UserGet",
            "UserDelete",
            "RoleAdd",
            "RoleGrantPermission",
            "RoleRevokePermission",
        ];
        let maintenance = ["Alarm", "HashKV"];
        let services = [
            ("KV", &kv[..]),
            ("Lease", &lease),
            ("Auth", &auth),
            ("Maintenance", &maintenance),
        ];
        // A truncated field, a varint that is too long, a length beyond the end, and the field number 0.
        let bodies: [&[u8]; 4] = [
            b"\x0a",
            b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
            b"\x0a\xff\x01abc",
            b"\x00\x00",
        ];
        for (service, methods) in services {
            for method in methods {
                for body in bodies {
                    let path = format!("/etcdserverpb.{service}/{method}");
                    let error = call_raw(&client, &path, body).await.unwrap_err();
                    assert_eq!(
                        error.code(),
                        Code::Internal,
                        "{path} with {body:?}: {error}"
                    );
                }
            }
        }
    }

    pub(crate) async fn unknown_fields_are_ignored_and_unknown_methods_are_rejected(
        setup: &ServerSetup,
        _: &Server,
    ) {
        let client = client(setup).await;
        let mut body = put("a", b"1".to_vec()).encode_to_vec();
        // Field 1000 as a varint, and field 1001 as bytes.
        body.extend(b"\xc0\x3e\x05\xca\x3e\x03xyz");
        call_raw(&client, "/etcdserverpb.KV/Put", &body)
            .await
            .unwrap();
        for (method, body) in nonstandard_requests() {
            let path = format!("/etcdserverpb.{method}");
            call_raw(&client, &path, &body).await.unwrap();
        }
        for path in ["/etcdserverpb.KV/Steal", "/nobody.Knows/This", "/"] {
            let error = call_raw(&client, path, b"").await.unwrap_err();
            assert_eq!(error.code(), Code::Unimplemented, "{path}: {error}");
        }
    }

    pub(crate) async fn oversized_requests_are_rejected(setup: &ServerSetup, server: &Server) {
        let client = client(setup).await;
        let before = server.resident_bytes().unwrap();
        let too_large: Status = client
            .call::<_, PutResponse>("KV/Put", put("big", vec![0; 1_600_000]))
            .await
            .unwrap_err();
        assert_eq!(
            (too_large.code(), too_large.message()),
            (Code::InvalidArgument, "etcdserver: request is too large")
        );
        for bytes in [2 << 20, 16 << 20, 64 << 20] {
            let error = client
                .call::<_, PutResponse>("KV/Put", put("big", vec![0; bytes]))
                .await
                .unwrap_err();
            assert_eq!(error.code(), Code::ResourceExhausted, "{error}");
        }
        let _: PutResponse = client
            .call("KV/Put", put("fits", vec![0; 1_500_000]))
            .await
            .unwrap();
        assert!(server.resident_bytes().unwrap() < before + GROWTH_MAX_BYTES);
    }

    pub(crate) async fn server_survives_invalid_http2_frames(setup: &ServerSetup, _: &Server) {
        let headers = frame(0x1, 0x4, 1, &call_headers("/etcdserverpb.KV/Range"));
        // The lengths are more than the following bytes, 4 GiB, and two messages with invalid compression flags.
        for message in [
            &b"\0\0\0\0\x64abc"[..],
            b"\0\xff\xff\xff\xffabc",
            b"\x01\0\0\0\x03abc",
            b"\x07\0\0\0\x00",
        ] {
            let mut stream = connect(&setup.endpoint());
            let mut bytes = preface();
            bytes.extend(&headers);
            bytes.extend(frame(0x0, 0x1, 1, message));
            send(&mut stream, &bytes);
        }
        // A frame that is too large, one on stream 0, one on a stream with an even number, and a continuation without a header.
        for bad in [
            frame(0x0, 0, 1, &[0; 100_000]),
            frame(0x1, 0x4, 0, &[0x83]),
            frame(0x1, 0x4, 2, &[0x83]),
            frame(0x9, 0x4, 1, &[]),
        ] {
            let mut bytes = preface();
            bytes.extend(bad);
            send(&mut connect(&setup.endpoint()), &bytes);
        }
    }

    pub(crate) async fn requests_with_extreme_integers_are_answered(
        setup: &ServerSetup,
        _: &Server,
    ) {
        let client = client(setup).await;
        let _: PutResponse = client
            .call("KV/Put", put("a", b"1".to_vec()))
            .await
            .unwrap();
        for number in [i64::MIN, -1, i64::MAX] {
            let range = RangeRequest {
                key: "a".into(),
                limit: number,
                min_mod_revision: number,
                max_create_revision: number,
                ..RangeRequest::default()
            };
            let _: RangeResponse = client.call("KV/Range", range).await.unwrap();
            let at = RangeRequest {
                key: "a".into(),
                revision: number,
                ..RangeRequest::default()
            };
            let answer: Result<RangeResponse, Status> = client.call("KV/Range", at).await;
            assert_eq!(answer.is_err(), number == i64::MAX, "{answer:?}");
            let ttl: Result<LeaseTimeToLiveResponse, Status> = client
                .call(
                    "Lease/LeaseTimeToLive",
                    LeaseTimeToLiveRequest {
                        id: number,
                        keys: true,
                    },
                )
                .await;
            assert_eq!(ttl.unwrap().ttl, -1);
        }
        let bad_sort = RangeRequest {
            key: "a".into(),
            sort_order: 77,
            sort_target: -5,
            ..RangeRequest::default()
        };
        let error = client
            .call::<_, RangeResponse>("KV/Range", bad_sort)
            .await
            .unwrap_err();
        assert_eq!(error.message(), "etcdserver: invalid sort option");
        let future = physical_compaction(i64::MAX);
        let error = client
            .call::<_, CompactionResponse>("KV/Compact", future)
            .await
            .unwrap_err();
        assert_eq!(
            error.message(),
            "etcdserver: mvcc: required revision is a future revision"
        );
        let eternal = LeaseGrantRequest {
            ttl: i64::MAX,
            id: 0,
        };
        let error = client
            .call::<_, LeaseGrantResponse>("Lease/LeaseGrant", eternal)
            .await
            .unwrap_err();
        assert_eq!(error.message(), "etcdserver: too large lease TTL");
    }

    pub(crate) async fn wide_txn_is_rejected_and_deeply_nested_txn_does_not_crash(
        setup: &ServerSetup,
        _: &Server,
    ) {
        let client = client(setup).await;
        let op = |n: usize| {
            operation(request_op::Request::RequestPut(put(
                &format!("k{n}"),
                Vec::new(),
            )))
        };
        let wide = txn_request((0..100_000).map(op).collect());
        let error = client
            .call::<_, TxnResponse>("KV/Txn", wide)
            .await
            .unwrap_err();
        assert!(
            matches!(
                error.code(),
                Code::InvalidArgument | Code::ResourceExhausted
            ),
            "{error}"
        );
        let wide = txn_request((0..129).map(op).collect());
        let error = client
            .call::<_, TxnResponse>("KV/Txn", wide)
            .await
            .unwrap_err();
        assert_eq!(
            error.message(),
            "etcdserver: too many operations in txn request"
        );
        // Nested transactions. Each level is the only operation of the level above.
        let mut body = Vec::new();
        for _ in 0..20_000 {
            let mut op = vec![0x22];
            prost::encoding::encode_varint(u64::try_from(body.len()).unwrap(), &mut op);
            op.append(&mut body);
            body.push(0x12);
            prost::encoding::encode_varint(u64::try_from(op.len()).unwrap(), &mut body);
            body.append(&mut op);
        }
        // The server may reject or execute this, but must not crash.
        let _ = call_raw(&client, "/etcdserverpb.KV/Txn", &body).await;
    }

    pub(crate) async fn half_closed_watch_continues_and_lease_keep_alive_ends(
        setup: &ServerSetup,
        _: &Server,
    ) {
        let client = client(setup).await;
        let (requests, mut answers) = client
            .stream::<_, WatchResponse>("Watch/Watch", watch_create_request("a", 0, 0))
            .await
            .unwrap();
        assert!(next(&mut answers).await.unwrap().unwrap().created);
        drop(requests);
        // A watch continues after the client has closed its side of the stream. A stream of lease renewals ends.
        let _: PutResponse = client
            .call("KV/Put", put("a", b"1".to_vec()))
            .await
            .unwrap();
        assert_eq!(next(&mut answers).await.unwrap().unwrap().events.len(), 1);
        let first = LeaseKeepAliveRequest { id: 5 };
        let (requests, mut answers) = client
            .stream::<_, LeaseKeepAliveResponse>("Lease/LeaseKeepAlive", first)
            .await
            .unwrap();
        assert_eq!(next(&mut answers).await.unwrap().unwrap().ttl, 0);
        drop(requests);
        assert!(
            next(&mut answers).await.unwrap().is_none(),
            "renewing goes on"
        );
        // Connections whose client side is closed in the middle of a call.
        let mut bytes = preface();
        bytes.extend(frame(
            0x1,
            0x4,
            1,
            &call_headers("/etcdserverpb.Watch/Watch"),
        ));
        for _ in 0..50 {
            let mut stream = connect(&setup.endpoint());
            send(&mut stream, &bytes);
            stream.shutdown(Shutdown::Write).unwrap();
        }
    }

    pub(crate) async fn watch_stream_survives_invalid_and_excessive_requests(
        setup: &ServerSetup,
        _: &Server,
    ) {
        let client = client(setup).await;
        let (requests, mut answers) = client
            .stream::<_, WatchResponse>("Watch/Watch", watch_create_request("a", 7, 0))
            .await
            .unwrap();
        assert_eq!(next(&mut answers).await.unwrap().unwrap().watch_id, 7);
        requests
            .send(watch_create_request("a", 7, 0))
            .await
            .unwrap();
        let twice = next(&mut answers).await.unwrap().unwrap();
        assert!(
            twice.created && twice.canceled && twice.watch_id == -1,
            "{twice:?}"
        );
        requests
            .send(watch(RequestUnion::CancelRequest(WatchCancelRequest {
                watch_id: 99,
            })))
            .await
            .unwrap();
        requests.send(WatchRequest::default()).await.unwrap();
        requests
            .send(watch_create_request("a", 0, i64::MAX))
            .await
            .unwrap();
        assert!(next(&mut answers).await.unwrap().unwrap().created);
        for _ in 0..500 {
            requests
                .send(watch(RequestUnion::ProgressRequest(
                    WatchProgressRequest {},
                )))
                .await
                .unwrap();
        }
        for n in 0..2_000 {
            requests
                .send(watch_create_request("a", 1_000 + n, 0))
                .await
                .unwrap();
        }
        let mut created = 0;
        while created < 2_000 {
            let answer = next(&mut answers).await.unwrap().unwrap();
            created += i32::from(answer.created);
        }
        let _: PutResponse = client
            .call("KV/Put", put("a", b"1".to_vec()))
            .await
            .unwrap();
        let mut events = 0;
        while events < 2_001 {
            events += next(&mut answers).await.unwrap().unwrap().events.len();
        }
    }

    pub(crate) async fn slow_watchers_do_not_delay_writes(setup: &ServerSetup, server: &Server) {
        let mut open = Vec::new();
        for _ in 0..20 {
            // Each watcher has its own connection, so that they cannot delay each other.
            let slow = client(setup).await;
            let (requests, mut answers) = slow
                .stream::<_, WatchResponse>("Watch/Watch", watch_create_request("a", 0, 0))
                .await
                .unwrap();
            assert!(next(&mut answers).await.unwrap().unwrap().created);
            open.push((requests, answers));
        }
        let before = server.resident_bytes().unwrap();
        let writer = client(setup).await;
        // This creates 20 times 60 MB that nobody reads.
        for n in 0_u32..60 {
            let begun = Instant::now();
            let value = n.to_be_bytes().repeat(250_000);
            let _: PutResponse = writer.call("KV/Put", put("a", value)).await.unwrap();
            assert!(
                begun.elapsed() < Duration::from_secs(5),
                "a put took {:?}",
                begun.elapsed()
            );
        }
        let grown = server.resident_bytes().unwrap().saturating_sub(before);
        assert!(
            grown < 2 * GROWTH_MAX_BYTES,
            "the server grew by {grown} bytes"
        );
        let (_, answers) = open.first_mut().unwrap();
        let first = next(answers).await.unwrap().unwrap();
        assert_eq!(
            first.events[0].kv.as_ref().unwrap().mod_revision,
            2,
            "the slow watcher misses its first event"
        );
    }

    pub(crate) async fn rapid_stream_resets_and_floods_do_not_exhaust_memory(
        setup: &ServerSetup,
        server: &Server,
    ) {
        let before = server.resident_bytes().unwrap();
        let headers = call_headers("/etcdserverpb.KV/Range");
        for _ in 0..5 {
            let mut stream = connect(&setup.endpoint());
            let mut bytes = preface();
            for n in 0_u32..4_000 {
                bytes.extend(frame(0x1, 0x4, 2 * n + 1, &headers));
                bytes.extend(frame(0x3, 0, 2 * n + 1, &8_u32.to_be_bytes()));
            }
            send(&mut stream, &bytes);
        }
        // Floods of settings and of pings.
        for flood in [frame(0x4, 0, 0, &[]), frame(0x6, 0, 0, &[0; 8])] {
            let mut bytes = preface();
            bytes.extend(flood.repeat(20_000));
            send(&mut connect(&setup.endpoint()), &bytes);
        }
        assert!(server.resident_bytes().unwrap() < before + GROWTH_MAX_BYTES);
    }

    pub(crate) async fn abandoned_calls_do_not_exhaust_memory(
        setup: &ServerSetup,
        server: &Server,
    ) {
        let client = client(setup).await;
        let _: PutResponse = client
            .call("KV/Put", put("a", vec![1; 100_000]))
            .await
            .unwrap();
        let before = server.resident_bytes().unwrap();
        let mut random = Random::new(3);
        for _ in 0..500 {
            let range = range_request("a");
            let call = client.call::<_, RangeResponse>("KV/Range", range);
            let _ = tokio::time::timeout(
                random.between(Duration::ZERO, Duration::from_millis(1)),
                call,
            )
            .await;
            let call = client.call::<_, PutResponse>("KV/Put", put("b", vec![2; 1_000]));
            let _ = tokio::time::timeout(
                random.between(Duration::ZERO, Duration::from_millis(1)),
                call,
            )
            .await;
            let stream =
                client.stream::<_, WatchResponse>("Watch/Watch", watch_create_request("a", 0, 0));
            let _ = tokio::time::timeout(
                random.between(Duration::ZERO, Duration::from_millis(1)),
                stream,
            )
            .await;
        }
        assert!(server.resident_bytes().unwrap() < before + GROWTH_MAX_BYTES);
    }
}
