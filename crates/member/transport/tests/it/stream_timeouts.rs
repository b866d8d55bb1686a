//! Tests of peers whose streams are silent: because heartbeats are rare, because the peer is paused, or because the stream is
//! lost.
use std::io::Read as _;
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_proto::MemberId;
use quorate_proto::raftpb::MessageType;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::faults::read_request;
use crate::member::{TestMember, config, link, message, runtime, wait};

/// Read timeout of the tested member.
const READ_TIMEOUT: Duration = Duration::from_millis(200);
/// Link heartbeat as an HTTP chunk.
const LINK_HEARTBEAT: &[u8] = b"A\r\n\0\0\0\0\0\0\0\x02\x08\x08\r\n";

/// Behavior of the simulated peer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PeerBehavior {
    /// Sends heartbeats.
    Healthy,
    /// Responds to requests but sends nothing on streams.
    SilentStreams,
    /// Does nothing, like a stopped process. The system still accepts connections.
    Paused,
}

/// Simulated etcd peer with its own heartbeat interval. It only supports the stream for `Message`.
struct Peer {
    url: String,
    behavior: watch::Sender<PeerBehavior>,
    /// Number of requested streams.
    streams: Arc<Mutex<usize>>,
}

impl Peer {
    fn start(runtime: &Runtime, beat_interval: Duration) -> Self {
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let behavior = watch::Sender::new(PeerBehavior::Healthy);
        let streams = Arc::new(Mutex::new(0));
        let behaviors = behavior.clone();
        let count = Arc::clone(&streams);
        runtime.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let serving = serve(
                    socket,
                    behaviors.subscribe(),
                    Arc::clone(&count),
                    beat_interval,
                );
                tokio::spawn(serving);
            }
        });
        Self {
            url,
            behavior,
            streams,
        }
    }

    fn streams(&self) -> usize {
        *self.streams.lock().unwrap()
    }
}

async fn serve(
    mut socket: tokio::net::TcpStream,
    mut behavior: watch::Receiver<PeerBehavior>,
    streams: Arc<Mutex<usize>>,
    beat_interval: Duration,
) -> Option<()> {
    while let Some((line, _)) = read_request(&mut socket).await {
        behavior
            .wait_for(|mood| *mood != PeerBehavior::Paused)
            .await
            .ok()?;
        if line.starts_with("GET /raft/stream/message/") {
            *streams.lock().unwrap() += 1;
            let head = "HTTP/1.1 200 OK\r\nX-Server-Version: 3.7.1\r\nX-Etcd-Cluster-ID: c1\r\nTransfer-Encoding: chunked\r\n\r\n";
            socket.write_all(head.as_bytes()).await.ok()?;
            loop {
                tokio::time::sleep(beat_interval).await;
                behavior
                    .wait_for(|mood| *mood == PeerBehavior::Healthy)
                    .await
                    .ok()?;
                socket.write_all(LINK_HEARTBEAT).await.ok()?;
            }
        }
        let (status, body) = if line.starts_with("GET /raft/probing ") {
            ("200 OK", r#"{"OK":true,"Now":"2026-01-01T00:00:00Z"}"#)
        } else {
            ("404 Not Found", "")
        };
        let length = body.len();
        let answer = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
        socket.write_all(answer.as_bytes()).await.ok()?;
    }
    None
}

fn start(runtime: &Runtime, peer: &Peer) -> TestMember {
    let mut config = config(1);
    config.read_timeout = READ_TIMEOUT;
    config.election_timeout = READ_TIMEOUT;
    let member = TestMember::start(runtime, config);
    member.add_at(2, &peer.url);
    member
}

fn run_for(runtime: &Runtime, time: Duration) {
    let until = Instant::now() + time;
    wait(runtime, "time passes", || Instant::now() >= until);
}

#[test]
fn stream_with_rare_heartbeats_stays_open() {
    let runtime = runtime();
    let peer = Peer::start(&runtime, READ_TIMEOUT * 2);
    let member = start(&runtime, &peer);
    run_for(&runtime, READ_TIMEOUT * 12);
    assert_eq!(peer.streams(), 1);
    assert!(member.metrics(2).received_bytes >= 20);
}

#[test]
fn silent_stream_is_reopened_unless_whole_peer_is_paused() {
    let runtime = runtime();
    let peer = Peer::start(&runtime, READ_TIMEOUT / 10);
    let member = start(&runtime, &peer);
    let received = || member.metrics(2).received_bytes;
    wait(&runtime, "heartbeats come", || received() >= 50);
    peer.behavior.send_replace(PeerBehavior::Paused);
    run_for(&runtime, READ_TIMEOUT * 8);
    let before = received();
    peer.behavior.send_replace(PeerBehavior::Healthy);
    wait(&runtime, "heartbeats come again", || {
        received() >= before + 50
    });
    assert_eq!(peer.streams(), 1);

    peer.behavior.send_replace(PeerBehavior::SilentStreams);
    wait(&runtime, "another stream is opened", || peer.streams() == 2);
}

#[test]
fn idle_connections_are_closed_when_member_needs_slot() {
    let runtime = runtime();
    let one = TestMember::start(&runtime, config(1));
    let two = TestMember::start(&runtime, config(2));
    one.transport.set_connections_max(8);
    let address = one.url.strip_prefix("http://").unwrap();
    let strangers: Vec<TcpStream> = (0..100)
        .map(|_| TcpStream::connect(address).unwrap())
        .collect();
    link(&runtime, &one, &two);
    two.transport
        .send(vec![message(MessageType::MsgHeartbeat, 2, 1, 7)]);
    wait(&runtime, "a message arrives", || {
        one.received(|h| h.messages.iter().any(|m| m.index() == 7))
    });
    let mut first = &strangers[0];
    first.set_read_timeout(Some(crate::TEST_TIMEOUT)).unwrap();
    assert_eq!(first.read(&mut [0; 1]).unwrap(), 0, "it was closed");
    assert!(one.transport.active_since(MemberId(2)).is_some());
}
