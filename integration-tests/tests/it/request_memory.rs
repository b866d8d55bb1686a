//! Sends the widest and the deepest bodies to each route and method. None may take more than a small multiple of its size.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::ops::RangeFrom;
use std::time::Duration;

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use quorate_frontend::gateway::ROUTES;
use quorate_frontend::{InsightMethod, Method};
use quorate_integration_tests::requests::put_request;
use quorate_integration_tests::{Client, RawCodec, Server, ServerSetup, http1};
use quorate_proto::etcdserverpb::{self as pb, request_op::Request};
use quorate_proto::{FieldDescriptor, FieldType, MessageDescriptor, MethodDescriptor};
use tonic::metadata::MetadataMap;

use crate::launch::start_member;
use crate::overload::memory_mib;

/// Size of a wide body. As an untyped tree it would take a hundred times as much.
const BODY_BYTES: usize = 1 << 20;

/// Most memory that all of these requests may add to the peak of the member, in MiB.
const GROWTH_MIB_MAX: u64 = 40;

/// Deepest nesting that is accepted in unknown fields.
const DEPTH_MAX: usize = 9_990;

/// Routes with a body outside the gateway, each with the start and the end of a text that leads to a list in it.
const OTHER_ROUTES: [(&str, &str, &str); 9] = [
    ("PUT /v2/auth/users/a", r#"{"user":"b","roles":"#, "}"),
    ("PUT /v2/auth/users/a", r#"{"user":"b","grant":"#, "}"),
    (
        "PUT /v2/auth/roles/a",
        r#"{"permissions":{"kv":{"read":"#,
        "}}}",
    ),
    ("PUT /v2/auth/enable", r#"{"x":"#, "}"),
    ("POST /v2/members", r#"{"peerURLs":"#, "}"),
    ("PUT /v2/members/1", r#"{"peerURLs":"#, "}"),
    ("PUT /v2/keys/a", r#"{"x":"#, "}"),
    ("POST /console/api/keys", r#"{"span":"#, "}"),
    ("POST /console/api/login", r#"{"name":"#, "}"),
];

/// Routes of the peer port that read a body from anybody.
const PEER_ROUTES: [&str; 4] = [
    "GET /members/hashkv",
    "POST /leases",
    "POST /leases/internal",
    "POST /raft",
];

/// A member with little memory, and its peak before the requests.
struct Member {
    setup: ServerSetup,
    server: Server,
    peak_mib: u64,
}

impl Member {
    fn start() -> Self {
        Self::with_limit("64MiB")
    }

    fn with_limit(limit: &str) -> Self {
        let (setup, server) = start_member(&[&format!("--memory-limit={limit}"), "--enable-v2"]);
        let peak_mib = memory_mib(server.pid(), "VmHWM:");
        Self {
            setup,
            server,
            peak_mib,
        }
    }

    fn check_peak(&self, route: &str, body: &[u8]) {
        let growth = memory_mib(self.server.pid(), "VmHWM:").saturating_sub(self.peak_mib);
        let start = body[..body.len().min(60)].escape_ascii();
        assert!(
            growth <= GROWTH_MIB_MAX,
            "{growth} MiB after {route} {start}"
        );
    }

    /// Sends a request of HTTP/1.1, and returns the status of the response, unless the member closes the connection first.
    fn send(&self, endpoint: &str, route: &str, body: &str) -> Option<u16> {
        let mut stream = TcpStream::connect(endpoint.trim_start_matches("http://")).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .unwrap();
        let request = http1::Request::new(route)
            .header("Content-Type", "application/json")
            .body(body);
        // A member may answer before it has read the body.
        let _ = stream.write_all(request.encode().as_bytes());
        let mut line = [0; 12];
        let is_answered = stream.read_exact(&mut line).is_ok();
        self.check_peak(route, body.as_bytes());
        is_answered.then(|| str::from_utf8(&line[9..]).unwrap().parse().unwrap())
    }
}

fn json_list(item: &str) -> String {
    let items = format!("{item},").repeat(BODY_BYTES / (item.len() + 1));
    format!("[{items}{item}]")
}

/// Returns values that are expensive as a tree or as a list of any type.
fn json_values() -> Vec<String> {
    let mut values = Vec::from([r#"{"":0}"#, "{}", r#""""#, "1"].map(json_list));
    values.push("[".repeat(DEPTH_MAX) + &"]".repeat(DEPTH_MAX));
    values
}

/// Returns each list in a message, as the fields that lead to it.
fn lists(message: &'static MessageDescriptor) -> Vec<Vec<&'static FieldDescriptor>> {
    let mut paths = Vec::new();
    for field in message.fields() {
        match field.field_type {
            _ if field.is_repeated => paths.push(vec![field]),
            FieldType::Message(inner) => {
                let inner = lists(inner.get()).into_iter();
                paths.extend(inner.map(|path| [vec![field], path].concat()));
            }
            _ => {}
        }
    }
    paths
}

fn json_bodies(message: &'static MessageDescriptor) -> Vec<String> {
    let values = json_values();
    let wide = &values[0];
    let deep = &values[values.len() - 1];
    // The gateway knows the name `ttl` only where it means a lease's.
    let mut bodies = vec![
        format!(r#"{{"ttl":{wide},"unknown":{deep}}}"#),
        format!("{{{}\"x\":0}}", r#""x":0,"#.repeat(BODY_BYTES / 6)),
    ];
    for path in lists(message) {
        let start = String::from_iter(path.iter().map(|field| format!(r#"{{"{}":"#, field.name)));
        let end = "}".repeat(path.len());
        bodies.extend(values.iter().map(|value| format!("{start}{value}{end}")));
    }
    bodies
}

fn delimited(number: u32, content: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut field);
    encode_varint(content.len() as u64, &mut field);
    [&field, content].concat()
}

fn repeat(item: &[u8]) -> Vec<u8> {
    item.repeat(BODY_BYTES / item.len())
}

fn protobuf_bodies(message: &'static MessageDescriptor) -> Vec<Vec<u8>> {
    // These bytes begin and end a group with the unknown number 15.
    let groups = [vec![0x7b; DEPTH_MAX], vec![0x7c; DEPTH_MAX]].concat();
    let mut bodies = vec![repeat(&delimited(15, b"")), groups];
    for path in lists(message) {
        let (list, parents) = path.split_last().unwrap();
        let items = match list.field_type {
            FieldType::Enum(_) => delimited(list.number, &repeat(&[1])),
            _ => repeat(&delimited(list.number, b"")),
        };
        let wrap = |inner: Vec<u8>, parent: &&FieldDescriptor| delimited(parent.number, &inner);
        bodies.push(parents.iter().rev().fold(items, wrap));
    }
    if message.field_by_name("success").is_some() {
        let nest = |inner: Vec<u8>, _| delimited(2, &delimited(4, &inner));
        bodies.extend([10, 4_990].map(|depth| repeat(&(0..depth).fold(Vec::new(), nest))));
    }
    bodies
}

#[test]
fn v2_role_that_is_too_large_to_store_is_refused_before_it_is_parsed() {
    // A member with little memory refuses the body for that reason.
    let member = Member::with_limit("4GiB");
    let paths = r#""","#.repeat(1_300_000);
    let body = format!(r#"{{"role":"a","permissions":{{"kv":{{"read":[{paths}""]}}}}}}"#);
    let status = member.send(&member.setup.endpoint(), "PUT /v2/auth/roles/a", &body);
    assert_eq!(status, Some(400));

    let indent = " ".repeat(2_000_000);
    let body = format!(r#"{{"role":"a",{indent}"permissions":{{"kv":{{"read":["/a"]}}}}}}"#);
    let status = member.send(&member.setup.endpoint(), "PUT /v2/auth/roles/a", &body);
    assert_eq!(status, Some(201));
}

#[test]
fn no_json_body_takes_much_more_memory_than_its_size() {
    let member = Member::start();
    let endpoint = member.setup.endpoint();
    for (path, method) in test_size::sample(3, ROUTES) {
        let route = format!("POST /v3/{path}");
        for body in json_bodies(MethodDescriptor::find(method.path()).unwrap().input) {
            member.send(&endpoint, &route, &body);
        }
    }
    let mut statuses = Vec::new();
    for value in json_values() {
        for (route, start, end) in OTHER_ROUTES {
            statuses.extend(member.send(&endpoint, route, &format!("{start}{value}{end}")));
        }
        for route in PEER_ROUTES {
            let body = format!(r#"{{"revision":{value}}}"#);
            statuses.extend(member.send(&member.setup.peer_endpoint(), route, &body));
        }
    }
    assert!(statuses.contains(&400), "{statuses:?}");
    // The v2 API takes much larger bodies.
    let strings = r#""","#.repeat(BODY_BYTES);
    for (route, start, end) in OTHER_ROUTES {
        member.send(&endpoint, route, &format!(r#"{start}[{strings}""]{end}"#));
    }
    assert_eq!(member.send(&endpoint, "GET /health", ""), Some(200));
}

#[tokio::test]
async fn no_grpc_message_takes_much_more_memory_than_its_size() {
    let member = Member::start();
    let client = Client::connect(&member.setup.endpoint()).await.unwrap();
    let send = async |path: &str, body: Vec<u8>| {
        let body = Bytes::from(body);
        let call = client.server_stream(path, body.clone(), RawCodec, MetadataMap::new());
        // Some streams answer a valid request only when something happens.
        let answered = async { call.await?.message().await };
        let _ = tokio::time::timeout(Duration::from_secs(2), answered).await;
        member.check_peak(path, &body);
    };
    for method in test_size::sample(3, Method::ALL) {
        let types = MethodDescriptor::find(method.path());
        // Health and reflection have no descriptors, and no lists.
        let types = types.or(MethodDescriptor::find(Method::KvRange.path()));
        for body in protobuf_bodies(types.unwrap().input) {
            send(method.path(), body).await;
        }
    }
    for (path, _) in InsightMethod::ALL {
        for value in test_size::sample(5, json_values()) {
            send(path, delimited(1, format!(r#"{{"x":{value}}}"#).as_bytes())).await;
        }
    }
    crate::raw_requests::assert_serves(&member.setup.endpoint()).await;
}

#[tokio::test]
async fn transaction_is_refused_if_its_puts_would_exhaust_the_memory() {
    let member = Member::start();
    let client = Client::connect(&member.setup.endpoint()).await.unwrap();
    let mut keys = 0_u32..;
    let mut send = async |width: usize| {
        let txn = nested_puts(3, width, &mut keys);
        let response = client.call::<_, pb::TxnResponse>("KV/Txn", txn).await;
        member.check_peak("KV/Txn", &[]);
        response
    };
    send(20).await.unwrap();
    let refusal = send(40).await.unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: request is too large");
}

/// Returns a transaction that has `width` operations at each level, and puts at the last one.
fn nested_puts(levels: u32, width: usize, keys: &mut RangeFrom<u32>) -> pb::TxnRequest {
    let mut txn = pb::TxnRequest::default();
    for _ in 0..width {
        let request = match levels {
            1 => Request::RequestPut(put_request(keys.next().unwrap().to_string(), "")),
            _ => Request::RequestTxn(nested_puts(levels - 1, width, keys)),
        };
        let request = Some(request);
        txn.success.push(pb::RequestOp { request });
    }
    txn
}
