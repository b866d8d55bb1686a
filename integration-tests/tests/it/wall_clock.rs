//! T1: tests in which the wall clocks of the members jump, each in a different way.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::requests::compaction_request;
use quorate_proto::etcdserverpb::{
    CompactionResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};

use crate::c_compiler::compile_library;
use crate::launch::{cluster_of, quorate};
use crate::machine::lock_machine;

const SOURCE: &str = include_str!("wall_clock.c");
const HOUR_S: i64 = 3_600;
const YEAR_S: i64 = 365 * 24 * HOUR_S + 6 * HOUR_S;
const DECADE_S: i64 = 10 * YEAR_S;
/// Time limit for the expiry of a lease. Test machines are slow.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Long election timeouts, so that a busy machine causes no leader change.
const ARGS: [&str; 2] = ["--heartbeat-interval=100", "--election-timeout=3000"];
/// TTL in seconds of a lease that expires during the test. The next constant is for one that does not.
const SHORT_S: i64 = 12;
const LONG_S: i64 = 600;

/// Creates a program that runs the server with its own wall clock. The offset of the clock is in the file `wall-clock` in the
/// working directory.
fn with_own_clock(dir: &Path) -> Binary {
    let library = dir.join("wall_clock.so");
    compile_library(SOURCE, &library);
    let program = dir.join("quorate");
    let script = format!(
        "#!/bin/sh\n[ -e wall-clock ] || head -c 8 /dev/zero > wall-clock\nWALL_CLOCK=wall-clock LD_PRELOAD={} exec {} \"$@\"\n",
        library.display(),
        quorate().path().display()
    );
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
    Binary::at(&program).unwrap()
}

fn clock_file(cluster: &Cluster, place: Place) -> PathBuf {
    let log = cluster.member(place).log_path();
    log.parent().unwrap().join("wall-clock")
}

/// Shifts the clock of a member with a single write, so that the member never reads a part of the value.
#[expect(
    clippy::host_endian_bytes,
    reason = "the library is of this machine, which maps the file"
)]
fn shift(cluster: &Cluster, place: Place, seconds: i64) {
    use std::os::unix::fs::FileExt as _;
    let file = fs::OpenOptions::new()
        .write(true)
        .open(clock_file(cluster, place));
    file.unwrap()
        .write_all_at(&seconds.to_ne_bytes(), 0)
        .unwrap();
}

fn grant(cluster: &Cluster, place: Place, id: i64, ttl: i64) {
    let request = LeaseGrantRequest { id, ttl };
    let _: LeaseGrantResponse = cluster.call(place, "Lease/LeaseGrant", request).unwrap();
}

fn ttl(cluster: &Cluster, place: Place, id: i64) -> i64 {
    let request = LeaseTimeToLiveRequest { id, keys: false };
    let told: LeaseTimeToLiveResponse = cluster
        .call(place, "Lease/LeaseTimeToLive", request)
        .unwrap();
    told.ttl
}

fn put(cluster: &Cluster, place: Place) {
    cluster.put(place, "key", "").unwrap();
}

/// Makes every member write a log message soon.
fn compact(cluster: &Cluster, place: Place) {
    let header = cluster.status(place).unwrap().header.unwrap_or_default();
    let request = compaction_request(header.revision);
    let _: CompactionResponse = cluster.call(place, "KV/Compact", request).unwrap();
}

/// Returns true if the log of a member contains lines of a year.
fn has_year(cluster: &Cluster, place: Place, year: i64) -> bool {
    let log = cluster.log(place);
    log.contains(&format!("\"ts\":\"{year}-"))
}

/// T1: jumps of an hour and of ten years in both directions, single ones and rapid changes.
#[test]
fn wall_clock_jumps_cause_no_leader_change_and_no_early_lease_expiry() {
    let _machine_lock = lock_machine();
    let dir = tempfile::tempdir().unwrap();
    let binary = with_own_clock(dir.path());
    let cluster = cluster_of(vec![binary], &ARGS);
    let leader = cluster.wait_leader().unwrap();
    let before = cluster.status(leader).unwrap();
    grant(&cluster, leader, 1, LONG_S);
    let granted = Instant::now();
    grant(&cluster, leader, 2, SHORT_S);
    let jumps = [HOUR_S, -HOUR_S, DECADE_S, -DECADE_S, 0];
    for (round, jump) in jumps.into_iter().enumerate() {
        for place in cluster.places() {
            // Each member gets a different offset.
            shift(&cluster, place, jumps[(round + place) % jumps.len()]);
        }
        shift(&cluster, leader, jump);
        for place in cluster.places() {
            put(&cluster, place);
        }
        compact(&cluster, leader);
        for number in 0..10 {
            let strobing = if number % 2 == 0 { jump } else { -jump };
            shift(&cluster, leader, strobing);
            thread::sleep(Duration::from_millis(50));
        }
        assert!(ttl(&cluster, leader, 1) > 0, "a lease ended early");
    }
    let left = ttl(&cluster, leader, 2);
    let is_over = granted.elapsed() >= Duration::from_secs(SHORT_S.unsigned_abs());
    assert!(left > 0 || is_over, "a lease ended early");
    while ttl(&cluster, leader, 2) > 0 {
        assert!(granted.elapsed() < TIMEOUT, "a lease does not end");
        thread::sleep(Duration::from_millis(200));
    }
    let after = cluster.status(leader).unwrap();
    assert_eq!(
        (before.raft_term, before.leader),
        (after.raft_term, after.leader),
        "the leader changed"
    );
    assert_jumped(&cluster);
}

/// Checks that the log lines of each member show a jump.
fn assert_jumped(cluster: &Cluster) {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let years = i64::try_from(now.unwrap().as_secs()).unwrap() / YEAR_S;
    for place in cluster.places() {
        // Ten years forward or back. Leap days may change the year by one.
        let jumped = [9, 10, 11]
            .into_iter()
            .flat_map(|by| [years + by, years - by]);
        let shown = jumped
            .into_iter()
            .any(|since| has_year(cluster, place, 1_970 + since));
        assert!(shown, "the clock of {place} never jumped");
    }
}
