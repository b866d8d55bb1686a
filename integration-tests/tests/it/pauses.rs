//! T3: tests of members whose process is paused for a while.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_integration_tests::cluster::{Cluster, ClusterSetup, Place};
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::requests::{put_request, range_request};
use quorate_integration_tests::{Client, Failure, runtime};
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    PutRequest, PutResponse, RangeResponse,
};
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tonic::Status;

use crate::launch::quorate;
use crate::machine::lock_machine;
use crate::membership::leader_and_follower;

/// Time limit for everything that happens without a request.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// TTL of the lease in seconds, and the interval of its renewals.
const TTL_S: u32 = 4;
const RENEWAL: Duration = Duration::from_millis(400);
/// Duration of a pause. It is longer than the timeouts of elections and requests, and than the TTL of the lease.
const PAUSE: Duration = Duration::from_secs(6);
/// Number of reads that wait at the paused member.
const READS: usize = 40;

fn put(cluster: &Cluster, place: Place, value: &str, lease: i64) -> Result<PutResponse, Status> {
    let key = if lease == 0 { "key" } else { "leased" };
    let request = PutRequest {
        lease,
        ..put_request(key, value.as_bytes().to_vec())
    };
    cluster.call(place, "KV/Put", request)
}

async fn read(client: &Client, key: &'static str) -> Result<Option<String>, Status> {
    let request = range_request(key);
    let answer: RangeResponse = client.call("KV/Range", request).await?;
    let value = answer.kvs.first().map(|kv| kv.value.to_vec());
    Ok(value.map(|value| String::from_utf8(value).unwrap()))
}

/// Renews a lease on any member that accepts it, until `until`. Returns the time until which the last renewal is valid.
async fn keep_lease_alive(clients: Vec<Client>, lease: i64, until: Instant) -> Instant {
    let mut promised = Instant::now();
    let mut next_client = 0;
    while Instant::now() < until {
        let client = &clients[next_client % clients.len()];
        let begun = Instant::now();
        let request = LeaseKeepAliveRequest { id: lease };
        let renewed = timeout(RENEWAL, async {
            let opened =
                client.stream::<_, LeaseKeepAliveResponse>("Lease/LeaseKeepAlive", request);
            let (_requests, mut answers) = opened.await.ok()?;
            answers.message().await.ok()?
        });
        match renewed.await {
            Ok(Some(answer)) if answer.ttl > 0 => {
                promised = begun + Duration::from_secs(answer.ttl.unsigned_abs());
                tokio::time::sleep(RENEWAL).await;
            }
            // Another member may succeed, so the next one is tried immediately.
            Ok(Some(_) | None) | Err(_) => next_client += 1,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    promised
}

/// Returns a runtime whose tasks run on a separate thread, which ends with the process.
pub(crate) fn background_runtime() -> Arc<Runtime> {
    let runtime = runtime();
    let runtime = Arc::new(runtime.unwrap());
    let of_thread = Arc::clone(&runtime);
    thread::spawn(move || of_thread.block_on(std::future::pending::<()>()));
    runtime
}

struct PausedCluster {
    cluster: Cluster,
    runtime: Arc<Runtime>,
    lease: i64,
}

impl PausedCluster {
    fn client(&self, place: Place) -> Client {
        let endpoint = self.cluster.member(place).endpoint();
        let _inside = self.runtime.enter();
        Client::lazy(&endpoint).unwrap()
    }

    /// Grants a lease at a member and attaches a key.
    fn grant_lease_at(&mut self, place: Place) {
        self.lease += 1;
        let lease = self.lease;
        eventually("a lease", || {
            let request = LeaseGrantRequest {
                id: lease,
                ttl: i64::from(TTL_S),
            };
            let _: LeaseGrantResponse = self.cluster.call(place, "Lease/LeaseGrant", request)?;
            Ok(put(&self.cluster, place, "leased", lease)?)
        });
    }

    fn keep_lease_alive_at(&self, places: &[Place], time: Duration) -> JoinHandle<Instant> {
        let clients = places.iter().map(|place| self.client(*place)).collect();
        let until = Instant::now() + time;
        self.runtime
            .spawn(keep_lease_alive(clients, self.lease, until))
    }

    /// Pauses a member, changes a value in the meantime, reads the value from the paused member and resumes it. Returns the
    /// numbers of answered and failed reads.
    fn pause_and_read(&mut self, paused: Place, round: usize) -> (usize, usize) {
        let old = format!("old-{round}");
        let new = format!("new-{round}");
        eventually("a put", || Ok(put(&self.cluster, paused, &old, 0)?));
        self.grant_lease_at(paused);
        let others: Vec<Place> = self.cluster.places();
        let others: Vec<Place> = others.into_iter().filter(|p| *p != paused).collect();
        let keeper = self.keep_lease_alive_at(&others, PAUSE + PAUSE / 2);
        let begun = Instant::now();
        self.cluster.pause(paused, true).unwrap();
        eventually("a put", || Ok(put(&self.cluster, others[0], &new, 0)?));
        // These reads must not return the old value, whenever they are answered.
        let mut reads = JoinSet::new();
        for _ in 0..READS {
            let client = self.client(paused);
            let read = async move { timeout(TIMEOUT, read(&client, "key")).await };
            reads.spawn_on(read, self.runtime.handle());
        }
        thread::sleep(PAUSE.saturating_sub(begun.elapsed()));
        self.cluster.pause(paused, false).unwrap();
        let mut answered = 0;
        let mut refused = 0;
        for outcome in self.runtime.block_on(reads.join_all()) {
            match outcome {
                Ok(Ok(value)) => {
                    assert_eq!(value.as_ref(), Some(&new), "a stale read after a pause");
                    answered += 1;
                }
                Ok(Err(_)) | Err(_) => refused += 1,
            }
        }
        let promised = self.runtime.block_on(keeper).unwrap();
        self.assert_lease_expires_on_time(&others, promised);
        (answered, refused)
    }

    /// Checks that a renewed lease does not expire early, but expires after its time.
    fn assert_lease_expires_on_time(&self, others: &[Place], promised: Instant) {
        let client = self.client(others[0]);
        let look = || {
            let read = async { timeout(TIMEOUT, read(&client, "leased")).await };
            self.runtime.block_on(read)
        };
        let there = look();
        if let Ok(Ok(None)) = there {
            let at = Instant::now();
            assert!(at > promised, "a lease ended {:?} early", promised - at);
        }
        eventually("the end of a lease", || match look() {
            Ok(Ok(None)) => Ok(()),
            other => Err(Failure::new(format!("{other:?}"))),
        });
    }
}

/// T3, 2.29, 2.31: after a pause, neither a leader nor a follower returns a stale read or ends a lease early.
#[test]
fn resumed_member_returns_no_stale_read_and_ends_no_lease_early() {
    let _machine_lock = lock_machine();
    let setup = ClusterSetup::three_members(vec![quorate()], &[]);
    let mut paused_cluster = PausedCluster {
        cluster: Cluster::start(&setup).unwrap(),
        runtime: background_runtime(),
        lease: 0,
    };
    let mut all = 0;
    for round in 0..4 {
        let (leader, follower) = leader_and_follower(&paused_cluster.cluster);
        let paused = if round % 2 == 0 { leader } else { follower };
        let (answered, refused) = paused_cluster.pause_and_read(paused, round);
        println!("pause {round}: {answered} reads answered, {refused} refused");
        all += answered;
    }
    assert!(all > 0, "nobody who was paused has ever answered");
}

/// T3: requests to paused and to running members must succeed, even if another member is the leader by then.
#[test]
fn writes_sent_during_pause_succeed_after_resume() {
    const SLEEP: Duration = Duration::from_secs(3);
    let _machine_lock = lock_machine();
    let setup = ClusterSetup::three_members(vec![quorate()], &[]);
    let mut paused_cluster = PausedCluster {
        cluster: Cluster::start(&setup).unwrap(),
        runtime: background_runtime(),
        lease: 0,
    };
    for is_leader_asleep in [true, false] {
        let (leader, _) = leader_and_follower(&paused_cluster.cluster);
        let places = paused_cluster.cluster.places();
        let pause = |cluster: &mut Cluster, is_paused| {
            for place in &places {
                if (*place == leader) == is_leader_asleep {
                    cluster.pause(*place, is_paused).unwrap();
                }
            }
        };
        pause(&mut paused_cluster.cluster, true);
        let mut writes = JoinSet::new();
        for place in &places {
            let client = paused_cluster.client(*place);
            let write = async move {
                let request = put_request("key", "");
                let written = client.call::<_, PutResponse>("KV/Put", request);
                timeout(TIMEOUT, written).await.unwrap().unwrap();
            };
            writes.spawn_on(write, paused_cluster.runtime.handle());
        }
        thread::sleep(SLEEP);
        pause(&mut paused_cluster.cluster, false);
        paused_cluster.runtime.block_on(writes.join_all());
    }
}
