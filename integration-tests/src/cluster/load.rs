//! Concurrent clients that use the whole API and record their results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::endpoint::MemberEndpoint;
use super::lease_clients::run_lease_client;
use super::translate::{reply, send, shortened, unique_value};
use super::watchers::{WatcherResult, watch_everything, watch_range};
use crate::checker::{
    Answer, Call, Comparison, KeyRange, Op, ReadMode, Recording, Relation, Reply, Request, Txn,
};
use crate::client::Client;
use crate::failure::{Failure, Outcome};
use crate::random::Random;
use crate::runtime::runtime;

/// Time limit of a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Range of the pause of a client after an error.
const ERROR_BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(100));
/// Maximum sizes of short and long values, in bytes. Long values fill one or two pages.
const SHORT_BYTES: u64 = 120;
const LONG_BYTES: u64 = 8_000;
/// One value in this many is long.
const SHORT_PER_LONG: u64 = 20;
/// Number of keys that all clients share.
const SHARED_KEYS: u64 = 24;
/// Minimum number of revisions between a compaction and the last one that all watchers have seen, and the range of the pause
/// between two compactions.
const COMPACTED_BEHIND: i64 = 100;
const COMPACTION_PAUSE: (Duration, Duration) = (Duration::from_millis(800), Duration::from_secs(3));
/// Time in microseconds without events after which a watcher no longer delays compactions.
const STALE_US: u64 = 3_000_000;
/// Time limit until the watches have delivered all events after the end of the faults.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of final reads per member. Each uses another revision.
const AUDIT_READS: i64 = 12;

/// Options of a load.
#[derive(Debug, Clone)]
pub struct LoadOptions {
    /// Number of clients that read and write.
    pub clients: usize,
    /// Number of clients that use leases.
    pub lease_clients: usize,
    /// Number of clients that watch key ranges. In addition, one client per member watches all keys.
    pub watchers: usize,
    /// Maximum pause of a client between two requests.
    pub pause: Duration,
    /// True if old revisions are compacted.
    pub compacts: bool,
    /// Seed of the run.
    pub seed: u64,
}

impl LoadOptions {
    /// Returns the default load.
    #[must_use]
    pub fn new(seed: u64) -> LoadOptions {
        LoadOptions {
            clients: 8,
            lease_clients: 3,
            watchers: 4,
            pause: Duration::from_millis(25),
            compacts: true,
            seed,
        }
    }
}

/// Stage of the load, which controls all clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// All clients work.
    Work,
    /// Clients start no new requests, but watches continue.
    Rest,
    /// Watches deliver all events up to this revision and then end.
    CatchUp(i64),
}

/// State shared by all clients.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) endpoints: Arc<Vec<MemberEndpoint>>,
    pub(super) begin: Instant,
    pub(super) stage: watch::Receiver<Stage>,
    /// Last revision that the watcher of all keys at each place has seen, and the time of its last message.
    pub(super) seen: Vec<(AtomicI64, AtomicU64)>,
    /// Time of the last acknowledged write, in microseconds since the start.
    last_write_us: AtomicU64,
    writes: AtomicU64,
    /// True while the clients are kept away from the cluster.
    is_held: AtomicBool,
    /// Each call and each open watch has a clone.
    visits: Arc<()>,
}

impl Shared {
    pub(super) fn now_us(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(super) fn is_working(&self) -> bool {
        *self.stage.borrow() == Stage::Work
    }

    pub(super) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::SeqCst)
    }

    /// Waits while the clients are kept away. The result counts as a visit to the cluster until it is dropped.
    pub(super) async fn visit(&self) -> Arc<()> {
        loop {
            let visit = Arc::clone(&self.visits);
            if !self.is_held() {
                return visit;
            }
            drop(visit);
            sleep(ERROR_BACKOFF.1).await;
        }
    }

    /// Returns a random place that has a member.
    pub(super) fn any_place(&self, random: &mut Random) -> usize {
        let used = (0..self.endpoints.len()).filter(|place| self.endpoints[*place].is_in_use());
        let used: Vec<usize> = used.collect();
        let pick = random.below(u64::try_from(used.len()).unwrap_or(1).max(1));
        let pick = usize::try_from(pick).unwrap_or_default();
        used.get(pick).copied().unwrap_or_default()
    }

    /// Waits for a time, or until the load ends.
    pub(super) async fn pause(&self, time: Duration) {
        let mut stage = self.stage.clone();
        let over = stage.wait_for(|stage| *stage != Stage::Work);
        // Both results end the pause.
        let _ = timeout(time, over).await;
    }
}

/// Client with its recorded calls.
#[derive(Debug)]
pub(super) struct LoadClient {
    pub(super) number: usize,
    pub(super) shared: Arc<Shared>,
    pub(super) random: Random,
    pub(super) place: usize,
    connections: BTreeMap<usize, Client>,
    pub(super) calls: Vec<Call>,
    pub(super) values: u64,
    /// Last known revision and version of keys.
    known: BTreeMap<Bytes, (i64, i64)>,
    last_revision: i64,
}

impl LoadClient {
    pub(super) fn new(number: usize, shared: &Arc<Shared>, seed: u64) -> LoadClient {
        let mut random = Random::new(seed);
        LoadClient {
            number,
            place: shared.any_place(&mut random),
            shared: Arc::clone(shared),
            random,
            connections: BTreeMap::new(),
            calls: Vec::new(),
            values: 0,
            known: BTreeMap::new(),
            last_revision: 0,
        }
    }

    pub(super) fn value(&mut self) -> Bytes {
        self.values += 1;
        let len = if self.random.one_in(SHORT_PER_LONG) {
            self.random.below(LONG_BYTES)
        } else {
            self.random.below(SHORT_BYTES)
        };
        unique_value(
            self.number,
            self.values,
            usize::try_from(len).unwrap_or_default(),
        )
    }

    pub(super) fn connection(&mut self) -> Outcome<Client> {
        if let Some(client) = self.connections.get(&self.place) {
            return Ok(client.clone());
        }
        let client = self.shared.endpoints[self.place].client()?;
        self.connections.insert(self.place, client.clone());
        Ok(client)
    }

    /// Sends a request to the current member and records the result.
    pub(super) async fn call(&mut self, request: Request) -> Reply {
        let _visit = self.shared.visit().await;
        let epoch = self.shared.endpoints[self.place].epoch();
        let begun_us = self.shared.now_us();
        let answer = match self.connection() {
            Ok(client) => timeout(ANSWER_TIMEOUT, send(&client, &request)).await,
            Err(failure) => Ok(Err(tonic::Status::unavailable(failure.to_string()))),
        };
        let ended_us = self.shared.now_us();
        let is_same_epoch = self.shared.endpoints[self.place].epoch() == epoch;
        let reply = match answer {
            Ok(Ok(answer)) => Reply::Done(answer),
            Ok(Err(status)) => reply(&status),
            Err(_) => Reply::Unknown("no answer in time".to_owned()),
        };
        if let Reply::Done(answer) = &reply {
            self.remember_results(&request, answer, ended_us);
        }
        self.calls.push(Call {
            client: self.number,
            member: self.place,
            life: epoch.filter(|_| is_same_epoch),
            begun_us,
            ended_us,
            request: shortened(request),
            reply: reply.clone(),
        });
        if matches!(reply, Reply::Unknown(_)) {
            self.back_off().await;
        }
        reply
    }

    /// Waits a moment after an error, and sometimes changes to another member.
    async fn back_off(&mut self) {
        if self.random.one_in(2) {
            self.place = self.shared.any_place(&mut self.random);
        }
        let time = self.random.between(ERROR_BACKOFF.0, ERROR_BACKOFF.1);
        self.shared.pause(time).await;
    }

    /// Stores values from a response that later requests can use.
    fn remember_results(&mut self, request: &Request, answer: &Answer, at_us: u64) {
        self.last_revision = self.last_revision.max(answer.revision);
        for result in &answer.results {
            if let crate::checker::OpResult::Range(kvs) = result {
                for kv in kvs {
                    let held = (kv.modified, kv.version);
                    self.known.insert(kv.key.clone(), held);
                }
            }
        }
        let Request::Keys(txn) = request else {
            return;
        };
        let branch = if answer.succeeded {
            &txn.then
        } else {
            &txn.otherwise
        };
        for op in branch {
            if let Op::Put { key, .. } = op {
                self.known.insert(key.clone(), (answer.revision, -1));
                self.shared.writes.fetch_add(1, Ordering::Relaxed);
                self.shared
                    .last_write_us
                    .fetch_max(at_us, Ordering::Relaxed);
            }
        }
    }

    fn shared_key(&mut self) -> Bytes {
        format!("k/{:02}", self.random.below(SHARED_KEYS)).into()
    }

    fn own_key(&mut self) -> Bytes {
        format!("o/{}/{}", self.number, self.random.below(6)).into()
    }

    fn put_op(&mut self, key: Bytes) -> Op {
        Op::Put {
            key,
            value: self.value(),
            lease: 0,
            previous: self.random.one_in(8),
        }
    }

    /// Returns a random request.
    fn random_request(&mut self) -> Request {
        let reading = if self.random.one_in(2) {
            ReadMode::Serializable
        } else {
            ReadMode::Linearizable
        };
        match self.random.below(100) {
            0..=29 => {
                let key = if self.random.one_in(3) {
                    self.own_key()
                } else {
                    self.shared_key()
                };
                Request::one(self.put_op(key), ReadMode::Linearizable, 0)
            }
            30..=44 => self.conditional_put(),
            45..=52 => self.transaction(),
            53..=58 => {
                let op = Op::Delete {
                    range: KeyRange::single(&self.shared_key()),
                    previous: self.random.one_in(4),
                };
                Request::one(op, ReadMode::Linearizable, 0)
            }
            59..=78 => {
                let key = self.shared_key();
                Request::one(Op::Range(KeyRange::single(&key)), reading, 0)
            }
            79..=87 => {
                let prefix: &[u8] = if self.random.one_in(2) { b"k/" } else { b"k/1" };
                Request::one(Op::Range(KeyRange::prefix(prefix)), reading, 0)
            }
            88..=93 => {
                let back = i64::try_from(self.random.below(150)).unwrap_or_default();
                let at = (self.last_revision - back).max(1);
                Request::one(Op::Range(KeyRange::prefix(b"k/")), reading, at)
            }
            _ => Request::Keys(Txn {
                conditions: vec![Comparison::Version(self.shared_key(), Relation::Greater, 1)],
                then: vec![
                    Op::Range(KeyRange::single(&self.shared_key())),
                    Op::Range(KeyRange::prefix(b"k/0")),
                ],
                otherwise: vec![Op::Range(KeyRange::single(&self.shared_key()))],
                reading,
                at: 0,
            }),
        }
    }

    /// Returns a write with the condition that its key has not changed since the client last saw it.
    fn conditional_put(&mut self) -> Request {
        let key = self.shared_key();
        let (modified, version) = self.known.get(&key).copied().unwrap_or_default();
        let condition = if version >= 0 && self.random.one_in(2) {
            Comparison::Version(key.clone(), Relation::Equal, version)
        } else {
            Comparison::Modified(key.clone(), Relation::Equal, modified)
        };
        let otherwise = match self.random.below(3) {
            0 => vec![],
            1 => vec![Op::Range(KeyRange::single(&key))],
            _ => {
                let own = self.own_key();
                vec![self.put_op(own)]
            }
        };
        Request::Keys(Txn {
            conditions: vec![condition],
            then: vec![self.put_op(key)],
            otherwise,
            reading: ReadMode::Linearizable,
            at: 0,
        })
    }

    /// Returns a transaction that changes several keys and reads its own changes.
    fn transaction(&mut self) -> Request {
        let first = format!("t/{}/a", self.number);
        let second = format!("t/{}/b/{}", self.number, self.random.below(4));
        let mut then = vec![
            self.put_op(first.into()),
            self.put_op(second.into()),
            Op::Range(KeyRange::prefix(format!("t/{}/", self.number).as_bytes())),
        ];
        if self.random.one_in(3) {
            then[1] = Op::Delete {
                range: KeyRange::prefix(format!("t/{}/b/", self.number).as_bytes()),
                previous: true,
            };
        }
        Request::Keys(Txn {
            conditions: vec![],
            then,
            otherwise: vec![],
            reading: ReadMode::Linearizable,
            at: 0,
        })
    }
}

/// Sends random requests until the load ends.
async fn send_random_requests(mut client: LoadClient, pause: Duration) -> Vec<Call> {
    while client.shared.is_working() {
        let request = client.random_request();
        client.call(request).await;
        let time = client.random.between(Duration::ZERO, pause);
        client.shared.pause(time).await;
        // This also gives requests to members that joined later.
        if client.random.one_in(200) {
            client.place = client.shared.any_place(&mut client.random);
        }
    }
    client.calls
}

/// Compacts revisions that all watchers of all keys have already seen.
async fn compact(mut client: LoadClient) -> Vec<Call> {
    let mut last = 0;
    loop {
        let time = client
            .random
            .between(COMPACTION_PAUSE.0, COMPACTION_PAUSE.1);
        client.shared.pause(time).await;
        if !client.shared.is_working() {
            return client.calls;
        }
        let now = client.shared.now_us();
        let seen = client.shared.seen.iter().filter_map(|(revision, at)| {
            let is_live = now.saturating_sub(at.load(Ordering::Relaxed)) < STALE_US;
            is_live.then(|| revision.load(Ordering::Relaxed))
        });
        let seen: Vec<i64> = seen.collect();
        let behind = i64::try_from(client.random.below(200)).unwrap_or_default() + COMPACTED_BEHIND;
        let target = seen.iter().min().map_or(0, |least| least - behind);
        if seen.len() < 2 || target <= last {
            continue;
        }
        if let Reply::Done(_) = client.call(Request::Compact(target)).await {
            last = target;
        }
    }
}

/// Reads all keys from every member, at the current revision and at older ones.
async fn read_all_members(mut client: LoadClient, last: i64) -> Vec<Call> {
    for place in 0..client.shared.endpoints.len() {
        if !client.shared.endpoints[place].is_in_use() {
            continue;
        }
        for step in 0..AUDIT_READS {
            client.place = place;
            let at = if step < 2 {
                0
            } else {
                (last - step * 7).max(1)
            };
            let reading = if step % 2 == 0 {
                ReadMode::Linearizable
            } else {
                ReadMode::Serializable
            };
            client
                .call(Request::one(Op::Range(KeyRange::all()), reading, at))
                .await;
        }
    }
    client.calls
}

/// Load on a cluster, on a separate thread.
#[derive(Debug)]
pub struct Load {
    stage: watch::Sender<Stage>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Outcome<Recording>>>,
}

impl Load {
    /// Starts the load on a cluster.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(endpoints: &Arc<Vec<MemberEndpoint>>, options: &LoadOptions) -> Outcome<Load> {
        let (stage, stages) = watch::channel(Stage::Work);
        let runtime = runtime()?;
        let shared = Arc::new(Shared {
            endpoints: Arc::clone(endpoints),
            begin: Instant::now(),
            stage: stages,
            seen: endpoints.iter().map(|_| Default::default()).collect(),
            last_write_us: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            is_held: AtomicBool::new(false),
            visits: Arc::new(()),
        });
        let of_thread = Arc::clone(&shared);
        let options = options.clone();
        let thread = thread::Builder::new()
            .name("load".to_owned())
            .spawn(move || runtime.block_on(run(of_thread, options)))?;
        Ok(Load {
            stage,
            shared,
            thread: Some(thread),
        })
    }

    /// Returns the number of acknowledged writes so far.
    #[must_use]
    pub fn writes(&self) -> u64 {
        self.shared.writes.load(Ordering::Relaxed)
    }

    /// Returns the time since the last acknowledged write.
    #[must_use]
    pub fn since_write(&self) -> Duration {
        let last = self.shared.last_write_us.load(Ordering::Relaxed);
        Duration::from_micros(self.shared.now_us().saturating_sub(last))
    }

    /// Returns the moment from which the recording counts its times.
    pub(super) fn begin(&self) -> std::time::Instant {
        self.shared.begin.into_std()
    }

    /// Keeps the clients away from the cluster, or lets them back.
    pub(super) fn hold(&self, is_held: bool) {
        self.shared.is_held.store(is_held, Ordering::SeqCst);
    }

    /// Returns true if a call or a watch is open.
    pub(super) fn has_visits(&self) -> bool {
        Arc::strong_count(&self.shared.visits) > 1
    }

    /// Stops all clients after their current request. Watches continue.
    pub fn rest(&self) {
        self.stage.send_replace(Stage::Rest);
    }

    /// Waits until every watch has delivered all events up to `revision`, and returns the recording.
    ///
    /// # Errors
    /// A watch does not reach the revision in time.
    pub fn finish(&mut self, revision: i64) -> Outcome<Recording> {
        self.stage.send_replace(Stage::CatchUp(revision));
        let thread = self.thread.take();
        let joined = thread.map(JoinHandle::join);
        match joined {
            Some(Ok(recording)) => recording,
            _ => Err(Failure::new("the load panicked")),
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stage.send_replace(Stage::CatchUp(0));
        self.hold(false);
        if let Some(thread) = self.thread.take() {
            // The caller does not need the result.
            let _ = thread.join();
        }
    }
}

async fn run(shared: Arc<Shared>, options: LoadOptions) -> Outcome<Recording> {
    let mut random = Random::new(options.seed);
    let mut workers = JoinSet::new();
    let mut watchers = JoinSet::new();
    let mut numbers = 0..;
    let mut next = || numbers.next().unwrap_or_default();
    for place in 0..shared.endpoints.len() {
        watchers.spawn(watch_everything(next(), place, Arc::clone(&shared)));
    }
    for _ in 0..options.watchers {
        watchers.spawn(watch_range(
            next(),
            Arc::clone(&shared),
            Random::new(random.number()),
        ));
    }
    for _ in 0..options.clients {
        workers.spawn(send_random_requests(
            LoadClient::new(next(), &shared, random.number()),
            options.pause,
        ));
    }
    for _ in 0..options.lease_clients {
        workers.spawn(run_lease_client(LoadClient::new(
            next(),
            &shared,
            random.number(),
        )));
    }
    if options.compacts {
        workers.spawn(compact(LoadClient::new(next(), &shared, random.number())));
    }
    let mut recording = Recording::default();
    while let Some(calls) = workers.join_next().await {
        recording
            .calls
            .extend(calls.map_err(|e| Failure::new(e.to_string()))?);
    }
    let mut stage = shared.stage.clone();
    let last = loop {
        if let Stage::CatchUp(last) = *stage.borrow_and_update() {
            break last;
        }
        if stage.changed().await.is_err() {
            break 0;
        }
    };
    if last > 0 {
        recording.calls.extend(
            read_all_members(LoadClient::new(next(), &shared, random.number()), last).await,
        );
    }
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    while let Some(watched) = watchers.join_next().await {
        let WatcherResult { watches, behind } = watched.map_err(|e| Failure::new(e.to_string()))?;
        if let Some(behind) = behind {
            return Err(Failure::new(format!(
                "a watch did not show everything up to {last}: {behind}"
            )));
        }
        recording.watches.extend(watches);
    }
    debug_assert!(last == 0 || Instant::now() <= deadline + CATCH_UP_TIMEOUT);
    // The last messages of the clients may still be on their way when the thread ends.
    sleep(Duration::ZERO).await;
    Ok(recording)
}
