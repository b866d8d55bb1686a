//! L1: tests with much more load than a cluster can handle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_integration_tests::Client;
use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::requests::{put_request, range_request};
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutResponse, RangeResponse,
};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::launch::{cluster_of, quorate, start_cluster};
use crate::machine::lock_machine;
use crate::pauses::background_runtime;

/// Number of concurrent requests that keep the cluster busy. The next constant is far too many.
const BUSY: usize = 100;
const TOO_MANY: usize = 10 * BUSY;
/// Number of concurrent requests per connection.
const PER_CONNECTION: usize = 50;
const BUSY_TIME: Duration = Duration::from_secs(4);
const OVERLOAD_TIME: Duration = Duration::from_secs(15);
/// Number of leases that are renewed during the whole test.
const LEASES: i64 = 60;
const TTL_S: i64 = 10;
const RENEWAL: Duration = Duration::from_millis(1_500);
/// Time limit of a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum memory of a member in MiB.
const MEMORY_MIB_MAX: u64 = 1_024;
/// Maximum ratio between the normal throughput and that under overload. The real figures are printed.
const SLOWDOWN_MAX: u64 = 5;
/// Long election timeouts, so that a busy machine causes no leader change.
const ARGS: [&str; 2] = ["--heartbeat-interval=200", "--election-timeout=4000"];

fn client(runtime: &Runtime, cluster: &Cluster, place: Place) -> Client {
    let endpoint = cluster.member(place).endpoint();
    let _inside = runtime.enter();
    Client::lazy(&endpoint).unwrap()
}

/// Sends puts with a constant number of concurrent requests. Returns the numbers of acknowledged and of failed ones.
fn load(runtime: &Runtime, cluster: &Cluster, under_way: usize, time: Duration) -> (u64, u64) {
    let counts = Arc::new((AtomicU64::new(0), AtomicU64::new(0)));
    let end = Instant::now() + time;
    let places = cluster.places();
    let mut workers = JoinSet::new();
    let connections = under_way.div_ceil(PER_CONNECTION);
    for connection in 0..connections {
        let client = client(runtime, cluster, places[connection % places.len()]);
        for number in 0..under_way / connections {
            let client = client.clone();
            let counts = Arc::clone(&counts);
            let work = async move {
                let key = format!("load/{connection}/{number}");
                while Instant::now() < end {
                    let request = put_request(key.clone(), vec![b'x'; 1_000]);
                    let put = client.call::<_, PutResponse>("KV/Put", request);
                    match timeout(ANSWER_TIMEOUT, put).await {
                        Ok(Ok(_)) => counts.0.fetch_add(1, Relaxed),
                        _ => counts.1.fetch_add(1, Relaxed),
                    };
                }
            };
            workers.spawn_on(work, runtime.handle());
        }
    }
    runtime.block_on(workers.join_all());
    (counts.0.load(Relaxed), counts.1.load(Relaxed))
}

/// Renews a lease repeatedly, each time on a new stream. Returns an error if the lease no longer exists.
async fn keep_lease_alive(client: Client, lease: i64, end: Arc<AtomicBool>) -> Result<(), String> {
    while !end.load(Relaxed) {
        let request = LeaseKeepAliveRequest { id: lease };
        let renewal = async {
            let opened =
                client.stream::<_, LeaseKeepAliveResponse>("Lease/LeaseKeepAlive", request);
            let (_requests, mut answers) = opened.await?;
            answers.message().await
        };
        match timeout(ANSWER_TIMEOUT, renewal).await {
            Ok(Ok(Some(answer))) if answer.ttl <= 0 => {
                return Err(format!("lease {lease} is gone"));
            }
            // A rejected or late renewal is repeated.
            _ => sleep(RENEWAL).await,
        }
    }
    Ok(())
}

/// Returns the size with this name in the status of a process.
pub(crate) fn memory_mib(pid: u32, name: &str) -> u64 {
    quorate_integration_tests::inspect::memory_mib(pid, name)
        .unwrap()
        .into()
}

/// L1: ten times more load than the cluster can handle must cause no leader change and no lease expiry. The memory must stay
/// limited, and the throughput must not collapse.
#[test]
fn overload_causes_no_leader_change_and_no_lease_expiry() {
    let _machine_lock = lock_machine();
    let cluster = start_cluster(&ARGS);
    let runtime = background_runtime();
    let leader = cluster.wait_leader().unwrap();
    let end = Arc::new(AtomicBool::new(false));
    let mut holders = JoinSet::new();
    for lease in 1..=LEASES {
        let request = LeaseGrantRequest {
            id: lease,
            ttl: TTL_S,
        };
        let _: LeaseGrantResponse = cluster.call(leader, "Lease/LeaseGrant", request).unwrap();
        let places = cluster.places();
        let place = places[usize::try_from(lease).unwrap() % places.len()];
        let client = client(&runtime, &cluster, place);
        holders.spawn_on(
            keep_lease_alive(client, lease, Arc::clone(&end)),
            runtime.handle(),
        );
    }
    let before = cluster.status(leader).unwrap();
    let (busy, busy_refused) = load(&runtime, &cluster, BUSY, BUSY_TIME);
    let (done, refused) = load(&runtime, &cluster, TOO_MANY, OVERLOAD_TIME);
    let after = cluster.status(leader).unwrap();
    let busy = busy / BUSY_TIME.as_secs();
    let done = done / OVERLOAD_TIME.as_secs();
    let memory: Vec<u64> = cluster
        .places()
        .into_iter()
        .map(|place| memory_mib(cluster.member(place).pid(), "VmHWM:"))
        .collect();
    println!(
        "{busy} writes a second with {BUSY} under way ({busy_refused} refused), {done} with {TOO_MANY} ({refused} refused), \
         MiB of members: {memory:?}"
    );
    assert_eq!(
        (before.raft_term, before.leader),
        (after.raft_term, after.leader),
        "the leader changed"
    );
    end.store(true, Relaxed);
    for held in runtime.block_on(holders.join_all()) {
        held.unwrap();
    }
    for lease in 1..=LEASES {
        let request = LeaseTimeToLiveRequest {
            id: lease,
            keys: false,
        };
        let told: LeaseTimeToLiveResponse = cluster
            .call(leader, "Lease/LeaseTimeToLive", request)
            .unwrap();
        assert!(told.ttl > 0, "lease {lease} ended");
    }
    assert!(memory.iter().all(|mib| *mib < MEMORY_MIB_MAX), "{memory:?}");
    assert!(done >= busy / SLOWDOWN_MAX, "overload made it collapse");
}

/// More is in flight than the members have memory for, and more is written than they can keep.
#[test]
#[cfg_attr(not(feature = "optimized"), ignore = "needs the profile ci")]
fn members_stay_within_their_memory_limit_under_large_writes() {
    const LIMIT_MIB: u64 = 256;
    let _machine_lock = lock_machine();
    let limit = format!("--memory-limit={LIMIT_MIB}MiB");
    let binaries = vec![quorate()];
    let cluster = cluster_of(binaries, &[ARGS[0], ARGS[1], &limit]);
    let runtime = background_runtime();
    let client = client(&runtime, &cluster, cluster.wait_leader().unwrap());
    let value = bytes::Bytes::from(vec![b'x'; 500_000]);
    let mut puts = JoinSet::new();
    for number in 0..400 {
        let request = put_request(format!("{}", number % 20), value.clone());
        let client = client.clone();
        let put = async move {
            client
                .call::<_, PutResponse>("KV/Put", request)
                .await
                .is_ok()
        };
        puts.spawn_on(put, runtime.handle());
    }
    let mut written = 0;
    while let Some(is_written) = runtime.block_on(puts.join_next()) {
        written += u32::from(is_written.unwrap());
        for place in cluster.places() {
            let mib = memory_mib(cluster.member(place).pid(), "RssAnon:");
            assert!(mib < LIMIT_MIB, "{mib} MiB after {written} writes");
        }
    }
    // On a busy machine, some may time out.
    assert!(written >= 200, "{written}");
}

/// They all get their read index at the same moment, and their responses together exceed the limit of the connection.
#[test]
fn concurrent_large_reads_of_one_connection_are_served_with_little_memory() {
    let _machine_lock = lock_machine();
    let binaries = vec![quorate()];
    let cluster = cluster_of(binaries, &[ARGS[0], ARGS[1], "--memory-limit=256MiB"]);
    let runtime = background_runtime();
    let client = client(&runtime, &cluster, cluster.wait_leader().unwrap());
    let put = put_request("large", vec![b'x'; 1_400_000]);
    let _: PutResponse = runtime.block_on(client.call("KV/Put", put)).unwrap();
    let mut reads = JoinSet::new();
    for _ in 0..100 {
        let client = client.clone();
        let request = range_request("large");
        let read = async move { client.call::<_, RangeResponse>("KV/Range", request).await };
        reads.spawn_on(read, runtime.handle());
    }
    while let Some(read) = runtime.block_on(reads.join_next()) {
        assert_eq!(read.unwrap().unwrap().count, 1);
    }
}
