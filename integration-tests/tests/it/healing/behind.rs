//! Tests of members whose disks are full or hang, as their clients see them.

use std::time::Duration;

use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind, Stall};
use quorate_integration_tests::requests::{key_watcher, put_request, watch_request};
use quorate_integration_tests::{Client, ctl, runtime, skip};
use quorate_proto::etcdserverpb::{PutRequest, PutResponse, WatchResponse};

use super::{lead, wait_for};
use crate::launch::quorate;
use crate::machine::share_machine;

const BEHIND: &str = "does not keep up with its leader";

/// Starts a cluster that the first member leads, or returns `None` if this machine has no such disks.
fn cluster_on(disk: DiskKind) -> Option<Cluster> {
    if let Some(reason) = disk.missing_requirement() {
        skip(&format!("all: {reason}")).unwrap();
        return None;
    }
    let setup = ClusterSetup {
        disk,
        ..ClusterSetup::three_members(vec![quorate()], &[])
    };
    let cluster = Cluster::start(&setup).unwrap();
    lead(&cluster, 0);
    Some(cluster)
}

fn put_of(bytes: usize) -> PutRequest {
    put_request("k", vec![b'v'; bytes])
}

#[test]
fn stalled_disk_ends_no_watch_and_fails_no_put() {
    let _turn = share_machine();
    let Some(cluster) = cluster_on(DiskKind::Slow) else {
        return;
    };
    let stall = |hold| {
        cluster
            .stall_disk(
                2,
                Stall {
                    hold,
                    ..Stall::default()
                },
            )
            .unwrap()
    };
    let runtime = runtime();
    runtime.unwrap().block_on(async {
        let client = Client::connect(&cluster.member(2).endpoint())
            .await
            .unwrap();
        let request = watch_request(key_watcher("k"));
        let (_requests, mut watch) = client
            .stream::<_, WatchResponse>("Watch/Watch", request)
            .await
            .unwrap();
        assert!(watch.message().await.unwrap().unwrap().created);
        stall(true);
        wait_for("exit 0", || {
            ctl(&cluster.member(0).endpoint(), "put k first")
        });
        wait_for(BEHIND, || cluster.log(2));
        let resume = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            stall(false);
        };
        let (put, ()) = tokio::join!(client.call::<_, PutResponse>("KV/Put", put_of(1)), resume);
        put.unwrap();
        let events = watch.message().await.unwrap().unwrap().events;
        assert_eq!(events[0].kv.as_ref().unwrap().value, "first");
    });
}

#[test]
fn member_on_a_full_disk_serves_from_its_reserve_and_then_closes_its_port() {
    let _turn = share_machine();
    let Some(mut cluster) = cluster_on(DiskKind::Small) else {
        return;
    };
    let endpoint = cluster.member(2).endpoint();
    super::wait_for_reserve(&cluster, 2);
    let put_through = |place| {
        cluster.fill_disk(2, true).unwrap();
        cluster.call::<_, PutResponse>(place, "KV/Put", put_of(500_000))
    };
    cluster.fill_disk(2, true).unwrap();
    wait_for("the disk is full", || cluster.log(2));
    // This is more than the first WAL segment holds.
    for _ in 0..30 {
        put_through(2).unwrap();
    }
    wait_for("a write has failed on a full disk", || {
        (0..5).for_each(|_| drop(put_through(0)));
        cluster.log(2)
    });
    cluster.fill_disk(2, true).unwrap();
    assert!(std::net::TcpStream::connect(&endpoint).is_err());

    // It starts again, but cannot catch up while the others are paused.
    (0..2).for_each(|place| cluster.pause(place, true).unwrap());
    let logged = cluster.log(2).len();
    cluster.fill_disk(2, false).unwrap();
    wait_for("starting a new election", || {
        cluster.log(2).split_off(logged)
    });
    assert!(std::net::TcpStream::connect(&endpoint).is_err());
    (0..2).for_each(|place| cluster.pause(place, false).unwrap());
    wait_for("exit 0", || ctl(&endpoint, "put b 1"));
    cluster.converge().unwrap();
}
