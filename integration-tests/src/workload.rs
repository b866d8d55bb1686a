//! Writers whose acknowledged writes must survive a crash, and the checks of that.
//!
//! Each writer has its own keys, so it knows their values. The last request of each writer before the crash may have been executed
//! or not, but only as a whole. After every restart the checks are:
//!
//! - Each acknowledged write exists completely, at the revision in its response.
//! - Every revision since the last check belongs to an acknowledged write or to one without a response. None is missing, and
//!   there are no others.
//! - The keys, values and leases are the result of these revisions.
//! - A watch that continues after its last event has delivered each revision once and in order.
//! - The leases exist with their keys, and the hash of the history up to the last check has not changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::{
    CompactionResponse, Compare, DeleteRangeRequest, DeleteRangeResponse, HashKvRequest,
    HashKvResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, PutResponse, TxnRequest,
    TxnResponse, WatchResponse, request_op,
};
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::client::Client;
use crate::failure::{Failure, Outcome};
use crate::history::{
    Changes, RevisionLog, State, StoredValue, apply, describe, read_log, read_state, watch_all,
};
use crate::random::Random;
use crate::requests::{compaction_request, delete_between, operation, put_request};
use crate::verified_writes::{VerifiedWrites, WriterResults};

/// TTL of leases in seconds. None expires during a run.
const LEASE_TTL_S: i64 = 1_000_000;
/// Number of keys per writer.
const KEYS: u64 = 24;
/// Maximum number of leases per writer.
const LEASES_MAX: usize = 4;
/// Maximum sizes of values in bytes. Most are small, and some are much larger than a block.
const SMALL_BYTES: u64 = 2_000;
const LARGE_BYTES: u64 = 200_000;

/// Options of a workload.
#[derive(Debug)]
pub(crate) struct WorkloadOptions {
    pub(crate) seed: u64,
    /// Number of concurrent writers.
    pub(crate) writers: u64,
    /// One value in this number is large.
    pub(crate) large_value_one_in: u64,
    /// True if a change of the leader may fail a request at any time.
    pub(crate) has_elections: bool,
}

/// Writers and a watch, with all that they have seen so far.
#[derive(Debug)]
pub(crate) struct Workload {
    pub(crate) verified: VerifiedWrites,
    random: Random,
    writers: Vec<Writer>,
    has_elections: bool,
    /// Hash of the history up to the last check.
    hash: Option<u32>,
    /// Revisions that the watch has delivered since the last check.
    watched: RevisionLog,
}

/// Tasks of a load phase.
pub(crate) struct RunningLoad {
    progress: Arc<Progress>,
    writers: Vec<JoinHandle<WriterReport>>,
    watch: JoinHandle<Outcome<RevisionLog>>,
    compaction: Option<JoinHandle<()>>,
}

/// Result of a load phase.
pub(crate) struct LoadResult {
    results: WriterResults,
    /// Writes without a response, with the indexes of their writers.
    writes: Vec<(usize, Write)>,
    compacted: bool,
}

/// State that the tasks of a load phase share.
#[derive(Default)]
struct Progress {
    /// Number of acknowledged writes.
    acknowledged: AtomicU64,
    /// True if any request may fail.
    is_down: AtomicBool,
    /// True if the writers send no further request.
    is_finished: AtomicBool,
    has_elections: bool,
}

/// Write request with its expected changes.
#[derive(Debug, Clone)]
struct Write {
    request: WriteRequest,
    changes: Changes,
    /// Lease that the request revokes.
    revokes: Option<i64>,
}

#[derive(Debug, Clone)]
enum WriteRequest {
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Revoke(LeaseRevokeRequest),
}

/// Client that writes its own keys.
#[derive(Debug)]
struct Writer {
    number: u64,
    random: Random,
    large_value_one_in: u64,
    state: State,
    leases: Vec<i64>,
    /// Counter that each transaction increments. The transaction also checks its previous value.
    counter: u64,
}

/// Result of a writer after the server was killed.
struct WriterReport {
    writer: Writer,
    acknowledged: Vec<(i64, Changes)>,
    unanswered: Option<Write>,
    failure: Option<Failure>,
}

impl RunningLoad {
    /// Allows all requests to fail from now on.
    pub(crate) fn expect_outage(&self) {
        self.progress.is_down.store(true, Ordering::SeqCst);
    }

    /// Returns the number of writes that were acknowledged in this phase.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.progress.acknowledged.load(Ordering::SeqCst)
    }

    /// Returns true if each writer has ended with a failed request.
    pub(crate) fn has_ended(&self) -> bool {
        self.writers.iter().all(JoinHandle::is_finished)
    }
}

impl Progress {
    fn is_down(&self) -> bool {
        self.is_down.load(Ordering::SeqCst)
    }

    /// Returns true if a write may fail with this status now.
    fn tolerates(&self, status: &Status) -> bool {
        match status.code() {
            Code::DataLoss => false,
            Code::Unavailable if self.has_elections => true,
            _ => self.is_down(),
        }
    }
}

impl Workload {
    /// Creates the workload of an empty store.
    pub(crate) fn new(options: &WorkloadOptions) -> Workload {
        let mut random = Random::new(options.seed);
        let writers = (0..options.writers)
            .map(|number| Writer::new(number, random.number(), options.large_value_one_in))
            .collect();
        Workload {
            verified: VerifiedWrites::new(),
            random,
            writers,
            has_elections: options.has_elections,
            hash: None,
            watched: RevisionLog::default(),
        }
    }

    /// Starts the writers, which use `endpoints` in rotation, and sometimes a compaction. It also starts a watch at `watched`,
    /// whose server must go down before [`Workload::finish`].
    pub(crate) async fn begin(
        &mut self,
        endpoints: &[String],
        watched: &str,
    ) -> Outcome<RunningLoad> {
        let progress = Arc::new(Progress {
            has_elections: self.has_elections,
            ..Progress::default()
        });
        let client = Client::connect(watched).await?;
        let watch = watch(
            client.clone(),
            std::mem::take(&mut self.watched),
            self.verified.revision + 1,
            Arc::clone(&progress),
        );
        let mut writers = Vec::new();
        for (writer, endpoint) in self.writers.drain(..).zip(endpoints.iter().cycle()) {
            // Each writer has its own connection, so that the crash interrupts requests in different states.
            let client = Client::connect(endpoint).await?;
            writers.push(tokio::spawn(writer.run(client, Arc::clone(&progress))));
        }
        let compacts = self.random.one_in(4) && self.verified.revision > 1;
        Ok(RunningLoad {
            progress,
            writers,
            watch,
            compaction: compacts.then(|| compact(client, self.verified.revision)),
        })
    }

    /// Waits until each writer has the result of its last request.
    pub(crate) async fn finish(&mut self, load: RunningLoad) -> Outcome<LoadResult> {
        load.progress.is_finished.store(true, Ordering::SeqCst);
        if let Some(compaction) = &load.compaction {
            compaction.abort();
        }
        let mut result = LoadResult {
            results: WriterResults::default(),
            writes: Vec::new(),
            compacted: load.compaction.is_some(),
        };
        for task in load.writers {
            let report = task.await.map_err(|e| Failure::new(e.to_string()))?;
            self.collect_report(report, &mut result)?;
        }
        self.watched = load
            .watch
            .await
            .map_err(|e| Failure::new(e.to_string()))??;
        Ok(result)
    }

    fn collect_report(&mut self, report: WriterReport, load: &mut LoadResult) -> Outcome {
        if let Some(failure) = report.failure {
            return Err(failure);
        }
        for (revision, changes) in report.acknowledged {
            let text = describe(&changes);
            if load
                .results
                .acknowledged
                .insert(revision, changes)
                .is_some()
            {
                return Err(Failure::new(format!(
                    "two writes were acknowledged at revision {revision}: {text}"
                )));
            }
        }
        if let Some(write) = report.unanswered {
            let writer = self.writers.len();
            load.results
                .unanswered
                .insert(writer, write.changes.clone());
            load.writes.push((writer, write));
        }
        self.writers.push(report.writer);
        Ok(())
    }

    /// Compares the data of the server with the writes.
    pub(crate) async fn check(&mut self, endpoint: &str, load: LoadResult) -> Outcome {
        let client = Client::connect(endpoint).await?;
        self.check_hash(&client, load.compacted).await?;
        let (revision, found) = read_state(&client).await?;
        let from = self.verified.revision + 1;
        let mut log = RevisionLog::default();
        read_log(&client, &mut log, from, revision).await?;
        for writer in self.verified.verify(&log, revision, load.results)? {
            let happened = load.writes.iter().find(|(number, _)| *number == writer);
            let (_, write) = happened.expect("the ledger names writers of unanswered writes");
            self.writers[writer].record_done(write);
        }
        if found != self.verified.state {
            return Err(Failure::new(difference(&found, &self.verified.state)));
        }
        self.check_watch(&client, &log, from, revision).await?;
        self.check_leases(&client).await?;
        self.hash = Some(hash(&client, revision).await?);
        Ok(())
    }

    /// Checks that the hash of the history up to the last check is the same, unless there was a compaction.
    async fn check_hash(&self, client: &Client, compacted: bool) -> Outcome {
        let Some(before) = self.hash.filter(|_| !compacted) else {
            return Ok(());
        };
        let now = hash(client, self.verified.revision).await?;
        if now != before {
            let text = format!(
                "the hash up to revision {} was {before} and is {now}",
                self.verified.revision
            );
            return Err(Failure::new(text));
        }
        Ok(())
    }

    /// Checks that the watch, continued after its last event, has delivered the same revisions.
    async fn check_watch(
        &mut self,
        client: &Client,
        log: &RevisionLog,
        from: i64,
        revision: i64,
    ) -> Outcome {
        let mut watched = std::mem::take(&mut self.watched);
        read_log(client, &mut watched, from, revision)
            .await
            .map_err(|e| e.during("resuming the watch"))?;
        let differs = watched.iter().zip(log.iter()).find(|(seen, is)| seen != is);
        if let Some(((seen, _), (is, _))) = differs {
            return Err(Failure::new(format!(
                "the watch saw revision {seen} where the history has {is}, or saw it differently"
            )));
        }
        let seen = watched.iter().count();
        let is = log.iter().count();
        if seen != is {
            return Err(Failure::new(format!(
                "the watch saw {seen} revisions of {is}"
            )));
        }
        Ok(())
    }

    /// Checks that all leases exist, with their keys and TTLs.
    async fn check_leases(&mut self, client: &Client) -> Outcome {
        for writer in &mut self.writers {
            let mut there = Vec::new();
            for &id in &writer.leases {
                let request = LeaseTimeToLiveRequest { id, keys: true };
                let answer: LeaseTimeToLiveResponse =
                    client.call("Lease/LeaseTimeToLive", request).await?;
                let attached: Vec<&Bytes> = writer
                    .state
                    .iter()
                    .filter(|(_, held)| held.lease == id)
                    .map(|(key, _)| key)
                    .collect();
                let mut found: Vec<&Bytes> = answer.keys.iter().collect();
                found.sort();
                if found != attached
                    || answer.granted_ttl != LEASE_TTL_S
                    || answer.ttl <= 0
                    || answer.ttl > LEASE_TTL_S
                {
                    let text =
                        format!("lease {id} has keys {attached:?} and is shown as {answer:?}");
                    return Err(Failure::new(text));
                }
                there.push(id);
            }
            writer.leases = there;
        }
        Ok(())
    }
}

async fn hash(client: &Client, revision: i64) -> Outcome<u32> {
    let answer: HashKvResponse = client
        .call("Maintenance/HashKV", HashKvRequest { revision })
        .await?;
    Ok(answer.hash)
}

/// Describes a difference between two states.
fn difference(found: &State, expected: &State) -> String {
    let missing = expected
        .iter()
        .find(|(key, held)| found.get(*key) != Some(held));
    let other = found
        .iter()
        .find(|(key, held)| expected.get(*key) != Some(held));
    format!("the keys do not add up: expected for example {missing:?}, found {other:?}")
}

/// Compacts revisions that were already checked. The server may be killed before it responds.
fn compact(client: Client, revision: i64) -> JoinHandle<()> {
    tokio::spawn(async move {
        let request = compaction_request(revision);
        // No check depends on the result.
        let _: Result<CompactionResponse, Status> = client.call("KV/Compact", request).await;
    })
}

/// Watches all keys until the server is killed.
fn watch(
    client: Client,
    mut log: RevisionLog,
    from: i64,
    progress: Arc<Progress>,
) -> JoinHandle<Outcome<RevisionLog>> {
    tokio::spawn(async move {
        let start = from.max(log.last() + 1);
        let lost = |status: Status| {
            if progress.is_down() {
                return Ok(());
            }
            Err(Failure::from(status).during("watching while the server runs"))
        };
        let (_requests, mut answers) = match client.stream("Watch/Watch", watch_all(start)).await {
            Ok(open) => open,
            Err(status) => return lost(status).map(|()| log),
        };
        loop {
            let answer: WatchResponse = match answers.message().await {
                Ok(Some(answer)) => answer,
                Ok(None) => return lost(Status::unavailable("the watch ended")).map(|()| log),
                Err(status) => return lost(status).map(|()| log),
            };
            if answer.canceled && !progress.is_down() {
                return Err(Failure::new(format!("the watch was cancelled: {answer:?}")));
            }
            log.add(answer.events)?;
        }
    })
}

impl Writer {
    fn new(number: u64, seed: u64, large_value_one_in: u64) -> Writer {
        Writer {
            number,
            random: Random::new(seed),
            large_value_one_in,
            state: State::new(),
            leases: Vec::new(),
            counter: 0,
        }
    }

    /// Writes until a request fails, or the phase is finished.
    async fn run(mut self, client: Client, progress: Arc<Progress>) -> WriterReport {
        let mut acknowledged = Vec::new();
        while !progress.is_finished.load(Ordering::SeqCst) {
            let lost = |status: Status| {
                let is_tolerated = progress.tolerates(&status);
                let failure = Failure::from(status).during("writing while the server runs");
                (!is_tolerated).then_some(failure)
            };
            if self.leases.len() < LEASES_MAX && self.random.one_in(10) {
                if let Err(status) = self.grant(&client).await {
                    let failure = lost(status);
                    return self.into_report(acknowledged, None, failure);
                }
                continue;
            }
            let write = self.next_write();
            match send(&client, write.request.clone()).await {
                Ok(revision) => {
                    self.record_done(&write);
                    acknowledged.push((revision, write.changes));
                    progress.acknowledged.fetch_add(1, Ordering::SeqCst);
                }
                Err(status) => {
                    let failure = lost(status);
                    return self.into_report(acknowledged, Some(write), failure);
                }
            }
        }
        self.into_report(acknowledged, None, None)
    }

    fn into_report(
        self,
        acknowledged: Vec<(i64, Changes)>,
        unanswered: Option<Write>,
        failure: Option<Failure>,
    ) -> WriterReport {
        WriterReport {
            writer: self,
            acknowledged,
            unanswered,
            failure,
        }
    }

    /// Applies a write that was executed.
    fn record_done(&mut self, write: &Write) {
        apply(&mut self.state, &write.changes);
        self.leases.retain(|id| Some(*id) != write.revokes);
        if let WriteRequest::Txn(_) = write.request {
            self.counter += 1;
        }
    }

    async fn grant(&mut self, client: &Client) -> Result<(), Status> {
        let request = LeaseGrantRequest {
            ttl: LEASE_TTL_S,
            id: 0,
        };
        let answer: LeaseGrantResponse = client.call("Lease/LeaseGrant", request).await?;
        self.leases.push(answer.id);
        Ok(())
    }

    fn next_write(&mut self) -> Write {
        match self.random.below(10) {
            0 | 1 => self.delete(),
            2..=4 => self.txn(),
            5 => self.revoke(),
            _ => self.put(),
        }
    }

    fn key(&mut self) -> Bytes {
        Bytes::from(format!(
            "w{:02}/k{:02}",
            self.number,
            self.random.below(KEYS)
        ))
    }

    /// Returns a unique value.
    fn value(&mut self) -> Bytes {
        let max = if self.random.one_in(self.large_value_one_in) {
            LARGE_BYTES
        } else {
            SMALL_BYTES
        };
        let len = usize::try_from(self.random.below(max)).expect("sizes are small");
        let mut value = format!("{:02}-{:016x}-", self.number, self.random.number()).into_bytes();
        let fill = self.random.number().to_le_bytes()[0];
        value.extend_from_slice(&vec![fill; len]);
        Bytes::from(value)
    }

    fn put(&mut self) -> Write {
        let key = self.key();
        let value = self.value();
        let lease = match self.random.below(3) {
            0 => self.leases.first().copied().unwrap_or_default(),
            _ => 0,
        };
        let request = PutRequest {
            lease,
            ..put_request(key.clone(), value.clone())
        };
        Write {
            request: WriteRequest::Put(request),
            changes: Changes::from([(key, Some(StoredValue { value, lease }))]),
            revokes: None,
        }
    }

    /// Returns a deletion of at least one key, or a put if no key exists.
    fn delete(&mut self) -> Write {
        let from = self.key();
        let Some(first) = self
            .state
            .range(from.clone()..)
            .next()
            .map(|(key, _)| key.clone())
        else {
            return self.put();
        };
        let range_end = if self.random.one_in(3) {
            self.key()
        } else {
            Bytes::new()
        };
        let range_end = if range_end > first {
            range_end
        } else {
            Bytes::new()
        };
        let end = if range_end.is_empty() {
            successor(&first)
        } else {
            range_end.clone()
        };
        let gone = self
            .state
            .range(first.clone()..end)
            .map(|(key, _)| (key.clone(), None));
        let changes = gone.collect();
        let request = delete_between(first, range_end);
        Write {
            request: WriteRequest::Delete(request),
            changes,
            revokes: None,
        }
    }

    /// Returns a transaction that puts several keys, with the condition that the counter has the last value of this writer.
    fn txn(&mut self) -> Write {
        let counter_key = Bytes::from(format!("w{:02}/counter", self.number));
        let written = self.state.get(&counter_key).map(|held| held.value.clone());
        let next = Bytes::from((self.counter + 1).to_string());
        let condition = match written {
            Some(value) => (CompareTarget::Value, TargetUnion::Value(value)),
            None => (CompareTarget::Version, TargetUnion::Version(0)),
        };
        let compare = Compare {
            result: CompareResult::Equal.into(),
            target: condition.0.into(),
            key: counter_key.clone(),
            range_end: Bytes::new(),
            target_union: Some(condition.1),
        };
        let mut changes = Changes::from([(
            counter_key,
            Some(StoredValue {
                value: next,
                lease: 0,
            }),
        )]);
        for _ in 0..self.random.below(4) {
            let held = StoredValue {
                value: self.value(),
                lease: 0,
            };
            changes.insert(self.key(), Some(held));
        }
        let put = |(key, held): (&Bytes, &Option<StoredValue>)| {
            operation(request_op::Request::RequestPut(put_request(
                key.clone(),
                held.as_ref()
                    .map(|held| held.value.clone())
                    .unwrap_or_default(),
            )))
        };
        let request = TxnRequest {
            compare: vec![compare],
            success: changes.iter().map(put).collect(),
            failure: Vec::new(),
        };
        Write {
            request: WriteRequest::Txn(request),
            changes,
            revokes: None,
        }
    }

    /// Returns the revocation of a lease with keys, or a put if there is none.
    fn revoke(&mut self) -> Write {
        let attached = |id: i64| self.state.iter().filter(move |(_, held)| held.lease == id);
        let Some(&id) = self
            .leases
            .iter()
            .find(|id| attached(**id).next().is_some())
        else {
            return self.put();
        };
        Write {
            request: WriteRequest::Revoke(LeaseRevokeRequest { id }),
            changes: attached(id).map(|(key, _)| (key.clone(), None)).collect(),
            revokes: Some(id),
        }
    }
}

/// Returns the smallest key after `key`.
fn successor(key: &Bytes) -> Bytes {
    let mut next = key.to_vec();
    next.push(0);
    Bytes::from(next)
}

/// Sends a write and returns the revision in the response.
async fn send(client: &Client, request: WriteRequest) -> Result<i64, Status> {
    let header = match request {
        WriteRequest::Put(request) => {
            client
                .call::<_, PutResponse>("KV/Put", request)
                .await?
                .header
        }
        WriteRequest::Delete(request) => {
            client
                .call::<_, DeleteRangeResponse>("KV/DeleteRange", request)
                .await?
                .header
        }
        WriteRequest::Revoke(request) => {
            client
                .call::<_, LeaseRevokeResponse>("Lease/LeaseRevoke", request)
                .await?
                .header
        }
        WriteRequest::Txn(request) => {
            let answer: TxnResponse = client.call("KV/Txn", request).await?;
            if !answer.succeeded {
                return Err(Status::data_loss("the counter is not as it was left"));
            }
            answer.header
        }
    };
    Ok(header.unwrap_or_default().revision)
}
