//! Tests of `scrub`, of repairs under the same id, and of what `doctor` says about them.

use std::fs;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::{Binary, ctl, ctl_ok};

use super::{among_etcd, flip_marks, lead, wait_for};
use crate::archive::put_mebibytes;
use crate::assertions::assert_has;
use crate::launch::{direct_cluster, new_member, quorate, start_member};
use crate::machine::share_machine;

pub(super) const REPAIRED: &str = "repaired this member";

pub(super) fn database(cluster: &Cluster, place: Place) -> PathBuf {
    cluster
        .member(place)
        .data_dir()
        .join("member/snap/quorate.db")
}

/// Writes the key `marked` with twice `padding` bytes between others, and stops the first member, as a follower of the last.
fn cluster_with_mark(binaries: Vec<Binary>, padding: usize) -> Cluster {
    let mut cluster = direct_cluster(binaries, &[]);
    lead(&cluster, 2);
    let endpoint = cluster.member(2).endpoint();
    let marked = format!("put marked {0}MARK{0}", "x".repeat(padding));
    for line in ["put a 1", &marked, &format!("put z {}", "y".repeat(40_000))] {
        ctl_ok(&endpoint, line);
    }
    cluster.converge().unwrap();
    let peers = cluster.member(0).data_dir().join("member/peers.json");
    wait_for("http", || fs::read_to_string(&peers).unwrap_or_default());
    cluster.begin_stop(0).unwrap();
    cluster.end_stop(0).unwrap();
    cluster
}

/// Checks that the first member has repaired itself in its process, and has the state of the others.
fn assert_repaired(cluster: &mut Cluster, pid: u32) {
    let endpoint = cluster.member(0).endpoint();
    wait_for(REPAIRED, || cluster.log(0));
    wait_for("MARK", || ctl(&endpoint, "get marked"));
    ctl_ok(&endpoint, "put after 1");
    cluster.converge().unwrap();
    assert!(!cluster.has_ended(0).unwrap() && cluster.member(0).pid() == pid);
    assert!(
        cluster
            .member(0)
            .data_dir()
            .join("member/quorate.db.replaced")
            .exists()
    );
    assert_has(&ctl(&endpoint, "scrub"), &["found no damage", "exit 0"]);
    let report = ctl(&endpoint, "doctor");
    assert_has(
        &report,
        &[
            "3 of 3 voters",
            "Failure tolerance: 1",
            "repaired itself",
            "exit 1",
        ],
    );
}

fn repair_at_the_start(binaries: Vec<Binary>) {
    let _turn = share_machine();
    let mut cluster = cluster_with_mark(binaries, 10);
    flip_marks(&database(&cluster, 0));
    ctl_ok(&cluster.member(2).endpoint(), "put missed 1");
    // At the current revision.
    ctl_ok(&cluster.member(2).endpoint(), "compaction 5 --physical");
    cluster.begin_start(0).unwrap();
    let pid = cluster.member(0).pid();
    assert_repaired(&mut cluster, pid);
}

#[test]
fn database_that_does_not_open_is_repaired() {
    repair_at_the_start(vec![quorate()]);
}

#[test]
#[ignore = "needs a real etcd"]
fn database_is_repaired_under_a_leader_of_etcd() {
    repair_at_the_start(among_etcd(true));
}

#[test]
#[ignore = "needs a real etcd"]
fn member_among_etcd_alone_stops_as_it_cannot_be_repaired() {
    let _turn = share_machine();
    let mut cluster = cluster_with_mark(among_etcd(false), 10);
    flip_marks(&database(&cluster, 0));
    cluster.begin_start(0).unwrap();
    wait_for("true", || cluster.has_ended(0).unwrap().to_string());
    assert_has(
        &cluster.log(0),
        &["cannot repair this member", "is corrupt at byte"],
    );
    assert!(
        cluster
            .member(0)
            .data_dir()
            .join("member/repair-failed.json")
            .exists()
    );
}

#[test]
fn damage_that_only_a_scrub_finds_is_repaired() {
    let _turn = share_machine();
    let mut cluster = cluster_with_mark(vec![quorate()], 20_000);
    cluster.start_with(0, &[]).unwrap();
    flip_marks(&database(&cluster, 0));
    let pid = cluster.member(0).pid();
    let found = ctl(&cluster.member(0).endpoint(), "scrub");
    assert_has(
        &found,
        &["checksum mismatches", "keys include \"marked\"", "exit 1"],
    );
    assert_repaired(&mut cluster, pid);
}

#[test]
fn member_with_a_damaged_value_stays_while_the_quorum_needs_it() {
    let _turn = share_machine();
    let mut cluster = cluster_with_mark(vec![quorate()], 20_000);
    flip_marks(&database(&cluster, 0));
    cluster.start_with(0, &[]).unwrap();
    cluster.kill(1).unwrap();
    let pid = cluster.member(0).pid();
    let endpoint = cluster.member(0).endpoint();
    wait_for("is corrupt", || ctl(&endpoint, "get marked"));
    assert_has(&ctl(&endpoint, "scrub"), &["A file is corrupt"]);
    ctl_ok(&endpoint, "put b 2");
    let report = ctl(&endpoint, "doctor --command-timeout=1s -w json");
    assert_has(&report, &[r#""tolerated_failures":0"#, "member replace"]);
    assert!(!cluster.log(0).contains("repairing"));
    cluster.start_with(1, &[]).unwrap();
    assert_repaired(&mut cluster, pid);
}

#[test]
fn member_that_can_serve_does_not_stop_again_after_a_failed_repair() {
    let _turn = share_machine();
    let mut cluster = cluster_with_mark(vec![quorate()], 20_000);
    flip_marks(&database(&cluster, 0));
    let note = cluster
        .member(0)
        .data_dir()
        .join("member/repair-failed.json");
    fs::write(&note, UNIX_EPOCH.elapsed().unwrap().as_millis().to_string()).unwrap();
    cluster.start_with(0, &[]).unwrap();
    let pid = cluster.member(0).pid();
    let endpoint = cluster.member(0).endpoint();
    wait_for("is corrupt", || ctl(&endpoint, "get marked"));
    assert_has(&ctl(&endpoint, "scrub"), &["A file is corrupt"]);
    fs::remove_file(note).unwrap();
    assert_repaired(&mut cluster, pid);
}

#[test]
fn scrub_finds_nothing_under_writes_and_has_a_damaged_segment_released() {
    let (setup, mut server) = start_member(&[]);
    let endpoint = setup.endpoint();
    ctl_ok(&endpoint, "put marked MARK");
    let segments = || {
        let files = fs::read_dir(setup.data_dir().join("member/wal")).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        let mut paths =
            Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|end| end == "wal")));
        paths.sort();
        paths
    };
    let first = segments().remove(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            while segments().len() < 2 {
                put_mebibytes(&endpoint, 8);
            }
        });
        while !writer.is_finished() {
            assert_has(&ctl(&endpoint, "scrub"), &["found no damage"]);
        }
    });
    flip_marks(&first);
    assert_has(
        &ctl(&endpoint, "scrub"),
        &["record payload checksum", "exit 1"],
    );
    wait_for("false", || first.exists().to_string());
    server.kill().unwrap();
    let _server = setup.start().unwrap();
    assert_has(&ctl(&endpoint, "get marked"), &["MARK"]);
}

#[test]
fn salvaged_snapshot_lacks_a_damaged_key_only_without_the_wal() {
    let _turn = share_machine();
    let cluster = cluster_with_mark(vec![quorate()], 20_000);
    super::destroy_marks(&database(&cluster, 0));
    let dir = tempfile::tempdir().unwrap();
    let before = fs::read(database(&cluster, 0)).unwrap();
    let file = dir.path().join("salvaged.db");
    let data = cluster.member(0).data_dir();
    let line = format!(
        "data salvage {} --snapshot {}",
        data.display(),
        file.display()
    );
    assert_has(
        &ctl("none", &format!("{line}.whole")),
        &["nothing is lost", "exit 0"],
    );
    fs::remove_dir_all(data.join("member/wal")).unwrap();
    assert_has(
        &ctl("none", &line),
        &["Lost key \"marked\"", "Salvaged 2 keys", "exit 0"],
    );
    assert!(fs::read(database(&cluster, 0)).unwrap() == before);
    let setup = new_member(&[]);
    let line = format!(
        "snapshot restore {} --data-dir {}",
        file.display(),
        setup.data_dir().display()
    );
    ctl_ok("none", &line);
    let _server = setup.start().unwrap();
    assert_eq!(
        ctl(&setup.endpoint(), "get --from-key a --keys-only"),
        "a\n\nz\n\nexit 0"
    );
}
