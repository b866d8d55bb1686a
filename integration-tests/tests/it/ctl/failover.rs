//! Commands whose first endpoint responds, but cannot serve.

use quorate_integration_tests::cluster::{Cluster, LinkMode, LinkRules, Place};
use quorate_integration_tests::polling::wait_until;
use quorate_integration_tests::{ctl_ok, try_ctl};

use crate::assertions::assert_has;
use crate::launch::start_cluster;
use crate::machine::share_machine;

fn endpoints(cluster: &Cluster, places: &[Place]) -> String {
    let endpoints = places.iter().map(|&place| cluster.member(place).endpoint());
    Vec::from_iter(endpoints).join(",")
}

/// Runs a write, a read and commands with streams. Each must succeed at its first try.
fn assert_commands_work(endpoints: &str) {
    assert_eq!(ctl_ok(endpoints, "put a 1"), "OK\n");
    assert_has(&ctl_ok(endpoints, "get a -w json"), &["\"version\":1"]);
    ctl_ok(endpoints, "member list");
    ctl_ok(endpoints, "lock l /bin/true");
}

#[test]
fn learner_is_passed_over() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let leader = cluster.wait_leader().unwrap();
    let learner = cluster.spare().unwrap();
    cluster.add(learner, None, true).unwrap();
    assert_commands_work(&endpoints(&cluster, &[learner, leader]));
    cluster.pause(leader, true).unwrap();
    for places in [&[learner][..], &[learner, leader]] {
        let refused = try_ctl(&endpoints(&cluster, places), None, "put a 2");
        assert_has(&refused.unwrap_err(), &["rpc not supported for learner"]);
    }
}

#[test]
fn member_without_a_leader_is_passed_over_unless_no_other_responds() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let leader = cluster.wait_leader().unwrap();
    let mut others = cluster.running().into_iter();
    let isolated = others.find(|&place| place != leader).unwrap();
    let mut cut = LinkRules::OPEN;
    cut.way = LinkMode::Swallow;
    for other in cluster.places() {
        cluster.network().set(other, isolated, cut);
        cluster.network().set(isolated, other, cut);
    }
    wait_until("the member has no leader", || {
        let status = cluster.status(isolated);
        status.is_ok_and(|status| status.leader == 0)
    });
    let both = endpoints(&cluster, &[isolated, leader]);
    assert_commands_work(&both);
    cluster.pause(leader, true).unwrap();
    ctl_ok(&both, "get a --consistency=s");
    // Dialing these in turn takes longer than the command may.
    let many = endpoints(&cluster, &[&[isolated][..], &[leader; 24]].concat());
    ctl_ok(&many, "get a --consistency=s --command-timeout=4s");
}
