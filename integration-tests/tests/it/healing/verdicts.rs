//! Tests of what a member records and prints when its data disagrees with that of its cluster.

use std::fs;

use super::site::{ALL, Site};
use crate::assertions::assert_has;
use crate::machine::share_machine;

/// Prevents elections. Only the leader that has written a log knows what a follower has acknowledged.
const STEADY: &str = "--election-timeout=4000";
const REJOIN: &[&str] = &["--rejoin", STEADY];

/// Returns a cluster that has started without its volumes, and has a longer log than these. Like the directories of etcd, they have a
/// Raft snapshot and no lineage.
fn interim_cluster() -> Site {
    let term = |site: &Site| -> u64 {
        let status = site.ctl(0, "endpoint status -w fields");
        let (_, rest) = status.rsplit_once("\"RaftTerm\" : ").expect(&status);
        rest.lines().next().unwrap().parse().unwrap()
    };
    let mut site = Site::with_data(&["--snapshot-count=5", STEADY]);
    (0..10).for_each(|_| site.put(0, "real"));
    for n in ALL {
        site.wait_logged(n, "saved snapshot");
    }
    let real_term = term(&site);
    site.kill(&ALL);
    for n in ALL {
        fs::remove_file(site.data_dir(n).join("member/history")).unwrap();
    }
    site.take_volumes(&ALL, "real");
    site.serve(&ALL, REJOIN);
    // With a later term, the real data would win the next election.
    while term(&site) < real_term {
        site.kill(&ALL);
        site.serve(&ALL, REJOIN);
    }
    (0..30).for_each(|_| site.put(0, "interim"));
    site.expect_key(&ALL, "interim");
    site
}

#[test]
fn member_with_the_real_data_and_no_lineage_records_no_loss() {
    let _turn = share_machine();
    let mut site = interim_cluster();
    let is_leader = |n: &usize| site.ctl(*n, "endpoint status").contains(", true, false, ");
    let leader = ALL.into_iter().find(is_leader).unwrap();
    let follower = (leader + 1) % 3;
    site.kill(&[follower]);
    site.return_volumes(&[follower], "real");
    site.start(&[follower], REJOIN);
    let (code, log) = site.wait_exit(follower);
    assert_eq!(code, Some(1));
    assert_has(&log, &["Here, it has revision", "has revision 31"]);
    assert!(!site.data_dir(follower).join("member/lost.json").exists());

    let others = [leader, (leader + 2) % 3];
    site.kill(&others);
    site.return_volumes(&others, "real");
    site.serve(&ALL, &[]);
    site.expect_key(&ALL, "real");
}

#[test]
fn killed_member_reports_the_revision_of_its_last_write() {
    let _turn = share_machine();
    let mut site = Site::with_data(&[]);
    for line in ["put a 1", "del missing", "lease grant 600", "put b 1"] {
        site.ctl_ok(1, line);
    }
    site.kill(&ALL);
    site.start(&[1], &["--check"]);
    assert_has(&site.wait_exit(1).1, &["revision 4."]);

    site.take_volumes(&ALL, "real");
    site.serve(&ALL, &[]);
    site.kill(&[1]);
    site.put(0, "interim");
    site.return_volumes(&[1], "real");
    site.start(&[1], &[]);
    let (_, log) = site.wait_exit(1);
    assert_has(&log, &["has revision 4, and", "has revision 2, and"]);
}
