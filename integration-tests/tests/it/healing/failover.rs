//! Tests of changes of the leader: at once after its end, by priority, and away from a full disk.

use std::thread::sleep;
use std::time::Duration;

use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind, Stall};
use quorate_integration_tests::{Binary, ctl, ctl_ok, skip};

use super::{among_etcd, lead, wait_for};
use crate::assertions::{assert_has, assert_lacks};
use crate::launch::{direct_cluster, quorate, start_cluster};
use crate::machine::share_machine;
use crate::membership::leader_and_follower;

const FAILED_WRITE: &str = "a write has failed on a full disk";

/// Kills the last member while it leads. A put has less time than any ordinary election takes.
fn write_after_the_end_of_the_leader(binaries: Vec<Binary>) {
    let _turn = share_machine();
    let mut cluster = direct_cluster(binaries, &["--election-timeout=8000"]);
    lead(&cluster, 2);
    // Only the end of a stream that has lasted is taken seriously at once.
    sleep(Duration::from_secs(1));
    let term = cluster.status(0).unwrap().raft_term;
    cluster.kill(2).unwrap();
    // A put that is forwarded before this is lost with the leader.
    wait_for("the leader's peer port refuses connections", || {
        cluster.log(0)
    });
    assert_eq!(ctl(&cluster.member(0).endpoint(), "put a 1"), "OK\nexit 0");
    assert_eq!(cluster.status(0).unwrap().raft_term, term + 1);
}

#[test]
fn killed_leader_is_replaced_before_the_election_timeout() {
    write_after_the_end_of_the_leader(vec![quorate()]);
}

#[test]
#[ignore = "needs a real etcd"]
fn killed_leader_of_etcd_is_replaced_before_the_election_timeout() {
    write_after_the_end_of_the_leader(among_etcd(true));
}

#[test]
fn reset_connections_cause_no_election() {
    let _turn = share_machine();
    let cluster = start_cluster(&["--election-timeout=4000"]);
    let leader = cluster.wait_leader().unwrap();
    let term = cluster.status(leader).unwrap().raft_term;
    for _ in 0..15 {
        let followers = cluster
            .places()
            .into_iter()
            .filter(|place| *place != leader);
        followers.for_each(|follower| cluster.network().reset(leader, follower));
        sleep(Duration::from_millis(200));
    }
    for place in cluster.places() {
        assert_eq!(cluster.status(place).unwrap().raft_term, term);
        assert_lacks(
            &cluster.log(place),
            "the leader's peer port refuses connections",
        );
    }
}

fn prefer_the_first_member(binaries: Vec<Binary>) {
    let _turn = share_machine();
    let mut cluster = direct_cluster(
        binaries,
        &["--heartbeat-interval=50", "--election-timeout=300"],
    );
    lead(&cluster, 2);
    cluster.kill(0).unwrap();
    cluster.start_with(0, &["--leader-priority=1"]).unwrap();
    wait_for("Some(0)", || format!("{:?}", cluster.leader()));
}

#[test]
fn member_with_a_higher_priority_gets_the_leadership() {
    prefer_the_first_member(vec![quorate()]);
}

#[test]
#[ignore = "needs a real etcd"]
fn member_with_a_higher_priority_gets_the_leadership_from_etcd() {
    prefer_the_first_member(among_etcd(false));
}

#[test]
fn leader_with_a_full_disk_hands_over_survives_and_catches_up() {
    if let Some(reason) = DiskKind::Small.missing_requirement() {
        return skip(&format!("all: {reason}")).unwrap();
    }
    let _turn = share_machine();
    let setup = ClusterSetup {
        disk: DiskKind::Small,
        ..ClusterSetup::three_members(vec![quorate()], &[])
    };
    let mut cluster = Cluster::start(&setup).unwrap();
    let (full, other) = leader_and_follower(&cluster);
    super::wait_for_reserve(&cluster, full);
    cluster.fill_disk(full, true).unwrap();
    wait_for("; transferring leadership", || cluster.log(full));
    let put = format!("put a {}", "x".repeat(100_000));
    for _ in 0..20 {
        wait_for("exit 0", || ctl(&cluster.member(other).endpoint(), &put));
    }
    cluster.fill_disk(full, false).unwrap();
    wait_for("exit 0", || {
        ctl(&cluster.member(full).endpoint(), "put b 1")
    });
    cluster.converge().unwrap();
    assert!(!cluster.has_ended(full).unwrap());
}

#[test]
fn member_whose_write_fails_on_a_full_disk_starts_again() {
    if let Some(reason) = DiskKind::Slow.missing_requirement() {
        return skip(&format!("all: {reason}")).unwrap();
    }
    let _turn = share_machine();
    let setup = ClusterSetup {
        disk: DiskKind::Slow,
        ..ClusterSetup::one_member(&quorate(), &[])
    };
    let mut cluster = Cluster::start(&setup).unwrap();
    let endpoint = cluster.member(0).endpoint();
    ctl_ok(&endpoint, "put a 1");
    let no_space = Stall {
        error: 28,
        ..Stall::default()
    };
    cluster.stall_disk(0, no_space).unwrap();
    assert_has(&ctl(&endpoint, "put b 1 --command-timeout=1s"), &["exit 1"]);
    wait_for("true", || {
        (cluster.log(0).matches(FAILED_WRITE).count() > 1).to_string()
    });
    cluster.stall_disk(0, Stall::default()).unwrap();
    wait_for("a\n1\nexit 0", || ctl(&endpoint, "get a"));
    assert!(!cluster.has_ended(0).unwrap());
}
