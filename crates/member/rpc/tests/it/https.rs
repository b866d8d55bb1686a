//! HTTP and gRPC on listeners with TLS, and on listeners that serve only one of them.
use std::net::SocketAddr;

use bytes::Bytes;
use h2::client::SendRequest;
use http::Request;
use quorate_frontend::{HttpOptions, Options, Traffic};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::auth::enable;
use crate::echo_server::{CallResponse, call, collect, framed, post, run, unary};
use crate::gateway::wait_for_watchers;
use crate::member::{Setup, TestMember};
use crate::tls::Authority;

const RANGE: &str = "/etcdserverpb.KV/Range";

/// Range request for the key `a`.
const RANGE_A: &[u8] = b"\x0a\x01a";

fn start(authority: &Authority, setup: Setup) -> TestMember {
    TestMember::with_setup(&Setup {
        tls: Some(authority.acceptor()),
        ..setup
    })
}

fn request(method: &str, path: &str) -> Request<()> {
    let request = Request::builder().method(method);
    request.uri(format!("https://test{path}")).body(()).unwrap()
}

async fn get(client: &SendRequest<Bytes>, path: &str) -> CallResponse {
    call(client, request("GET", path), None).await.unwrap()
}

async fn post_json(client: &SendRequest<Bytes>, path: &str, json: &str) -> CallResponse {
    let body = Bytes::copy_from_slice(json.as_bytes());
    call(client, request("POST", path), Some(body))
        .await
        .unwrap()
}

/// Returns the response to a request of HTTP/1.1; empty if there is none.
async fn http1_version(mut socket: impl AsyncRead + AsyncWrite + Unpin) -> String {
    let request = b"GET /version HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n";
    socket.write_all(request).await.unwrap();
    let mut response = String::new();
    // A connection that is closed may also be reset.
    let _ = socket.read_to_string(&mut response).await;
    response
}

#[test]
fn one_connection_serves_grpc_the_gateway_and_the_other_endpoints() {
    let authority = Authority::new();
    let member = start(&authority, Setup::default());
    run(async {
        let _leads = member.client().await;
        let client = authority.connect(member.addr, "alice").await;
        let value = "YWJj".repeat(100_000);
        let put = format!(r#"{{"key":"YQ==","value":"{value}"}}"#);
        assert_eq!(
            post_json(&client, "/v3/kv/put", &put).await.head.status(),
            200
        );
        assert!(unary(&client, RANGE, RANGE_A).await.data.len() > 300_000);
        let range = post_json(&client, "/v3beta/kv/range", r#"{"key":"YQ=="}"#).await;
        assert_eq!(range.head.headers()["access-control-allow-origin"], "*");
        let range: Value = serde_json::from_slice(&range.data).unwrap();
        assert!(range["kvs"][0]["value"] == value);
        assert_eq!(
            post_json(&client, "/v3/kv/range", "{}").await.head.status(),
            400
        );

        let health = get(&client, "/health?serializable=true").await;
        assert_eq!(health.data, br#"{"health":"true","reason":""}"#);
        assert_eq!(
            health.head.headers()["content-length"],
            health.data.len().to_string()
        );
        let metrics = String::from_utf8(get(&client, "/metrics").await.data).unwrap();
        assert!(metrics.contains("\netcd_server_has_leader 1\n"));
        let head = call(&client, request("HEAD", "/metrics"), None)
            .await
            .unwrap();
        assert!(head.data.is_empty() && head.head.headers()["content-length"] != "0");
        assert_eq!(get(&client, RANGE).await.head.status(), 404);
    });
}

#[test]
fn client_that_expects_status_100_gets_it_before_its_body() {
    let authority = Authority::new();
    let member = start(&authority, Setup::default());
    run(async {
        let _leads = member.client().await;
        let client = authority.connect(member.addr, "").await;
        let mut put = request("POST", "/v3/kv/put");
        put.headers_mut()
            .insert("expect", "100-Continue".parse().unwrap());
        let mut client = client.ready().await.unwrap();
        let (mut response, mut send) = client.send_request(put, false).unwrap();
        let interim = std::future::poll_fn(|cx| response.poll_informational(cx)).await;
        assert_eq!(interim.unwrap().unwrap().status(), 100);
        send.send_data(r#"{"key":"YQ=="}"#.into(), true).unwrap();
        assert_eq!(response.await.unwrap().status(), 200);
    });
}

#[test]
fn watch_over_http2_ends_with_its_stream_and_with_the_server() {
    let authority = Authority::new();
    let member = start(&authority, Setup::default());
    run(async {
        let _leads = member.client().await;
        let mut client = authority
            .connect(member.addr, "")
            .await
            .ready()
            .await
            .unwrap();
        let mut watch = async || {
            let (response, mut send) = client
                .send_request(request("POST", "/v3/watch"), false)
                .unwrap();
            send.send_data(r#"{"create_request":{"key":"YQ=="}}"#.into(), false)
                .unwrap();
            (response.await.unwrap(), send)
        };
        let (_, mut reset) = watch().await;
        let (response, _send) = watch().await;
        wait_for_watchers(member.addr, "2").await;
        reset.send_reset(h2::Reason::CANCEL);
        wait_for_watchers(member.addr, "1").await;
        member.begin_stop();
        let mut body = response.into_body();
        let mut text = Vec::new();
        while let Some(Ok(data)) = body.data().await {
            text.extend(data);
        }
        let error = "\"created\":true}}\n{\"error\":{\"code\":14,\"message\":\"etcdserver: server stopped\"}}\n";
        assert!(text.ends_with(error.as_bytes()), "{}", text.escape_ascii());
    });
}

#[test]
fn responses_above_the_limit_of_the_connection_arrive_and_do_not_stop_other_streams() {
    let authority = Authority::new();
    let mut setup = Setup::default();
    setup.options.connection_unsent_max_bytes = 2 << 20;
    let member = start(&authority, setup);
    run(async {
        let writer = member.client().await;
        for key in ["a", "b", "c", "d"] {
            writer.put(key, &"v".repeat(900_000)).await.unwrap();
        }
        let client = authority.connect(member.addr, "").await;
        let all = post_json(
            &client,
            "/v3/kv/range",
            r#"{"key":"YQ==","range_end":"AA=="}"#,
        )
        .await;
        let all: Value = serde_json::from_slice(&all.data).unwrap();
        assert_eq!(all["kvs"].as_array().unwrap().len(), 4);

        let mut sender = client.clone().ready().await.unwrap();
        let (unread, mut send) = sender
            .send_request(request("POST", "/v3/kv/range"), false)
            .unwrap();
        send.send_data(r#"{"key":"YQ=="}"#.into(), true).unwrap();
        let unread = unread.await.unwrap();
        assert_eq!(get(&client, "/version").await.head.status(), 200);
        assert!(collect(unread).await.unwrap().data.len() > 1_200_000);
    });
}

#[test]
fn early_response_ends_after_its_request() {
    let authority = Authority::new();
    let member = start(&authority, Setup::default());
    run(async {
        let client = authority.connect(member.addr, "").await;
        let mut sender = client.clone().ready().await.unwrap();
        let began = std::time::Instant::now();
        let (response, mut send) = sender
            .send_request(request("POST", "/v3/nope"), false)
            .unwrap();
        let mut body = response.await.unwrap().into_body();
        assert!(
            body.data()
                .await
                .unwrap()
                .unwrap()
                .starts_with(b"{\"code\":5")
        );
        // A reset would arrive before this response. On a busy machine, the server may have stopped waiting.
        get(&client, "/version").await;
        let is_open = send.send_data("{}".into(), true).is_ok();
        assert!(is_open || began.elapsed().as_millis() >= 500);
        while let Some(Ok(rest)) = body.data().await {
            assert!(rest.is_empty());
        }
    });
}

#[test]
fn idle_client_may_ping_on_a_port_with_tls_and_http() {
    let authority = Authority::new();
    let member = start(&authority, Setup::default());
    run(async {
        let socket = authority.dial(member.addr, "", b"h2").await;
        let (client, mut connection) = h2::client::handshake(socket).await.unwrap();
        let mut pings = connection.ping_pong().unwrap();
        tokio::task::spawn_local(connection);
        for _ in 0..6 {
            pings.ping(h2::Ping::opaque()).await.unwrap();
        }
        assert_eq!(get(&client, "/version").await.head.status(), 200);
    });
}

/// Returns the HTTP status of a gRPC call without TLS, or `None` if the connection is closed.
async fn plain_grpc(addr: SocketAddr) -> Option<u16> {
    let socket = TcpStream::connect(addr).await.unwrap();
    let (client, connection) = h2::client::handshake(socket).await.ok()?;
    tokio::task::spawn_local(connection);
    let response = call(
        &client,
        post(RANGE).body(()).unwrap(),
        Some(framed(RANGE_A)),
    )
    .await;
    Some(response.ok()?.head.status().as_u16())
}

#[test]
fn listener_serves_only_its_traffic() {
    let authority = Authority::new();
    for (traffic, grpc_status, http2_status) in [
        (Traffic::GrpcAndHttp, 200, 200),
        (Traffic::Grpc, 200, 415),
        (Traffic::Http, 404, 200),
    ] {
        let member = start(
            &authority,
            Setup {
                traffic,
                ..Setup::default()
            },
        );
        run(async {
            let client = authority.connect(member.addr, "").await;
            assert_eq!(unary(&client, RANGE, b"").await.head.status(), grpc_status);
            assert_eq!(get(&client, "/version").await.head.status(), http2_status);
            let plain = http1_version(TcpStream::connect(member.addr).await.unwrap()).await;
            let secure = http1_version(authority.dial(member.addr, "", b"http/1.1").await).await;
            for response in [plain, secure] {
                assert_eq!(
                    response.starts_with("HTTP/1.1 200 "),
                    traffic != Traffic::Grpc
                );
            }
            assert_eq!(
                plain_grpc(member.addr).await,
                (traffic != Traffic::Http).then_some(200)
            );
        });
    }
}

#[test]
fn host_whitelist_applies_only_without_tls() {
    let authority = Authority::new();
    let mut http = HttpOptions::default();
    http.host_whitelist = vec!["other".to_owned()];
    let member = start(
        &authority,
        Setup {
            http,
            ..Setup::default()
        },
    );
    run(async {
        let plain = http1_version(TcpStream::connect(member.addr).await.unwrap()).await;
        assert!(plain.starts_with("HTTP/1.1 421 "), "{plain}");
        let secure = http1_version(authority.dial(member.addr, "", b"http/1.1").await).await;
        assert!(secure.starts_with("HTTP/1.1 200 "), "{secure}");
    });
}

#[test]
fn common_name_matters_only_with_client_cert_auth_and_authentication() {
    let authority = Authority::new();
    for has_client_cert_auth in [false, true] {
        let member = start(
            &authority,
            Setup {
                has_client_cert_auth,
                ..Setup::default()
            },
        );
        run(async {
            let admin = member.client().await;
            let alice = authority.connect(member.addr, "alice").await;
            let range = async || post_json(&alice, "/v3/kv/range", r#"{"key":"YQ=="}"#).await;
            assert_eq!(range().await.head.status(), 200);
            enable(&admin).await;
            let (code, _) = unary(&alice, RANGE, RANGE_A).await.status();
            assert_eq!(code, if has_client_cert_auth { 0 } else { 3 });
            let rejected = range().await;
            assert_eq!(rejected.head.status(), 400);
            assert_eq!(
                rejected.data.starts_with(b"CommonName of client"),
                has_client_cert_auth
            );
            assert_eq!(get(&alice, "/version").await.head.status(), 200);
        });
    }
}

#[test]
fn token_or_password_wins_over_common_name_at_the_gateway() {
    let authority = Authority::new();
    let setup = Setup {
        has_client_cert_auth: true,
        ..Setup::default()
    };
    let member = start(&authority, setup);
    run(async {
        enable(&member.client().await).await;
        let client = authority.connect(member.addr, "root").await;
        let login = r#"{"name":"alice","password":"pw"}"#;
        let login = post_json(&client, "/v3beta/auth/authenticate", login).await;
        let login: Value = serde_json::from_slice(&login.data).unwrap();
        let status = async |method, path, token: &str| {
            let mut request = request(method, path);
            request
                .headers_mut()
                .insert("authorization", token.parse().unwrap());
            let body = Some(Bytes::from_static(br#"{"key":"YQ=="}"#)).filter(|_| method == "POST");
            call(&client, request, body).await.unwrap().head.status()
        };
        let token = login["token"].as_str().unwrap();
        assert_eq!(status("POST", "/v3/kv/range", token).await, 200);
        assert_eq!(status("POST", "/v3/auth/user/list", token).await, 403);
        assert_eq!(status("POST", "/v3/kv/range", "wrong.1").await, 401);
        assert_eq!(status("POST", "/v3/kv/range", "").await, 400);
        assert_eq!(status("OPTIONS", "/v3/kv/range", "").await, 200);
    });
}

#[test]
fn request_counts_as_many_calls_as_its_header_takes_memory() {
    let authority = Authority::new();
    let options = Options {
        threads: 1,
        thread_streams_max: 500,
        ..Options::default()
    };
    let member = start(
        &authority,
        Setup {
            options,
            ..Setup::default()
        },
    );
    run(async {
        let client = authority.connect(member.addr, "alice").await;
        let mut unfinished = Vec::new();
        for _ in 0..10 {
            let mut request = request("POST", "/v3/kv/range");
            for _ in 0..1_000 {
                request.headers_mut().append("accept", "".parse().unwrap());
            }
            let mut ready = client.clone().ready().await.unwrap();
            unfinished.push(ready.send_request(request, false).unwrap());
        }
        let (last, _body) = unfinished.pop().unwrap();
        assert_eq!(last.await.unwrap().status(), 429);
        let mut ready = client.clone().ready().await.unwrap();
        let (usual, _) = ready
            .send_request(request("GET", "/version"), true)
            .unwrap();
        assert_eq!(usual.await.unwrap().status(), 200);
    });
}
