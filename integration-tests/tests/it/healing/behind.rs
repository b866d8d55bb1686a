//! Tests of members whose disks are full or hang, as their clients see them.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::Duration;

use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind, Stall};
use quorate_integration_tests::skip;
use quorate_proto::etcdserverpb::{PutRequest, PutResponse};

use super::{assert_has, ctl, lead, log, quorate, wait_for};
use crate::backups::quoratectl;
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
        ..ClusterSetup::three_members(quorate(), &[])
    };
    let cluster = Cluster::start(&setup).unwrap();
    lead(&cluster, 0);
    Some(cluster)
}

/// Puts 100 kB through the leader.
fn put(cluster: &Cluster, key: &str) -> Result<(), tonic::Status> {
    let request = PutRequest {
        key: key.to_owned().into(),
        value: vec![b'v'; 100_000].into(),
        ..PutRequest::default()
    };
    cluster
        .call::<_, PutResponse>(0, "KV/Put", request)
        .map(drop)
}

/// Checks that a watcher and a writer of the last member go on with another one after `disturb`, and come back after `mend`.
fn clients_move_on(cluster: &Cluster, disturb: impl Fn(), mend: impl Fn()) {
    let (last, leader) = (cluster.member(2).endpoint(), cluster.member(0).endpoint());
    let both = format!("{last},{leader}");
    let put_k = |value| wait_for("exit 0", || ctl(&leader, &format!("put k {value}")));
    put_k("v");
    let mut watcher = Command::new(quoratectl())
        .args(["--endpoints", &both, "watch", "k", "--rev", "1"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (sender, lines) = channel();
    let output = BufReader::new(watcher.stdout.take().unwrap());
    std::thread::spawn(move || {
        output
            .lines()
            .try_for_each(|line| sender.send(line.unwrap()))
    });
    let has_seen = |value: &str| {
        let mut next = std::iter::from_fn(|| lines.recv_timeout(Duration::from_secs(60)).ok());
        next.any(|line| line == value)
    };
    assert!(has_seen("v"));
    disturb();
    put_k("vv");
    let has_moved = has_seen("vv");
    watcher.kill().unwrap();
    watcher.wait().unwrap();
    assert!(has_moved, "the watch is silent");
    for line in ["put a 1", "get a", "del a"] {
        assert_has(
            &ctl(&both, &format!("--command-timeout=30s {line}")),
            &["exit 0"],
        );
    }
    mend();
    wait_for("exit 0", || ctl(&last, "put b 1"));
}

#[test]
fn clients_of_a_member_with_a_full_disk_move_on() {
    let _turn = share_machine();
    let Some(cluster) = cluster_on(DiskKind::Small) else {
        return;
    };
    // The second filling takes the space of the reserve.
    let fill = || {
        wait_for("true", || {
            cluster.fill_disk(2, true).unwrap();
            let log = log(&cluster, 2);
            (log.contains("takes no entries") || log.contains("a write has failed")).to_string()
        });
    };
    clients_move_on(&cluster, fill, || cluster.fill_disk(2, false).unwrap());
}

#[test]
fn clients_of_a_member_whose_disk_hangs_move_on() {
    let _turn = share_machine();
    let Some(cluster) = cluster_on(DiskKind::Slow) else {
        return;
    };
    let stall = |hold| {
        let stall = Stall {
            hold,
            ..Stall::default()
        };
        cluster.stall_disk(2, stall).unwrap();
    };
    clients_move_on(&cluster, || stall(true), || stall(false));
    assert_has(&log(&cluster, 2), &[BEHIND]);
}

#[test]
fn leader_with_more_room_refuses_puts_before_its_followers_cannot_take_a_deletion() {
    const LEFT_BYTES: u64 = 40 << 20;
    let _turn = share_machine();
    let Some(cluster) = cluster_on(DiskKind::Small) else {
        return;
    };
    for place in [1, 2] {
        let dir = cluster.member(place).data_dir();
        let stats = rustix::fs::statvfs(&dir).unwrap();
        let ballast = std::fs::File::create(dir.join("other")).unwrap();
        let bytes = stats.f_bavail * stats.f_frsize - LEFT_BYTES;
        rustix::fs::fallocate(&ballast, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
    }
    for place in [1, 2] {
        wait_for("the disk is nearly full", || log(&cluster, place));
    }
    // Each pause lets the followers report their room, and flush.
    for round in 0..3 {
        std::thread::sleep(Duration::from_millis(1_200));
        let refusal = (0..1_000).find_map(|n| put(&cluster, &format!("p{round}/{n}")).err());
        assert_has(refusal.unwrap().message(), &["database space exceeded"]);
    }
    assert_has(
        &ctl(&cluster.member(0).endpoint(), "del --prefix p"),
        &["exit 0"],
    );
}
