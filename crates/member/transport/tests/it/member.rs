//! Test member that consists of a transport and records everything it receives.
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_net::Dialer;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::raftpb::{Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use quorate_proto::{ClusterId, LeaseId, MemberId};
use quorate_threads::{PoolOptions, ThreadPool};
use quorate_transport::WantedData;
use quorate_transport::{
    BoxFuture, Config, HashKv, OpenedSnapshot, Parts, PeerMetrics, Receiver, RejectReason, Service,
    SnapshotFormat, SnapshotStore, TimeToLive, Transport, Versions,
};
use tokio::runtime::Runtime;

use crate::TEST_TIMEOUT;
use crate::image_directory::ImageDirectory;

pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);

/// Messages and reports that a member has received.
#[derive(Default)]
pub(crate) struct Received {
    pub(crate) messages: Vec<Message>,
    pub(crate) snapshots: Vec<(Message, PathBuf)>,
    pub(crate) unreachable: BTreeSet<u64>,
    pub(crate) snapshots_sent: Vec<(u64, bool)>,
    pub(crate) rejected_by: BTreeSet<u64>,
    /// Ids and peer URLs of the members that made contact.
    pub(crate) contacts: Vec<(u64, Vec<String>)>,
    /// Maximum number of messages. Additional ones are rejected.
    pub(crate) capacity: Option<usize>,
}

#[derive(Default)]
pub(crate) struct RecordingReceiver(pub(crate) Mutex<Received>);

impl Receiver for RecordingReceiver {
    fn messages(&self, messages: Vec<Message>) -> usize {
        let mut received = self.0.lock().unwrap();
        let count = messages.len();
        let free = received
            .capacity
            .unwrap_or(usize::MAX)
            .saturating_sub(received.messages.len());
        received.messages.extend(messages.into_iter().take(free));
        count.saturating_sub(free)
    }

    fn snapshot(&self, message: Message, image: PathBuf) {
        self.0.lock().unwrap().snapshots.push((message, image));
    }

    fn unreachable(&self, id: MemberId) {
        self.0.lock().unwrap().unreachable.insert(id.0);
    }

    fn snapshot_sent(&self, id: MemberId, ok: bool) {
        self.0.lock().unwrap().snapshots_sent.push((id.0, ok));
    }

    fn rejected_by(&self, id: MemberId) {
        self.0.lock().unwrap().rejected_by.insert(id.0);
    }

    fn contacted(&self, id: MemberId, urls: Vec<String>) {
        self.0.lock().unwrap().contacts.push((id.0, urls));
    }
}

/// Configurable responses of a member.
#[derive(Default)]
pub(crate) struct FakeService {
    pub(crate) members: Mutex<Vec<Member>>,
    pub(crate) removed: Mutex<BTreeSet<u64>>,
    pub(crate) leases: Mutex<BTreeMap<i64, i64>>,
    /// Error that all requests get, if set.
    pub(crate) refusal: Mutex<Option<RejectReason>>,
    pub(crate) token: Mutex<Option<String>>,
    /// Barrier at which renewals wait, if set, and the number of those that have reached it.
    pub(crate) renewals: Mutex<Option<(Arc<tokio::sync::Barrier>, usize)>>,
    pub(crate) no_downgrade: AtomicBool,
}

impl FakeService {
    fn answer<T: Send + 'static>(&self, value: T) -> BoxFuture<Result<T, RejectReason>> {
        let refusal = self.refusal.lock().unwrap().clone();
        Box::pin(async move { refusal.map_or(Ok(value), Err) })
    }
}

impl Service for FakeService {
    fn members(&self) -> Vec<Member> {
        self.members.lock().unwrap().clone()
    }

    fn is_removed(&self, id: MemberId) -> bool {
        self.removed.lock().unwrap().contains(&id.0)
    }

    fn versions(&self) -> Versions {
        Versions {
            server: String::new(),
            cluster: Some("3.7.0".to_owned()),
            storage: None,
        }
    }

    fn promote(
        &self,
        _: MemberId,
        token: Option<String>,
    ) -> BoxFuture<Result<Vec<Member>, RejectReason>> {
        *self.token.lock().unwrap() = token;
        self.answer(self.members())
    }

    fn hash_kv(&self, revision: i64) -> BoxFuture<Result<HashKv, RejectReason>> {
        self.answer(HashKv {
            revision: 10,
            hash: 0xffff_fff0,
            compact_revision: 0,
            hash_revision: revision,
        })
    }

    fn renew_lease(&self, id: LeaseId) -> BoxFuture<Result<i64, RejectReason>> {
        if let Some((barrier, count)) = &mut *self.renewals.lock().unwrap() {
            *count += 1;
            let barrier = barrier.clone();
            return Box::pin(async move {
                barrier.wait().await;
                Ok(id.0)
            });
        }
        match self.leases.lock().unwrap().get(&id.0) {
            Some(ttl) => self.answer(*ttl),
            None => Box::pin(async { Err(RejectReason::LeaseNotFound) }),
        }
    }

    fn time_to_live(&self, id: LeaseId, keys: bool) -> BoxFuture<Result<TimeToLive, RejectReason>> {
        let lease = TimeToLive {
            ttl_s: 3,
            granted_ttl_s: 10,
            keys: if keys {
                vec![Bytes::from_static(b"k")]
            } else {
                vec![]
            },
        };
        if self.leases.lock().unwrap().contains_key(&id.0) {
            self.answer(lease)
        } else {
            Box::pin(async { Err(RejectReason::LeaseNotFound) })
        }
    }

    fn downgrade_enabled(&self) -> BoxFuture<Result<bool, RejectReason>> {
        self.answer(!self.no_downgrade.load(Ordering::Relaxed))
    }

    fn exchange(
        &self,
        topic: String,
        body: Bytes,
        _: Option<String>,
    ) -> BoxFuture<Result<Bytes, RejectReason>> {
        self.answer(Bytes::from([topic.as_bytes(), &body].concat()))
    }
}

/// Image source for tests. The images are generated from their index, or set by the test. Their announced length may be wrong.
#[derive(Default)]
pub(crate) struct FakeImages {
    pub(crate) bytes: Mutex<usize>,
    pub(crate) missing: Mutex<i64>,
    /// Flags of all opened images: true if the image was for a Quorate member and could have another format.
    pub(crate) opened_for_quorate: Mutex<Vec<bool>>,
    /// Number of images that were for a Quorate member but had to have etcd's format.
    pub(crate) images_for_quorate: AtomicUsize,
    given: Mutex<Option<Vec<u8>>>,
    /// Blocks the opening of images while it is locked.
    pub(crate) opening: Mutex<()>,
}

impl FakeImages {
    fn open(&self, index: u64, wanted: WantedData) -> io::Result<OpenedSnapshot> {
        if wanted == WantedData::ImageForQuorate {
            self.images_for_quorate.fetch_add(1, Ordering::Relaxed);
        }
        let _opening = self.opening.lock().unwrap();
        self.opened_for_quorate
            .lock()
            .unwrap()
            .push(wanted == WantedData::Rows);
        let bytes = *self.bytes.lock().unwrap();
        if bytes == 0 {
            return Err(io::ErrorKind::NotFound.into());
        }
        let claimed = i64::try_from(bytes).unwrap() + *self.missing.lock().unwrap();
        let given = self.given.lock().unwrap().clone();
        let image = io::Cursor::new(given.unwrap_or_else(|| image(index, bytes)));
        Ok(OpenedSnapshot {
            form: SnapshotFormat::Image,
            bytes: Some(u64::try_from(claimed).unwrap()),
            body: Box::new(image),
        })
    }

    pub(crate) fn set(&self, image: Vec<u8>) {
        *self.bytes.lock().unwrap() = image.len();
        *self.given.lock().unwrap() = Some(image);
    }
}

pub(crate) fn image(index: u64, bytes: usize) -> Vec<u8> {
    let mut state = index.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut image = Vec::with_capacity(bytes);
    while image.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        image.extend_from_slice(&state.to_le_bytes());
    }
    image.truncate(bytes);
    image
}

pub(crate) struct TestMember {
    pub(crate) id: u64,
    pub(crate) url: String,
    pub(crate) transport: Transport,
    pub(crate) receiver: Arc<RecordingReceiver>,
    pub(crate) service: Arc<FakeService>,
    pub(crate) images: Arc<FakeImages>,
    pub(crate) directory: tempfile::TempDir,
}

/// Sets the read and write timeouts.
pub(crate) fn set_link_timeouts(config: &mut Config, time: Duration) {
    config.read_timeout = time;
    config.write_timeout = time;
}

/// Returns a configuration with short intervals.
pub(crate) fn config(id: u64) -> Config {
    let mut config = Config::new(MemberId(id), CLUSTER);
    config.probe_interval = Duration::from_millis(50);
    config.redial_interval = Duration::from_millis(20);
    config
}

impl TestMember {
    pub(crate) fn start(runtime: &Runtime, config: Config) -> Self {
        Self::start_with(runtime, config, None)
    }

    pub(crate) fn start_with(
        runtime: &Runtime,
        config: Config,
        store: Option<Arc<dyn SnapshotStore>>,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        Self::start_on(runtime, config, listener, store)
    }

    pub(crate) fn start_on(
        runtime: &Runtime,
        mut config: Config,
        listener: TcpListener,
        store: Option<Arc<dyn SnapshotStore>>,
    ) -> Self {
        let url = format!("http://{}", listener.local_addr().unwrap());
        config.peer_urls = vec![url.clone()];
        let id = config.member_id.0;
        let directory = tempfile::tempdir().unwrap();
        let (receiver, service, images) =
            <(Arc<RecordingReceiver>, Arc<FakeService>, Arc<FakeImages>)>::default();
        let directory_store = ImageDirectory(directory.path().to_owned());
        let parts = Parts {
            receiver: Arc::clone(&receiver) as _,
            service: Arc::clone(&service) as _,
            store: store.unwrap_or_else(|| Arc::new(directory_store)),
        };
        let threads = ThreadPool::new(PoolOptions {
            name: "snapshots",
            stack_bytes: 1 << 20,
            threads_max: usize::MAX,
        });
        let handle = runtime.handle().clone();
        let transport =
            Transport::start(config, parts, handle, None, Dialer::default(), threads).unwrap();
        transport.serve(listener.into()).unwrap();
        Self {
            id,
            url,
            transport,
            receiver,
            service,
            images,
            directory,
        }
    }

    /// Sends messages. A `MsgSnap` gets one of the member's images.
    pub(crate) fn send(&self, messages: Vec<Message>) {
        for message in messages {
            if message.r#type() != MessageType::MsgSnap {
                self.transport.send(vec![message]);
                continue;
            }
            let (images, index) = (Arc::clone(&self.images), message.snapshot_index());
            let open = Box::new(move |wanted| images.open(index, wanted));
            self.transport.send_snapshot(message, open);
        }
    }

    pub(crate) fn add(&self, peer: &TestMember) {
        self.add_at(peer.id, &peer.url);
    }

    pub(crate) fn add_at(&self, id: u64, url: &str) {
        let urls = [url.to_owned()];
        self.transport.add_peer(MemberId(id), &urls).unwrap();
    }

    pub(crate) fn received<T>(&self, read: impl FnOnce(&mut Received) -> T) -> T {
        read(&mut self.receiver.0.lock().unwrap())
    }

    pub(crate) fn metrics(&self, id: u64) -> PeerMetrics {
        let all = self.transport.metrics();
        all.into_iter().find(|peer| peer.id.0 == id).unwrap()
    }

    /// Returns the file names of received images.
    pub(crate) fn files(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.directory.path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.collect()
    }
}

/// Starts members that have each other as peers.
pub(crate) fn cluster(runtime: &Runtime, size: u64) -> Vec<TestMember> {
    let start = |id| TestMember::start(runtime, config(id));
    let members: Vec<TestMember> = (1..=size).map(start).collect();
    for member in &members {
        for peer in members.iter().filter(|peer| peer.id != member.id) {
            member.add(peer);
        }
    }
    members
}

pub(crate) fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// Runs the connections until a condition is true.
///
/// # Panics
///
/// If the condition is not true within [`TEST_TIMEOUT`].
pub(crate) fn wait(runtime: &Runtime, what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let waited = runtime.block_on(async { tokio::time::timeout(TEST_TIMEOUT, waiting).await });
    assert!(waited.is_ok(), "{what}");
}

/// Makes two members peers of each other, and waits until their streams are open.
pub(crate) fn link(runtime: &Runtime, one: &TestMember, two: &TestMember) {
    one.add(two);
    two.add(one);
    wait_for_links(runtime, &[one, two]);
}

/// Waits until all members have opened both streams to all others.
pub(crate) fn wait_for_links(runtime: &Runtime, members: &[&TestMember]) {
    let is_linked = |member: &&TestMember| {
        let peers = members.iter().filter(|peer| peer.id != member.id);
        peers
            .map(|peer| member.metrics(peer.id).streams_open)
            .all(|open| open == 2)
    };
    wait(runtime, "all streams are open", || {
        members.iter().all(is_linked)
    });
}

/// Waits until `member` knows that its peer `id` is a Quorate member. It may learn that after the streams are open.
pub(crate) fn wait_for_quorate(runtime: &Runtime, member: &TestMember, id: u64) {
    wait(runtime, "the peer counts as Quorate", || {
        member.transport.is_quorate(MemberId(id))
    });
}

pub(crate) fn message(kind: MessageType, from: u64, to: u64, index: u64) -> Message {
    Message {
        r#type: Some(kind.into()),
        from: Some(from),
        to: Some(to),
        term: Some(1),
        index: Some(index),
        ..Message::default()
    }
}

pub(crate) fn append(from: u64, to: u64, index: u64, data: Bytes) -> Message {
    let entry = Entry {
        term: Some(1),
        index: Some(index + 1),
        data: Some(data),
        ..Entry::default()
    };
    Message {
        log_term: Some(1),
        entries: vec![entry],
        commit: Some(index),
        ..message(MessageType::MsgApp, from, to, index)
    }
}

pub(crate) fn snapshot(from: u64, to: u64, index: u64) -> Message {
    let metadata = SnapshotMetadata {
        index: Some(index),
        term: Some(1),
        conf_state: None,
    };
    Message {
        snapshot: Some(Snapshot {
            data: None,
            metadata: Some(metadata),
        }),
        ..message(MessageType::MsgSnap, from, to, 0)
    }
}
