//! Tests of `member/snap/db`, which scripts test for, copy and overwrite.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use quorate_integration_tests::{Binary, ServerSetup};

use super::damage::{fails, ok};
use super::{assert_refused, read_files};
use crate::launch::new_member;

fn snap(setup: &ServerSetup) -> PathBuf {
    setup.data_dir().join("member/snap")
}

/// Runs a script in `member/snap`.
fn sh(setup: &ServerSetup, script: &str) {
    let status = Command::new("sh")
        .args(["-ec", script])
        .current_dir(snap(setup))
        .status();
    assert!(status.unwrap().success(), "{script}");
}

/// Starts a member, runs commands, and stops it. Returns the output of the last one.
fn session(setup: &ServerSetup, lines: &[&str]) -> String {
    let mut server = setup.start().unwrap();
    let mut outputs = Vec::from_iter(lines.iter().map(|line| ok(setup, line)));
    server.terminate().unwrap();
    outputs.pop().unwrap()
}

/// Returns the command that restores the file `copy` of `source` for `target`.
fn restore_line(source: &ServerSetup, target: &ServerSetup) -> String {
    let peer = target.peer_url();
    format!(
        "snapshot restore {}/copy --skip-hash-check --data-dir {} --initial-cluster default={peer} --initial-advertise-peer-urls {peer}",
        snap(source).display(),
        target.data_dir().display()
    )
}

const HAS_BOTH_NAMES: &str = "test -f db; test ! -L db; test quorate.db -ef db";

#[test]
fn copy_of_db_is_current_after_a_defragmentation_and_restores() {
    let source = new_member(&[]);
    let target = new_member(&[]);
    session(&source, &["put k old", "defrag", "put k new"]);
    sh(&source, HAS_BOTH_NAMES);
    sh(&source, "cp -a db copy");
    ok(&target, &restore_line(&source, &target));
    sh(&target, HAS_BOTH_NAMES);
    assert_eq!(session(&target, &["get k"]), "k\nnew\n");
}

#[test]
fn start_completes_the_names_after_an_upgrade_a_crash_or_a_copy() {
    let setup = new_member(&[]);
    session(&setup, &["put k v"]);
    for script in [
        "mv db quorate.db",
        "mv db quorate.db; ln -s db quorate.db.link",
        "mv quorate.db quorate.db.link",
        "rm quorate.db",
        "rm quorate.db; ln db quorate.db",
        "rm quorate.db; cp db quorate.db",
        "rm quorate.db; printf db > quorate.db",
    ] {
        sh(&setup, script);
        assert_eq!(session(&setup, &["get k"]), "k\nv\n", "{script}");
        sh(&setup, HAS_BOTH_NAMES);
    }
}

#[test]
fn offline_commands_read_a_copy_that_has_dropped_or_followed_the_link() {
    let setup = new_member(&[]);
    session(&setup, &["put k old"]);
    sh(&setup, "cp db old");
    session(&setup, &["put k new"]);
    let dir = setup.data_dir().display().to_string();
    let hash = ok(&setup, &format!("hashkv {dir}"));
    for script in [
        "rm quorate.db",
        "cp old quorate.db",
        "mv db quorate.db; cp old db",
    ] {
        sh(&setup, script);
        let before = read_files(&snap(&setup));
        assert_eq!(ok(&setup, &format!("hashkv {dir}")), hash, "{script}");
        let described = ok(&setup, &format!("data inspect {dir} -w json"));
        assert!(described.contains("\"revision\":3"), "{described}");
        let saved = ok(
            &setup,
            &format!("data salvage {dir} --snapshot {dir}/saved"),
        );
        assert!(saved.contains("nothing is lost"), "{saved}");
        fs::remove_file(setup.data_dir().join("saved")).unwrap();
        assert!(read_files(&snap(&setup)) == before);
    }
    ok(&setup, &format!("data to-etcd {dir}"));
    assert_eq!(session(&setup, &["get k"]), "k\nnew\n");
}

#[test]
fn start_uses_the_better_of_two_states_and_keeps_the_other() {
    for script in [
        "rm quorate.db; cp old quorate.db",
        "mv db quorate.db; cp old db",
        // The newer one is cut off, and the WAL continues the older one.
        "rm quorate.db; cp old quorate.db; truncate -s -4096 db; cp db old",
    ] {
        let setup = new_member(&[]);
        session(&setup, &["put k old"]);
        sh(&setup, "cp db old");
        session(&setup, &["put k new"]);
        sh(&setup, script);
        assert_eq!(session(&setup, &["get k"]), "k\nnew\n", "{script}");
        sh(&setup, HAS_BOTH_NAMES);
        sh(&setup, "cmp old quorate.db.copy.1");
    }
}

#[test]
fn two_databases_of_different_lineages_are_both_kept() {
    let setup = new_member(&[]);
    session(&setup, &["put k old"]);
    sh(&setup, "mv db ../../copy; cd ../..; rm -r member");
    session(&setup, &["put k new"]);
    sh(&setup, "mv ../../copy quorate.db");
    let before = read_files(&snap(&setup));
    assert_refused(&setup, &["there are two databases"]);
    assert!(read_files(&snap(&setup)) == before);
}

#[test]
fn snapshot_that_is_copied_over_db_is_recognized() {
    let setup = new_member(&[]);
    let save = format!("snapshot save {}/copy", snap(&setup).display());
    session(&setup, &["put k old", &save, "put k new"]);
    sh(&setup, "cp copy db");
    assert_refused(&setup, &["is a snapshot or database of etcd"]);
    sh(&setup, "rm -r ../wal");
    assert_eq!(session(&setup, &["get k"]), "k\nold\n");
    sh(&setup, HAS_BOTH_NAMES);
}

#[test]
#[ignore = "needs a real etcd of each release"]
fn etcd_changes_nothing_and_starts_on_a_converted_copy() {
    let source = new_member(&[]);
    session(&source, &["put k v"]);
    let etcd_on_source = |etcd| {
        ServerSetup::new(&etcd)
            .unwrap()
            .with_data_dir(&source.data_dir())
    };
    let before = read_files(&source.data_dir());
    for etcd in [Binary::etcd_3_5, Binary::etcd_3_6, Binary::etcd] {
        etcd_on_source(etcd().unwrap()).start_refused().unwrap();
        assert!(read_files(&source.data_dir()) == before);
    }
    sh(&source, "mv db copy");
    let target = ServerSetup::new(&Binary::etcd().unwrap()).unwrap();
    ok(
        &target,
        &format!("{} --for-etcd", restore_line(&source, &target)),
    );
    assert_eq!(session(&target, &["get k"]), "k\nv\n");

    // Without the file, etcd creates an empty one before it fails.
    etcd_on_source(Binary::etcd().unwrap())
        .start_refused()
        .unwrap();
    fs::copy(snap(&source).join("db"), snap(&source).join("copy")).unwrap();
    fails(
        &source,
        &restore_line(&source, &new_member(&[])),
        &["without tables"],
    );
    fails(
        &source,
        &format!("snapshot status {}/copy", snap(&source).display()),
        &["without tables"],
    );
    assert_eq!(session(&source, &["get k"]), "k\nv\n");
}

#[test]
fn member_on_a_copy_with_an_absolute_link_leaves_the_original_alone() {
    let original = new_member(&[]);
    session(&original, &["put k old"]);
    let copies = [new_member(&[]), new_member(&[])];
    for copy in &copies {
        let script = format!(
            "cp -a ../.. '{0}'; ln -sf \"$PWD/db\" '{0}/member/snap/quorate.db'",
            copy.data_dir().display()
        );
        sh(&original, &script);
    }
    session(&original, &["put k new"]);
    let before = read_files(&original.data_dir());
    let salvage = format!("data salvage {}", copies[1].data_dir().display());
    ok(&copies[1], &salvage);
    for copy in &copies {
        assert_eq!(session(copy, &["get k"]), "k\nold\n");
        session(copy, &["del k"]);
        sh(copy, HAS_BOTH_NAMES);
    }
    assert!(read_files(&original.data_dir()) == before);
}
