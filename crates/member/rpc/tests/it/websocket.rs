//! Calls to the JSON gateway over websockets.
use std::net::SocketAddr;

use futures_util::{SinkExt as _, StreamExt as _};
use quorate_frontend::Options;
use quorate_proto::etcdserverpb as pb;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use crate::auth::enable;
use crate::echo_server::{TestServer, run};
use crate::gateway::wait_for_watchers;
use crate::large_responses::{KEYS, TIMES_IN_PIECES, VALUE_BYTES, fill, txn_in_pieces};
use crate::member::TestMember;
use crate::watch::delete_range;

struct Socket {
    stream: WebSocketStream<TcpStream>,
    /// Response to the handshake.
    head: String,
}

impl Socket {
    /// Opens a websocket. `more` follows the header fields of the handshake, and must end the header.
    async fn open_with(addr: SocketAddr, path: &str, more: &[u8]) -> Self {
        let mut socket = TcpStream::connect(addr).await.unwrap();
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: x\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
             sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
        );
        socket
            .write_all(&[request.as_bytes(), more].concat())
            .await
            .unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(socket.read_u8().await.unwrap().into());
        }
        assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
        let stream = WebSocketStream::from_raw_socket(socket, Role::Client, None).await;
        Self { stream, head }
    }

    async fn open(addr: SocketAddr, path: &str) -> Self {
        Self::open_with(addr, path, b"\r\n").await
    }

    async fn next(&mut self) -> Message {
        self.stream.next().await.unwrap().unwrap()
    }

    async fn json(&mut self) -> Value {
        let Message::Text(text) = self.next().await else {
            panic!("a response is a text message");
        };
        assert!(!text.contains('\n'));
        serde_json::from_str(&text).unwrap()
    }

    async fn ask(&mut self, json: &str) -> Value {
        self.stream.send(Message::text(json)).await.unwrap();
        self.json().await
    }

    /// Reads the header of a frame past the library. Returns its first byte and its length.
    async fn frame_header(&mut self) -> (u8, usize) {
        let socket = self.stream.get_mut();
        let first = socket.read_u8().await.unwrap();
        let len = match socket.read_u8().await.unwrap() {
            126 => socket.read_u16().await.unwrap().into(),
            127 => socket.read_u64().await.unwrap(),
            len => len.into(),
        };
        (first, len.try_into().unwrap())
    }

    async fn payload(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.stream.get_mut().read_exact(&mut bytes).await.unwrap();
        bytes
    }

    async fn close_code(&mut self) -> CloseCode {
        match self.next().await {
            Message::Close(Some(frame)) => frame.code,
            other => panic!("{other:?}"),
        }
    }
}

/// First bytes of a frame with a whole text message, and of a pong.
const WHOLE_TEXT: u8 = 0x81;
const PONG: u8 = 0x8a;

const WATCH_A: &str = r#"{"create_request":{"key":"YQ=="}}"#;

#[test]
fn watch_gets_requests_and_pings_and_ends_with_its_websocket() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let mut socket = Socket::open(member.addr, "/v3beta/watch?method=GET").await;
        assert_eq!(socket.ask(WATCH_A).await["result"]["created"], true);
        socket.stream.send(Message::Ping("x".into())).await.unwrap();
        assert_eq!(socket.next().await, Message::Pong("x".into()));
        // A large event is one message too.
        client.put("a", &"abc".repeat(100_000)).await.unwrap();
        let event = socket.json().await;
        assert!(event["result"]["events"][0]["kv"]["value"] == "YWJj".repeat(100_000));
        socket
            .stream
            .send(Message::binary(WATCH_A.repeat(2)))
            .await
            .unwrap();
        assert_eq!(socket.json().await["result"]["watch_id"], "1");
        assert_eq!(socket.json().await["result"]["watch_id"], "2");
        wait_for_watchers(member.addr, "3").await;
        socket.stream.close(None).await.unwrap();
        assert!(socket.next().await.is_close());
        wait_for_watchers(member.addr, "0").await;

        let mut socket = Socket::open(member.addr, "/v3/watch").await;
        socket.ask(WATCH_A).await;
        wait_for_watchers(member.addr, "1").await;
        drop(socket);
        wait_for_watchers(member.addr, "0").await;
    });
}

#[test]
fn event_in_pieces_is_one_frame_and_pongs_wait_for_its_end() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        fill(&client).await;
        let mut socket = Socket::open(member.addr, "/v3/watch").await;
        let create = r#"{"create_request":{"key":"bA==","range_end":"bQ==","prev_kv":true}}"#;
        socket.ask(create).await;
        delete_range(&client, "l", "m").await;
        let (first, len) = socket.frame_header().await;
        assert_eq!(first, WHOLE_TEXT);
        // The sockets cannot hold the frame, so this arrives in the middle of it.
        socket.stream.send(Message::Ping("x".into())).await.unwrap();
        let event: Value = serde_json::from_slice(&socket.payload(len).await).unwrap();
        assert_eq!(event["result"]["events"].as_array().unwrap().len(), KEYS);
        assert_eq!(socket.frame_header().await, (PONG, 1));
        assert_eq!(socket.payload(1).await, b"x");
        assert_eq!(socket.ask(WATCH_A).await["result"]["created"], true);
    });
}

#[test]
fn unary_response_in_pieces_is_one_frame() {
    let member = TestMember::start();
    run(async {
        fill(&member.client().await).await;
        let mut socket = Socket::open(member.addr, "/v3/kv/txn").await;
        let request = Message::text(txn_in_pieces());
        socket.stream.send(request).await.unwrap();
        let (first, len) = socket.frame_header().await;
        assert_eq!(first, WHOLE_TEXT);
        assert!(len > TIMES_IN_PIECES * KEYS * VALUE_BYTES);
        assert!(socket.payload(len).await.ends_with(br#""count":"8"}}]}"#));
        assert_eq!(socket.close_code().await, CloseCode::Normal);
    });
}

#[test]
fn call_with_one_request_responds_and_closes() {
    let member = TestMember::start();
    run(async {
        let _leads = member.client().await;
        // The frame comes in one piece with the handshake. Its mask is zero.
        let put = b"\r\n\x81\x8e\0\0\0\0{\"key\":\"YQ==\"}";
        let mut socket = Socket::open_with(member.addr, "/v3/kv/put", put).await;
        assert_eq!(socket.json().await["header"]["revision"], "2");
        assert_eq!(socket.close_code().await, CloseCode::Normal);
        let mut socket = Socket::open(member.addr, "/v3/nope").await;
        assert_eq!(
            socket.json().await,
            json!({"code": 5, "message": "Not Found"})
        );
        let mut socket = Socket::open(member.addr, "/v3/watch").await;
        assert_eq!(socket.ask("nonsense").await["error"]["code"], 3);
        assert_eq!(socket.close_code().await, CloseCode::Normal);
    });
}

#[test]
fn token_is_taken_from_the_protocols_or_a_cookie() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        enable(&client).await;
        let login = pb::AuthenticateRequest {
            name: "alice".into(),
            password: "pw".into(),
        };
        let login = client.call("/etcdserverpb.Auth/Authenticate", &login);
        let pb::AuthenticateResponse { token, .. } = login.await.unwrap();
        for (field, error) in [
            (format!("sec-websocket-protocol: Bearer, {token}"), None),
            (format!("cookie: token={token}"), None),
            (
                format!("authorization: {token}"),
                Some("user name is empty"),
            ),
            ("cookie: token=wrong".to_owned(), Some("invalid auth token")),
        ] {
            let more = format!("{field}\r\n\r\n");
            let mut socket = Socket::open_with(member.addr, "/v3/watch", more.as_bytes()).await;
            let has_protocol = socket.head.contains("Sec-WebSocket-Protocol: Bearer\r\n");
            assert_eq!(has_protocol, field.contains("Bearer"));
            let created = socket.ask(WATCH_A).await;
            let reason = created["result"]["cancel_reason"].as_str();
            assert_eq!(
                reason.and_then(|text| text.rsplit(": ").next()),
                error,
                "{field}"
            );
        }
    });
}

#[test]
fn wrong_frames_close_the_websocket_with_a_reason() {
    let server = TestServer::start(Options {
        thread_unfinished_max_bytes: 100_000,
        ..Options::default()
    });
    run(async {
        for (frame, code) in [
            (&b"\x81\x02{}"[..], CloseCode::Protocol),
            (b"\x81\x81\0\0\0\0\xff", CloseCode::Invalid),
            (b"\x81\xff\0\0\x01\0\0\0\0\0\0\0\0\0", CloseCode::Size),
        ] {
            let mut socket = Socket::open(server.addr, "/v3/watch").await;
            socket.stream.get_mut().write_all(frame).await.unwrap();
            assert_eq!(socket.close_code().await, code);
        }
        // Pings and complete messages do not add up.
        let mut socket = Socket::open(server.addr, "/v3/lease/keepalive").await;
        for _ in 0..1_000 {
            socket
                .stream
                .send(Message::Ping(vec![0; 125].into()))
                .await
                .unwrap();
            assert!(socket.next().await.is_pong());
        }
        for _ in 0..20 {
            // Each exceeds the memory for requests, and passes alone.
            let request = format!("{}{{}}", " ".repeat(120_000));
            assert!(socket.ask(&request).await["result"].is_object());
        }
    });
}

#[test]
fn stopping_server_closes_websockets() {
    let member = TestMember::start();
    run(async {
        let _leads = member.client().await;
        let mut idle = Socket::open(member.addr, "/v3/kv/range").await;
        let mut watch = Socket::open(member.addr, "/v3/watch").await;
        watch.ask(WATCH_A).await;
        member.begin_stop();
        let error = json!({"code": 14, "message": "etcdserver: server stopped"});
        assert_eq!(watch.json().await["error"], error);
        assert_eq!(watch.close_code().await, CloseCode::Normal);
        assert_eq!(idle.close_code().await, CloseCode::Away);
    });
}
