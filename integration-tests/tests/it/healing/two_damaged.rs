//! Tests of damaged pages with small values, in clusters that cannot simply spare the member.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::http1::http_get;
use quorate_integration_tests::requests::{put_op, txn_request};
use quorate_integration_tests::{ctl, ctl_ok};
use quorate_proto::etcdserverpb::TxnResponse;

use super::repair::{REPAIRED, database};
use super::{lead, wait_for};
use crate::assertions::assert_has;
use crate::launch::{direct_cluster, quorate};
use crate::machine::share_machine;

/// Mark in the value that is damaged on the member at each place.
const MARKS: [&str; 3] = ["", "MARK-ONE", "MARK-TWO"];

fn fill(cluster: &Cluster, prefix: &str, hundreds: usize) {
    for hundred in 0..hundreds {
        let put = |n| put_op(format!("{prefix}{hundred:03}{n:02}"), "v".repeat(400));
        let txn = txn_request((0..100).map(put).collect());
        let _: TxnResponse = cluster.call(0, "KV/Txn", txn).unwrap();
    }
}

/// Returns a cluster that the first member leads. The pages with the marks are in the files of the others, and in no cache.
fn cluster_with_cold_marks(args: &[&str]) -> Cluster {
    let mut cluster = direct_cluster(
        vec![quorate()],
        &[args, &["--memory-limit=67108864"]].concat(),
    );
    lead(&cluster, 0);
    for place in [1, 2] {
        fill(&cluster, &format!("a{place}"), 2);
        let put = format!("put cold{place} {}", MARKS[place]);
        ctl_ok(&cluster.member(0).endpoint(), &put);
    }
    fill(&cluster, "c", 120);
    cluster.converge().unwrap();
    for place in [1, 2] {
        let peers = cluster.member(place).data_dir().join("member/peers.json");
        wait_for("http", || fs::read_to_string(&peers).unwrap_or_default());
        stop(&mut cluster, place);
        cluster.start_with(place, &[]).unwrap();
    }
    cluster
}

fn stop(cluster: &mut Cluster, place: Place) {
    cluster.begin_stop(place).unwrap();
    cluster.end_stop(place).unwrap();
}

fn damage(cluster: &Cluster, place: Place) {
    let path = database(cluster, place);
    let mark = MARKS[place].as_bytes();
    let bytes = fs::read(&path).unwrap();
    let file = File::options().write(true).open(&path).unwrap();
    let found = (0..)
        .zip(bytes.windows(mark.len()))
        .filter(|(_, at)| *at == mark);
    assert!(
        found
            .map(|(at, _)| file.write_all_at(b"L", at).unwrap())
            .count()
            > 0
    );
    file.sync_all().unwrap();
}

fn assert_repaired(cluster: &mut Cluster, place: Place) {
    wait_for(REPAIRED, || cluster.log(place));
    let read = format!("get cold{place} --consistency s");
    wait_for(MARKS[place], || {
        ctl(&cluster.member(place).endpoint(), &read)
    });
    assert!(!cluster.has_ended(place).unwrap());
}

#[test]
fn two_members_with_different_damage_are_repaired_while_the_leader_keeps_its_quorum() {
    let _turn = share_machine();
    let mut cluster = cluster_with_cold_marks(&[]);
    let term = cluster.status(0).unwrap().raft_term;
    damage(&cluster, 1);
    damage(&cluster, 2);
    assert_has(
        &ctl(&cluster.member(1).endpoint(), "scrub"),
        &["checksum mismatches"],
    );
    assert_repaired(&mut cluster, 1);
    assert_repaired(&mut cluster, 2);
    cluster.converge().unwrap();
    assert_eq!(cluster.status(0).unwrap().raft_term, term);
}

#[test]
fn two_members_that_do_not_start_are_repaired_by_the_third_without_a_quorum() {
    let _turn = share_machine();
    let mut cluster = cluster_with_cold_marks(&[]);
    for place in [1, 2] {
        stop(&mut cluster, place);
        damage(&cluster, place);
    }
    cluster.begin_start(1).unwrap();
    cluster.begin_start(2).unwrap();
    assert_repaired(&mut cluster, 1);
    assert_repaired(&mut cluster, 2);
    cluster.converge().unwrap();
}

#[test]
fn comparison_and_compaction_do_not_stop_a_damaged_member_that_the_quorum_needs() {
    let _turn = share_machine();
    let mut cluster = cluster_with_cold_marks(&[]);
    let leader = cluster.member(0).endpoint();
    let damaged = cluster.member(1).endpoint();
    damage(&cluster, 1);
    stop(&mut cluster, 2);
    assert_has(&ctl(&leader, "scrub"), &["found no damage"]);
    wait_for("is corrupt at byte", || cluster.log(1));
    for line in ["compaction 100 --physical", "put after 1", "get c00000"] {
        ctl_ok(&damaged, line);
    }
    assert!(!cluster.log(1).contains("cannot continue"));
    assert_has(&http_get(&damaged, "/readyz"), &[" 200 "]);
    cluster.start_with(2, &[]).unwrap();
    assert_repaired(&mut cluster, 1);
}

#[test]
fn member_that_can_neither_compact_nor_be_repaired_leaves_before_it_fills_the_quota() {
    let _turn = share_machine();
    let mut cluster =
        cluster_with_cold_marks(&["--repair=false", "--quota-backend-bytes=12000000"]);
    let leader = cluster.member(0).endpoint();
    damage(&cluster, 1);
    assert_has(&ctl(&leader, "scrub"), &["found no damage"]);
    wait_for("is corrupt at byte", || cluster.log(1));
    assert!(!cluster.has_ended(1).unwrap());
    // Each round replaces half a megabyte.
    wait_for("true", || {
        fill(&cluster, "c", 10);
        let revision = cluster.status(0).unwrap().header.unwrap().revision;
        ctl_ok(&leader, &format!("compaction {revision} --physical"));
        std::thread::sleep(std::time::Duration::from_millis(400));
        cluster.has_ended(1).unwrap().to_string()
    });
    assert_has(&cluster.log(1), &["compactions free no space"]);
    assert_eq!(ctl(&leader, "alarm list"), "exit 0");
}

#[test]
fn damaged_member_restores_the_quorum_while_another_is_down_and_keeps_its_file() {
    let _turn = share_machine();
    let mut cluster = cluster_with_cold_marks(&[]);
    cluster.kill(2).unwrap();
    stop(&mut cluster, 1);
    damage(&cluster, 1);
    cluster.start_with(1, &[]).unwrap();
    assert_repaired(&mut cluster, 1);
    wait_for("exit 0", || ctl(&cluster.member(1).endpoint(), "put k v"));
    assert!(
        cluster
            .member(1)
            .data_dir()
            .join("member/quorate.db.replaced")
            .exists()
    );
}
