//! The page on shadows.

use quorate_integration_tests::Server;

use super::page::{Block, blocks};
use super::site::{Site, free_url};
use crate::machine::share_machine;

/// Returns a source cluster, its shadow, and the blocks for the undo, the planned promotion and the forced promotion.
fn start_shadow() -> (Site, Server, [Block; 3]) {
    let [start, status, rest @ ..] = blocks::<5>(include_str!("../../../../docs/start/shadow.md"));
    let mut site = Site::start(1);
    site.set_from("SOURCE", "echo $ETCDCTL_ENDPOINTS");
    site.set("ETCDCTL_ENDPOINTS", "");
    site.set("SHADOW", &free_url());
    site.set("PEER_URL", &free_url());
    let mut shadow = site.spawn("quorate", &start, "shadow.log");
    shadow.wait_ready().unwrap();
    site.wait_for("following", &status);
    (site, shadow, rest)
}

fn assert_writable(site: &Site) {
    let script =
        "quoratectl --endpoints $SHADOW put other 1; quoratectl --endpoints $SHADOW get $KEY";
    site.wait_for("first", &script.into());
}

#[test]
fn shadow_undoes_a_deletion_and_is_promoted() {
    let _turn = share_machine();
    let (site, _shadow, [undo, promote, _]) = start_shadow();
    site.run(&undo);
    site.run(&promote);
    assert_writable(&site);
}

#[test]
fn shadow_of_a_lost_source_is_promoted_by_force() {
    let _turn = share_machine();
    let (mut site, _shadow, [_, _, force]) = start_shadow();
    site.lose(1);
    site.run(&force);
    assert_writable(&site);
}
