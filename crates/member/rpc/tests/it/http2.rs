//! Frames written by hand: what clients send that no library here lets one send.
use bytes::Bytes;
use quorate_frontend::Options;
use quorate_rpc::V2Options;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::echo_server::{TestServer, framed, run};
use crate::member::{Setup, TestMember};
use crate::tls::Authority;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;

const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// One frame: kind, flags, stream and payload.
type Frame = (u8, u8, u32, Vec<u8>);

/// Returns a header field: the bytes that stand for its name, and its value as a literal.
fn text(name: &[u8], value: &[u8]) -> Vec<u8> {
    [name, &[u8::try_from(value.len()).unwrap()], value].concat()
}

/// A client that sends and gets frames.
struct Client<T = TcpStream>(T);

impl Client {
    async fn connect(server: &TestServer) -> Self {
        Self::open(TcpStream::connect(server.addr).await.unwrap()).await
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> Client<T> {
    async fn open(socket: T) -> Self {
        let mut client = Self(socket);
        client.0.write_all(PREFACE).await.unwrap();
        client.send(SETTINGS, 0, 0, &[]).await;
        client
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let len = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let header = [&len[1..], &[kind, flags], &stream.to_be_bytes()].concat();
        let frame = [&header, payload].concat();
        self.0.write_all(&frame).await.unwrap();
        self.0.flush().await.unwrap();
    }

    /// Calls Range with this authority, without its message.
    async fn call(&mut self, stream: u32, authority: &[u8]) {
        let header = [
            // POST over http.
            vec![0x83, 0x86],
            text(&[1], authority),
            text(&[4], b"/etcdserverpb.KV/Range"),
            text(&[0x0f, 0x10], b"application/grpc"),
        ];
        let header = header.concat();
        self.send(HEADERS, END_HEADERS, stream, &header).await;
    }

    /// Returns the next frame of this kind.
    async fn next(&mut self, expected: u8) -> Frame {
        loop {
            let mut header = [0; 9];
            self.0.read_exact(&mut header).await.unwrap();
            let [l0, l1, l2, kind, flags, stream @ ..] = header;
            let len = u32::from_be_bytes([0, l0, l1, l2]);
            let mut payload = vec![0; usize::try_from(len).unwrap()];
            self.0.read_exact(&mut payload).await.unwrap();
            if kind == expected {
                return (kind, flags, u32::from_be_bytes(stream), payload);
            }
        }
    }
}

#[test]
fn calls_are_served_whatever_their_authority_is() {
    let server = TestServer::start(Options::default());
    run(async {
        let mut client = Client::connect(&server).await;
        let authorities: [&[u8]; 6] = [
            b"#initially=[http://127.0.0.1:2379]",
            b"127.0.0.1:2379,127.0.0.1:2379",
            b"%2Ftmp%2Fetcd.sock",
            b"/tmp/etcd.sock",
            b"a b",
            b"",
        ];
        for (stream, authority) in (1..).step_by(2).zip(authorities) {
            client.call(stream, authority).await;
            let message = framed(authority);
            client.send(DATA, END_STREAM, stream, &message).await;
            let (.., answered, payload) = client.next(DATA).await;
            assert_eq!(answered, stream);
            assert!(payload.ends_with(authority), "{payload:?}");
        }
    });
}

#[test]
fn a_request_gets_a_larger_window_when_a_round_trip_is_long() {
    let window = |settings: &[u8]| {
        let (settings, _) = settings.as_chunks::<6>();
        let window = settings.iter().find(|s| s[..2] == [0, 4]);
        window.map(|s| u32::from_be_bytes([s[2], s[3], s[4], s[5]]))
    };
    let server = TestServer::start(Options::default());
    run(async {
        let mut client = Client::connect(&server).await;
        let first = window(&client.next(SETTINGS).await.3).unwrap();
        client.call(1, b"far").await;
        let message: Bytes = framed(&vec![7; 1_000_000]);
        // All that the window allows, before the answer to a ping arrives.
        let (now, later) = message.split_at(usize::try_from(first).unwrap());
        for part in now.chunks(16_384) {
            client.send(DATA, 0, 1, part).await;
        }
        let (.., ping) = client.next(PING).await;
        client.send(PING, ACK, 0, &ping).await;
        let mut settings = client.next(SETTINGS).await;
        while settings.1 == ACK {
            settings = client.next(SETTINGS).await;
        }
        let second = window(&settings.3).unwrap();
        assert!(second >= 2 * first, "{second} after {first}");
        let more = later.len().min(usize::try_from(second - first).unwrap());
        for part in later[..more].chunks(16_384) {
            client.send(DATA, 0, 1, part).await;
        }
        client.call(3, b"near").await;
        client.send(DATA, END_STREAM, 3, &framed(b"fine")).await;
        assert!(client.next(DATA).await.3.ends_with(b"fine"));
    });
}

#[test]
fn target_of_an_http_request_may_have_quotes_and_angle_brackets() {
    let authority = Authority::new();
    let member = TestMember::with_setup(&Setup {
        tls: Some(authority.acceptor()),
        v2: Some(V2Options::new("m", "/v2store", || 1, Vec::new)),
        ..Setup::default()
    });
    run(async {
        member.client().await;
        let mut client = Client::open(authority.dial(member.addr, "", b"h2").await).await;
        let target = br#"/v2/keys/<`a`>?value={"a#":1}"#;
        // PUT over https.
        let header = [text(&[2], b"PUT"), vec![0x87], text(&[4], target)].concat();
        client
            .send(HEADERS, END_HEADERS | END_STREAM, 1, &header)
            .await;
        let body = client.next(DATA).await.3;
        let created: serde_json::Value =
            serde_json::from_slice(&body).unwrap_or_else(|_| panic!("{}", body.escape_ascii()));
        assert_eq!(created["node"]["key"], "/<`a`>");
        assert_eq!(created["node"]["value"], r#"{"a#":1}"#);
    });
}
