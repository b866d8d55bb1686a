//! The disaster-recovery page, on a cluster that grew member by member. The flags of its first member name no other one.

use quorate_integration_tests::polling::{wait_for, wait_until};

use super::page::{Block, blocks};
use super::site::Site;
use crate::machine::share_machine;

#[track_caller]
fn procedure<const N: usize>(heading: &str) -> [Block; N] {
    let page = include_str!("../../../../docs/operate/recover.md");
    let (_, text) = page.split_once(&format!("# {heading}\n")).unwrap();
    blocks(text.split("\n##").next().unwrap())
}

#[test]
fn first_member_is_replaced() {
    let _turn = share_machine();
    let [list, replace, start, verify] = procedure("One member lost its data");
    let mut site = Site::grow(3);
    site.expect_value("first");
    site.lose(1);
    let members = site.run(&list);
    let lost = members.lines().find(|line| line.contains(" m1,")).unwrap();
    site.set("MEMBER_ID", lost.split(',').next().unwrap());
    let mut command = site.on(1).spawn("quoratectl", &replace, "replace.log");
    wait_for("ETCD_INITIAL_CLUSTER=", || command.log_since_start());
    site.serve(1, &start);
    wait_until("the replacement", || command.poll().unwrap().is_some());
    site.run(&verify);
    site.expect_value("first");
}

#[test]
fn last_member_rebuilds_a_lost_quorum_and_the_others_ask_for_its_address() {
    let _turn = share_machine();
    let [start, _] = procedure("Quorum is lost");
    let mut site = Site::grow(3);
    site.expect_value("first");
    site.set("SURVIVOR", "m3");
    site.stop_all();
    for member in [1, 2] {
        site.lose(member);
        let server = site.serve(member, &"quorate $FLAGS --survivor m3".into());
        wait_for("lacks the address of the survivor", || {
            server.log_since_start()
        });
    }
    site.serve_all(&start);
    site.expect_value("first");
}
