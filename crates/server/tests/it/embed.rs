//! Members inside the process of the test.
use std::collections::BTreeSet;
use std::error::Error as _;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use parking_lot::Mutex;
use quorate_client::{Client, RetryPolicy, Settings};
use quorate_proto::etcdserverpb as pb;
use quorate_server::{ErrorKind, Server, start};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::span;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Variable that is set in the process which runs one test alone.
const IS_ALONE: &str = "QUORATE_TEST_IS_ALONE";
/// Flag that keeps the files which a member allocates in advance small.
const SMALL: &str = "--memory-limit=64MiB";

fn ready(flags: &[&str]) -> Server {
    let server = start(flags).unwrap();
    server.wait_until_ready(TIMEOUT).unwrap();
    server
}

fn call<R: prost::Message + Default + 'static>(
    server: &Server,
    method: &'static str,
    request: impl prost::Message + Clone + 'static,
) -> R {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(async {
        let mut settings = Settings::default();
        settings.endpoints = server.client_urls().to_vec();
        let client = Client::new(settings).await.unwrap();
        let response = client.call(method, &request, None, RetryPolicy::Repeatable);
        response.await.unwrap()
    })
}

fn put(server: &Server, value: &str) {
    let request = pb::PutRequest {
        key: "key".into(),
        value: value.to_owned().into(),
        ..Default::default()
    };
    call::<pb::PutResponse>(server, "KV/Put", request);
}

fn get(server: &Server) -> String {
    let request = pb::RangeRequest {
        key: "key".into(),
        ..Default::default()
    };
    let response: pb::RangeResponse = call(server, "KV/Range", request);
    String::from_utf8(response.kvs[0].value.to_vec()).unwrap()
}

fn members(server: &Server) -> Vec<pb::Member> {
    let request = pb::MemberListRequest { linearizable: true };
    call::<pb::MemberListResponse>(server, "Cluster/MemberList", request).members
}

/// Runs the test `name` again in a process of its own, with its own temporary directory. Returns false in that process.
fn has_run_alone(name: &str) -> bool {
    has_run_alone_in(name, "plain")
}

/// Does the same with a temporary directory whose name begins with `prefix`.
fn has_run_alone_in(name: &str, prefix: &str) -> bool {
    if env::var_os(IS_ALONE).is_some() {
        return false;
    }
    let dir = tempfile::TempDir::with_prefix(prefix).unwrap();
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", &format!("embed::{name}"), "--include-ignored"])
        .env(IS_ALONE, "1")
        .env("TMPDIR", dir.path())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains(" 1 passed"),
        "{text}"
    );
    true
}

/// Returns the names of the threads of this process, its open files, and the temporary files.
fn resources() -> Vec<String> {
    let list = |dir| {
        fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
    };
    let threads = list("/proc/self/task".into())
        .filter_map(|task| fs::read_to_string(task.join("comm")).ok());
    let files = list("/proc/self/fd".into()).filter_map(|fd| fs::read_link(fd).ok());
    let files = files.chain(list(env::temp_dir()));
    let mut all: Vec<_> = threads
        .chain(files.map(|path| path.display().to_string()))
        .collect();
    all.sort();
    all
}

/// Checks that `work` leaves no thread and no file. Its first run may create what tokio keeps for the process.
fn assert_leaves_nothing(count: usize, work: impl Fn()) {
    work();
    thread::sleep(Duration::from_millis(100));
    let before = resources();
    (0..count).for_each(|_| work());
    // The kernel lists a thread for a moment after it was joined.
    let deadline = Instant::now() + Duration::from_secs(5);
    while resources() != before && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(resources(), before);
}

#[test]
fn member_advertises_the_ports_that_it_has_got() {
    let server = ready(&["--name=inside"]);
    let [member] = &members(&server)[..] else {
        panic!("it is the only member");
    };
    assert_eq!(member.name, "inside");
    assert_eq!(member.client_ur_ls, server.client_urls());
    assert_eq!(member.peer_ur_ls, server.peer_urls());
    let urls = [server.client_urls(), server.peer_urls()].concat();
    assert!(urls.iter().all(|url| !url.ends_with(":0")), "{urls:?}");
    server.stop().unwrap();
}

#[test]
fn advertised_host_stays_and_an_initial_cluster_that_does_not_fit_is_refused() {
    let server = ready(&[
        "--advertise-client-urls=http://localhost:0",
        "--listen-client-http-urls=http://127.0.0.1:0",
        SMALL,
    ]);
    let named = server.client_urls()[0].replace("127.0.0.1", "localhost");
    assert_eq!(members(&server)[0].client_ur_ls, [named]);
    let error = start(&["--initial-cluster=default=http://127.0.0.1:1"]).unwrap_err();
    assert!(error.to_string().contains("--initial-cluster"), "{error}");
}

#[test]
fn sole_member_is_ready_before_its_first_heartbeat() {
    let server = start(&[
        "--heartbeat-interval=10000",
        "--election-timeout=50000",
        SMALL,
    ]);
    let ready = server.unwrap().wait_until_ready(Duration::from_secs(9));
    ready.unwrap();
}

#[tokio::test]
async fn member_starts_and_stops_inside_a_runtime() {
    ready(&[SMALL]).stop().unwrap();
}

#[test]
fn member_starts_again_with_its_data_but_not_twice_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let flag = format!("--data-dir={}", dir.path().display());
    let mut server = ready(&[&flag, SMALL]);
    let error = start(&[&flag]).unwrap_err();
    assert!(error.to_string().contains("is in use"), "{error}");
    assert_eq!(error.kind(), ErrorKind::DataDirInUse);
    for value in ["one", "two", "three"] {
        put(&server, value);
        server.stop().unwrap();
        server = ready(&[&flag, SMALL]);
        assert_eq!(get(&server), value);
    }
}

#[test]
fn errors_say_what_is_wrong() {
    let server = ready(&[SMALL]);
    let taken = format!("--listen-client-urls={}", server.client_urls()[0]);
    for (flag, expected) in [
        (
            "--no-such-flag",
            "flag provided but not defined: -no-such-flag",
        ),
        ("--election-timeout=1", "--election-timeout"),
        ("--version", "do not start a member"),
        ("--memory-mlock", "whole host process"),
    ] {
        let error = start(&[flag]).unwrap_err();
        assert!(error.to_string().contains(expected), "{flag}: {error}");
        assert_eq!(error.kind(), ErrorKind::InvalidConfig);
    }
    let error = start(&[&taken]).unwrap_err();
    assert!(error.to_string().ends_with("address already in use"));
    assert_eq!(error.kind(), ErrorKind::AddressInUse);
    let source = error.source().unwrap().downcast_ref::<io::Error>();
    assert_eq!(source.unwrap().kind(), io::ErrorKind::AddrInUse);
}

#[test]
fn member_without_a_quorum_is_not_ready_and_still_stops() {
    let cluster = "--initial-cluster=default=http://127.0.0.1:0,absent=http://127.0.0.1:1";
    let server = start(&[cluster, SMALL]).unwrap();
    let error = server.wait_until_ready(Duration::from_millis(100));
    assert_eq!(error.unwrap_err().kind(), ErrorKind::NotReady);
    server.stop().unwrap();
}

fn limit_open_files(count: u64) {
    let limit = Rlimit {
        current: Some(count),
        ..getrlimit(Resource::Nofile)
    };
    setrlimit(Resource::Nofile, limit).unwrap();
}

#[test]
fn member_that_lacks_descriptors_fails_or_serves() {
    if has_run_alone("member_that_lacks_descriptors_fails_or_serves") {
        return;
    }
    put(&ready(&[SMALL]), "value");
    let is_ready = |limit: u64| {
        limit_open_files(limit);
        let flags = [
            SMALL,
            "--max-procs=2",
            "--listen-metrics-urls=http://127.0.0.1:0",
        ];
        let server = start(&flags).and_then(|s| s.wait_until_ready(TIMEOUT).map(|()| s));
        limit_open_files(1_024);
        let Ok(server) = server.inspect_err(|e| assert_eq!(e.kind(), ErrorKind::Failed, "{e}"))
        else {
            return false;
        };
        // Connections go to the threads in turn.
        (0..2).for_each(|_| put(&server, "value"));
        let count = |prefix| resources().iter().filter(|r| r.starts_with(prefix)).count();
        assert_eq!((count("conn-"), count("metrics")), (2, 1));
        true
    };
    assert!(!is_ready(10) && (11..100).any(is_ready));
}

/// The client runs on the thread that waits for the stop, so it cannot confirm the end of its connection.
#[tokio::test]
async fn stop_does_not_wait_for_an_idle_client() {
    let mut fastest = Duration::MAX;
    for _ in 0..5 {
        let server = ready(&[SMALL]);
        let mut settings = Settings::default();
        settings.endpoints = server.client_urls().to_vec();
        let client = Client::new(settings).await.unwrap();
        let request = pb::StatusRequest::default();
        let call = client.call(
            "Maintenance/Status",
            &request,
            None,
            RetryPolicy::Repeatable,
        );
        let _: pb::StatusResponse = call.await.unwrap();
        let begun = Instant::now();
        server.stop().unwrap();
        fastest = fastest.min(begun.elapsed());
        // A stop that waits for the client takes the half second that it has to confirm.
        if fastest < Duration::from_millis(500) {
            return;
        }
    }
    panic!("the fastest stop took {fastest:?}");
}

#[test]
fn cluster_starts_in_a_temporary_directory_that_fits_no_url() {
    let name = "cluster_starts_in_a_temporary_directory_that_fits_no_url";
    if ![&"long".repeat(30), "a, b"]
        .iter()
        .all(|prefix| has_run_alone_in(name, prefix))
    {
        let servers = cluster();
        put(&servers[0], "value");
        assert_eq!(get(&servers[2]), "value");
    }
}

#[test]
fn fifty_members_fit_into_1024_descriptors_and_keep_their_data_apart() {
    if has_run_alone("fifty_members_fit_into_1024_descriptors_and_keep_their_data_apart") {
        return;
    }
    limit_open_files(1_024);
    let servers: Vec<_> = (0..50).map(|_| ready(&[SMALL])).collect();
    for (n, server) in servers.iter().enumerate() {
        put(server, &n.to_string());
    }
    for (n, server) in servers.iter().enumerate() {
        assert_eq!(get(server), n.to_string());
    }
}

fn cluster() -> Vec<Server> {
    let servers = quorate_server::start_cluster(3, &[SMALL]).unwrap();
    for server in &servers {
        server.wait_until_ready(TIMEOUT).unwrap();
    }
    servers
}

#[test]
fn removed_member_ends_with_its_reason() {
    let mut servers = cluster();
    let removed = servers.pop().unwrap();
    let is_last = |member: &pb::Member| member.name == "m3";
    let id = members(&removed).into_iter().find(is_last).unwrap().id;
    // The check of a removal asks for members that have been connected for some seconds.
    thread::sleep(Duration::from_secs(6));
    let request = pb::MemberRemoveRequest { id };
    call::<pb::MemberRemoveResponse>(&servers[0], "Cluster/MemberRemove", request);
    let deadline = Instant::now() + TIMEOUT;
    while removed.wait_until_ready(Duration::ZERO).is_ok() && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(10));
    }
    let error = removed.stop().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Removed, "{error}");
}

#[test]
fn members_leave_no_thread_and_no_file() {
    if has_run_alone("members_leave_no_thread_and_no_file") {
        return;
    }
    assert_leaves_nothing(test_size::pick(2, 20), || put(&ready(&[SMALL]), "value"));
    assert_leaves_nothing(1, || {
        let tls = ["--auto-tls", "--listen-client-urls=https://127.0.0.1:0"];
        ready(&[tls[0], tls[1], "--listen-metrics-urls=http://127.0.0.1:0"]);
        start(&["--initial-cluster-state=existing"]).unwrap_err();
        put(&cluster()[0], "value");
    });
}

#[test]
fn some_starts_leave_no_thread_and_no_file() {
    if !has_run_alone("some_starts_leave_no_thread_and_no_file") {
        assert_leaves_nothing(3, || ready(&[SMALL]).stop().unwrap());
    }
}

#[test]
#[ignore = "slow; cargo xtask ci --full runs it"]
fn thousand_starts_leave_no_thread_and_no_file() {
    if !has_run_alone("thousand_starts_leave_no_thread_and_no_file") {
        assert_leaves_nothing(1_000, || ready(&[SMALL]).stop().unwrap());
    }
}

/// Collects the names of spans, and the texts of events.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<BTreeSet<String>>>);

impl Collector {
    fn wait_for(&self, text: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.0.lock().iter().any(|seen| seen.contains(text)) {
            assert!(Instant::now() < deadline, "{text} is not in {:?}", self.0);
            thread::sleep(Duration::from_millis(10));
        }
    }
}

impl tracing::Subscriber for Collector {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target().starts_with("quorate")
    }

    fn new_span(&self, span: &span::Attributes<'_>) -> span::Id {
        self.0
            .lock()
            .insert(format!("span {}", span.metadata().name()));
        span::Id::from_u64(1)
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut text = String::new();
        event.record(
            &mut |field: &tracing::field::Field, value: &dyn std::fmt::Debug| {
                text += &format!("{field}={value:?} ");
            },
        );
        self.0.lock().insert(text);
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn program_sees_spans_and_log_lines() {
    if has_run_alone("program_sees_spans_and_log_lines") {
        return;
    }
    let collector = Collector::default();
    tracing::subscriber::set_global_default(collector.clone()).unwrap();
    let servers = cluster();
    put(&servers[0], "value");
    let request = pb::CompactionRequest {
        revision: 2,
        physical: true,
    };
    call::<pb::CompactionResponse>(&servers[0], "KV/Compact", request);
    let release = format!("release={:?}", quorate_server::version::RELEASE);
    for text in [
        "span start",
        "span recovery",
        "span compaction",
        "starting local member {",
        &release,
    ] {
        collector.wait_for(text);
    }
}
