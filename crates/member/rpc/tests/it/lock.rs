//! The service `Lock` on a real member.
use std::cell::Cell;
use std::rc::Rc;

use prost::Message as _;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tokio::task::{JoinHandle, spawn_local};

use crate::auth::{enable, login};
use crate::echo_server::{self, framed, post, run};
use crate::http1::scrape;
use crate::member::{CallError, Client, TestMember, call_error};

const LOCK: &str = "/v3lockpb.Lock/Lock";
const SESSION_EXPIRED: &str = "mutex: session is expired";

pub(crate) async fn grant(client: &Client, id: i64, ttl: i64) {
    let request = pb::LeaseGrantRequest { ttl, id };
    let path = "/etcdserverpb.Lease/LeaseGrant";
    let _: pb::LeaseGrantResponse = client.call(path, &request).await.unwrap();
}

pub(crate) async fn revoke(client: &Client, id: i64) {
    let path = "/etcdserverpb.Lease/LeaseRevoke";
    let request = pb::LeaseRevokeRequest { id };
    let _: pb::LeaseRevokeResponse = client.call(path, &request).await.unwrap();
}

fn request(name: &str, lease: i64) -> LockRequest {
    let name = name.to_owned().into();
    LockRequest { name, lease }
}

/// Returns the revision in the header, and the key.
pub(crate) async fn lock(
    client: &Client,
    name: &str,
    lease: i64,
) -> Result<(i64, String), CallError> {
    let locked: LockResponse = client.call(LOCK, &request(name, lease)).await?;
    let key = String::from_utf8(locked.key.to_vec()).unwrap();
    Ok((locked.header.unwrap().revision, key))
}

pub(crate) async fn unlock(client: &Client, key: &str) -> Result<i64, CallError> {
    let key = key.to_owned().into();
    let request = UnlockRequest { key };
    let unlocked: UnlockResponse = client.call("/v3lockpb.Lock/Unlock", &request).await?;
    Ok(unlocked.header.unwrap().revision)
}

type Locking = JoinHandle<Result<(i64, String), CallError>>;

/// Starts to wait for a lock, and returns when the key is in the queue.
pub(crate) async fn begin_lock(client: &Client, name: &'static str, lease: i64) -> Locking {
    let own = client.clone();
    let locking = spawn_local(async move { lock(&own, name, lease).await });
    wait_for_key(client, &format!("{name}/{lease:x}"), 1).await;
    locking
}

/// Waits until a key exists (1) or not (0).
pub(crate) async fn wait_for_key(client: &Client, key: &str, count: i64) {
    while client.get(key).await.unwrap().count != count {
        tokio::task::yield_now().await;
    }
}

#[test]
fn locks_have_the_keys_and_revisions_of_etcd() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        for id in [1, 0xabc, 3] {
            grant(&client, id, 100).await;
        }
        let first = Ok((2, "a/1".to_owned()));
        assert_eq!(lock(&client, "a", 1).await, first);
        assert_eq!(lock(&client, "a", 1).await, first, "it has the lock");
        assert_eq!(lock(&client, "b", 1).await, Ok((3, "b/1".to_owned())));
        let second = begin_lock(&client, "a", 0xabc).await;
        let third = begin_lock(&client, "a", 3).await;
        client.put("x", "y").await.unwrap();
        assert_eq!(unlock(&client, "a/1").await, Ok(7));
        assert_eq!(second.await.unwrap(), Ok((7, "a/abc".to_owned())));
        // The lock is also free when its lease ends, or when a client deletes its key.
        revoke(&client, 0xabc).await;
        assert_eq!(third.await.unwrap(), Ok((8, "a/3".to_owned())));
        let (revision, key) = lock(&client, "c", 0).await.unwrap();
        assert!(revision == 9 && key.starts_with("c/"), "{key}");
        assert_eq!(
            lock(&client, "a", 77).await,
            Err(call_error(2, "etcdserver: requested lease not found"))
        );
        assert_eq!(unlock(&client, "nothing").await, Ok(9));
        assert_eq!(
            unlock(&client, "").await,
            Err(call_error(2, "etcdserver: key is not provided"))
        );
    });
}

#[test]
fn cancelled_wait_leaves_the_queue() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        for id in 1..=4 {
            grant(&client, id, 100).await;
        }
        lock(&client, "a", 1).await.unwrap();
        let cancelled = begin_lock(&client, "a", 2).await;
        let last = begin_lock(&client, "a", 3).await;
        cancelled.abort();
        wait_for_key(&client, "a/2", 0).await;
        let hurried = post(LOCK).header("grpc-timeout", "100m").body(()).unwrap();
        let body = framed(&request("a", 4).encode_to_vec());
        let late = echo_server::call(client.http(), hurried, Some(body)).await;
        assert_eq!(
            late.unwrap().status(),
            call_error(4, "context deadline exceeded")
        );
        wait_for_key(&client, "a/4", 0).await;
        assert!(!last.is_finished(), "the first lease still has the lock");
        unlock(&client, "a/1").await.unwrap();
        assert_eq!(last.await.unwrap().unwrap().1, "a/3");
    });
}

#[test]
fn wait_ends_with_its_lease() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        grant(&client, 1, 100).await;
        grant(&client, 2, 1).await;
        lock(&client, "a", 1).await.unwrap();
        // Nothing renews the lease, so it expires.
        assert_eq!(
            lock(&client, "a", 2).await,
            Err(call_error(2, SESSION_EXPIRED))
        );
        assert_eq!(client.get("a/1").await.unwrap().count, 1);
    });
}

#[test]
fn wait_ends_when_the_member_stops() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        grant(&client, 1, 100).await;
        grant(&client, 2, 100).await;
        lock(&client, "a", 1).await.unwrap();
        let waiting = begin_lock(&client, "a", 2).await;
        member.begin_stop();
        assert_eq!(
            waiting.await.unwrap(),
            Err(call_error(14, "etcdserver: server stopped"))
        );
    });
}

#[test]
fn callers_need_the_permissions_for_the_keys() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        grant(&client, 1, 100).await;
        grant(&client, 2, 100).await;
        enable(&client).await;
        let root = login(&client, "root", "pw").await.unwrap();
        let alice = login(&client, "alice", "pw").await.unwrap();
        assert_eq!(
            lock(&client, "a", 1).await,
            Err(call_error(2, "etcdserver: user name is empty"))
        );
        let denied = call_error(2, "etcdserver: permission denied");
        assert_eq!(lock(&alice, "a", 1).await, Err(denied.clone()));
        lock(&root, "a", 1).await.unwrap();
        assert_eq!(unlock(&alice, "a/1").await, Err(denied));
        begin_lock(&root, "a", 2).await.abort();
        wait_for_key(&root, "a/2", 0).await;
    });
}

/// Returns the number of events that the member has sent to watchers.
async fn events_sent(member: &TestMember) -> usize {
    let metrics = scrape(member.addr).await;
    let prefix = "etcd_debugging_mvcc_events_total ";
    let line = metrics.lines().find_map(|line| line.strip_prefix(prefix));
    line.unwrap().parse().unwrap()
}

#[test]
fn each_release_of_a_lock_wakes_one_of_many_waiters() {
    let waiters: usize = test_size::pick(100, 1_000);
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let (_, first) = lock(&client, "a", 0).await.unwrap();
        let holders = Rc::new(Cell::new(0));
        let waiting: Vec<_> = (0..waiters)
            .map(|_| {
                let client = client.clone();
                let holders = holders.clone();
                spawn_local(async move {
                    let (_, key) = lock(&client, "a", 0).await.unwrap();
                    assert_eq!(holders.replace(1), 0, "another one has the lock");
                    client.put("data", "x").await.unwrap();
                    holders.set(0);
                    unlock(&client, &key).await.unwrap();
                })
            })
            .collect();
        let queue = pb::RangeRequest {
            key: "a/".into(),
            range_end: "a0".into(),
            count_only: true,
            ..Default::default()
        };
        let count = async || {
            let counted = client.call("/etcdserverpb.KV/Range", &queue).await;
            counted.map(|counted: pb::RangeResponse| counted.count)
        };
        while count().await.unwrap() <= i64::try_from(waiters).unwrap() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        unlock(&client, &first).await.unwrap();
        for waiting in waiting {
            waiting.await.unwrap();
        }
        // The count is updated every second.
        while events_sent(&member).await < waiters / 2 {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        assert!(events_sent(&member).await <= waiters);
    });
}
