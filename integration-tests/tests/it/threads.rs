//! Tests of the threads of a member, and of their stacks.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::thread::sleep;
use std::time::Duration;

use prost::encoding::encode_varint;
use quorate_integration_tests::cluster::{Cgroup, Cluster, Place};
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::requests::range_between;
use quorate_integration_tests::{Client, Failure, Outcome, runtime, skip};
use quorate_proto::etcdserverpb as pb;
use rustix::process::Signal;

use crate::bad_input::call_raw;
use crate::launch::start_cluster;
use crate::machine::{lock_machine, share_machine};
use crate::operators::{fill, wait_for_line};
use crate::snapshots::{assert_equal_databases, cluster_with_isolated_follower};

/// Time after which the pools have only the threads that they keep.
const POOLS_SHRUNK: Duration = Duration::from_secs(11);

/// Most levels of nested transactions that etcd decodes.
const LEVELS_MAX: usize = 4_999;

#[test]
fn cluster_needs_no_new_thread() {
    let Ok(cgroup) = Cgroup::create("pids") else {
        return skip("all: needs the pids controller of cgroup v1").unwrap();
    };
    let _machine_share = share_machine();
    let (cluster, leader, behind) = cluster_with_isolated_follower();
    // With these, a list is too long for a connection thread.
    fill(&cluster, leader, 1_100);
    cgroup.set("pids.max", "1").unwrap();
    for place in cluster.places() {
        let pid = cluster.member(place).pid();
        cgroup.set("cgroup.procs", &pid.to_string()).unwrap();
    }
    sleep(POOLS_SHRUNK);

    cluster.network().heal();
    wait_for_line(&cluster, behind, &["\"applied snapshot\""]);
    eventually("a new leader", || {
        let leader = cluster.wait_leader()?;
        Ok(cluster.move_leader(leader, behind)?)
    });
    fill(&cluster, behind, 1);
    for place in cluster.places() {
        let list = range_between("key-", "key.");
        let listed: pb::RangeResponse = cluster.call(place, "KV/Range", list).unwrap();
        assert_eq!(listed.kvs.len(), 1_100);
        cluster.begin_defragment(place).unwrap().join().unwrap();
    }
    assert_eq!(cluster.defragmented(), 3);
    assert_equal_databases(&cluster);
}

/// Returns the number of times that the threads of a member with this name have gone to sleep.
fn sleeps_of(cluster: &Cluster, place: Place, name: &str) -> Vec<u64> {
    let tasks = fs::read_dir(format!("/proc/{}/task", cluster.member(place).pid())).unwrap();
    let statuses =
        tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("status")).ok());
    let named = statuses.filter(|status| status.starts_with(&format!("Name:\t{name}\n")));
    let sleeps = |status: String| {
        let mut lines = status.lines();
        let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:\t"));
        count.unwrap().parse().unwrap()
    };
    named.map(sleeps).collect()
}

#[test]
fn large_entries_reach_each_follower_through_a_thread_of_its_own() {
    const PUTS: u64 = 30;
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&["--max-procs=16"]);
    eventually("large puts through both threads", || {
        let leader = cluster.wait_leader()?;
        let before = sleeps_of(&cluster, leader, "peer-streams");
        for _ in 0..PUTS {
            cluster.put(leader, "large", vec![0; 100_000])?;
        }
        let after = sleeps_of(&cluster, leader, "peer-streams");
        let busy = before
            .iter()
            .zip(&after)
            .filter(|(before, after)| *after - *before > PUTS / 2);
        match busy.count() {
            2 => Ok(()),
            _ => Err(Failure::new(format!("sleeps: {before:?}, then {after:?}"))),
        }
    });
    cluster.converge().unwrap();
    cluster.begin_stop(0).unwrap();
    assert_ne!(
        cluster.end_stop(0).unwrap().signal(),
        Some(Signal::ABORT.as_raw())
    );
}

/// Encodes a field with a length.
fn field(number: u8, value: &[u8]) -> Vec<u8> {
    let mut encoded = vec![number << 3 | 2];
    encode_varint(value.len() as u64, &mut encoded);
    encoded.extend(value);
    encoded
}

/// Sends a transaction that has an encoded operation at its deepest level.
fn call_nested(cluster: &Cluster, place: Place, operation: &[u8]) -> Outcome {
    let mut txn = field(2, operation);
    for _ in 1..LEVELS_MAX {
        txn = field(2, &field(4, &txn));
    }
    let runtime = runtime().unwrap();
    runtime.block_on(async {
        let client = Client::lazy(&cluster.member(place).endpoint()).unwrap();
        call_raw(&client, "/etcdserverpb.KV/Txn", &txn).await?;
        Ok(())
    })
}

#[test]
fn deepest_transactions_fit_the_stacks_of_all_members_and_of_a_restart() {
    // Encoding such a transaction takes seconds in a debug build, and must end within the timeout of a request.
    let _machine = lock_machine();
    let args = ["--max-txn-ops=10000"];
    let mut cluster = start_cluster(&args);
    cluster.wait_leader().unwrap();
    let key = field(1, b"key");
    // A put, a range and a deletion, each through another member.
    for (place, kind) in [2, 1, 3].into_iter().enumerate() {
        eventually("a nested transaction", || {
            call_nested(&cluster, place, &field(kind, &key))
        });
    }
    cluster.kill(0).unwrap();
    cluster.begin_start(0).unwrap();
    cluster.end_start(0).unwrap();
    assert!(cluster.converge().unwrap() >= 3);
}
