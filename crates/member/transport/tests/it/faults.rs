//! Tests with connections that fail, stall or corrupt data.
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use quorate_transport::{Config, SnapshotFile, SnapshotStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::member::{
    TestMember, append, config, image, link, message, runtime, set_link_timeouts, snapshot, wait,
    wait_for_links,
};
use crate::proxy::{NetworkCondition, Proxy};

/// Two members with a proxy in each direction.
struct Pair {
    runtime: Runtime,
    one: TestMember,
    two: TestMember,
    /// Proxy in front of `two`, then proxy in front of `one`.
    proxies: [Proxy; 2],
}

impl Pair {
    fn start(set: impl Fn(&mut Config)) -> Self {
        let runtime = runtime();
        let start = |id| {
            let mut config = config(id);
            set(&mut config);
            TestMember::start(&runtime, config)
        };
        let one = start(1);
        let two = start(2);
        let proxies = [
            Proxy::start(&runtime, &two.url),
            Proxy::start(&runtime, &one.url),
        ];
        one.add_at(2, &proxies[0].url);
        two.add_at(1, &proxies[1].url);
        wait_for_links(&runtime, &[&one, &two]);
        Self {
            runtime,
            one,
            two,
            proxies,
        }
    }

    fn set(&self, condition: NetworkCondition) {
        self.proxies.iter().for_each(|proxy| proxy.set(condition));
    }

    /// Waits until messages of both kinds arrive in both directions. It repeats them, as raft would.
    fn wait_for_messages(&self, mark: u64) {
        wait(&self.runtime, "messages pass again", || {
            for (from, to) in [(&self.one, &self.two), (&self.two, &self.one)] {
                from.transport.send(vec![
                    message(MessageType::MsgHeartbeat, from.id, to.id, mark),
                    append(from.id, to.id, mark, Bytes::from_static(b"x")),
                ]);
            }
            [&self.one, &self.two].into_iter().all(|member| {
                member.received(|h| h.messages.iter().filter(|m| m.index() == mark).count()) >= 2
            })
        });
    }

    /// Waits until `one` has recorded that its connections work. This happens slightly after the streams of `two` are open.
    fn wait_until_active(&self) {
        wait(&self.runtime, "peer is active", || {
            self.one.transport.active_since(MemberId(2)).is_some()
        });
    }

    /// Checks that all received messages equal the sent ones.
    fn assert_received_as_sent(&self, sent: impl Fn(u64) -> Bytes) {
        for member in [&self.one, &self.two] {
            for message in member.received(|h| h.messages.clone()) {
                assert_eq!(message.to(), member.id);
                if let Some(entry) = message.entries.first() {
                    let data = entry.data.clone().unwrap();
                    let is_mark = data[..] == b"x"[..];
                    assert!(
                        is_mark || data == sent(message.index()),
                        "{}",
                        message.index()
                    );
                }
            }
        }
    }
}

#[test]
fn peer_connections_recover_after_every_network_fault() {
    let pair = Pair::start(|config| set_link_timeouts(config, Duration::from_millis(600)));
    let conditions = [
        NetworkCondition::DropBytes,
        NetworkCondition::Stalled,
        NetworkCondition::Slow(Duration::from_millis(10)),
        NetworkCondition::FlipBits(40),
    ];
    for (mark, condition) in (1..).zip(conditions) {
        pair.set(condition);
        let until = std::time::Instant::now() + Duration::from_secs(1);
        wait(&pair.runtime, "bad weather passes", || {
            pair.one
                .transport
                .send(vec![append(1, 2, 0, Bytes::from(image(0, 3000)))]);
            std::time::Instant::now() >= until
        });
        pair.set(NetworkCondition::Healthy);
        pair.wait_for_messages(mark);
    }
    for mark in 10..13 {
        pair.proxies.iter().for_each(Proxy::cut);
        pair.wait_for_messages(mark);
    }
    pair.assert_received_as_sent(|index| Bytes::from(image(index, 3000)));
    assert!(pair.one.metrics(2).disconnected > 0);
}

#[test]
fn truncated_message_delays_later_messages_only_briefly() {
    for checksums in [true, false] {
        let pair = Pair::start(|config| {
            config.checksums = checksums;
            config.election_timeout = Duration::from_millis(300);
        });
        pair.set(NetworkCondition::Truncate(1_000));
        let long = append(1, 2, 1, Bytes::from(image(1, 100_000)));
        pair.one.transport.send(vec![long]);
        let mut next = std::time::Instant::now();
        // A leader sends only this little to a follower that does not respond.
        wait(&pair.runtime, "a short one arrives", || {
            if std::time::Instant::now() >= next {
                next += Duration::from_millis(50);
                let short = append(1, 2, 2, Bytes::from_static(b"x"));
                pair.one.transport.send(vec![short]);
            }
            pair.two
                .received(|h| h.messages.iter().any(|m| m.index() == 2))
        });
    }
}

#[test]
fn closed_network_makes_peers_inactive_and_reports_them_unreachable() {
    let pair = Pair::start(|_| {});
    pair.wait_until_active();
    pair.proxies.iter().for_each(|proxy| proxy.close(true));
    wait(&pair.runtime, "peer is inactive and unreachable", || {
        pair.one
            .transport
            .send(vec![message(MessageType::MsgHeartbeat, 1, 2, 0)]);
        pair.one.transport.active_since(MemberId(2)).is_none()
            && pair.one.received(|h| h.unreachable.contains(&2))
            && pair.one.metrics(2).sent_failures > 0
            && pair.one.metrics(2).streams_open == 0
            && pair.two.metrics(1).streams_open == 0
    });
    pair.proxies.iter().for_each(|proxy| proxy.close(false));
    pair.wait_for_messages(5);
    pair.wait_until_active();
}

/// Working streams are not opened again, so only their data can show that the peer is active.
#[test]
fn peer_with_open_streams_is_active_again_after_failed_snapshot() {
    let pair = Pair::start(|config| set_link_timeouts(config, Duration::from_secs(1)));
    pair.wait_until_active();
    let since = pair.one.transport.active_since(MemberId(2)).unwrap();
    *pair.one.images.missing.lock().unwrap() = 1;
    *pair.one.images.bytes.lock().unwrap() = 1_000;
    pair.one.send(vec![snapshot(1, 2, 3)]);
    wait(&pair.runtime, "the snapshot fails", || {
        pair.one.received(|h| h.snapshots_sent == [(2, false)])
    });
    wait(&pair.runtime, "peer is active anew", || {
        let now = pair.one.transport.active_since(MemberId(2));
        now.is_some_and(|now| now > since)
    });
}

#[test]
fn corrupt_or_lost_bytes_are_never_delivered_as_messages() {
    // Bytes change on the network between members.
    let pair = Pair::start(|_| {});
    let data = |index: u64| Bytes::from(image(index, 5000));
    for round in 0..30_u64 {
        let condition = [
            NetworkCondition::FlipBits(usize::try_from(round % 7 + 1).unwrap() * 1777),
            NetworkCondition::DropBytes,
            NetworkCondition::Healthy,
        ][usize::try_from(round % 3).unwrap()];
        pair.set(condition);
        let batch = (0..20).map(|at| append(1, 2, round * 20 + at, data(round * 20 + at)));
        pair.one.transport.send(batch.collect());
        let until = std::time::Instant::now() + Duration::from_millis(20);
        wait(&pair.runtime, "a moment passes", || {
            std::time::Instant::now() >= until
        });
    }
    pair.set(NetworkCondition::Healthy);
    pair.wait_for_messages(1 << 40);
    pair.assert_received_as_sent(data);
}

/// Returns the URL of a listener that ignores attempts to connect because its backlog is full, with the sockets that keep it so.
async fn silent_url() -> (String, (TcpListener, Vec<TcpStream>)) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(1).unwrap();
    let address = listener.local_addr().unwrap();
    let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(200)).ok();
    let waiting = Vec::from_iter(std::iter::from_fn(connect));
    (format!("http://{address}"), (listener, waiting))
}

#[test]
fn connection_may_take_a_second_more_than_the_election_timeout() {
    let runtime = runtime();
    let config = Config {
        election_timeout: Duration::from_millis(100),
        ..config(1)
    };
    let one = TestMember::start(&runtime, config);
    let (url, _sockets) = runtime.block_on(silent_url());
    let began = std::time::Instant::now();
    let request = one.transport.versions_of(vec![url], Duration::MAX);
    let error = runtime.block_on(request).unwrap_err();
    assert_eq!(error.to_string(), "timed out: no connection");
    assert!(began.elapsed() >= Duration::from_millis(1_100));
}

#[test]
fn next_peer_url_is_used_if_the_first_is_silent() {
    let runtime = runtime();
    let one = TestMember::start(&runtime, config(1));
    let two = TestMember::start(&runtime, config(2));
    let (url, _sockets) = runtime.block_on(silent_url());
    two.add(&one);
    let urls = [url, two.url.clone()];
    one.transport.add_peer(MemberId(2), &urls).unwrap();
    wait_for_links(&runtime, &[&one, &two]);
}

#[test]
fn peer_urls_are_tried_in_turn_and_can_be_updated() {
    let runtime = runtime();
    let one = TestMember::start(&runtime, config(1));
    let two = TestMember::start(&runtime, config(2));
    let urls = ["http://127.0.0.1:1".to_owned(), two.url.clone()];
    one.transport.add_peer(MemberId(2), &urls).unwrap();
    two.add_at(1, "http://127.0.0.1:1");
    wait(&runtime, "second URL works", || {
        two.metrics(1).streams_open == 2
    });
    let right = std::slice::from_ref(&one.url);
    two.transport.update_peer(MemberId(1), right).unwrap();
    wait(&runtime, "new URL works", || {
        one.metrics(2).streams_open == 2
    });
    assert!(two.transport.add_peer(MemberId(3), &[]).is_err());
    let three = TestMember::start(&runtime, config(3));
    three.add(&two);
    let right = std::slice::from_ref(&three.url);
    two.transport.update_peer(MemberId(3), right).unwrap();
    wait(&runtime, "member without a URL is reached at last", || {
        two.metrics(3).streams_open == 2 && three.metrics(2).streams_open == 2
    });
    assert!(
        two.transport
            .update_peer(MemberId(1), &["nonsense".to_owned()])
            .is_err()
    );
}

#[test]
fn full_receiver_rejects_posts_and_counts_dropped_messages() {
    let runtime = runtime();
    let one = TestMember::start(&runtime, config(1));
    let two = TestMember::start(&runtime, config(2));
    two.received(|h| h.capacity = Some(0));
    two.transport
        .add_remote(MemberId(1), std::slice::from_ref(&one.url))
        .unwrap();
    one.transport
        .add_remote(MemberId(2), std::slice::from_ref(&two.url))
        .unwrap();
    wait(&runtime, "post is refused", || {
        one.transport
            .send(vec![message(MessageType::MsgHeartbeat, 1, 2, 0)]);
        one.received(|h| h.unreachable.contains(&2))
    });
    link(&runtime, &one, &two);
    let refused = two.metrics(1).received_failures;
    wait(&runtime, "message is counted", || {
        one.transport
            .send(vec![message(MessageType::MsgHeartbeat, 1, 2, 0)]);
        two.metrics(1).received_failures > refused
    });
    assert_eq!(two.received(|h| h.messages.len()), 0);
}

#[test]
fn messages_to_peer_that_does_not_read_are_dropped_and_reported() {
    let pair = Pair::start(|config| set_link_timeouts(config, Duration::from_secs(2)));
    pair.proxies[1].set(NetworkCondition::Stalled);
    let large = Bytes::from(vec![7; 1 << 20]);
    let dropped = || pair.one.metrics(2).sent_failures;
    // This proxy is in front of `one`. It carries the streams that `two` opened, and reads nothing.
    wait(&pair.runtime, "messages are dropped", || {
        let batch = (0..100).map(|index| append(1, 2, index, large.clone()));
        pair.one.transport.send(batch.collect());
        dropped() > 0
    });
    assert!(pair.one.received(|h| h.unreachable.contains(&2)));
    pair.proxies[1].set(NetworkCondition::Healthy);
    pair.wait_for_messages(1 << 40);
}

#[test]
fn silent_and_half_open_connections_are_closed() {
    let runtime = runtime();
    let mut config = config(1);
    config.read_timeout = Duration::from_millis(200);
    // The write timeout must not be the one that closes the connection.
    config.write_timeout = crate::TEST_TIMEOUT * 10;
    let member = TestMember::start(&runtime, config);
    let head = "POST /raft HTTP/1.1\r\nHost: x\r\nX-Server-From: 2\r\nX-Server-Version: 3.7.1\r\n\
                X-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: c1\r\nContent-Length: 100\r\n\r\nhalf";
    for begin in [
        "",
        "GET /raft/pro",
        head,
        "\0\u{1}\u{2}garbage\r\n\r\n",
        "PRI * HTTP/2.0\r\n\r\n",
    ] {
        let address = member.url.strip_prefix("http://").unwrap().to_owned();
        let closing = runtime.spawn_blocking(move || {
            let mut socket = TcpStream::connect(address).unwrap();
            socket.write_all(begin.as_bytes()).unwrap();
            let mut answer = Vec::new();
            socket.set_read_timeout(Some(crate::TEST_TIMEOUT)).unwrap();
            // A connection reset also counts as closed.
            match socket.read_to_end(&mut answer) {
                Ok(_) => true,
                Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
            }
        });
        assert!(runtime.block_on(closing).unwrap(), "{begin:?}");
    }
    assert_eq!(member.received(|h| h.messages.len()), 0);
}

/// Image store with limited space.
struct SmallDisk {
    room: usize,
    left_behind: Arc<AtomicUsize>,
}

struct SmallFile(usize, Arc<AtomicUsize>);

impl SnapshotStore for SmallDisk {
    fn create(&self) -> io::Result<Box<dyn SnapshotFile>> {
        self.left_behind.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(SmallFile(
            self.room,
            Arc::clone(&self.left_behind),
        )))
    }
}

impl SnapshotFile for SmallFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0 = self
            .0
            .checked_sub(bytes.len())
            .ok_or(io::ErrorKind::StorageFull)?;
        Ok(())
    }

    fn keep(self: Box<Self>, _: u64) -> io::Result<PathBuf> {
        Err(io::ErrorKind::StorageFull.into())
    }
}

impl Drop for SmallFile {
    fn drop(&mut self) {
        self.1.fetch_sub(1, Ordering::Relaxed);
    }
}

#[test]
fn full_disk_rejects_snapshot_and_leaves_no_file() {
    let runtime = runtime();
    for room in [100_000, 1 << 30] {
        let left_behind = Arc::new(AtomicUsize::new(0));
        let disk = SmallDisk {
            room,
            left_behind: Arc::clone(&left_behind),
        };
        let one = TestMember::start(&runtime, config(1));
        let two = TestMember::start_with(&runtime, config(2), Some(Arc::new(disk)));
        one.add(&two);
        *one.images.bytes.lock().unwrap() = 1_000_000;
        one.send(vec![snapshot(1, 2, 3)]);
        wait(&runtime, "failure is reported", || {
            one.received(|h| h.snapshots_sent == [(2, false)])
        });
        wait(&runtime, "nothing is left", || {
            left_behind.load(Ordering::Relaxed) == 0
        });
        assert_eq!(two.received(|h| h.snapshots.len()), 0);
        assert_eq!(one.metrics(2).snapshot_send_failures, 1);
        assert!(one.received(|h| h.unreachable.contains(&2)));
    }
}

#[test]
fn truncated_or_corrupt_snapshots_leave_no_files() {
    for checksums in test_size::sample(2, [true, false]) {
        let pair = Pair::start(|config| {
            config.checksums = checksums;
            config.snapshot_timeout = Duration::from_millis(500);
        });
        let one = &pair.one;
        let two = &pair.two;
        let bytes = 2_000_000;
        *one.images.bytes.lock().unwrap() = bytes;
        let mut failures = 0;
        let mut fail = |what: &str, inject_fault: &dyn Fn()| {
            one.received(|h| h.snapshots_sent.clear());
            one.send(vec![snapshot(1, 2, 3)]);
            inject_fault();
            wait(&pair.runtime, what, || {
                one.received(|h| h.snapshots_sent == [(2, false)])
            });
            pair.set(NetworkCondition::Healthy);
            failures += 1;
            assert_eq!(one.metrics(2).snapshot_send_failures, failures);
            wait(&pair.runtime, "nothing is left", || two.files().is_empty());
            assert_eq!(two.received(|h| h.snapshots.len()), 0, "{what}");
        };
        for missing in [-1, 1, -1_000_000, 1_000_000] {
            *one.images.missing.lock().unwrap() = missing;
            fail("length was a lie", &|| {});
        }
        *one.images.missing.lock().unwrap() = 0;
        fail("bytes vanish", &|| pair.set(NetworkCondition::DropBytes));
        fail("nothing is taken", &|| pair.set(NetworkCondition::Stalled));
        if checksums {
            fail("bytes change", &|| {
                pair.set(NetworkCondition::FlipBits(7000))
            });
        }
        let of_nobody = snapshot(1, 9, 3);
        one.received(|h| h.snapshots_sent.clear());
        one.transport.send(vec![of_nobody]);
        assert_eq!(one.received(|h| h.snapshots_sent.clone()), [(9, false)]);

        one.received(|h| h.snapshots_sent.clear());
        one.send(vec![snapshot(1, 2, 4)]);
        wait(&pair.runtime, "a whole one arrives", || {
            one.received(|h| h.snapshots_sent == [(2, true)])
        });
        let (_, path) = two.received(|h| h.snapshots.pop()).unwrap();
        assert!(std::fs::read(path).unwrap() == image(4, bytes));
    }
}

/// Sends snapshots while opening an image is blocked. Checks that one is rejected and that only the snapshot with this index
/// arrives.
fn only_one_arrives(messages: Vec<Vec<Message>>, index: u64) {
    let runtime = runtime();
    let one = TestMember::start(&runtime, config(1));
    let two = TestMember::start(&runtime, config(2));
    one.add(&two);
    *one.images.bytes.lock().unwrap() = 1_000_000;
    let opening = one.images.opening.lock().unwrap();
    for batch in messages {
        one.send(batch);
    }
    assert_eq!(one.received(|h| h.snapshots_sent.clone()), [(2, false)]);
    drop(opening);
    wait(&runtime, "one arrives", || {
        one.received(|h| h.snapshots_sent.len() == 2)
    });
    assert_eq!(
        one.received(|h| h.snapshots_sent.clone()),
        [(2, false), (2, true)]
    );
    assert_eq!(two.files(), [format!("{index:016x}.snap.db")]);
}

#[test]
fn second_snapshot_to_peer_is_rejected_while_first_is_sent() {
    only_one_arrives(vec![vec![snapshot(1, 2, 3), snapshot(1, 2, 4)]], 3);
}

#[test]
fn snapshot_of_earlier_term_is_aborted_for_newer_one() {
    let of_term = |term, index| Message {
        term: Some(term),
        ..snapshot(1, 2, index)
    };
    // The aborted snapshot is not reported. Raft has forgotten it because its term is over.
    let later = vec![of_term(6, 4), of_term(6, 5)];
    only_one_arrives(vec![vec![of_term(5, 3)], later], 4);
}

#[test]
fn cut_members_receive_no_messages_until_mended() {
    let pair = Pair::start(|_| {});
    pair.one.transport.cut(MemberId(2));
    pair.one
        .transport
        .send(vec![message(MessageType::MsgHeartbeat, 1, 2, 1)]);
    pair.two
        .transport
        .send(vec![message(MessageType::MsgHeartbeat, 2, 1, 1)]);
    let received = pair.one.metrics(2).received_bytes;
    wait(&pair.runtime, "message arrives and is dropped", || {
        pair.one.metrics(2).received_bytes > received
    });
    assert_eq!(pair.one.received(|h| h.messages.len()), 0);
    assert_eq!(pair.two.received(|h| h.messages.len()), 0);
    pair.one.transport.mend(MemberId(2));
    pair.wait_for_messages(2);
}

#[test]
fn stopped_transport_serves_and_sends_nothing() {
    let pair = Pair::start(|_| {});
    pair.two
        .transport
        .send(vec![message(MessageType::MsgHeartbeat, 2, 1, 77)]);
    pair.two.transport.stop();
    wait(
        &pair.runtime,
        "last message arrives and the peer is gone",
        || {
            pair.one
                .received(|h| h.messages.iter().any(|m| m.index() == 77))
                && pair.one.transport.active_since(MemberId(2)).is_none()
                && pair.one.metrics(2).streams_open == 0
        },
    );
    assert!(
        pair.two
            .transport
            .add_peer(MemberId(3), &["http://127.0.0.1:1".to_owned()])
            .is_err()
    );
    pair.two
        .transport
        .send(vec![message(MessageType::MsgHeartbeat, 2, 1, 78)]);
    assert_eq!(pair.two.transport.active_peers(), 0);
}

/// Responds to posted messages, except proposals: for these it closes the connection after reading the request. Records the type
/// of each message.
async fn serve_posts(listener: TcpListener, kinds: Arc<Mutex<Vec<MessageType>>>) {
    while let Ok((mut socket, _)) = listener.accept().await {
        let kinds = Arc::clone(&kinds);
        tokio::spawn(async move {
            while let Some((line, body)) = read_request(&mut socket).await {
                let mut status = "404 Not Found";
                if line.starts_with("POST /raft ") {
                    let kind = Message::decode(&body[..]).unwrap().r#type();
                    kinds.lock().unwrap().push(kind);
                    if kind == MessageType::MsgProp {
                        return;
                    }
                    status = "204 No Content";
                }
                let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
                if socket.write_all(answer.as_bytes()).await.is_err() {
                    return;
                }
            }
        });
    }
}

/// Reads the first line and the body of a request. Returns `None` if the connection has closed.
pub(crate) async fn read_request(socket: &mut tokio::net::TcpStream) -> Option<(String, Vec<u8>)> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(socket.read_u8().await.ok()?);
    }
    let head = String::from_utf8(head).unwrap();
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(": ")?;
        let is_length = name.eq_ignore_ascii_case("content-length");
        is_length.then(|| value.parse().unwrap())
    });
    let mut body = vec![0; length.unwrap_or(0)];
    socket.read_exact(&mut body).await.ok()?;
    Some((head.lines().next().unwrap().to_owned(), body))
}

#[test]
fn proposal_is_not_posted_again_after_its_response_was_lost() {
    let runtime = runtime();
    let kinds = Arc::new(Mutex::new(Vec::new()));
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    runtime.spawn(serve_posts(listener, Arc::clone(&kinds)));
    let member = TestMember::start(&runtime, config(1));
    member.add_at(2, &url);
    let count = |kind| {
        let kinds = kinds.lock().unwrap();
        kinds.iter().filter(|other| **other == kind).count()
    };
    for round in 0..20 {
        // This leaves an idle connection that the proposal will reuse.
        let beats = count(MessageType::MsgHeartbeat);
        member
            .transport
            .send(vec![message(MessageType::MsgHeartbeat, 1, 2, 1)]);
        wait(&runtime, "a heartbeat is posted", || {
            count(MessageType::MsgHeartbeat) > beats
        });
        member
            .transport
            .send(vec![message(MessageType::MsgProp, 1, 2, 1)]);
        wait(&runtime, "the proposal is posted", || {
            count(MessageType::MsgProp) > round
        });
    }
    let beats = count(MessageType::MsgHeartbeat);
    for _ in 0..4 {
        member
            .transport
            .send(vec![message(MessageType::MsgHeartbeat, 1, 2, 1)]);
    }
    wait(&runtime, "heartbeats are posted", || {
        count(MessageType::MsgHeartbeat) >= beats + 4
    });
    assert_eq!(count(MessageType::MsgProp), 20, "each proposal once");
}
