//! Tests of the members' checks of their archive, of rehearsals, and of times after a stall.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_integration_tests::cluster::{Cluster, Place};

use super::{FAST, Site, wait_for};
use crate::assertions::assert_has;
use crate::launch::start_cluster;
use crate::machine::share_machine;

fn three_members(site: &Site, flags: &[&str]) -> (Cluster, Place) {
    let url = format!("--backup-url={}", site.url);
    let flags = [&[&url, FAST], flags].concat();
    let cluster = start_cluster(&flags);
    let find = || {
        cluster
            .places()
            .into_iter()
            .find(|place| cluster.log(*place).contains("stored a base"))
    };
    wait_for("Some", || format!("{:?}", find()));
    let writer = find().unwrap();
    (cluster, writer)
}

#[test]
fn lost_objects_are_a_problem_of_the_status_until_the_member_has_mended_them() {
    let site = Site::in_directory();
    let member = site.member(&[]);
    let mut server = member.start().unwrap();
    site.wait_archived(1);
    for revision in 2..=3 {
        site.ctl(&member.endpoint(), "put /a b").unwrap();
        site.wait_archived(revision);
    }
    fs::remove_dir_all(site.files("bases")[0].parent().unwrap()).unwrap();
    wait_for("the next base snapshot will fix this", || member.log());
    site.wait_archived(3);
    site.backup("restore out.db").unwrap();
    server.terminate().unwrap();
    fs::remove_file(&site.files("bases")[0]).unwrap();
    assert!(site.backup("status").unwrap_err().contains("problem:"));
}

#[test]
fn status_names_the_keys_and_a_replaced_key_restores_the_newest_moment() {
    let mut site = Site::in_directory();
    site.set("ETCD_BACKUP_KEY_FILE", &site.path("keys"));
    let member = site.member(&[]);
    for (key, revision) in [("1", 2), ("2", 3)] {
        fs::write(site.path("keys"), key.repeat(64)).unwrap();
        let mut server = member.start().unwrap();
        site.ctl(&member.endpoint(), "put /a b").unwrap();
        site.wait_archived(revision);
        server.terminate().unwrap();
    }
    assert_has(&site.backup("restore out.db").unwrap(), &["revision 3 "]);
    let status = site.backup("status").unwrap_err();
    for part in ["is not in the key file", "number 1 in the key file"] {
        assert!(status.contains(part), "{status}");
    }
}

#[test]
fn key_file_that_is_replaced_under_a_running_member_is_reported() {
    let mut site = Site::in_directory();
    site.set("ETCD_BACKUP_KEY_FILE", &site.path("keys"));
    fs::write(site.path("keys"), "1".repeat(64)).unwrap();
    let member = site.member(&[]);
    let _server = member.start().unwrap();
    fs::write(site.path("keys"), "2".repeat(64)).unwrap();
    wait_for("no longer has the key", || {
        site.ctl(&member.endpoint(), "doctor")
            .unwrap_or_else(|text| text)
    });
}

#[test]
fn another_member_than_the_writer_rehearses_and_all_commands_say_so() {
    let _turn = share_machine();
    let site = Site::in_directory();
    let (cluster, writer) = three_members(&site, &["--backup-rehearsal-interval=2s"]);
    let endpoint = cluster.member(writer).endpoint();
    site.ctl(&endpoint, "put /a 1").unwrap();
    wait_for("rehearsed:    revision 2,", || {
        site.backup("status").unwrap_or_default()
    });
    let others = cluster
        .places()
        .into_iter()
        .filter(|place| *place != writer);
    let logs = String::from_iter(others.map(|place| cluster.log(place)));
    assert!(logs.contains("rehearsed a restore"));
    wait_for("The last restore rehearsal was", || {
        site.ctl(&endpoint, "doctor").unwrap_or_else(|text| text)
    });
}

#[test]
fn rehearsal_without_room_says_so_and_the_backup_goes_on() {
    let site = Site::in_directory();
    fs::write(site.path("file"), "").unwrap();
    let dir = format!("--backup-rehearsal-dir={}", site.path("file"));
    let member = site.member(&["--backup-rehearsal-interval=1s", &dir]);
    let _server = member.start().unwrap();
    let ctl = |line| {
        site.ctl(&member.endpoint(), line)
            .unwrap_or_else(|text| text)
    };
    wait_for("too little space or memory for its rehearsal", || {
        ctl("doctor")
    });
    ctl("put /a 1");
    site.wait_archived(2);
}

#[test]
fn member_that_has_stood_still_gives_no_wrong_revision_for_that_time() {
    let _turn = share_machine();
    let site = Site::in_directory();
    let (mut cluster, writer) = three_members(&site, &[]);
    let other = cluster
        .places()
        .into_iter()
        .find(|place| *place != writer)
        .unwrap();
    let stalled = cluster.member(writer).endpoint();
    let other = cluster.member(other).endpoint();
    site.ctl(&stalled, "put /a 1").unwrap();
    site.wait_archived(2);
    cluster.pause(writer, true).unwrap();
    sleep(Duration::from_secs(2));
    wait_for("OK", || site.ctl(&other, "put /b 1").unwrap_or_default());
    sleep(Duration::from_secs(2));
    let time_s = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let revision = site.keys(&other)[1]["mod_revision"].as_i64().unwrap();
    site.ctl(&other, "put /oops 1").unwrap();
    site.wait_archived(revision + 1);
    cluster.pause(writer, false).unwrap();
    site.ctl(&stalled, "put /later 1").unwrap();
    site.wait_archived(revision + 2);
    for line in ["backup restore out.db", "rollback / --dry-run"] {
        match site.ctl(&stalled, &format!("{line} --to-time @{time_s}")) {
            Ok(text) => assert!(text.contains(&format!("is revision {revision};")), "{text}"),
            Err(text) => assert!(text.contains("one of the revisions"), "{text}"),
        }
    }
    let history = site.ctl(&stalled, "history /b -w json").unwrap();
    assert!(history.contains(r#""unix_ms":null"#), "{history}");
}

/// The allocators keep the memory of a thread that has ended, so a thread for each base would let the writer grow.
#[test]
fn one_thread_stores_all_bases() {
    let site = Site::in_directory();
    let member = site.member(&["--backup-retention=1s"]);
    let server = member.start().unwrap();
    let threads_after = |bases: usize| {
        wait_for("true", || {
            site.ctl(&member.endpoint(), "put /a 1").unwrap();
            (member.log().matches("stored a base").count() >= bases).to_string()
        });
        let tasks = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
        let paths = tasks.filter_map(|task| Some(task.ok()?.path()));
        Vec::from_iter(paths.filter(|path| {
            fs::read_to_string(path.join("comm")).is_ok_and(|name| name == "backup-base\n")
        }))
    };
    let first = threads_after(1);
    assert_eq!(first.len(), 1);
    assert_eq!(threads_after(3), first);
}

#[test]
fn status_verify_and_doctor_say_when_a_restore_needs_a_timeline() {
    let site = Site::in_directory();
    let members =
        ["a", "b"].map(|token| site.member(&[&format!("--initial-cluster-token={token}")]));
    let mut first = members[0].start().unwrap();
    site.ctl(&members[0].endpoint(), "put /a b").unwrap();
    site.wait_archived(2);
    first.terminate().unwrap();
    let _second = members[1].start().unwrap();
    let endpoint = members[1].endpoint();
    (0..2).for_each(|_| drop(site.ctl(&endpoint, "put /a c").unwrap()));
    site.wait_archived(3);
    for line in ["status", "verify", "restore out.db"] {
        let error = site.backup(line).unwrap_err();
        assert!(error.contains("several timelines"), "{error}");
    }
    let advice = ["after a restore this is normal", "keep the old timeline"];
    assert_has(&site.backup("status").unwrap_err(), &advice);
    let without_url = quorate_integration_tests::ctl(&endpoint, "backup status");
    assert_has(&without_url, &[&site.url]);
    let doctor = || site.ctl(&endpoint, "doctor").unwrap_or_else(|text| text);
    wait_for("needs --timeline ", doctor);
    assert_has(&doctor(), &advice);
    let own = doctor().split_once("needs --timeline ").unwrap().1[..16].to_owned();
    site.backup(&format!("status --timeline {own}")).unwrap();
    let restored = site.backup(&format!("restore out.db --timeline {own}"));
    assert!(restored.unwrap().contains("Restored revision 3"));
}
