//! Real member with an API server and a typed client. Its raft loop runs on a thread with a simulated disk.
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use parking_lot::{Condvar, Mutex};
use prost::Message as _;
use quorate_auth::TokenProvider;
use quorate_backend::Backend;
use quorate_core::{
    Alarms, Cluster, ClusterMember, Handles, Member, Output, RecoveredLog, ReplySink, RequestQueue,
    Settings, Stores, Submission,
};
use quorate_disk::{Disk, SimDisk};
use quorate_frontend::{
    ApiServer, Clock, HttpOptions, MetricsOptions, Options, Registry, Report, Stop, Traffic,
};
use quorate_net::{Listener, SocketOptions, TlsAcceptor};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{ConfChange, ConfState};
use quorate_proto::{ClusterId, MemberId};
use quorate_rpc::Extras;
use quorate_rpc::{Mailboxes, ServiceOptions, Services, V2Options, member_source};
use quorate_wal::{Batch, Entry, HardState, Identity, Wal};

use crate::echo_server::{call, connect, framed, post, status_in};

/// ID of the member.
pub(crate) const MEMBER: u64 = 0x11;
const TICK_MS: u64 = 20;
const THREADS: usize = 2;

#[derive(Default)]
struct Inbox {
    submissions: Mutex<(Vec<Submission>, bool)>,
    wake: Condvar,
    /// True while the member must be suspended.
    lacks_files: Mutex<bool>,
}

impl RequestQueue for Inbox {
    fn submit(&self, submissions: &mut Vec<Submission>) {
        self.submissions.lock().0.append(submissions);
        self.wake.notify_one();
    }

    fn fail(&self, why: String) {
        panic!("{why}");
    }
}

/// Gate that every write to the log must pass.
#[derive(Default)]
struct LogGate {
    is_shut: Mutex<bool>,
    opened: Condvar,
}

impl LogGate {
    fn wait_until_open(&self) {
        let mut is_shut = self.is_shut.lock();
        while *is_shut {
            self.opened.wait(&mut is_shut);
        }
    }
}

/// Log that cannot write until this is dropped.
pub(crate) struct HangingLog(Arc<LogGate>);

impl Drop for HangingLog {
    fn drop(&mut self) {
        *self.0.is_shut.lock() = false;
        self.0.opened.notify_all();
    }
}

struct RaftLoop {
    member: Member,
    wal: Wal,
    mailboxes: Mailboxes,
    log: Arc<LogGate>,
}

impl RaftLoop {
    fn run(mut self, inbox: &Inbox, clock: Clock) {
        loop {
            let (submissions, stop) = {
                let mut inbox_now = inbox.submissions.lock();
                if inbox_now.0.is_empty() && !inbox_now.1 {
                    inbox
                        .wake
                        .wait_for(&mut inbox_now, Duration::from_millis(TICK_MS));
                }
                (std::mem::take(&mut inbox_now.0), inbox_now.1)
            };
            if *inbox.lacks_files.lock() {
                self.member.suspend("the WAL is gone".to_owned());
            } else if self.member.status().suspension().is_some() {
                self.member.resume();
            }
            self.member.handle_tick(clock.now_ms());
            self.member.handle_submissions(submissions);
            if stop {
                self.member.stop();
            }
            self.perform();
            if stop {
                return;
            }
        }
    }

    fn perform(&mut self) {
        loop {
            let Output {
                persist,
                replies,
                published,
                flush,
                compact,
                save_snapshots,
                ..
            } = self.member.take_output();
            let is_idle = persist.is_empty()
                && flush.is_none()
                && compact.is_none()
                && save_snapshots.is_empty();
            if published {
                self.mailboxes.published();
            }
            if !replies.is_empty() {
                self.mailboxes.deliver(replies);
            }
            if !persist.is_empty() {
                self.log.wait_until_open();
                let synced = self.wal.append(&persist).unwrap();
                self.member.handle_synced(&synced);
            }
            if let Some(job) = flush {
                job.run().unwrap();
                self.member.handle_flushed();
            }
            if let Some(mut job) = compact {
                while !matches!(
                    job.step().unwrap(),
                    quorate_mvcc::CompactionProgress::Done(_)
                ) {}
                self.member.handle_compacted();
            }
            for snapshot in save_snapshots {
                self.member
                    .handle_snapshot_saved(snapshot.index, snapshot.term);
            }
            if is_idle {
                return;
            }
        }
    }
}

fn config(setup: &Setup) -> Settings {
    Settings {
        name: "m".to_owned(),
        client_urls: vec!["http://c:1".to_owned()],
        tick_ms: TICK_MS,
        election_ticks: 10,
        pre_vote: true,
        initial_election_tick_advance: true,
        max_request_bytes: 1536 * 1024,
        snapshot_count: 10_000,
        catchup_entries: 5_000,
        flush_interval_ms: setup.cold_disk.as_ref().map_or(100, |_| 3_600_000),
        flush_bytes: setup.cold_disk.as_ref().map_or(1 << 20, |_| 1 << 30),
        quota_bytes: setup.quota_bytes,
        lease_checkpoint: false,
        auto_compaction: quorate_core::AutoCompaction::Off,
        seed: 1,
        batch_bytes: 1 << 20,
        downgrade_check_ms: 5_000,
        strict_reconfig_check: true,
        cluster_version: setup.version.unwrap_or("3.7.0").to_owned(),
        ..Settings::new(MemberId(MEMBER), ClusterId(7), 1_000)
    }
}

fn restore(backend: &Backend, token_provider: TokenProvider) -> Stores {
    let lease = quorate_lease::Options {
        min_ttl_s: 1,
        revoke_retry_ms: 7_000,
        ..quorate_lease::Options::default()
    };
    let mut lessor = quorate_lease::Lessor::restore(backend, lease).unwrap();
    let (kv, keys) =
        quorate_mvcc::Store::restore(backend, quorate_mvcc::Options::default()).unwrap();
    lessor.attach_restored(keys);
    let auth = quorate_auth::Options {
        bcrypt_cost: 4,
        token_provider,
    };
    Stores {
        backend: backend.clone(),
        kv,
        lessor,
        alarms: Alarms::restore(backend).unwrap(),
        auth: quorate_auth::AuthStore::restore(backend, auth).unwrap(),
        cluster: Cluster::restore(backend, 1).unwrap(),
    }
}

/// Creates a member on an empty disk.
fn bootstrap(setup: &Setup, mailboxes: Mailboxes, now_ms: u64) -> RaftLoop {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    disk.create_dir_all(Path::new("/d")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let identity = Identity {
        cluster_id: 7,
        member_id: MEMBER,
    };
    let mut wal = Wal::create(
        disk.clone(),
        Path::new("/d/wal"),
        identity,
        quorate_wal::Options::default(),
    )
    .unwrap();
    let founder = ClusterMember {
        id: MEMBER,
        peer_urls: vec!["http://p:1".into()],
        ..ClusterMember::default()
    };
    let context = Some(Cluster::member_context(&founder));
    let change = ConfChange {
        id: None,
        r#type: Some(0),
        node_id: Some(MEMBER),
        context,
    };
    let entry = Entry {
        term: 1,
        index: 1,
        kind: 1,
        data: change.encode_to_vec().into(),
    };
    let hard_state = HardState {
        term: 1,
        vote: 0,
        commit: 1,
    };
    let batch = Batch {
        ticket: 0,
        entries: vec![entry.clone()],
        hard_state: Some(hard_state),
        snapshot: None,
        must_sync: true,
    };
    let _synced = wal.append(&[batch]).unwrap();
    let backend = setup.open_backend(disk);
    let log = RecoveredLog {
        snapshot: quorate_wal::SnapshotMark::default(),
        entries: vec![entry],
        hard_state,
        conf_state: ConfState {
            voters: vec![MEMBER],
            ..ConfState::default()
        },
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let stores = restore(&backend, setup.token_provider);
    let member = Member::start(config(setup), log, stores, &logger, now_ms).unwrap();
    RaftLoop {
        member,
        wal,
        mailboxes,
        log: Arc::default(),
    }
}

/// Options of a test member.
#[derive(Default)]
pub(crate) struct Setup {
    pub(crate) quota_bytes: i64,
    pub(crate) service: ServiceOptions,
    pub(crate) token_provider: TokenProvider,
    pub(crate) options: Options,
    /// Memory for large responses in bytes, if it is less than the default.
    pub(crate) response_bytes: Option<usize>,
    pub(crate) http: HttpOptions,
    pub(crate) traffic: Traffic,
    /// TLS that clients may use on the member's port.
    pub(crate) tls: Option<TlsAcceptor>,
    pub(crate) has_client_cert_auth: bool,
    pub(crate) v2: Option<V2Options>,
    /// Version of the member, if it is not the real one.
    pub(crate) version: Option<&'static str>,
    /// Separate disk for a database without caches, which only the test flushes.
    pub(crate) cold_disk: Option<SimDisk>,
}

impl Setup {
    fn open_backend(&self, mut disk: Arc<dyn Disk>) -> Backend {
        let mut options = quorate_backend::Options::default();
        if let Some(cold) = &self.cold_disk {
            disk = Arc::new(cold.clone());
            options.page_cache_bytes = 0;
            options.value_cache_bytes = 0;
        }
        Backend::open(disk, Path::new("/db"), options).unwrap()
    }

    /// Creates the API server on a free port.
    fn listen(
        &self,
        handles: &Handles,
        clock: Clock,
        registry: &Arc<Registry>,
    ) -> (SocketAddr, ApiServer) {
        let mut listener = Listener::bind_tcp("127.0.0.1", 0, SocketOptions::default()).unwrap();
        let addr = listener.address().parse().unwrap();
        if let Some(acceptor) = &self.tls {
            listener = listener.with_optional_tls(acceptor.clone());
        }
        let options = Options {
            threads: THREADS,
            response_bytes: self.response_bytes.unwrap_or(usize::MAX),
            ..self.options.clone()
        };
        let mut server = ApiServer::new(vec![(listener, self.traffic)], &options, clock, registry);
        let mut http = self.http.clone();
        if self.has_client_cert_auth {
            http.reject_common_names(handles.auth.clone());
        }
        server.set_http_options(http);
        (addr, server)
    }
}

/// Running member, stopped and joined when dropped.
pub(crate) struct TestMember {
    /// Address of the API server.
    pub(crate) addr: SocketAddr,
    /// Handles of the member for an API server.
    pub(crate) handles: Handles,
    /// Clock of the services.
    pub(crate) clock: Clock,
    log: Arc<LogGate>,
    inbox: Arc<Inbox>,
    reports: Arc<Mutex<Vec<Report>>>,
    stop: Stop,
    threads: Vec<JoinHandle<()>>,
}

impl TestMember {
    /// Starts a member with the default quota and service options.
    pub(crate) fn start() -> Self {
        Self::with_options(0, ServiceOptions::default())
    }

    /// Starts a member with a quota, service options, and two connection threads.
    pub(crate) fn with_options(quota_bytes: i64, service: ServiceOptions) -> Self {
        Self::with_setup(&Setup {
            quota_bytes,
            service,
            ..Setup::default()
        })
    }

    /// Starts a member with two connection threads.
    pub(crate) fn with_setup(setup: &Setup) -> Self {
        let clock = Clock::start();
        let mailboxes = Mailboxes::new(THREADS);
        let raft_loop = bootstrap(setup, mailboxes.clone(), clock.now_ms());
        let inbox = Arc::new(Inbox::default());
        let log = raft_loop.log.clone();
        let stores = raft_loop.member.stores();
        let handles = Handles {
            intake: inbox.clone(),
            view: raft_loop.member.status(),
            live: raft_loop.member.current_stores(),
            auth: stores.auth.reader(),
        };
        let reports = Arc::new(Mutex::new(Vec::new()));
        let sink = reports.clone();
        let measuring = MetricsOptions {
            // With this limit, every call is slow and is reported.
            slow_call: Duration::ZERO,
            reporter: Box::new(move |report| sink.lock().push(report)),
            ..MetricsOptions::default()
        };
        let mut registry = Registry::with_options(THREADS, measuring);
        registry.add_source(member_source(
            handles.clone(),
            setup.service.server_version.clone(),
        ));
        let registry = Arc::new(registry);
        let (addr, server) = setup.listen(&handles, clock, &registry);
        let has_client_cert_auth = setup.has_client_cert_auth;
        let raft_inbox = inbox.clone();
        let mut threads = vec![spawn(move || raft_loop.run(&raft_inbox, clock))];
        for worker in server.workers {
            let handles = handles.clone();
            let mailboxes = mailboxes.clone();
            let registry = registry.clone();
            let service = ServiceOptions {
                quota_bytes: setup.quota_bytes,
                ..setup.service.clone()
            };
            let v2 = setup.v2.clone();
            threads.push(spawn(move || {
                quorate_backend::forbid_file_reads();
                let index = worker.index();
                let services = || {
                    let services = Services::new(
                        index,
                        handles,
                        mailboxes,
                        registry,
                        clock,
                        service,
                        &Extras::default(),
                    )
                    .with_client_cert_auth(has_client_cert_auth);
                    v2.iter().fold(services, Services::with_v2)
                };
                worker.run(services).unwrap();
            }));
        }
        Self {
            addr,
            handles,
            clock,
            log,
            inbox,
            reports,
            stop: server.stop,
            threads,
        }
    }

    /// Blocks writes to the log until the returned value is dropped.
    pub(crate) fn hang_log(&self) -> HangingLog {
        *self.log.is_shut.lock() = true;
        HangingLog(self.log.clone())
    }

    /// Takes the member's files away or gives them back, and waits until it has noticed.
    pub(crate) async fn set_lacks_files(&self, lacks_files: bool) {
        *self.inbox.lacks_files.lock() = lacks_files;
        let has_noticed = || self.handles.view.suspension().is_some() == lacks_files;
        crate::echo_server::wait_until("the member has noticed", has_noticed).await;
    }

    /// Returns the number of submissions that the raft loop has not taken yet.
    pub(crate) fn untaken_submissions(&self) -> usize {
        self.inbox.submissions.lock().0.len()
    }

    /// Returns the reports since the last call.
    pub(crate) fn take_reports(&self) -> Vec<Report> {
        std::mem::take(&mut self.reports.lock())
    }

    /// Tells the API server to stop, without waiting.
    pub(crate) fn begin_stop(&self) {
        self.stop.stop();
    }

    /// Connects a client when the member is the leader.
    pub(crate) async fn client(&self) -> Client {
        let view = self.handles.view.clone();
        crate::echo_server::wait_until("the member leads", || {
            view.reads_are_linearizable() && !view.cluster_version().is_empty()
        })
        .await;
        Client {
            http: connect(self.addr).await.0,
            token: None,
        }
    }
}

fn spawn(run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    std::thread::Builder::new().spawn(run).unwrap()
}

impl Drop for TestMember {
    fn drop(&mut self) {
        self.stop.stop();
        let raft_loop = self.threads.remove(0);
        for thread in self.threads.drain(..) {
            let ended = thread.join();
            assert!(
                ended.is_ok() || std::thread::panicking(),
                "a worker panicked"
            );
        }
        self.inbox.submissions.lock().1 = true;
        self.inbox.wake.notify_one();
        let ended = raft_loop.join();
        assert!(
            ended.is_ok() || std::thread::panicking(),
            "the engine panicked"
        );
    }
}

/// Code and text of a failed call.
pub(crate) type CallError = (u8, String);

/// Client with typed requests and responses.
#[derive(Clone)]
pub(crate) struct Client {
    http: SendRequest<Bytes>,
    /// Token that is sent with every call.
    token: Option<String>,
}

impl Client {
    /// Returns the underlying HTTP/2 client.
    pub(crate) fn http(&self) -> &SendRequest<Bytes> {
        &self.http
    }

    /// Returns a client on the same connection that sends a token.
    pub(crate) fn with_token(&self, token: &str) -> Self {
        Self {
            http: self.http.clone(),
            token: Some(token.to_owned()),
        }
    }

    fn request(&self, path: &str) -> http::Request<()> {
        let request = post(path);
        let request = match &self.token {
            Some(token) => request.header("token", token),
            None => request,
        };
        request.body(()).unwrap()
    }

    /// Calls a unary method.
    pub(crate) async fn call<R: prost::Message + Default>(
        &self,
        path: &str,
        request: &impl prost::Message,
    ) -> Result<R, CallError> {
        let body = framed(&request.encode_to_vec());
        let called = call(&self.http, self.request(path), Some(body))
            .await
            .unwrap();
        match called.status() {
            (0, _) => Ok(R::decode(&called.data[5..]).unwrap()),
            refused => Err(refused),
        }
    }

    /// Opens a streaming call.
    pub(crate) async fn open(&self, path: &str) -> Stream {
        let mut http = self.http.clone().ready().await.unwrap();
        let (response, send) = http.send_request(self.request(path), false).unwrap();
        Stream {
            send,
            response: Some(response),
            recv: None,
            buf: BytesMut::new(),
        }
    }

    pub(crate) async fn put(&self, key: &str, value: &str) -> Result<pb::PutResponse, CallError> {
        let put = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        self.call("/etcdserverpb.KV/Put", &put).await
    }

    pub(crate) async fn get(&self, key: &str) -> Result<pb::RangeResponse, CallError> {
        let get = pb::RangeRequest {
            key: key.to_owned().into(),
            ..Default::default()
        };
        self.call("/etcdserverpb.KV/Range", &get).await
    }
}

/// Streaming call, with messages in both directions.
pub(crate) struct Stream {
    send: SendStream<Bytes>,
    response: Option<h2::client::ResponseFuture>,
    recv: Option<RecvStream>,
    buf: BytesMut,
}

impl Stream {
    /// Sends a message.
    pub(crate) fn send(&mut self, message: &impl prost::Message) {
        self.send
            .send_data(framed(&message.encode_to_vec()), false)
            .unwrap();
    }

    /// Closes the sending side.
    pub(crate) fn finish(&mut self) {
        self.send.send_data(Bytes::new(), true).unwrap();
    }

    /// Returns the next message, or the error with which the stream ended.
    pub(crate) async fn next<R: prost::Message + Default>(&mut self) -> Result<R, CallError> {
        if let Some(response) = self.response.take() {
            let (parts, recv) = response.await.unwrap().into_parts();
            if parts.headers.contains_key("grpc-status") {
                return Err(status_in(&parts.headers));
            }
            self.recv = Some(recv);
        }
        let recv = self.recv.as_mut().unwrap();
        loop {
            if let Some(prefix) = self.buf.first_chunk::<5>() {
                let [_, length @ ..] = *prefix;
                let len = usize::try_from(u32::from_be_bytes(length)).unwrap();
                if self.buf.len() >= 5 + len {
                    self.buf.advance(5);
                    return Ok(R::decode(self.buf.split_to(len)).unwrap());
                }
            }
            match recv.data().await {
                Some(data) => {
                    let data = data.unwrap();
                    let _ = recv.flow_control().release_capacity(data.len());
                    self.buf.extend_from_slice(&data);
                }
                None => {
                    let trailers = recv.trailers().await.unwrap().unwrap();
                    return Err(status_in(&trailers));
                }
            }
        }
    }
}

/// Returns an expected error.
pub(crate) fn call_error(code: u8, text: &str) -> CallError {
    (code, text.to_owned())
}
