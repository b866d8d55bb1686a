//! Tests of the ways out of damage and of a lost log, with the commands that the messages name.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use quorate_integration_tests::http1::http_get;
use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{Ctl, CtlOutput, Server, ServerSetup, quoratectl};
use quorate_wal::quorate_disk::RealDisk;
use quorate_wal::{Batch, Wal};

use super::{assert_refused, read_files};
use crate::assertions::assert_has;
use crate::healing::{destroy_marks, flip_marks};
use crate::launch::{new_member, start_member};

/// Runs `quoratectl` against a member, with a long timeout.
fn run(setup: &ServerSetup, line: &str) -> CtlOutput {
    Ctl::at(&setup.endpoint())
        .line("--command-timeout 60s")
        .line(line)
        .run()
}

pub(super) fn ok(setup: &ServerSetup, line: &str) -> String {
    let output = run(setup, line);
    assert_eq!(output.code, 0, "{line}: {output:?}");
    output.text()
}

/// Checks that a command fails, and that its output has all these parts.
pub(super) fn fails(setup: &ServerSetup, line: &str, parts: &[&str]) {
    let output = run(setup, line);
    assert_eq!(output.code, 1, "{line}: {output:?}");
    assert_has(&output.text(), parts);
}

fn wait_for_log(server: &Server, text: &str) {
    wait_for(text, || server.log_since_start());
}

fn database(setup: &ServerSetup) -> PathBuf {
    setup.data_dir().join("member/snap/quorate.db")
}

/// Returns a stopped member with the key `marked`, whose value has twice `padding` bytes, between 20 other keys.
fn stopped_member(padding: usize) -> ServerSetup {
    with_snapshot(with_marked_key(new_member(&[]), padding))
}

/// Lets a stopped member take a snapshot of its log, and removes the earlier entries, as the release of a segment does.
fn with_snapshot(setup: ServerSetup) -> ServerSetup {
    let mut server = setup
        .spawn_with(&["--snapshot-count=1", "--backend-batch-interval=1ms"])
        .unwrap();
    server.wait_ready().unwrap();
    wait_for_log(&server, "saved snapshot");
    server.terminate().unwrap();
    let disk = Arc::new(RealDisk);
    let dir = setup.data_dir().join("member/wal");
    let (_, log) = Wal::open(disk.clone(), &dir, Default::default()).unwrap();
    fs::remove_dir_all(&dir).unwrap();
    let mut wal = Wal::create(disk, &dir, log.identity, Default::default()).unwrap();
    let batch = Batch {
        snapshot: log.snapshot,
        entries: log.entries,
        hard_state: Some(log.hard_state),
        must_sync: true,
        ..Batch::default()
    };
    let _synced = wal.append(&[batch]).unwrap();
    setup
}

fn with_marked_key(setup: ServerSetup, padding: usize) -> ServerSetup {
    let mut server = setup.start().unwrap();
    for n in 0..20 {
        ok(&setup, &format!("put k{n:02} {}", "v".repeat(400)));
        if n == 9 {
            ok(
                &setup,
                &format!("put marked {0}MARK{0}", "x".repeat(padding)),
            );
        }
    }
    server.terminate().unwrap();
    setup
}

const REPORT: [&str; 4] = [
    "quorate.db is corrupt at byte",
    "marked",
    "at revision 12",
    "put or delete the key",
];

#[test]
fn damaged_value_is_named_and_remembered_until_its_key_is_overwritten() {
    let setup = stopped_member(30_000);
    destroy_marks(&database(&setup));
    let inspect = format!("data inspect {}", setup.data_dir().display());
    let save = format!("snapshot save {}.backup", setup.data_dir().display());
    fails(&setup, &inspect, &REPORT);
    let mut server = setup.start().unwrap();
    fails(&setup, "get marked", &REPORT);
    server.kill().unwrap();

    let mut server = setup.spawn().unwrap();
    wait_for_log(&server, "ready to serve client requests");
    wait_for_log(&server, "the database is damaged");
    assert_has(&server.log_since_start(), &REPORT);
    ok(&setup, "get k00");
    // Clients of a sole voter have no other member to turn to.
    assert_has(&http_get(&setup.endpoint(), "/readyz"), &[" 200 "]);
    assert_ne!(run(&setup, &save).code, 0);
    ok(&setup, "put marked new");
    assert_has(&http_get(&setup.endpoint(), "/readyz"), &[" 200 "]);
    ok(&setup, "compaction 23 --physical");
    ok(&setup, &save);
    wait_for_log(&server, "finished defragmenting directory");
    server.terminate().unwrap();
    ok(&setup, &inspect);
}

/// Salvages the data directory of a stopped member, and returns the output.
#[track_caller]
fn salvage_in_place(setup: &ServerSetup) -> String {
    let line = format!("data salvage {}", setup.data_dir().display());
    ok(setup, &line)
}

#[test]
fn salvage_lists_the_lost_key_and_keeps_writes_that_only_the_log_has() {
    let setup = stopped_member(30_000);
    let salvage = format!("data salvage {}", setup.data_dir().display());
    assert_has(&ok(&setup, &salvage), &["not damaged"]);
    let older = fs::read(database(&setup)).unwrap();
    let mut server = setup.start().unwrap();
    ok(&setup, "put late 1");
    server.kill().unwrap();
    fs::write(database(&setup), older).unwrap();
    destroy_marks(&database(&setup));
    let damaged = fs::read(database(&setup)).unwrap();
    assert_has(
        &ok(&setup, &salvage),
        &["Lost key \"marked\"\nSalvaged 20 keys at revision 22"],
    );
    assert!(fs::read(database(&setup).with_extension("db.damaged.1")).unwrap() == damaged);
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get late marked0"), "late\n1\n");
    assert_eq!(ok(&setup, "get k --prefix").lines().count(), 40);
}

#[test]
fn salvage_keeps_a_transaction_that_depended_on_the_lost_key() {
    let setup = stopped_member(30_000);
    destroy_marks(&database(&setup));
    let mut server = setup.start().unwrap();
    let txn = |compare: &str, key: &str| {
        let script = format!(
            "printf '{compare}\\n\\nput {key} 1\\n\\n\\n' | {} --endpoints {} txn",
            quoratectl().display(),
            setup.endpoint()
        );
        Ctl::of(Path::new("sh")).flag("-c", &script).run().stdout
    };
    assert_has(&txn("mod(\"marked\") = \"12\"", "kept"), &["SUCCESS"]);
    txn("value(\"marked\") = \"x\"", "never");
    wait_for_log(&server, "data salvage");
    while server.poll().unwrap().is_none() {
        thread::sleep(Duration::from_millis(20));
    }
    salvage_in_place(&setup);
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get kept"), "kept\n1\n");
}

#[test]
fn damaged_small_value_fails_inspection_and_start_until_it_is_salvaged() {
    let setup = stopped_member(1);
    destroy_marks(&database(&setup));
    let dir = setup.data_dir().display().to_string();
    let report = ["quorate.db is corrupt at byte", "quoratectl data salvage"];
    fails(
        &setup,
        &format!("data inspect {dir}"),
        &["startup:         fails", report[0]],
    );
    assert_has(&setup.start_refused().unwrap().1, &report);
    assert_has(
        &ok(&setup, &format!("data salvage {dir}")),
        &["Lost changes from revision"],
    );
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get marked"), "");
    let keys = ok(&setup, "get k --prefix").lines().count() / 2;
    assert!((10..20).contains(&keys), "{keys}");
}

#[test]
fn damaged_log_is_left_behind_with_a_forced_start() {
    let setup = with_marked_key(new_member(&[]), 1);
    let wal_dir = setup.data_dir().join("member/wal");
    read_files(&wal_dir)
        .keys()
        .for_each(|path| destroy_marks(path));
    let report = [
        ".wal is corrupt at byte",
        "The only member's WAL is corrupt",
    ];
    let log = setup.start_refused().unwrap().1;
    assert_has(
        log.lines().last().unwrap(),
        &[&report[..], &["failed to start"]].concat(),
    );
    fails(
        &setup,
        &format!("data inspect {}", setup.data_dir().display()),
        &report,
    );
    fs::remove_dir_all(&wal_dir).unwrap();
    assert_refused(&setup, &["no write-ahead log", "check that --wal-dir"]);
    let forced = setup
        .with_same_data()
        .unwrap()
        .with_args(&["--force-new-cluster"]);
    let mut server = forced.start().unwrap();
    ok(&forced, "put late 1");
    server.kill().unwrap();
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get late marked0"), "late\n1\nmarked\nxMARKx\n");
}

#[test]
fn database_file_is_a_backup() {
    let setup = stopped_member(30_000);
    let file = database(&setup);
    let restored = new_member(&[]);
    let before = fs::read(&file).unwrap();
    let status = ok(
        &setup,
        &format!("snapshot status {} -w json", file.display()),
    );
    assert_has(
        &status,
        &["\"revision\":22,\"totalKey\":21", "quota-backend-bytes"],
    );
    let restore = format!(
        "snapshot restore {} --data-dir {}",
        file.display(),
        restored.data_dir().display()
    );
    fails(&setup, &restore, &["--skip-hash-check"]);
    ok(&setup, &format!("{restore} --skip-hash-check"));
    assert!(fs::read(&file).unwrap() == before);
    let _servers = [setup.start().unwrap(), restored.start().unwrap()];
    let all = "get k z";
    assert_eq!(ok(&restored, all), ok(&setup, all));
}

#[test]
fn directory_inside_the_data_directory_is_refused_with_a_hint() {
    let setup = new_member(&[]);
    setup.start().unwrap().terminate().unwrap();
    let dir = setup
        .data_dir()
        .canonicalize()
        .unwrap()
        .display()
        .to_string();
    for command in ["data inspect", "data to-etcd", "defrag --data-dir"] {
        for inside in ["member", "member/snap"] {
            let hint = format!("use the data directory {dir}");
            fails(&setup, &format!("{command} {dir}/{inside}"), &[&hint]);
        }
    }
}

#[test]
fn sole_member_starts_on_a_copy_whose_wal_is_older_than_its_database() {
    let setup = stopped_member(0);
    let wal = setup.data_dir().join("member/wal");
    let older = read_files(&wal);
    let mut server = setup.start().unwrap();
    ok(&setup, "put late 1");
    server.terminate().unwrap();
    super::restore(&wal, &older);
    let mut server = setup.start().unwrap();
    wait_for_log(&server, "the WAL is older than the database");
    ok(&setup, "put later 2");
    server.kill().unwrap();
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get late --prefix"), "late\n1\nlater\n2\n");
}

#[test]
fn salvage_loses_nothing_while_the_wal_is_complete() {
    let setup = with_marked_key(new_member(&[]), 0);
    let mut server = setup.start().unwrap();
    ok(&setup, "del k09");
    let before = ok(&setup, "endpoint hashkv");
    server.terminate().unwrap();
    destroy_marks(&database(&setup));
    assert_has(&salvage_in_place(&setup), &["nothing is lost"]);
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "endpoint hashkv"), before);
}

#[test]
fn salvage_takes_a_lost_page_from_the_end_of_the_wal() {
    let setup = with_snapshot(new_member(&["--bcrypt-cost=4"]));
    let mut server = setup.start().unwrap();
    for line in ["user add root:r", "user add bob:b", "auth enable"] {
        ok(&setup, line);
    }
    let ok = |setup, line: &str| ok(setup, &format!("--user root:r {line}"));
    let fill = |prefix| {
        (0..25).for_each(|n| drop(ok(&setup, &format!("put {prefix}{n} {}", "v".repeat(400)))))
    };
    let lease = ok(&setup, "lease grant 600")
        .split(' ')
        .nth(1)
        .unwrap()
        .to_owned();
    ok(&setup, &format!("put /leased 1 --lease {lease}"));
    fill("/a");
    fails(&setup, "--user bob:b del /a2", &["permission denied"]);
    for line in [
        "del /a0",
        "del /none",
        "put /a1 MARK",
        &format!("lease revoke {lease}"),
    ] {
        ok(&setup, line);
    }
    fill("/b");
    let keys = || {
        ok(&setup, "get / --prefix -w json")
            .parse::<serde_json::Value>()
            .unwrap()["kvs"]
            .take()
    };
    let before = keys();
    server.terminate().unwrap();
    destroy_marks(&database(&setup));
    let output = salvage_in_place(&setup);
    assert!(output.starts_with("Salvaged 49 keys"), "{output}");
    let _server = setup.start().unwrap();
    assert_eq!(keys(), before);
}

#[test]
fn salvage_rebuilds_a_database_whose_only_page_of_keys_is_damaged() {
    let (setup, mut server) = start_member(&[]);
    ok(&setup, "put k MARK");
    server.terminate().unwrap();
    destroy_marks(&database(&setup));
    salvage_in_place(&setup);
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get k"), "k\nMARK\n");
}

#[test]
fn salvaged_snapshot_has_the_writes_that_only_the_wal_has() {
    // The first is rebuilt from the WAL, and the keys of the second are copied.
    for setup in [with_marked_key(new_member(&[]), 0), stopped_member(30_000)] {
        let older = fs::read(database(&setup)).unwrap();
        let mut server = setup.start().unwrap();
        ok(&setup, "put late 1");
        server.kill().unwrap();
        fs::write(database(&setup), older).unwrap();
        destroy_marks(&database(&setup));
        let dir = setup.data_dir().display().to_string();
        let output = ok(&setup, &format!("data salvage {dir} --snapshot {dir}/1.db"));
        assert!(
            output.ends_with(&format!("\nSnapshot saved at {dir}/1.db\n")),
            "{output}"
        );
        assert!(!output.contains("may be lost"), "{output}");
        assert_has(
            &ok(&setup, &format!("snapshot status {dir}/1.db")),
            &[", 23, "],
        );

        fs::remove_dir_all(setup.data_dir().join("member/wal")).unwrap();
        assert_has(
            &ok(&setup, &format!("data salvage {dir} --snapshot {dir}/2.db")),
            &["may be lost"],
        );
    }
}

#[test]
fn salvage_rebuilds_a_database_whose_header_is_overwritten() {
    let setup = with_marked_key(new_member(&[]), 0);
    let mut bytes = fs::read(database(&setup)).unwrap();
    bytes[..8_192].fill(7);
    fs::write(database(&setup), bytes).unwrap();
    salvage_in_place(&setup);
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get marked"), "marked\nMARK\n");
}

#[test]
fn salvage_reports_a_transaction_that_needs_the_lost_history() {
    let setup = stopped_member(30_000);
    let older = fs::read(database(&setup)).unwrap();
    let mut server = setup.start().unwrap();
    let script = format!(
        "printf '\\nget k00 --rev=5\\nput late 1\\n\\n\\n' | {} --endpoints {} txn",
        quoratectl().display(),
        setup.endpoint()
    );
    assert_has(
        &Ctl::of(Path::new("sh")).flag("-c", &script).run().stdout,
        &["SUCCESS"],
    );
    server.kill().unwrap();
    fs::write(database(&setup), older).unwrap();
    destroy_marks(&database(&setup));
    let line = format!(
        "data salvage {0} --snapshot {0}/1.db",
        setup.data_dir().display()
    );
    assert_has(
        &ok(&setup, &line),
        &["Lost changes from revision 23 to the newest"],
    );
}

#[test]
fn salvage_corrects_a_flipped_bit_and_keeps_the_history() {
    for padding in [0, 300] {
        let setup = stopped_member(padding);
        let mut server = setup.start().unwrap();
        let before = ok(&setup, "endpoint hashkv");
        server.terminate().unwrap();
        flip_marks(&database(&setup));
        let dir = setup.data_dir().display().to_string();
        fails(&setup, &format!("data inspect {dir}"), &["without loss"]);
        assert_has(
            &ok(&setup, &format!("data salvage {dir}")),
            &["Salvaged 21 keys at revision 22, with their history; nothing is lost"],
        );
        let _server = setup.start().unwrap();
        assert_eq!(ok(&setup, "endpoint hashkv"), before);
    }
}

#[test]
fn damaged_entry_that_the_database_has_costs_no_later_write() {
    let setup = with_marked_key(new_member(&[]), 0);
    let older = fs::read(database(&setup)).unwrap();
    let mut server = setup.start().unwrap();
    ok(&setup, "put late 1");
    server.kill().unwrap();
    fs::write(database(&setup), older).unwrap();
    let segments = read_files(&setup.data_dir().join("member/wal"));
    destroy_marks(segments.keys().next().unwrap());
    let dir = setup.data_dir().display().to_string();
    let salvage = format!("data salvage {dir}");
    fails(&setup, &salvage, &["The only member's WAL is corrupt"]);
    assert_has(
        &ok(&setup, &format!("{salvage} --snapshot {dir}/1.db")),
        &["Salvaged 22 keys at revision 23, with their history; nothing is lost"],
    );
}

#[test]
fn pages_of_two_commits_are_named_by_each_command_and_by_a_start() {
    let setup = with_marked_key(new_member(&[]), 0);
    let older = fs::read(database(&setup)).unwrap();
    for _ in 0..3 {
        let mut server = setup.start().unwrap();
        ok(&setup, "put late 1");
        server.terminate().unwrap();
    }
    // The two headers are older than all pages, and than their checksums.
    let mut spliced = fs::read(database(&setup)).unwrap();
    spliced.resize(spliced.len().max(older.len()), 0);
    spliced[..8_192].copy_from_slice(&older[..8_192]);
    fs::write(database(&setup), spliced).unwrap();
    let dir = setup.data_dir();
    let file = database(&setup);
    let dir = dir.display();
    let file = file.display();
    let cause = ["while the member was running"];
    for line in [
        format!("data inspect {dir}"),
        format!("hashkv {dir}"),
        format!("snapshot status {file}"),
        format!("snapshot restore {file} --skip-hash-check --data-dir {dir}/restored"),
    ] {
        fails(&setup, &line, &cause);
    }
    assert_has(&setup.start_refused().unwrap().1, &cause);
    ok(&setup, &format!("data salvage {dir}"));
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get late"), "late\n1\n");
}
