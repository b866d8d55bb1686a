//! Limits for the connections of clients, and what the log says of them.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use quorate_integration_tests::http1::Request;
use quorate_integration_tests::requests::{key_watcher, range_request, watch_request};
use quorate_integration_tests::{Client, Server, ServerSetup};
use quorate_proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::launch::{new_member, start_member};
use crate::metrics::scrape;
use crate::overload::memory_mib;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The preface of HTTP/2, and an empty SETTINGS frame.
const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

fn connect(setup: &ServerSetup, first: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(setup.endpoint()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.write_all(first).unwrap();
    socket
}

/// Waits for a line of the log that has all these parts.
async fn wait_for_line(server: &Server, parts: &[&str]) {
    let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
    let found = async {
        while !server.log_since_start().lines().any(has_all) {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let found = timeout(TIMEOUT, found).await;
    assert!(found.is_ok(), "no {parts:?}: {}", server.log_since_start());
}

#[tokio::test]
async fn closed_connections_get_their_reason_in_goaway_and_in_the_log() {
    let (setup, server) = start_member(&[
        "--grpc-keepalive-interval=1s",
        "--grpc-keepalive-timeout=1s",
    ]);
    let ping = b"\0\0\x08\x06\0\0\0\0\0anything";
    let settings_of_a_stream = b"\0\0\0\x04\0\0\0\0\x01";
    for (frames, reason) in [
        (ping.repeat(5), "too_many_pings"),
        (settings_of_a_stream.to_vec(), "SETTINGS on a stream"),
        (Vec::new(), "no response to a keep-alive ping"),
    ] {
        let mut socket = connect(&setup, &[GREETING, &frames].concat());
        let remote = socket.local_addr().unwrap().to_string();
        let mut received = Vec::new();
        socket.read_to_end(&mut received).unwrap();
        assert!(received.ends_with(reason.as_bytes()), "{reason}");
        wait_for_line(&server, &["closed client connection", reason, &remote]).await;
    }
}

#[tokio::test]
async fn few_descriptors_serve_as_many_clients_as_with_etcd_and_the_limit_is_logged() {
    let setup = new_member(&["--max-procs=2"]).with_open_files(256);
    let server = setup.start().unwrap();
    let request = Request::new("GET /version").encode();
    let mut sockets = Vec::new();
    for _ in 0..106 {
        let mut socket = connect(&setup, request.as_bytes());
        socket.read_exact(&mut [0]).unwrap();
        sockets.push(socket);
    }
    let _waiting = connect(&setup, request.as_bytes());
    wait_for_line(&server, &["client connections wait", "open file limit"]).await;
}

#[tokio::test]
async fn tiny_memory_limit_gets_a_warning() {
    let by_variable = new_member(&[]).with_variables(&[("GOMEMLIMIT".into(), "512".into())]);
    for setup in [new_member(&["--memory-limit=512"]), by_variable] {
        let server = setup.start().unwrap();
        wait_for_line(&server, &["warn", "memory limit is below 64 MiB"]).await;
    }
}

#[tokio::test]
async fn memory_of_ended_streams_goes_back_while_the_member_is_idle() {
    let (setup, server) = start_member(&["--memory-limit=2GiB"]);
    let mib = || memory_mib(server.pid(), "RssAnon:");
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    let before = mib();
    let mut watches = JoinSet::new();
    for _ in 0..10_000 {
        let create = key_watcher("k");
        let request = watch_request(create);
        let client = client.clone();
        watches.spawn(async move {
            let watch = client.stream::<_, pb::WatchResponse>("Watch/Watch", request);
            watch.await.unwrap()
        });
    }
    let watches = watches.join_all().await;
    let grown = mib() - before;
    drop((watches, client));
    let released = async {
        while mib() > before + grown / 2 {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let released = timeout(TIMEOUT, released).await;
    assert!(released.is_ok(), "{} MiB, {before} + {grown}", mib());
}

/// Returns the frames of `count` requests for the key `k`.
fn range_frames(count: u32) -> Vec<u8> {
    // HPACK: POST, http, and the path and content type as literals.
    let header = b"\x83\x86\x04\x16/etcdserverpb.KV/Range\x0f\x10\x10application/grpc";
    let message = b"\0\0\0\0\x03\x0a\x01k";
    let frame = |kind_and_flags: [u8; 2], id: u32, payload: &[u8]| {
        let len = [0, 0, u8::try_from(payload.len()).unwrap()];
        [&len[..], &kind_and_flags, &id.to_be_bytes(), payload].concat()
    };
    let call = |id| [frame([1, 4], id, header), frame([0, 1], id, message)].concat();
    (0..count).flat_map(|n| call(2 * n + 1)).collect()
}

#[tokio::test]
async fn unread_gets_neither_exceed_the_memory_limit_nor_block_a_small_one() {
    let (setup, mut server) = start_member(&["--memory-limit=128MiB", "--max-procs=4"]);
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    for (key, bytes) in [("small", 1_000), ("k", 1_000_000)] {
        client.put(key, vec![0; bytes]).await.unwrap();
    }
    // After a restart, the values are only in the file.
    server.terminate().unwrap();
    let server = setup.start().unwrap();
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    let requests = [GREETING, &range_frames(50)].concat();
    let open_unread = |count| Vec::from_iter((0..count).map(|_| connect(&setup, &requests)));
    let count = |name: &str| {
        let samples = scrape(&setup.endpoint()).remove(name).unwrap().samples;
        let ranges = samples
            .into_iter()
            .filter(|(series, _)| series.contains(r#""Range""#));
        ranges.map(|(_, count)| count).sum::<f64>()
    };
    let started = async |gets| {
        while count("grpc_server_started_total") < gets {
            sleep(Duration::from_millis(100)).await;
        }
    };
    // This memory limit allows 16,384 open requests. Beyond them, even a small one may be refused.
    let _unread = open_unread(300);
    timeout(TIMEOUT, started(15_000.0)).await.unwrap();
    let get = range_request("small");
    let small = timeout(TIMEOUT / 3, client.call("KV/Range", get)).await;
    let small: pb::RangeResponse = small.unwrap().unwrap();
    assert_eq!(small.kvs[0].value.len(), 1_000);
    let _more_unread = open_unread(100);
    timeout(TIMEOUT, started(20_000.0)).await.unwrap();
    let mib = memory_mib(server.pid(), "RssAnon:");
    assert!(mib < 100, "{mib} MiB");
}
