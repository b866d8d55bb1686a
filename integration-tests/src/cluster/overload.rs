//! Several times more writes than a cluster can do, while its members are killed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep, timeout};

use super::chaos::ChaosOptions;
use super::harness::{Cluster, ClusterSetup};
use crate::client::Client;
use crate::failure::{Failure, Outcome};
use crate::random::Random;
use crate::requests::{put_op, range_between, txn_request};

/// Number of connections to each member that carry writes.
const CONNECTIONS: usize = 4;
/// Number of puts in each write. A write must be much more work for the members than for the client.
const PUTS: usize = 64;
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// Duration of the measurement of the cluster's speed, and the number of open writes in it.
const MEASURE_TIME: Duration = Duration::from_secs(2);
const MEASURE_OPEN: usize = 48;
/// Most open writes. Further ones are left out.
const OPEN_MAX: usize = 20_000;
const SEND_INTERVAL: Duration = Duration::from_millis(2);
/// Number of leases, which one stream renews, and their TTL in seconds.
const LEASES: i64 = 100;
const TTL_S: i64 = 6;
/// Pause between two renewals of the leases, and time after which another member is asked.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
const RENEW_RETRY: Duration = Duration::from_millis(100);
/// Range of the time before a member is killed, and before it is started again.
const FAULT_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));
/// Number of keys in each of the final reads.
const PAGE_KEYS: i64 = 10_000;

/// Results of a run in which nothing was lost.
#[derive(Debug, Default)]
pub struct OverloadReport {
    /// Number of killed members.
    pub kills: u64,
    /// Number of writes that were sent.
    pub sent: u64,
    /// Number of acknowledged writes.
    pub acknowledged: usize,
    /// Number of writes that were refused with "too many requests".
    pub refused: usize,
}

impl fmt::Display for OverloadReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "overload: {} kills, {} writes sent, {} acknowledged, {} refused, {LEASES} leases kept",
            self.kills, self.sent, self.acknowledged, self.refused
        )
    }
}

/// Results of the writes. Each write has a key of its own.
#[derive(Debug, Default)]
struct Writes {
    sent: Cell<u64>,
    acknowledged: RefCell<Vec<Bytes>>,
    refused: RefCell<Vec<Bytes>>,
}

/// Offers a new cluster `times` as many writes as it can do, and kills one member after the other.
///
/// # Errors
/// A lease has ended although it was renewed, an acknowledged write is missing, a refused one was done, or a step failed
/// that must succeed.
pub fn overload(options: &ChaosOptions, times: u32) -> Outcome<OverloadReport> {
    let mut cluster = Cluster::start(&ClusterSetup {
        members: options.members,
        is_direct: true,
        ..ClusterSetup::three_members(options.binaries.clone(), &[])
    })?;
    let report = run(&mut cluster, options, times);
    report.map_err(|failure| cluster.failure(&failure.to_string()))
}

fn run(cluster: &mut Cluster, options: &ChaosOptions, times: u32) -> Outcome<OverloadReport> {
    let all = cluster.endpoints();
    let places = cluster.places();
    let endpoints: Vec<&str> = places.iter().map(|p| &*all[*p].endpoint).collect();
    let leader = cluster.wait_leader()?;
    for id in 1..=LEASES {
        let grant = pb::LeaseGrantRequest { ttl: TTL_S, id };
        let _: pb::LeaseGrantResponse = cluster.call(leader, "Lease/LeaseGrant", grant)?;
    }
    let stop_writes = AtomicBool::new(false);
    let stop_renewals = AtomicBool::new(false);
    thread::scope(|scope| {
        let renewals = scope.spawn(|| block_on(renew(&endpoints, &stop_renewals)));
        let writes = scope.spawn(|| block_on(write(&endpoints, times, &stop_writes)));
        thread::sleep(MEASURE_TIME);
        let kills = kill_members(cluster, options);
        stop_writes.store(true, Ordering::Relaxed);
        let writes = writes.join().map_err(|_| Failure::new("the load panicked"));
        let report = kills.and_then(|kills| check(cluster, &writes??, kills));
        stop_renewals.store(true, Ordering::Relaxed);
        let renewed = renewals.join();
        renewed.map_err(|_| Failure::new("the renewals panicked"))??;
        report
    })
}

fn block_on<T>(future: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    LocalSet::new().block_on(&builder.enable_all().build()?, future)
}

/// Kills and starts members, every second time the leader, until the time is over. Returns the number of kills.
fn kill_members(cluster: &mut Cluster, options: &ChaosOptions) -> Outcome<u64> {
    let mut random = Random::new(options.seed);
    let begun = Instant::now();
    let mut kills = 0;
    while begun.elapsed() < options.time {
        thread::sleep(random.between(FAULT_PAUSE.0, FAULT_PAUSE.1));
        let leader = cluster.wait_leader()?;
        let follower = cluster.places().into_iter().find(|place| *place != leader);
        let place = follower.filter(|_| kills % 2 == 1).unwrap_or(leader);
        cluster.kill(place)?;
        kills += 1;
        thread::sleep(random.between(FAULT_PAUSE.0, FAULT_PAUSE.1));
        cluster.begin_start(place)?;
        cluster.end_start(place)?;
    }
    Ok(kills)
}

/// Measures the speed of the cluster, and then writes `times` as fast until it is stopped.
async fn write(endpoints: &[&str], times: u32, stop: &AtomicBool) -> Outcome<Writes> {
    let endpoints = endpoints.repeat(CONNECTIONS).into_iter();
    let clients: Vec<Client> = endpoints.map(Client::lazy).collect::<Outcome<_>>()?;
    let mut clients = clients.iter().cycle();
    let writes = Rc::new(Writes::default());
    let mut open = JoinSet::new();
    let mut send = |open: &mut JoinSet<()>| {
        let client = clients.next().expect("a cluster has a member");
        open.spawn_local(write_once(client.clone(), writes.clone()));
    };
    let begun = Instant::now();
    while begun.elapsed() < MEASURE_TIME {
        (open.len()..MEASURE_OPEN).for_each(|_| send(&mut open));
        open.join_next().await;
    }
    let measured = writes.acknowledged.borrow().len().max(MEASURE_OPEN) as u128;
    let begun = Instant::now();
    let mut made = 0;
    while !stop.load(Ordering::Relaxed) {
        sleep(SEND_INTERVAL).await;
        while open.try_join_next().is_some() {}
        let due = measured * (begun.elapsed() * times).as_micros() / MEASURE_TIME.as_micros();
        let room = OPEN_MAX - open.len();
        (made..due).take(room).for_each(|_| send(&mut open));
        made = due;
    }
    open.join_all().await;
    Rc::into_inner(writes).ok_or_else(|| Failure::new("a write is still open"))
}

async fn write_once(client: Client, writes: Rc<Writes>) {
    let number = writes.sent.replace(writes.sent.get() + 1);
    let key = Bytes::from(format!("w/{number}"));
    let put = |key| put_op(key, "");
    let others = (1..PUTS).map(|other| put(format!("x/{other}").into()));
    let txn = txn_request([put(key.clone())].into_iter().chain(others).collect());
    let result = client.call_within::<_, ()>("KV/Txn", txn, WRITE_TIMEOUT);
    match result.await {
        Ok(()) => writes.acknowledged.borrow_mut().push(key),
        Err(status) if status.message() == "etcdserver: too many requests" => {
            writes.refused.borrow_mut().push(key);
        }
        Err(_) => {}
    }
}

/// Renews all leases until it is stopped. Changes to the next member after a failure.
async fn renew(endpoints: &[&str], stop: &AtomicBool) -> Outcome {
    for endpoint in endpoints.iter().cycle() {
        let client = Client::lazy(endpoint)?;
        while !stop.load(Ordering::Relaxed) {
            match timeout(RENEW_INTERVAL, renew_once(&client)).await {
                Ok(Ok(None)) => sleep(RENEW_INTERVAL).await,
                Ok(Ok(Some(id))) => return Err(Failure::new(format!("lease {id} has ended"))),
                _ => break,
            }
        }
        if stop.load(Ordering::Relaxed) {
            break;
        }
        sleep(RENEW_RETRY).await;
    }
    Ok(())
}

/// Renews all leases on one stream. Returns the id of one that has ended, if there is any.
async fn renew_once(client: &Client) -> Outcome<Option<i64>> {
    let request = |id| pb::LeaseKeepAliveRequest { id };
    let (requests, mut responses) = client.stream("Lease/LeaseKeepAlive", request(1)).await?;
    for id in 2..=LEASES {
        let sent = requests.send(request(id)).await;
        sent.map_err(|_| Failure::new("the stream is closed"))?;
    }
    for _ in 0..LEASES {
        let response: Option<pb::LeaseKeepAliveResponse> = responses.message().await?;
        let response = response.ok_or_else(|| Failure::new("the stream has ended"))?;
        if response.ttl <= 0 {
            return Ok(Some(response.id));
        }
    }
    Ok(None)
}

/// Checks that each member has all leases and all acknowledged writes, and no refused one.
fn check(cluster: &Cluster, writes: &Writes, kills: u64) -> Outcome<OverloadReport> {
    cluster.converge()?;
    let acknowledged = writes.acknowledged.borrow();
    let refused = writes.refused.borrow();
    for place in cluster.places() {
        let wrong = |what: String| Err(Failure::new(format!("member {place} {what}")));
        let keys = read_keys(cluster, place)?;
        if let Some(key) = acknowledged.iter().find(|key| !keys.contains(*key)) {
            return wrong(format!("lacks the acknowledged write {key:?}"));
        }
        if let Some(key) = refused.iter().find(|key| keys.contains(*key)) {
            return wrong(format!("has the refused write {key:?}"));
        }
        let list: pb::LeaseLeasesResponse =
            cluster.call(place, "Lease/LeaseLeases", pb::LeaseLeasesRequest {})?;
        if i64::try_from(list.leases.len()) != Ok(LEASES) {
            return wrong(format!("has {} of {LEASES} leases", list.leases.len()));
        }
    }
    Ok(OverloadReport {
        kills,
        sent: writes.sent.get(),
        acknowledged: acknowledged.len(),
        refused: refused.len(),
    })
}

/// Returns the keys of the writes that a member has.
fn read_keys(cluster: &Cluster, place: usize) -> Outcome<BTreeSet<Bytes>> {
    let mut keys = BTreeSet::<Bytes>::new();
    loop {
        let request = pb::RangeRequest {
            limit: PAGE_KEYS,
            keys_only: true,
            ..range_between(keys.last().cloned().unwrap_or("w/".into()), "w0")
        };
        let page: pb::RangeResponse = cluster.call(place, "KV/Range", request)?;
        keys.extend(page.kvs.into_iter().map(|kv| kv.key));
        if !page.more {
            return Ok(keys);
        }
    }
}
