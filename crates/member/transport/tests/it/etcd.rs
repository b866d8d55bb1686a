//! Tests with a real etcd 3.7.1. `QUORATE_REFERENCE_ETCD` has its path.
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_net::Dialer;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::raftpb::{Message, MessageType};
use quorate_proto::{LeaseId, MemberId};
use quorate_transport::{Config, Error, PeerClient, RejectReason};
use test_kit::KillOnDrop;
use test_kit::http1::Request;
use tokio::runtime::Runtime;

use crate::TEST_TIMEOUT;
use crate::member::{TestMember, config, message, runtime, snapshot, wait};

/// Magic number of a bbolt meta page. It follows the page header.
const BBOLT_MAGIC: [u8; 4] = 0xed0c_daed_u32.to_le_bytes();

struct Etcd {
    _child: KillOnDrop,
    peer_url: String,
    client_address: String,
    log: Arc<Mutex<Vec<String>>>,
    _data: tempfile::TempDir,
}

impl Etcd {
    /// Starts an etcd that forms a cluster with the given members.
    fn start(others: &[(&str, &str)], more: &[&str]) -> Self {
        Self::start_at(free_address(), others, more)
    }

    fn start_at(peer: String, others: &[(&str, &str)], more: &[&str]) -> Self {
        let program = std::env::var("QUORATE_REFERENCE_ETCD").unwrap();
        let data = tempfile::tempdir().unwrap();
        let client = free_address();
        let peer_url = format!("http://{peer}");
        let client_url = format!("http://{client}");
        let mut cluster = format!("reference={peer_url}");
        for (name, url) in others {
            cluster.push_str(&format!(",{name}={url}"));
        }
        let mut child = Command::new(program)
            .args(["--name", "reference", "--logger", "zap"])
            .arg("--data-dir")
            .arg(data.path())
            .args(["--listen-peer-urls", &peer_url])
            .args(["--initial-advertise-peer-urls", &peer_url])
            .args(["--listen-client-urls", &client_url])
            .args(["--advertise-client-urls", &client_url])
            .args(["--initial-cluster", &cluster])
            .args(more)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let log = Arc::new(Mutex::new(Vec::new()));
        let lines = BufReader::new(child.stderr.take().unwrap());
        let sink = Arc::clone(&log);
        #[expect(
            clippy::disallowed_methods,
            reason = "the test reads a program's log meanwhile"
        )]
        std::thread::spawn(move || {
            for line in lines.lines().map_while(Result::ok) {
                sink.lock().unwrap().push(line);
            }
        });
        Self {
            _child: KillOnDrop(child),
            peer_url,
            client_address: client,
            log,
            _data: data,
        }
    }

    fn has_logged(&self, text: &str) -> bool {
        self.log
            .lock()
            .unwrap()
            .iter()
            .any(|line| line.contains(text))
    }

    /// Returns the warnings and errors in the log after the first `from` lines.
    fn warnings(&self, from: usize) -> Vec<String> {
        let log = self.log.lock().unwrap();
        let is_complaint = |line: &&String| {
            line.contains("\"level\":\"warn\"") || line.contains("\"level\":\"error\"")
        };
        log[from..].iter().filter(is_complaint).cloned().collect()
    }

    fn log_lines(&self) -> usize {
        self.log.lock().unwrap().len()
    }

    /// Sends JSON to the client port and returns the whole response, including the status line.
    fn post(&self, path: &str, body: &str) -> Option<String> {
        let request = Request::new(format!("POST {path}")).body(body);
        let limit = Some(Duration::from_secs(10));
        request.fetch_within(&self.client_address, limit).ok()
    }
}

fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

/// Waits until etcd returns its list of members.
fn members(runtime: &Runtime, etcd: &Etcd) -> (quorate_proto::ClusterId, Vec<Member>) {
    let client = PeerClient::new(Dialer::default(), Duration::from_secs(1), None, None);
    let urls = [etcd.peer_url.clone()];
    let mut found = None;
    wait(runtime, "etcd lists its members", || {
        found = list_members(&client, &urls);
        found.is_some()
    });
    found.unwrap()
}

/// Uses a separate runtime, because the caller is already inside `block_on`.
fn list_members(
    client: &PeerClient,
    urls: &[String],
) -> Option<(quorate_proto::ClusterId, Vec<Member>)> {
    std::thread::scope(|scope| {
        let asking = scope.spawn(|| {
            let answered = runtime().block_on(client.members(urls, Duration::from_secs(1)));
            answered.ok().filter(|(_, members)| !members.is_empty())
        });
        asking.join().unwrap()
    })
}

/// Responds to raft messages like a follower. With `has_all` it accepts all appends, otherwise it reports an empty log.
fn act_as_follower(us: &TestMember, has_all: bool) {
    let heard = us.received(|h| std::mem::take(&mut h.messages));
    let answers = heard
        .into_iter()
        .filter_map(|m| follower_response(us.id, &m, has_all));
    us.transport.send(answers.collect());
}

fn follower_response(us: u64, heard: &Message, has_all: bool) -> Option<Message> {
    let kind = match heard.r#type() {
        MessageType::MsgApp => MessageType::MsgAppResp,
        MessageType::MsgHeartbeat => MessageType::MsgHeartbeatResp,
        MessageType::MsgPreVote => MessageType::MsgPreVoteResp,
        MessageType::MsgVote => MessageType::MsgVoteResp,
        _ => return None,
    };
    let mut answer = message(kind, us, heard.from(), 0);
    answer.term = heard.term;
    answer.context = heard.context.clone();
    if kind == MessageType::MsgAppResp {
        let last = heard
            .entries
            .last()
            .map_or(heard.index(), |entry| entry.index());
        let is_refused = !has_all && heard.index() > 0;
        answer.index = Some(if is_refused { heard.index() } else { last });
        answer.reject = Some(is_refused);
        answer.reject_hint = Some(0);
    }
    Some(answer)
}

/// Starts a Quorate member in etcd's cluster.
fn join(runtime: &Runtime, etcd: &Etcd, listener: TcpListener) -> (TestMember, u64) {
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (cluster, members) = members(runtime, etcd);
    let ours = members
        .iter()
        .find(|m| m.peer_ur_ls == [url.clone()])
        .unwrap();
    let theirs = members.iter().find(|m| m.id != ours.id).unwrap();
    let us = TestMember::start_on(
        runtime,
        Config::new(MemberId(ours.id), cluster),
        listener,
        None,
    );
    *us.service.members.lock().unwrap() = members.clone();
    us.add_at(theirs.id, &theirs.peer_ur_ls[0]);
    (us, theirs.id)
}

#[test]
#[ignore = "needs a real etcd"]
fn etcd_accepts_quorate_as_member() {
    let runtime = runtime();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let etcd = Etcd::start(&[("ours", &url)], &[]);
    let (us, them) = join(&runtime, &etcd, listener);
    wait(&runtime, "all four streams are open", || {
        us.metrics(them).streams_open == 2 && us.transport.active_peers() == 1
    });
    let from = etcd.log_lines();
    wait(
        &runtime,
        "etcd leads, with our votes and acknowledgements",
        || {
            act_as_follower(&us, true);
            etcd.has_logged("ready to serve client requests")
        },
    );
    wait(
        &runtime,
        "etcd decides on the cluster's version, having asked for ours",
        || {
            act_as_follower(&us, true);
            etcd.has_logged("set initial cluster version")
                || etcd.has_logged("updated cluster version")
        },
    );
    let mut put = None;
    std::thread::scope(|scope| {
        let putting =
            scope.spawn(|| etcd.post("/v3/kv/put", "{\"key\":\"aw==\",\"value\":\"dg==\"}"));
        wait(&runtime, "a put is acknowledged", || {
            act_as_follower(&us, true);
            putting.is_finished()
        });
        put = putting.join().unwrap();
    });
    assert!(
        put.as_ref().is_some_and(|answer| answer.contains("200 OK")),
        "{put:?}"
    );
    ask_everything(&runtime, &etcd, &us);

    // etcd sends a probe every four seconds and warns after five.
    let asked = std::time::Instant::now();
    wait(&runtime, "probes were answered both ways", || {
        act_as_follower(&us, true);
        asked.elapsed() > Duration::from_secs(7) && us.metrics(them).round_trip_time.count >= 1
    });
    assert!(us.metrics(them).probe_is_healthy);
    assert_eq!(us.metrics(them).streams_open, 2);
    assert_etcd_warned_of_nothing(&etcd, from);
    assert_eq!(us.received(|h| h.rejected_by.len()), 0);
}

/// Checks that etcd logged no warning about connections to the Quorate member after the first `from` lines.
fn assert_etcd_warned_of_nothing(etcd: &Etcd, from: usize) {
    let complaints = etcd.warnings(from);
    // The test causes failed promotions on purpose.
    let about_us = |line: &&String| {
        [
            "stream",
            "peer",
            "rafthttp",
            "version",
            "cluster ID",
            "header",
            "prober",
        ]
        .iter()
        .any(|word| line.contains(word))
    };
    let about_us: Vec<&String> = complaints
        .iter()
        .filter(about_us)
        .filter(|line| !line.contains("failed to promote a member"))
        .collect();
    assert!(about_us.is_empty(), "{about_us:#?}");
}

/// Sends every kind of member request to etcd.
fn ask_everything(runtime: &Runtime, etcd: &Etcd, us: &TestMember) {
    let urls = || vec![etcd.peer_url.clone()];
    let transport = &us.transport;
    let asking = async {
        let versions = transport.versions_of(urls(), TEST_TIMEOUT).await.unwrap();
        assert_eq!(versions.server, "3.7.1");
        assert_eq!(versions.cluster.as_deref(), Some("3.7.0"));
        let hash = transport.hash_kv_of(urls(), 0, TEST_TIMEOUT).await.unwrap();
        assert!(hash.revision >= 2 && hash.hash != 0, "{hash:?}");
        let future = transport.hash_kv_of(urls(), 1 << 40, TEST_TIMEOUT).await;
        assert!(
            matches!(future, Err(Error::Refused(RejectReason::FutureRevision))),
            "{future:?}"
        );
        let unknown = transport
            .promote_on(urls(), MemberId(42), None, TEST_TIMEOUT)
            .await;
        assert!(
            matches!(unknown, Err(Error::Refused(RejectReason::MemberNotFound))),
            "{unknown:?}"
        );
        let voter = transport
            .promote_on(urls(), MemberId(us.id), None, TEST_TIMEOUT)
            .await;
        assert!(
            matches!(voter, Err(Error::Refused(RejectReason::NotLearner))),
            "{voter:?}"
        );
        let renewed = transport
            .renew_lease_on(urls(), LeaseId(7), TEST_TIMEOUT)
            .await;
        assert!(
            matches!(renewed, Err(Error::Refused(RejectReason::LeaseNotFound))),
            "{renewed:?}"
        );
        let lease = transport
            .time_to_live_on(urls(), LeaseId(7), true, TEST_TIMEOUT)
            .await;
        assert!(
            matches!(lease, Err(Error::Refused(RejectReason::LeaseNotFound))),
            "{lease:?}"
        );
        assert!(
            !PeerClient::new(Dialer::default(), TEST_TIMEOUT, None, None)
                .downgrade_enabled(&urls(), TEST_TIMEOUT)
                .await
                .unwrap()
        );
    };
    let following = async {
        loop {
            act_as_follower(us, true);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    runtime.block_on(async {
        tokio::select! {
            () = asking => {}
            () = following => {}
        }
    });
}

#[test]
#[ignore = "needs a real etcd"]
fn etcd_and_quorate_exchange_snapshots() {
    let runtime = runtime();
    let few_entries = ["--snapshot-count", "10", "--snapshot-catchup-entries", "5"];
    let etcd = Etcd::start(&[], &few_entries);
    wait(&runtime, "etcd serves", || {
        etcd.has_logged("ready to serve client requests")
    });
    for _ in 0..40 {
        let put = etcd.post("/v3/kv/put", "{\"key\":\"aw==\",\"value\":\"dg==\"}");
        assert!(put.is_some_and(|answer| answer.contains("200 OK")));
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let body = format!("{{\"peerURLs\":[\"{url}\"],\"isLearner\":true}}");
    let added = etcd.post("/v3/cluster/member/add", &body).unwrap();
    assert!(added.contains("200 OK"), "{added}");

    let (us, them) = join(&runtime, &etcd, listener);
    wait(&runtime, "etcd sends its database", || {
        act_as_follower(&us, false);
        us.received(|h| !h.snapshots.is_empty())
    });
    let (message, path) = us.received(|h| h.snapshots[0].clone());
    let image = std::fs::read(path).unwrap();
    assert_eq!(image[16..20], BBOLT_MAGIC);
    assert!(message.snapshot.unwrap().metadata.unwrap().index() > 40);
    wait(&runtime, "etcd knows that it arrived", || {
        etcd.has_logged("sent database snapshot")
    });

    // etcd already has this index. It accepts the image, and raft ignores the snapshot.
    us.images.set(image);
    us.send(vec![snapshot(us.id, them, 1)]);
    wait(&runtime, "etcd acknowledges our snapshot", || {
        us.received(|h| h.snapshots_sent == [(them, true)])
    });
    assert!(etcd.has_logged("received and saved database snapshot"));
}

#[test]
#[ignore = "needs a real etcd"]
fn etcd_joins_cluster_of_quorate_member() {
    let runtime = runtime();
    let us = TestMember::start(&runtime, config(0x1111));
    us.service.no_downgrade.store(true, Ordering::Relaxed);
    let existing = ["--initial-cluster-state", "existing"];
    let theirs = free_address();
    let member = |id, name: &str, url: &str| Member {
        id,
        name: name.to_owned(),
        peer_ur_ls: vec![url.to_owned()],
        ..Member::default()
    };
    // The new etcd member must be in the list before it requests the list.
    let their_url = format!("http://{theirs}");
    let members = vec![
        member(us.id, "ours", &us.url),
        member(0x2222, "", &their_url),
    ];
    *us.service.members.lock().unwrap() = members;
    let etcd = Etcd::start_at(theirs, &[("ours", &us.url)], &existing);
    us.add_at(0x2222, &etcd.peer_url);
    // Its log has no members yet. So it rejects streams from the Quorate member, and sends its responses as POST requests to the
    // URLs in the headers.
    wait(&runtime, "etcd answers as the member we made it", || {
        let mut beat = message(MessageType::MsgHeartbeat, us.id, 0x2222, 0);
        beat.context = Some(bytes::Bytes::from_static(&[7; 8]));
        us.transport.send(vec![beat]);
        us.received(|h| {
            h.messages.iter().any(|m| {
                m.r#type() == MessageType::MsgHeartbeatResp && m.from() == 0x2222 && m.term() == 1
            })
        })
    });
    assert!(!etcd.has_logged("failed to unmarshal cluster response"));
    assert!(!etcd.has_logged("failed to parse cluster ID"));
    assert!(!etcd.has_logged("failed to get version"));
    assert!(!etcd.has_logged("failed to get downgrade enabled status"));
    assert_eq!(us.received(|h| h.rejected_by.len()), 0);
}
