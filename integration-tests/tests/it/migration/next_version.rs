//! Tests of `--reported-version=3.8`. `QUORATE_REFERENCE_ETCD_3_8` names an etcd of that version.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{Binary, ctl, ctl_ok};

use super::{MEMBERS, Rolling, ctl_at, data, setup_on};
use crate::assertions::assert_has;
use crate::launch::{cluster_of, quorate};
use crate::machine::lock_machine;

const NEXT: &str = "--reported-version=3.8";

/// Returns a program that runs Quorate with the flag, which etcd would refuse.
fn reporting_next(dir: &Path) -> Binary {
    let path = dir.join("quorate");
    let program = fs::canonicalize(quorate().path()).unwrap();
    fs::write(
        &path,
        format!("#!/bin/sh\nexec {} {NEXT} \"$@\"\n", program.display()),
    )
    .unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    Binary::at(&path).unwrap()
}

#[test]
fn directory_of_3_8_without_snapshot_files_is_taken_over_only_with_the_flag() {
    let dir = tempfile::tempdir().unwrap();
    let next = setup_on(&quorate(), dir.path())
        .with_args(&[NEXT, "--feature-gates=NonBlockingDefrag=true"]);
    let mut server = next.start().unwrap();
    ctl_at(&next, "put k kept");
    wait_for(r#""StorageVersion" : "3.8.0""#, || {
        ctl_at(&next, "endpoint status -w fields")
    });
    server.terminate().unwrap();
    assert_has(&data("to-etcd", dir.path()), &["It needs etcd 3.8"]);
    for entry in fs::read_dir(dir.path().join("member/snap")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|ending| ending == "snap") {
            fs::remove_file(path).unwrap();
        }
    }
    assert_has(
        &setup_on(&quorate(), dir.path()).start_refused().unwrap().1,
        &[NEXT],
    );
    assert!(dir.path().join("member/snap/db").exists());
    let _server = next.start().unwrap();
    assert_eq!(ctl_at(&next, "get k"), "k\nkept\n");
}

#[test]
#[ignore = "needs a real etcd"]
fn cluster_of_3_8_migrates_by_restarts_and_back_under_load() {
    let _machine_lock = lock_machine();
    let etcd = Binary::etcd_3_8().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let next = reporting_next(dir.path());
    let mut rolling = Rolling::start(&etcd);
    for (program, converts) in [(&next, false), (&etcd, true)] {
        for place in 0..MEMBERS {
            rolling.restart(place, program, converts, place == 1);
        }
    }
    rolling.finish();
}

#[test]
#[ignore = "needs a real etcd"]
fn members_join_a_cluster_of_3_8_and_get_snapshots_both_ways() {
    let _machine_lock = lock_machine();
    let etcd = Binary::etcd_3_8().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let next = reporting_next(dir.path());
    for (old, new) in [(&etcd, &next), (&next, &etcd)] {
        let args = ["--snapshot-count=5", "--snapshot-catchup-entries=1"];
        let mut cluster = cluster_of(vec![old.clone()], &args);
        let endpoint = cluster.member(0).endpoint();
        wait_for(r#""StorageVersion" : "3.8.0""#, || {
            ctl(&endpoint, "endpoint status -w fields")
        });
        for number in 0..120 {
            ctl_ok(&endpoint, &format!("put k v{number}"));
        }
        let place = cluster.spare().unwrap();
        cluster.add(place, Some(new), true).unwrap();
        cluster.promote(place).unwrap();
        wait_for("v119", || ctl(&cluster.member(place).endpoint(), "get k"));
        let log = cluster.log(place);
        assert_has(&log, &["applied snapshot"]);
    }
}
