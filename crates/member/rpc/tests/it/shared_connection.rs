//! One connection that carries many calls, as that of a proxy does, while the memory budgets are used up.
use std::future::poll_fn;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use h2::Reason;
use h2::client::{ResponseFuture, SendRequest};
use prost::Message as _;
use quorate_frontend::Options;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use tokio::time::{sleep, timeout};

use crate::echo_server::{
    CallResponse, TestServer, begin, collect, framed, open, put_for_response_len, run, unary,
};
use crate::kv::op;
use crate::member::{Client, Setup, TestMember};

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
const TXN: &str = "/etcdserverpb.KV/Txn";

/// Time after which a call counts as stuck. The server gives a silent client longer.
const STUCK: Duration = Duration::from_secs(25);

const VALUE_BYTES: usize = 200_000;

/// Connects a client whose unread data uses up only the window of its stream, as with gRPC's clients.
async fn connect(addr: SocketAddr) -> SendRequest<Bytes> {
    let socket = tokio::net::TcpStream::connect(addr).await.unwrap();
    socket.set_nodelay(true).unwrap();
    let mut builder = h2::client::Builder::new();
    builder.initial_connection_window_size(1 << 30);
    let (client, connection) = builder.handshake(socket).await.unwrap();
    tokio::task::spawn_local(connection);
    client
}

async fn finish(response: ResponseFuture) -> Result<CallResponse, h2::Error> {
    collect(response.await?).await
}

/// Sends `count` requests of 500 kB a frame at a time, in turn. Like HAProxy, it sends nothing else while the stream of the
/// next frame is blocked. Returns the code of each response.
async fn forward_in_order(client: &SendRequest<Bytes>, count: usize) -> Vec<u8> {
    let mut streams = Vec::new();
    let mut responses = Vec::new();
    for _ in 0..count {
        let (response, send) = open(client, RANGE).await;
        responses.push(tokio::task::spawn_local(finish(response)));
        streams.push((send, framed(&vec![7; 500_000])));
    }
    while !streams.is_empty() {
        for (send, rest) in &mut streams {
            send.reserve_capacity(rest.len().min(16_384));
            while send.capacity() == 0 && !rest.is_empty() {
                if !matches!(poll_fn(|cx| send.poll_capacity(cx)).await, Some(Ok(_))) {
                    rest.clear();
                }
            }
            let part = rest.split_to(send.capacity().min(rest.len()));
            if send.send_data(part, rest.is_empty()).is_err() {
                rest.clear();
            }
        }
        streams.retain(|(_, rest)| !rest.is_empty());
    }
    let responses = join_all(responses).await.into_iter();
    responses.map(|r| r.unwrap().unwrap().status().0).collect()
}

/// Starts a server in which a connection has a share of one request of 500 kB, and the reserve takes 16 more.
fn server_with_little_memory() -> TestServer {
    TestServer::start(Options {
        thread_unfinished_max_bytes: 2 << 20,
        ..Options::default()
    })
}

#[test]
fn requests_complete_in_whatever_order_a_proxy_forwards_their_data() {
    let server = server_with_little_memory();
    run(async {
        let client = connect(server.addr).await;
        let codes = timeout(STUCK, forward_in_order(&client, 12)).await;
        assert_eq!(codes.unwrap(), [0; 12]);
    });
}

#[test]
fn of_more_interleaved_requests_than_fit_only_those_without_memory_are_refused() {
    let server = server_with_little_memory();
    run(async {
        let client = connect(server.addr).await;
        let codes = timeout(STUCK, forward_in_order(&client, 80)).await.unwrap();
        let count = |code| codes.iter().filter(|c| **c == code).count();
        // Some more may fit into the receive window.
        assert!((17..80).contains(&count(0)), "{codes:?}");
        assert_eq!(count(0) + count(8), 80, "{codes:?}");
    });
}

#[test]
fn request_of_a_frozen_client_holds_back_no_other_of_a_busy_connection() {
    let server = server_with_little_memory();
    run(async {
        let client = connect(server.addr).await;
        let (_response, mut frozen) = open(&client, RANGE).await;
        let request = framed(&vec![7; 400_000]);
        frozen.send_data(request.slice(..1_000), false).unwrap();
        let (_response, mut slow) = open(&client, RANGE).await;
        slow.send_data(framed(&[7; 9_000]).slice(..9), false)
            .unwrap();
        tokio::task::spawn_local(async move {
            while slow.send_data(Bytes::from_static(&[7]), false).is_ok() {
                sleep(Duration::from_millis(10)).await;
            }
        });
        let large = vec![7; 400_000];
        let response = timeout(STUCK, unary(&client, RANGE, &large)).await;
        assert_eq!(response.unwrap().value(), large);
    });
}

#[test]
fn small_calls_pass_unread_responses() {
    let server = TestServer::start(Options {
        connection_unsent_max_bytes: 256 * 1024,
        ..Options::default()
    });
    run(async {
        let client = connect(server.addr).await;
        let unread = begin(&client, PUT, &put_for_response_len(500_000)).await;
        let unread = unread.await.unwrap();
        for method in ["LeaseKeepAlive", "LeaseRevoke"] {
            let path = format!("/etcdserverpb.Lease/{method}");
            let response = timeout(STUCK, unary(&client, &path, b"lease")).await;
            assert_eq!(response.unwrap().value(), "lease");
        }
        assert_eq!(collect(unread).await.unwrap().value().len(), 500_000);
    });
}

#[test]
fn unread_response_is_ended_for_calls_that_are_held_back() {
    let server = TestServer::start(Options {
        connection_unsent_max_bytes: 256 * 1024,
        ..Options::default()
    });
    run(async {
        let client = connect(server.addr).await;
        let unread = begin(&client, PUT, &put_for_response_len(500_000)).await;
        let unread = unread.await.unwrap();
        let response = timeout(STUCK, unary(&client, RANGE, b"next")).await;
        assert_eq!(response.unwrap().value(), "next");
        let error = collect(unread).await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::INTERNAL_ERROR));
    });
}

/// Starts a member in which a connection has 256 KiB for unread responses and 2 MiB for large ones, and stores `keys` values.
async fn member_with_values(keys: usize) -> (TestMember, Client) {
    let mut setup = Setup {
        response_bytes: Some(8 << 20),
        ..Setup::default()
    };
    setup.options.connection_unsent_max_bytes = 256 * 1024;
    let member = TestMember::with_setup(&setup);
    let client = member.client().await;
    let value = "v".repeat(VALUE_BYTES);
    for number in 0..keys {
        client.put(&format!("k{number}"), &value).await.unwrap();
    }
    (member, client)
}

/// Returns a write of a key whose response has its old value. The kind of the write depends on the number.
fn write_with_old_value(number: usize) -> (&'static str, Vec<u8>) {
    let key = Bytes::from(format!("k{number}"));
    let put = |prev_kv| pb::PutRequest {
        key: key.clone(),
        prev_kv,
        ..Default::default()
    };
    let delete = |range_end: String| pb::DeleteRangeRequest {
        key: key.clone(),
        range_end: range_end.into(),
        prev_kv: true,
    };
    let get = pb::RangeRequest {
        key: key.clone(),
        ..Default::default()
    };
    let ops = [Op::RequestRange(get), Op::RequestPut(put(false))];
    let txn = pb::TxnRequest {
        success: ops.map(op).into(),
        ..Default::default()
    };
    match number % 4 {
        0 => (PUT, put(true).encode_to_vec()),
        1 => (DELETE, delete(String::new()).encode_to_vec()),
        2 => (DELETE, delete(format!("k{number}\0")).encode_to_vec()),
        _ => (TXN, txn.encode_to_vec()),
    }
}

#[test]
fn writes_wait_for_the_memory_of_their_responses_and_all_get_them() {
    run(async {
        let (member, other) = member_with_values(60).await;
        let client = connect(member.addr).await;
        let revision = async || other.get("a").await.unwrap().header.unwrap().revision;
        let before = revision().await;
        let log = member.hang_log();
        let mut responses = Vec::new();
        for (path, request) in (0..60).map(write_with_old_value) {
            responses.push(begin(&client, path, &request).await);
        }
        // Once this has its response, all writes have begun.
        unary(&client, "/grpc.health.v1.Health/Check", b"").await;
        drop(log);
        other.put("a", "").await.unwrap();
        let applied = revision().await - before - 1;
        assert!((1..=13).contains(&applied), "{applied} writes");
        for response in join_all(responses.into_iter().map(finish)).await {
            let response = response.unwrap();
            assert!(response.status().0 == 0 && response.data.len() > VALUE_BYTES);
        }
    });
}

#[test]
fn responses_that_grow_after_their_writes_have_begun_are_not_lost() {
    run(async {
        let (member, _) = member_with_values(0).await;
        let client = connect(member.addr).await;
        let put = pb::PutRequest {
            key: "k".into(),
            value: vec![7; 10_000].into(),
            prev_kv: true,
            ..Default::default()
        };
        let log = member.hang_log();
        let mut responses = Vec::new();
        for _ in 0..300 {
            responses.push(begin(&client, PUT, &put.encode_to_vec()).await);
        }
        sleep(Duration::from_millis(300)).await;
        drop(log);
        for response in join_all(responses.into_iter().map(finish)).await {
            assert_eq!(response.unwrap().status().0, 0);
        }
    });
}

#[test]
fn unread_large_responses_are_ended_while_another_of_their_connection_waits() {
    run(async {
        let (member, _) = member_with_values(20).await;
        let client = connect(member.addr).await;
        let all = pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            ..Default::default()
        };
        let request = all.encode_to_vec();
        let first = begin(&client, RANGE, &request).await;
        let second = begin(&client, RANGE, &request).await;
        let unread = [first.await.unwrap(), second.await.unwrap()];
        let read = timeout(STUCK, unary(&client, RANGE, &request)).await;
        assert!(read.unwrap().data.len() > 20 * VALUE_BYTES);
        let mut results = join_all(unread.map(collect)).await.into_iter();
        let error = results.find_map(Result::err).unwrap();
        assert_eq!(error.reason(), Some(Reason::INTERNAL_ERROR));
    });
}
