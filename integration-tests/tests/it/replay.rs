//! Tests with recorded responses of etcd 3.7.1.

use quorate_integration_tests::{Binary, replay_group};

use crate::launch::quorate;

fn check_group(group: &str) {
    let checked = replay_group(&quorate(), group).unwrap();
    assert!(checked > 0, "nothing was compared");
}

#[test]
fn kv_responses_match_recording() {
    check_group("kv");
}

#[test]
fn txn_responses_match_recording() {
    check_group("txn");
}

#[test]
fn watch_responses_match_recording() {
    check_group("watch");
}

#[test]
fn lease_responses_match_recording() {
    check_group("lease");
}

#[test]
fn auth_responses_match_recording() {
    check_group("auth");
}

#[test]
fn mixed_responses_match_recording() {
    check_group("mixed");
}

#[test]
fn all_responses_match_recording_over_tls() {
    let secured = crate::tls::Secured::new();
    for group in ["kv", "txn", "watch", "lease", "auth", "mixed"] {
        assert!(replay_group(&secured.quorate(), group).unwrap() > 0);
    }
}

/// Checks the player itself with a real etcd.
#[test]
#[ignore = "needs a real etcd"]
fn real_etcd_responses_match_all_recordings() {
    let etcd = Binary::etcd().unwrap();
    for group in ["kv", "txn", "watch", "lease", "auth", "mixed"] {
        let checked = replay_group(&etcd, group).unwrap();
        println!("{group}: {checked} answers as recorded");
    }
}
