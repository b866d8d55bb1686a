//! The disaster-recovery page.

use quorate_integration_tests::polling::{wait_for, wait_until};

use super::page::{Block, all_blocks, blocks};
use super::site::Site;
use crate::assertions::assert_has;
use crate::healing::{destroy_marks, flip_marks};
use crate::machine::share_machine;

const PAGE: &str = include_str!("../../../../docs/operate/recover.md");

/// Returns the heading and the text of each section.
fn sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    let sections = PAGE.split("\n##").filter_map(|text| text.split_once('\n'));
    sections.map(|(heading, text)| (heading.trim_start_matches(['#', ' ']), text))
}

#[track_caller]
fn section<const N: usize>(heading: &str) -> [Block; N] {
    blocks(sections().find(|section| section.0 == heading).unwrap().1)
}

#[test]
fn each_section_with_commands_has_a_test() {
    for (heading, text) in sections() {
        let is_tested = include_str!("recover.rs").contains(&format!("section(\"{heading}\")"));
        assert!(is_tested || all_blocks(text).is_empty(), "{heading}");
    }
}

#[test]
fn member_that_lost_its_data_is_replaced() {
    let _turn = share_machine();
    let [list, replace, start, verify] = section("One member lost its data");
    let mut site = Site::start(3);
    site.lose(3);
    let members = site.run(&list);
    let lost = members.lines().find(|line| line.contains(" m3,")).unwrap();
    site.set("MEMBER_ID", lost.split(',').next().unwrap());
    let mut command = site.on(3).spawn("quoratectl", &replace, "replace.log");
    wait_for("ETCD_INITIAL_CLUSTER=", || command.log_since_start());
    site.serve(3, &start);
    wait_until("the replacement", || command.poll().unwrap().is_some());
    assert!(command.poll().unwrap().unwrap().success());
    site.run(&verify);
    site.expect_value("first");
}

#[test]
fn open_database_is_copied_after_all_directories_were_deleted() {
    let _turn = share_machine();
    let [copy] = section("The files of a running member are gone");
    let mut site = Site::start(3);
    let server = site.serve(1, &"quorate $FLAGS".into());
    server.wait_ready().unwrap();
    let pid = server.pid().to_string();
    site.set("PID", &pid);
    site.wait_for("OK", &"quoratectl put $KEY unflushed".into());
    site.expect_value("unflushed");
    site.wait_for("", &"rm -rf m1 m2 m3".into());
    let restore =
        "grep -q unflushed rescue.db && quoratectl snapshot restore rescue.db --skip-hash-check";
    wait_until("a copy with the last write", || {
        site.run(&copy);
        site.try_run(&restore.into()).is_ok()
    });
}

#[test]
fn survivor_rebuilds_a_lost_quorum() {
    let _turn = share_machine();
    let [start, verify] = section("Quorum is lost");
    let mut site = Site::start(3);
    site.expect_value("first");
    site.lose(1);
    site.lose(3);
    site.set("SURVIVOR", "m2");
    site.serve_all(&start);
    site.expect_value("first");
    // The doctor also exits with 1 for a slow disk, which a busy machine has.
    wait_for(verify.shown.lines().nth(1).unwrap().trim(), || {
        site.try_run(&verify)
            .unwrap_or_else(|failure| failure.to_string())
    });
}

/// Restores a snapshot on all members, and expects the first value.
fn restore_cluster(mut site: Site, [restore, start, verify]: [Block; 3]) {
    site.stop_all();
    site.set("TOKEN", "restored");
    for member in 1..=3 {
        site.lose(member);
        site.on(member).run(&restore);
    }
    site.set("ETCD_INITIAL_CLUSTER_TOKEN", "restored");
    site.serve_all(&start);
    site.wait_for("first", &verify);
    site.expect_value("first");
}

#[test]
fn cluster_is_restored_to_a_point_in_time() {
    let _turn = share_machine();
    let [list, build, restore, start, verify] = section("Restore to a point in time");
    let mut site = Site::start(3);
    site.set_from("ETCD_BACKUP_URL", "echo $BACKUP_URL");
    site.serve_all(&start);
    let status = "quoratectl backup status".into();
    site.wait_for("newest entry: revision 2", &status);
    site.note_time();
    site.sh("quoratectl put $KEY second");
    site.wait_for("newest entry: revision 3", &status);
    site.stop_all();
    site.run(&list);
    site.run(&build);
    restore_cluster(site, [restore, start, verify]);
}

#[test]
fn cluster_is_restored_from_a_snapshot() {
    let _turn = share_machine();
    let site = Site::start(3);
    site.sh("quoratectl snapshot save backup.db; quoratectl put $KEY second");
    restore_cluster(site, section("Restore a snapshot"));
}

/// Returns a stopped member in whose database the large value of `$KEY` is corrupt.
fn corrupt_member() -> Site {
    let [inspect] = section("A file is corrupt");
    let mut site = Site::start(1);
    site.sh("quoratectl put $KEY $(printf %030000dMARK%030000d); quoratectl put other intact");
    site.stop_all();
    flip_marks(&site.path("m1/member/snap/db"));
    let report = site.try_run(&inspect).unwrap_err().to_string();
    assert_has(&report, &["is corrupt at byte", "in the value of key"]);
    site
}

#[test]
fn corrupt_value_is_overwritten() {
    let _turn = share_machine();
    let [overwrite, verify] = section("Overwrite a corrupt value");
    let mut site = corrupt_member();
    site.serve_all(&"quorate $FLAGS".into());
    assert!(site.try_run(&verify).is_err());
    site.set("VALUE", "second");
    site.run(&overwrite);
    site.wait_for("", &verify);
    site.expect_value("second");
}

#[test]
fn keys_are_salvaged() {
    let _turn = share_machine();
    let [salvage, start, verify] = section("Salvage the keys");
    let mut site = corrupt_member();
    site.run(&salvage);
    site.serve_all(&start);
    site.run(&verify);
    assert_has(&site.sh("quoratectl get other"), &["intact"]);
}

#[test]
fn only_member_is_restored_from_its_corrupt_wal() {
    let _turn = share_machine();
    let [salvage] = section("The only member's WAL is corrupt");
    let [restore, start, verify] = section("Restore a snapshot");
    let mut site = Site::start(1);
    site.sh("quoratectl put other MARK; quoratectl put $KEY second");
    site.stop_all();
    let segment = site.sh("ls m1/member/wal/*.wal");
    destroy_marks(&site.path(segment.trim()));
    assert_has(&site.run(&salvage), &["nothing is lost"]);
    site.lose(1);
    site.set("TOKEN", "restored");
    site.run(&restore);
    site.serve_all(&start);
    site.wait_for("second", &verify);
}

#[test]
fn only_member_starts_without_its_wal() {
    let _turn = share_machine();
    let [move_wal, start, verify] = section("The only member lost its WAL");
    let mut site = Site::start(1);
    site.stop_all();
    site.run(&move_wal);
    site.serve_all(&start);
    site.run(&verify);
    site.expect_value("first");
}

/// Returns a cluster with the value `second`, whose member `m3` has exited with the value `first`. Sets the variables from its message.
fn two_lineages() -> Site {
    let mut site = Site::start(3);
    let start = "quorate $FLAGS".into();
    site.expect_value("first");
    site.stop_all();
    site.sh("mv m3 volume; rm -r m1 m2");
    site.serve_all(&start);
    site.lose(3);
    site.wait_for("OK", &"quoratectl put $KEY second".into());
    site.sh("mv volume m3");
    let member = site.serve(3, &start);
    wait_until("the exit", || member.poll().unwrap().is_some());
    let log = member.log_since_start();
    for (variable, before) in [
        ("MEMBER_ID", "member remove "),
        ("MEMBER_LINEAGE", "--survivor=m3:"),
        ("CLUSTER_LINEAGE", " --set-aside="),
    ] {
        let (_, rest) = log.rsplit_once(before).expect(&log);
        site.set(variable, rest.split([' ', '`']).next().unwrap());
    }
    site
}

#[test]
fn lineage_of_the_cluster_is_kept() {
    let _turn = share_machine();
    let [remove, start] = section("Keep the cluster's data");
    let mut site = two_lineages();
    site.wait_for("removed", &remove);
    site.serve(3, &start).wait_ready().unwrap();
    site.expect_value("second");
}

#[test]
fn lineage_of_the_member_is_kept() {
    let _turn = share_machine();
    let [start] = section("Keep the member's data");
    let mut site = two_lineages();
    site.set("SURVIVOR", "m3");
    site.serve_all(&start);
    site.expect_value("first");
}
