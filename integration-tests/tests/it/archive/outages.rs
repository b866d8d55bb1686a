//! Tests of the archive's writer while the store or members fail, and among members of etcd.

use std::fs;

use quorate_integration_tests::cluster::Place;
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Binary, Client, Random};

use super::{FAST, Site, wait_for};
use crate::launch::{cluster_of, start_cluster};
use crate::machine::share_machine;
use crate::operators::wait_for_line;

/// Flags with which a member keeps little log.
const SHORT_LOG: [&str; 3] = [
    "--backup-log-bytes=1",
    "--snapshot-count=10",
    "--snapshot-catchup-entries=1",
];

fn break_store(site: &Site) {
    fs::rename(site.path("archive"), site.path("away")).unwrap();
    fs::write(site.path("archive"), "").unwrap();
}

fn mend_store(site: &Site) {
    fs::remove_file(site.path("archive")).unwrap();
    std::os::unix::fs::symlink(site.path("away"), site.path("archive")).unwrap();
}

/// Writes `count` values of 1 MiB that cannot be compressed.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn put_mebibytes(endpoint: &str, count: u64) {
    let client = Client::connect(endpoint).await.unwrap();
    let mut random = Random::new(1);
    for number in 0..count {
        let mut value = Vec::new();
        while value.len() < 1 << 20 {
            value.extend_from_slice(&random.number().to_le_bytes());
        }
        client.put(format!("large/{number}"), value).await.unwrap();
    }
}

/// Writes until the log has lost the end of the archive, restarts the member if it `restarts`, and mends the store.
fn outage_beyond_the_log(restarts: bool, notice: &str) -> String {
    let site = Site::in_directory();
    let member = site.member(&SHORT_LOG);
    let mut server = member.start().unwrap();
    site.wait_archived(1);
    site.ctl(&member.endpoint(), "put /a 1").unwrap();
    site.wait_archived(2);
    break_store(&site);
    put_mebibytes(&member.endpoint(), 150);
    // A base is stored with a low priority, so a large one takes minutes on a busy machine.
    for line in [
        "del large/ --prefix",
        "compact 153 --physical --command-timeout 60s",
    ] {
        site.ctl(&member.endpoint(), line).unwrap();
    }
    if restarts {
        server.terminate().unwrap();
        server = member.start().unwrap();
    }
    mend_store(&site);
    wait_for(notice, || server.log_since_start());
    site.ctl(&member.endpoint(), "put /a 2").unwrap();
    site.wait_archived(154);
    site.backup("restore out.db --to-revision 2").unwrap();
    let refused = site.backup("restore out.db --to-revision 80").unwrap_err();
    assert!(refused.contains("does not cover"), "{refused}");
    site.backup("verify").unwrap();
    site.backup("status").unwrap()
}

#[test]
fn a_gap_is_reported_and_closed_by_a_base() {
    let status = outage_beyond_the_log(false, "a gap; a new base snapshot was stored");
    assert!(status.contains("gap"), "{status}");
}

#[test]
fn a_gap_across_a_restart_begins_a_timeline() {
    let status = outage_beyond_the_log(true, "starting a new timeline");
    assert_eq!(status.matches("newest entry").count(), 2, "{status}");
}

#[test]
#[ignore = "needs a real etcd"]
fn one_member_archives_a_cluster_of_etcd() {
    let _turn = share_machine();
    let site = Site::in_directory();
    let binaries = [Binary::quorate(), Binary::etcd(), Binary::etcd()];
    let binaries = binaries.map(Result::unwrap).to_vec();
    let mut cluster = cluster_of(binaries, &[]);
    let [own, other, _] = cluster.places()[..] else {
        panic!("there are three members");
    };
    cluster.kill(own).unwrap();
    let url = format!("--backup-url={}", site.url);
    cluster.start_with(own, &[&url, FAST]).unwrap();
    site.wait_archived(1);
    let endpoint = cluster.member(other).endpoint();
    for line in ["put /a 1", "put /b 2", "del /a", "compaction 3", "put /c 3"] {
        site.ctl(&endpoint, line).unwrap();
    }
    site.wait_archived(5);
    site.backup("verify").unwrap();
    let (restored, _server) = site.start_restored(&Binary::etcd().unwrap(), "");
    assert_eq!(site.keys(&restored.endpoint()), site.keys(&endpoint));
}

#[test]
fn a_store_that_fails_is_reported_and_loses_nothing() {
    let site = Site::in_directory();
    let member = site.member(&[]);
    let _server = member.start().unwrap();
    let ctl = |line: &str| site.ctl(&member.endpoint(), line).unwrap();
    site.wait_archived(1);
    break_store(&site);
    ctl("put /a 1");
    let doctor = || site.ctl(&member.endpoint(), "doctor").err();
    wait_for("the backup fails", || doctor().unwrap_or_default());
    let report = doctor().unwrap();
    let (headline, details) = report.split_once('\n').unwrap();
    assert!(headline.contains("Not a directory"), "{report}");
    assert_eq!(details.matches("Not a directory").count(), 1, "{report}");
    assert!(!report.contains("member's log"), "{report}");
    assert!(!ctl("endpoint status -w json").contains("errors"));
    assert!(member.log().contains("Not a directory"));
    ctl("put /a 2");
    mend_store(&site);
    site.wait_archived(3);
    site.backup("verify").unwrap();
}

#[test]
fn another_member_continues_the_timeline_of_a_killed_writer() {
    let _turn = share_machine();
    let site = Site::in_directory();
    let url = format!("--backup-url={}", site.url);
    let mut cluster = start_cluster(&[&url, FAST]);
    site.wait_archived(1);
    let has_written = |place: &_| cluster.log(*place).contains("stored a base");
    let find_writer = || cluster.places().into_iter().find(has_written);
    wait_for("Some", || format!("{:?}", find_writer()));
    let writer = find_writer().unwrap();
    cluster.kill(writer).unwrap();
    let endpoint = cluster.member(cluster.wait_leader().unwrap()).endpoint();
    site.ctl(&endpoint, "put /a 1").unwrap();
    site.wait_archived(2);
    assert_eq!(site.files("bases").len(), 1);
    site.backup("verify").unwrap();
}

#[test]
fn follower_that_has_caught_up_by_a_snapshot_leaves_the_archive_to_the_leader() {
    let _turn = share_machine();
    let site = Site::in_directory();
    let url = format!("--backup-url={}", site.url);
    // The writer is killed before its second segment is due.
    let flags = [&url, "--backup-interval=20s", SHORT_LOG[1], SHORT_LOG[2]];
    let mut cluster = start_cluster(&flags);
    site.wait_archived(1);
    let writes = |place: &Place| {
        let log = cluster.log(*place);
        let last = log
            .lines()
            .rfind(|line| line.contains("role as archive writer"));
        last.is_some_and(|line| line.contains(r#""writes":true"#))
    };
    let (leader, writer, follower) = eventually("one follower that writes", || {
        let leader = cluster.wait_leader()?;
        let mut followers = cluster.places();
        followers.retain(|place| *place != leader);
        match followers.into_iter().partition::<Vec<_>, _>(writes) {
            (writers, others) if writers.len() == 1 => Ok((leader, writers[0], others[0])),
            _ => Err(cluster.failure("the roles")),
        }
    });
    let endpoint = cluster.member(leader).endpoint();
    cluster.kill(follower).unwrap();
    for _ in 0..30 {
        site.ctl(&endpoint, "put /a 2").unwrap();
    }
    cluster.start_with(follower, &[]).unwrap();
    wait_for_line(&cluster, follower, &["applied snapshot"]);
    cluster.kill(writer).unwrap();
    site.wait_archived(31);
    site.backup("restore out.db --to-revision 29").unwrap();
}
