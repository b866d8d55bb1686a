//! Tests of `--rejoin`.

use std::fs;

use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::{Binary, ctl, ctl_ok};

use super::{among_etcd, flip_marks, lead, wait_for};
use crate::assertions::assert_has;
use crate::launch::{direct_cluster, new_member, quorate};
use crate::machine::share_machine;

/// Starts a cluster that has the key `marked`, and stops the first member, as a follower of the last.
fn cluster_without_first(binaries: Vec<Binary>) -> Cluster {
    let mut cluster = direct_cluster(
        binaries,
        &[
            "ETCD_REJOIN=true",
            "ETCD_REJOIN_INTERVAL=none",
            "--election-timeout=500",
        ],
    );
    lead(&cluster, 2);
    for line in ["put marked MARK", "put a 1", "put b 2"] {
        ctl_ok(&cluster.member(2).endpoint(), line);
        cluster.converge().unwrap();
    }
    cluster.kill(0).unwrap();
    cluster
}

/// Starts a stopped member, and checks that this process becomes one of three voters, with the data.
fn assert_rejoins(cluster: &mut Cluster, place: Place) {
    cluster.begin_start(place).unwrap();
    cluster.wait_rejoined(place).unwrap();
    let endpoint = cluster.member(place).endpoint();
    wait_for("MARK", || ctl(&endpoint, "get marked"));
    assert_eq!(cluster.list().unwrap().len(), 3);
    assert!(
        !cluster
            .member(place)
            .data_dir()
            .join("member/rejoin.json")
            .exists()
    );
}

#[test]
fn member_rejoins_on_an_empty_disk_and_again_when_its_volume_is_back() {
    lose_and_return("member");
}

#[test]
fn member_rejoins_without_its_log_and_again_when_that_is_back() {
    lose_and_return("member/wal");
}

fn lose_and_return(path: &str) {
    let _turn = share_machine();
    let mut cluster = cluster_without_first(vec![quorate()]);
    let data = cluster.member(0).data_dir().join(path);
    let volume = cluster.dir().join("volume");
    fs::rename(&data, &volume).unwrap();
    assert_rejoins(&mut cluster, 0);
    assert_has(
        &ctl(&cluster.member(0).endpoint(), "doctor"),
        &["3 of 3 voters", "rejoined under a new ID"],
    );

    cluster.kill(0).unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&volume, &data).unwrap();
    assert_rejoins(&mut cluster, 0);
}

fn rejoin_with_a_damaged_log(binaries: Vec<Binary>) {
    let _turn = share_machine();
    let mut cluster = cluster_without_first(binaries);
    let wal = cluster.member(0).data_dir().join("member/wal");
    let mut files = fs::read_dir(&wal).unwrap().map(|file| file.unwrap().path());
    let segment = files
        .find(|path| path.extension().is_some_and(|end| end == "wal"))
        .unwrap();
    flip_marks(&segment);
    assert_rejoins(&mut cluster, 0);
    assert_has(&cluster.log(0), &["needs a new ID", "checksum"]);
    assert!(
        wal.join("replaced")
            .join(segment.file_name().unwrap())
            .exists()
    );
}

#[test]
fn member_with_a_damaged_log_rejoins_and_keeps_the_evidence() {
    rejoin_with_a_damaged_log(vec![quorate()]);
}

#[test]
#[ignore = "needs a real etcd"]
fn member_rejoins_under_a_leader_of_etcd() {
    rejoin_with_a_damaged_log(among_etcd(true));
}

#[test]
fn twin_evicts_no_member_even_if_that_is_down() {
    let _turn = share_machine();
    let cluster = cluster_without_first(vec![quorate()]);
    let named = |place| format!("m{place}={}", cluster.member(place).peer_url());
    let twin = new_member(&[
        "--rejoin",
        "--name=m0",
        "--initial-cluster-token=chaos",
        &format!(
            "--initial-advertise-peer-urls={}",
            cluster.member(0).peer_url()
        ),
        &format!("--initial-cluster={}", [0, 1, 2].map(named).join(",")),
    ]);
    let _twin = twin.spawn().unwrap();
    wait_for("do not lead to this process", || twin.log());
    assert!(
        cluster
            .list()
            .unwrap()
            .iter()
            .any(|m| m.id == cluster.id(0))
    );
    assert!(!twin.data_dir().join("member").exists());
}

#[test]
fn two_empty_members_of_three_found_no_cluster_and_evict_nobody() {
    let _turn = share_machine();
    let mut cluster = cluster_without_first(vec![quorate()]);
    let volume = cluster.dir().join("volume");
    cluster.kill(1).unwrap();
    cluster.kill(2).unwrap();
    cluster.member(0).wipe().unwrap();
    fs::rename(cluster.member(1).data_dir(), &volume).unwrap();
    for place in [0, 1] {
        cluster.begin_start(place).unwrap();
    }
    for place in [0, 1] {
        wait_for("only when all initial members respond", || {
            cluster.log(place)
        });
    }
    cluster.begin_start(2).unwrap();
    wait_for("no quorum without", || cluster.log(0) + &cluster.log(1));
    assert!(!cluster.member(0).data_dir().join("member").exists());

    cluster.kill(1).unwrap();
    cluster.member(1).wipe().unwrap();
    fs::rename(&volume, cluster.member(1).data_dir()).unwrap();
    cluster.begin_start(1).unwrap();
    cluster.wait_rejoined(0).unwrap();
    let ids = Vec::from_iter(cluster.list().unwrap().iter().map(|m| m.id));
    assert!(ids.contains(&cluster.id(1)) && ids.contains(&cluster.id(2)));
    wait_for("MARK", || ctl(&cluster.member(0).endpoint(), "get marked"));
}

#[test]
fn two_empty_members_found_no_cluster_while_the_third_lacks_its_log() {
    let _turn = share_machine();
    let mut cluster = cluster_without_first(vec![quorate()]);
    // A stop flushes its database.
    cluster.start_with(0, &[]).unwrap();
    cluster.begin_stop(0).unwrap();
    cluster.end_stop(0).unwrap();
    for place in [1, 2] {
        cluster.kill(place).unwrap();
        cluster.member(place).wipe().unwrap();
    }
    fs::remove_dir_all(cluster.member(0).data_dir().join("member/wal")).unwrap();
    for place in 0..3 {
        cluster.begin_start(place).unwrap();
    }
    wait_for("no other voter responds", || cluster.log(0));
    for place in [1, 2] {
        wait_for("and are empty", || cluster.log(place));
        assert!(!cluster.member(place).data_dir().join("member").exists());
    }
}

#[test]
fn member_that_an_operator_has_removed_stays_out() {
    let _turn = share_machine();
    let mut cluster = cluster_without_first(vec![quorate()]);
    cluster.remove(0).unwrap();
    cluster.begin_start(0).unwrap();
    assert!(cluster.end_stop(0).unwrap().success());
    cluster.member(0).wipe().unwrap();
    cluster.begin_start(0).unwrap();
    assert!(!cluster.end_stop(0).unwrap().success());
    assert_has(&cluster.log(0), &["has no member with its peer URLs"]);
    assert_eq!(cluster.list().unwrap().len(), 2);
}
