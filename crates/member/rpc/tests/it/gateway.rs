//! The JSON gateway, compared with recorded responses of etcd.
use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use quorate_frontend::{HttpOptions, Options};
use serde_json::Value;
use test_kit::http1::Request;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::echo_server::{TestServer, run, wait_until};
use crate::http1::{response, scrape, send_only};
use crate::member::TestMember;
use crate::watch::delete_range;

const RECORDED: &str = include_str!("gateway.txt");

/// Fields whose values differ between members.
const VARYING: [&str; 3] = ["cluster_id", "member_id", "raft_term"];

/// Removes from a response all that the recording leaves out. Returns a token if there is one.
fn normalize(value: &mut Value, token: &mut String) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !VARYING.contains(&&**name));
            if let Some(Value::String(text)) = fields.get_mut("token") {
                *token = std::mem::replace(text, "...".to_owned());
            }
            if let Some(Value::String(text)) = fields.get_mut("message")
                && (text.starts_with("proto:") || text == "unexpected EOF")
            {
                *text = "...".to_owned();
            }
            fields
                .values_mut()
                .for_each(|value| normalize(value, token));
        }
        Value::Array(values) => values.iter_mut().for_each(|value| normalize(value, token)),
        _ => {}
    }
}

async fn connect(addr: SocketAddr) -> SendRequest<Full<Bytes>> {
    let socket = TokioIo::new(TcpStream::connect(addr).await.unwrap());
    let (client, connection) = hyper::client::conn::http1::handshake(socket).await.unwrap();
    tokio::task::spawn_local(connection);
    client
}

async fn send(
    client: &mut SendRequest<Full<Bytes>>,
    method: &str,
    path: &str,
    token: Option<&str>,
    body: &str,
) -> hyper::Response<Incoming> {
    let mut request = hyper::Request::builder()
        .method(method)
        .uri(path)
        .header("host", "x");
    if let Some(token) = token {
        request = request.header("authorization", token);
    }
    let body = Full::new(Bytes::copy_from_slice(body.as_bytes()));
    client.ready().await.unwrap();
    client
        .send_request(request.body(body).unwrap())
        .await
        .unwrap()
}

/// Reads a response until it has `count` lines, or to its end if there is only one.
async fn read_lines(response: hyper::Response<Incoming>, count: usize) -> Vec<Value> {
    let mut body = response.into_body();
    let mut text = Vec::new();
    while count == 1 || text.iter().filter(|byte| **byte == b'\n').count() < count {
        match body.frame().await {
            Some(frame) => text.extend_from_slice(frame.unwrap().data_ref().unwrap()),
            None => break,
        }
        // A watch does not end.
        if count == 1 && text.ends_with(b"\n") {
            break;
        }
    }
    let values = serde_json::Deserializer::from_slice(&text).into_iter();
    values.map(Result::unwrap).collect()
}

#[test]
fn responses_are_those_of_etcd() {
    let member = TestMember::start();
    run(async {
        let _leads = member.client().await;
        let mut token = String::new();
        let blocks = RECORDED.split("\n\n").map(str::trim);
        let mut count = 0;
        for block in blocks.filter(|block| !block.starts_with('#') && !block.is_empty()) {
            let (request, expected) = block.split_once('\n').unwrap();
            let mut parts = request.splitn(3, ' ');
            let method = parts.next().unwrap();
            let path = parts.next().unwrap();
            let (method, user) = method
                .trim_end_matches(']')
                .split_once('[')
                .unwrap_or((method, ""));
            let user = match user {
                "token" => Some(&*token),
                "" => None,
                wrong => Some(wrong),
            };
            let (status, lines) = expected.split_at(3);
            let expected: Vec<Value> = serde_json::Deserializer::from_str(lines)
                .into_iter()
                .map(Result::unwrap)
                .collect();
            // The body of a watch does not end, so each call has its own connection.
            let mut client = connect(member.addr).await;
            let body = parts.next().unwrap_or("");
            let response = send(&mut client, method, path, user, body).await;
            assert_eq!(response.status().as_str(), status, "{request}");
            let mut found = read_lines(response, expected.len().max(1)).await;
            found
                .iter_mut()
                .for_each(|value| normalize(value, &mut token));
            assert_eq!(found, expected, "{request}");
            count += 1;
        }
        assert!(count > 60, "{count}");
    });
}

#[test]
fn long_responses_are_sent_in_parts_and_the_connection_stays_open() {
    let member = TestMember::start();
    run(async {
        let _leads = member.client().await;
        let mut client = connect(member.addr).await;
        let value = "YWJj".repeat(1 << 18);
        for key in ["YQ==", "Yg==", "Yw=="] {
            let put = format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}");
            let response = send(&mut client, "POST", "/v3/kv/put", None, &put).await;
            assert_eq!(response.status(), 200);
            assert!(response.headers().contains_key("content-length"));
            response.into_body().collect().await.unwrap();
        }
        let range = r#"{"key":"YQ==","range_end":"AA=="}"#;
        let response = send(&mut client, "POST", "/v3/kv/range", None, range).await;
        assert_eq!(response.headers()["content-type"], "application/json");
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let found: Value = serde_json::from_slice(&body).unwrap();
        let values: Vec<_> = found["kvs"]
            .as_array()
            .unwrap()
            .iter()
            .map(|kv| &kv["value"])
            .collect();
        assert!(values == [&value, &value, &value]);
        let put = format!("{{\"key\":\"YQ==\",\"value\":\"{}\"}}", value.repeat(3));
        let response = send(&mut client, "POST", "/v3/kv/put", None, &put).await;
        assert_eq!(response.status(), 429, "the request is too large");
    });
}

/// Reads until the text that the server has sent contains `end`.
async fn read_until(socket: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    let mut buf = [0; 4096];
    while !text.contains(end) {
        let read = socket.read(&mut buf).await.unwrap();
        assert!(read > 0, "closed: {text}");
        text += std::str::from_utf8(&buf[..read]).unwrap();
    }
    text
}

async fn send_chunk(socket: &mut TcpStream, json: &str) {
    let chunk = format!("{:x}\r\n{json}\r\n", json.len());
    socket.write_all(chunk.as_bytes()).await.unwrap();
}

#[test]
fn watch_accepts_requests_while_it_sends_events_and_ends_with_its_client() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let mut socket = TcpStream::connect(member.addr).await.unwrap();
        let head = "POST /v3/watch HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n";
        socket.write_all(head.as_bytes()).await.unwrap();
        send_chunk(&mut socket, r#"{"create_request":{"key":"YQ=="}}"#).await;
        let created = read_until(&mut socket, "}\n").await;
        assert!(created.starts_with("HTTP/1.1 200 OK\r\n"), "{created}");
        send_chunk(&mut socket, r#"{"create_request":{"key":"Yg==""#).await;
        send_chunk(&mut socket, "}}\n").await;
        let created = read_until(&mut socket, "}\n").await;
        assert!(
            created.contains(r#""watch_id":"1","created":true"#),
            "{created}"
        );
        client.put("b", "").await.unwrap();
        let event = read_until(&mut socket, "}\n").await;
        assert!(
            event.contains(r#""events":[{"kv":{"key":"Yg==""#),
            "{event}"
        );
        socket.write_all(b"0\r\n\r\n").await.unwrap();
        wait_for_watchers(member.addr, "2").await;
        drop(socket);
        wait_for_watchers(member.addr, "0").await;
    });
}

#[test]
fn each_response_of_a_stream_is_one_chunk() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        client.put("a", &"v".repeat(1 << 20)).await.unwrap();
        let watches = r#"{"create_request":{"key":"YQ==","start_revision":1}}{"create_request":{"key":"Yg=="}}"#;
        let mut socket = BufReader::new(TcpStream::connect(member.addr).await.unwrap());
        let request = Request::new("POST /v3/watch").body(watches).encode();
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut lines = socket.lines();
        let mut next_line = async || lines.next_line().await.unwrap().unwrap();
        while !next_line().await.is_empty() {}
        for _ in 0..3 {
            let chunk_bytes = usize::from_str_radix(&next_line().await, 16).unwrap();
            assert_eq!(next_line().await.len() + 1, chunk_bytes);
            assert_eq!(next_line().await, "");
        }
    });
}

/// Reads a chunk, parses it as one response, and returns the number of its events.
async fn events_of_chunk(socket: &mut BufReader<TcpStream>) -> usize {
    let mut size = String::new();
    socket.read_line(&mut size).await.unwrap();
    let mut chunk = vec![0; usize::from_str_radix(size.trim(), 16).unwrap() + 2];
    socket.read_exact(&mut chunk).await.unwrap();
    assert!(chunk.ends_with(b"}\n\r\n"));
    let response: Value = serde_json::from_slice(&chunk).unwrap();
    response["result"]["events"].as_array().map_or(0, Vec::len)
}

#[test]
fn large_revision_is_one_chunk_whether_or_not_the_request_has_ended() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        // Seven values are queued as one message. Twenty are read from the store in parts.
        for (keys, end) in
            test_size::sample(4, [(7, "0\r\n\r\n"), (7, ""), (20, "0\r\n\r\n"), (20, "")])
        {
            for n in 0..keys {
                client
                    .put(&format!("a{n}"), &"v".repeat(500_000 + n))
                    .await
                    .unwrap();
            }
            let mut socket = TcpStream::connect(member.addr).await.unwrap();
            let head = "POST /v3/watch HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n";
            socket.write_all(head.as_bytes()).await.unwrap();
            let create = r#"{"create_request":{"key":"YQ==","range_end":"Yg==","prev_kv":true}}"#;
            send_chunk(&mut socket, create).await;
            socket.write_all(end.as_bytes()).await.unwrap();
            let mut socket = BufReader::new(socket);
            while socket.read_line(&mut String::new()).await.unwrap() > 2 {}
            assert_eq!(events_of_chunk(&mut socket).await, 0);
            delete_range(&client, "a", "b").await;
            assert_eq!(events_of_chunk(&mut socket).await, keys);
            client.put("a0", "v").await.unwrap();
            assert_eq!(events_of_chunk(&mut socket).await, 1);
        }
    });
}

/// Waits until the metrics of a member show this number of watchers.
pub(crate) async fn wait_for_watchers(addr: SocketAddr, expected: &str) {
    let line = format!("\netcd_debugging_mvcc_watcher_total {expected}\n");
    while !scrape(addr).await.contains(&line) {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

#[test]
fn stopping_server_ends_watches_with_an_error() {
    let member = TestMember::start();
    run(async {
        let _leads = member.client().await;
        let mut client = connect(member.addr).await;
        let watch = r#"{"create_request":{"key":"YQ=="}}"#;
        let response = send(&mut client, "POST", "/v3/watch", None, watch).await;
        member.begin_stop();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let error = r#"{"error":{"code":14,"message":"etcdserver: server stopped"}}"#;
        assert_eq!(
            body.split(|byte| *byte == b'\n').nth(1),
            Some(error.as_bytes())
        );
    });
}

#[test]
fn origins_hosts_and_the_gateway_can_be_restricted() {
    let mut http = HttpOptions::default();
    http.cors = vec!["http://a:1".to_owned()];
    http.host_whitelist = vec!["localhost".to_owned()];
    http.has_gateway = false;
    let server = TestServer::with_http_options(Options::default(), http);
    run(async {
        let request = async |path: &str, host: &str, origin: &str| {
            let method = if origin.is_empty() { "POST" } else { "OPTIONS" };
            let mut request = Request::new(format!("{method} {path}")).host(host);
            if !origin.is_empty() {
                request = request.header("origin", origin);
            }
            response(send_only(server.addr, request).await).await
        };
        let allowed = request("/v3/kv/range", "localhost:1", "http://a:1").await;
        assert!(
            allowed.contains("Access-Control-Allow-Origin: http://a:1\r\n"),
            "{allowed}"
        );
        assert!(allowed.contains("Content-Length: 0\r\n"), "{allowed}");
        let other = request("/v3/kv/range", "localhost", "http://b:1").await;
        assert!(other.starts_with("HTTP/1.1 403 ") && !other.contains("Access-Control"));
        let misdirected = request("/health", "evil", "http://a:1").await;
        assert!(misdirected.starts_with("HTTP/1.1 421 "), "{misdirected}");
        let plain = request("/v3/kv/range", "localhost", "").await;
        assert!(plain.ends_with("POST /v3/kv/range "), "{plain}");
    });
}

#[test]
fn gateway_calls_are_counted_as_grpc_calls() {
    let server = TestServer::start(Options::default());
    run(async {
        let mut client = connect(server.addr).await;
        let response = send(&mut client, "POST", "/v3/kv/put", None, r#"{"key":1}"#).await;
        assert_eq!(response.status(), 400);
        let metrics = server.registry.thread(0);
        let method = quorate_frontend::Method::KvPut;
        let code = quorate_frontend::Code::InvalidArgument;
        wait_until("the call is counted", || {
            metrics.handled_total(method, code) == 1
        })
        .await;
        assert_eq!(metrics.started_total(method), 1);
    });
}
