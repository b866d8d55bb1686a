//! Tests of members on a share, where locks are mandatory and an open file cannot be replaced.

use std::fs::{self, File, TryLockError};

use quorate_integration_tests::{Ctl, ServerSetup, ctl_ok, try_ctl};

use super::mounts::Mount;
use crate::assertions::{assert_has, assert_lacks};
use crate::launch::{members, new_member, quorate, start_all};

/// Bytes of a large value.
const VALUE_BYTES: usize = 100_000;

#[track_caller]
fn run(setup: &ServerSetup, line: &str) -> String {
    ctl_ok(&setup.endpoint(), line)
}

/// Writes 4 MB, deletes them, and compacts the history. The member must have no other writes.
fn write_and_discard(setup: &ServerSetup) {
    let value = "v".repeat(VALUE_BYTES);
    for number in 0..40 {
        run(setup, &format!("put large{number} {value}"));
    }
    run(setup, "del --prefix large");
    run(setup, "compact --physical 42");
}

#[test]
fn member_restarts_scrubs_defragments_and_migrates() {
    let dir = tempfile::tempdir().unwrap();
    let Some(share) = Mount::smb_share(dir.path()) else {
        return;
    };
    let setup = new_member(&[]).with_data_dir(&share.path().join("data"));
    let mut server = setup.start().unwrap();
    write_and_discard(&setup);
    assert_has(&run(&setup, "scrub"), &["found no damage"]);
    let database = setup.data_dir().join("member/snap/quorate.db");
    let backing = dir.path().join("backing/data/member/snap/quorate.db");
    let old_bytes = fs::metadata(&backing).unwrap().len();
    run(&setup, "defrag");
    assert!(fs::metadata(&backing).unwrap().len() < old_bytes);
    let second_lock = File::open(&database).unwrap().try_lock();
    assert!(matches!(second_lock, Err(TryLockError::WouldBlock)));
    run(&setup, "put after defragmentation");
    server.kill().unwrap();

    setup.start().unwrap().terminate().unwrap();
    let offline = |line: &str| Ctl::offline().line(line).arg(setup.data_dir()).ok();
    offline("data to-etcd");
    offline("defrag --data-dir");
    let _server = setup.start().unwrap();
    assert_has(&setup.log(), &["converted the etcd data directory"]);
    assert_has(&run(&setup, "get after"), &["defragmentation"]);
    assert_lacks(&setup.log(), "Permission denied");
}

#[test]
fn follower_installs_a_raft_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let Some(share) = Mount::smb_share(dir.path()) else {
        return;
    };
    let flags = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];
    let [first, second, third] = members(&quorate(), "http", |_| flags.map(String::from).into());
    let third = third.with_data_dir(&share.path().join("data"));
    let setups = [first, second, third];
    let mut servers = start_all(&setups);
    servers[2].terminate().unwrap();
    for number in 0..40 {
        run(&setups[0], &format!("put key value{number}"));
    }
    for _ in 0..2 {
        let mut server = setups[2].start().unwrap();
        assert_has(&run(&setups[2], "get key"), &["value39"]);
        server.kill().unwrap();
    }
    assert_has(&setups[2].log(), &["applied snapshot"]);
}

#[test]
fn start_finds_the_database_of_an_interrupted_replacement() {
    let setup = new_member(&[]);
    let mut server = setup.start().unwrap();
    run(&setup, "put key value");
    server.terminate().unwrap();
    let snap_dir = setup.data_dir().join("member/snap");
    let displaced = snap_dir.join("db.displaced.1");
    fs::copy(snap_dir.join("db"), &displaced).unwrap();
    fs::rename(snap_dir.join("db"), snap_dir.join("db.replacement")).unwrap();

    let _server = setup.start().unwrap();
    assert_has(&run(&setup, "get key"), &["value"]);
    assert!(!displaced.exists() && !snap_dir.join("db.replacement").exists());
}

#[test]
fn refused_start_names_the_replacement_next_to_an_empty_database() {
    let setup = new_member(&["--snapshot-count=5"]);
    let mut server = setup.start().unwrap();
    for number in 0..20 {
        run(&setup, &format!("put key value{number}"));
    }
    server.terminate().unwrap();
    let database = setup.data_dir().join("member/snap/db");
    let replacement = database.with_added_extension("replacement");
    fs::rename(&database, &replacement).unwrap();
    File::create(&database).unwrap();

    let (_, log) = setup.start_refused().unwrap();
    assert_has(&log, &["db.replacement", "move that away and start again"]);
    fs::remove_file(&database).unwrap();
    let _server = setup.start().unwrap();
    assert_has(&run(&setup, "get key"), &["value19"]);
}

#[test]
fn member_outlives_the_defragmentation_of_a_database_that_is_a_mount() {
    let setup = new_member(&[]);
    setup.start().unwrap().terminate().unwrap();
    let database = setup.data_dir().join("member/snap/db");
    let Some(_mount) = Mount::bind(&database, &database) else {
        return;
    };
    let mut server = setup.start().unwrap();
    write_and_discard(&setup);
    let refusal = try_ctl(&setup.endpoint(), None, "defrag").unwrap_err();
    assert_has(&refusal, &["busy"]);
    run(&setup, "put after defragmentation");
    server.kill().unwrap();
    let _server = setup.start().unwrap();
    assert_has(&run(&setup, "get after"), &["defragmentation"]);
}

#[test]
fn database_of_etcd_that_is_a_mount_is_not_converted() {
    let setup = new_member(&[]);
    setup.start().unwrap().terminate().unwrap();
    Ctl::offline()
        .line("data to-etcd")
        .arg(setup.data_dir())
        .ok();
    let database = setup.data_dir().join("member/snap/db");
    let Some(_mount) = Mount::bind(&database, &database) else {
        return;
    };
    let (_, log) = setup.start_refused().unwrap();
    assert_has(
        &log,
        &["is a mount point", "the data directory is unchanged"],
    );
}

#[test]
fn offline_commands_finish_or_name_an_interrupted_replacement() {
    let setup = new_member(&[]);
    let mut server = setup.start().unwrap();
    run(&setup, "put key kept");
    server.terminate().unwrap();
    let offline = |line: &str| Ctl::offline().line(line).arg(setup.data_dir()).ok();
    // A crash leaves these files if the old one had to be moved aside.
    let interrupt = || {
        let file = setup.data_dir().join("member/snap/db");
        fs::copy(&file, file.with_added_extension("replacement")).unwrap();
        fs::rename(&file, file.with_added_extension("displaced.0")).unwrap();
    };
    interrupt();
    let hash = Ctl::offline().line("hashkv").arg(setup.data_dir()).run();
    assert_has(&hash.text(), &["was interrupted"]);
    offline("defrag --data-dir");
    interrupt();
    offline("migrate --target-version 3.7 --data-dir");
    offline("data to-etcd");
    interrupt();
    offline("defrag --data-dir");
    let _server = setup.start().unwrap();
    assert_has(&run(&setup, "get key"), &["kept"]);
}
