//! Compares the metrics of the members of a cluster with those of etcd 3.7.1.
//!
//! `peer_metrics.txt` contains the additional metrics of a member that has peers, in the same **Shape** as `metrics.txt`.
use std::thread;
use std::time::{Duration, Instant};

use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::{Binary, Client, runtime};
use quorate_proto::etcdserverpb::{MemberPromoteRequest, MemberPromoteResponse};
use tonic::Status;

use crate::launch::{direct_cluster, quorate};
use crate::machine::share_machine;
use crate::membership::leader_and_follower;
use crate::metrics::{Families, GOLDEN, differences, merged, run_sample_load, scrape};
use crate::operators::{SMALL_LOG, fill};

const PEERS: &str = include_str!("peer_metrics.txt");
/// Time limit for all metrics. etcd updates those of its probes every 30 s.
const SETTLE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Number of entries that a member misses. This is more than the log keeps.
const MISSED: usize = 300;
/// Id that no member has.
const NOBODY: u64 = 1;

/// Metrics that etcd shows only sometimes: failures after the first one, and those of the unused store of version 2.
const OPTIONAL: &[&str] = &[
    "etcd_debugging_store_reads_total",
    "etcd_debugging_store_writes_total",
    "etcd_network_peer_received_failures_total",
    "etcd_network_peer_sent_failures_total",
    "etcd_network_snapshot_receive_failures",
    "etcd_network_snapshot_send_failures",
];

/// Series that must have changed on every member.
const MOVED_EVERYWHERE: &[&str] = &[
    "etcd_network_peer_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_peer_round_trip_time_seconds_count",
];
/// Series that must have changed on a member that received a snapshot.
const MOVED_AFTER_SNAPSHOT: &[&str] = &[
    "etcd_network_snapshot_receive_success",
    "etcd_network_snapshot_receive_total_duration_seconds_count",
    "etcd_snap_db_fsync_duration_seconds_count",
    "etcd_snap_db_save_total_duration_seconds_count",
];
/// Series that must have changed on at least one member.
const MOVED_SOMEWHERE: &[&str] = &[
    "etcd_network_peer_received_failures_total",
    "etcd_network_disconnected_peers_total",
    "etcd_network_snapshot_send_success",
    "etcd_network_snapshot_send_total_duration_seconds_count",
];
/// Gauges that must be 0 on every member at the end.
const ZERO_AT_END: &[&str] = &[
    "etcd_network_snapshot_receive_inflights_total",
    "etcd_network_snapshot_send_inflights_total",
    "etcd_server_snapshot_apply_in_progress_total",
];
/// Expected sums over all members.
const SUMS: &[(&str, f64)] = &[
    ("etcd_server_learner_promote_successes", 1.0),
    (
        "etcd_server_learner_promote_failures{Reason=\"membership: ID not found\"}",
        1.0,
    ),
];
/// Number of links between four members. etcd does not subtract links that it opens again after a snapshot.
const LINKS: f64 = 12.0;

/// Returns the sum of all samples with a name, or with a name and labels.
fn sum(families: &Families, series: &str) -> f64 {
    let samples = families.values().flat_map(|family| &family.samples);
    let is_it = |name: &str| name == series || name.split('{').next() == Some(series);
    let found = samples.filter(|(name, _)| is_it(name));
    found.map(|(_, value)| value).sum()
}

/// Returns the differences from the expected values. The members in `behind` received a snapshot.
fn unexpected_values(scrapes: &[Families], behind: &[usize]) -> Vec<String> {
    let mut missing = Vec::new();
    for (at, families) in scrapes.iter().enumerate() {
        let of_behind = MOVED_AFTER_SNAPSHOT.iter().filter(|_| behind.contains(&at));
        let still = MOVED_EVERYWHERE.iter().chain(of_behind);
        let still = still.filter(|series| sum(families, series) <= 0.0);
        missing.extend(still.map(|series| format!("{series} stands still on {at}")));
        let going_on = ZERO_AT_END
            .iter()
            .filter(|series| sum(families, series) != 0.0);
        missing.extend(going_on.map(|series| format!("{series} does not end on {at}")));
    }
    let total = |series: &str| -> f64 { scrapes.iter().map(|one| sum(one, series)).sum() };
    let still = MOVED_SOMEWHERE.iter().filter(|series| total(series) <= 0.0);
    missing.extend(still.map(|series| format!("{series} stands still")));
    let links = total("etcd_network_active_peers");
    missing.extend((links < LINKS).then(|| format!("only {links} links")));
    let other = SUMS.iter().filter(|(series, sum)| total(series) != *sum);
    missing.extend(other.map(|(series, sum)| format!("{series}: {} and not {sum}", total(series))));
    missing
}

/// Lets a member miss more entries than the log keeps.
fn restart_after_missed_entries(cluster: &mut Cluster) -> Place {
    let (leader, behind) = leader_and_follower(cluster);
    cluster.kill(behind).unwrap();
    fill(cluster, leader, MISSED);
    cluster.begin_start(behind).unwrap();
    cluster.end_start(behind).unwrap();
    behind
}

/// Tries to promote an unknown member, and then adds and promotes a learner, which also receives a snapshot.
fn add_and_promote_learner(cluster: &mut Cluster) -> Place {
    let leader = cluster.wait_leader().unwrap();
    let request = MemberPromoteRequest { id: NOBODY };
    let refused: Result<MemberPromoteResponse, Status> =
        cluster.call(leader, "Cluster/MemberPromote", request);
    let refused = refused.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: member not found");
    let learner = cluster.spare().unwrap();
    cluster.add(learner, None, true).unwrap();
    cluster.promote(learner).unwrap();
    learner
}

/// Sends an invalid message to the peer port of a member.
fn post_invalid_message(cluster: &Cluster) {
    let place = cluster.wait_leader().unwrap();
    let id = cluster.status(place).unwrap().header.unwrap().cluster_id;
    let url = cluster.member(place).peer_url();
    let request = Request::new("POST /raft")
        .header("X-Server-From", "1")
        .header("X-Server-Version", "3.7.1")
        .header("X-Min-Cluster-Version", "3.0.0")
        .header("X-Etcd-Cluster-ID", &format!("{id:x}"));
    let answer = request.body("xxx").fetch(&url).unwrap();
    assert!(answer.contains(" 400 Bad Request\r\n"), "{answer}");
}

fn check_scrapes(binary: Binary, at_times: &[&str]) {
    let _machine_share = share_machine();
    let args = [SMALL_LOG[0], SMALL_LOG[1], "--metrics=extensive"];
    let mut cluster = direct_cluster(vec![binary], &args);
    post_invalid_message(&cluster);
    let behind = [
        restart_after_missed_entries(&mut cluster),
        add_and_promote_learner(&mut cluster),
    ];
    let sites = cluster.endpoints();
    let endpoint = &sites[cluster.wait_leader().unwrap()].endpoint;
    let runtime = runtime().unwrap();
    runtime.block_on(async { run_sample_load(&Client::connect(endpoint).await.unwrap()).await });
    for page in ["/health", "/livez", "/readyz"] {
        assert!(http_get(endpoint, page).contains(" 200 OK\r\n"), "{page}");
    }
    let deadline = Instant::now() + SETTLE;
    let scrapes = loop {
        let scrapes: Vec<Families> = sites.iter().map(|site| scrape(&site.endpoint)).collect();
        let missing = unexpected_values(&scrapes, &behind);
        if missing.is_empty() {
            break scrapes;
        }
        assert!(Instant::now() < deadline, "{}", missing.join("\n"));
        thread::sleep(POLL_INTERVAL);
    };
    let mut differences = differences(&merged(scrapes), &[GOLDEN, PEERS]);
    let is_at_times = |difference: &String| {
        let mut names = at_times.iter().map(|name| format!("{name} is "));
        names.any(|is| difference.starts_with(&is))
    };
    differences.retain(|difference| !is_at_times(difference));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn cluster_metrics_match_recorded_list() {
    check_scrapes(quorate(), &[]);
}

#[test]
#[ignore = "needs a real etcd"]
fn recorded_cluster_metrics_list_matches_real_etcd() {
    let etcd = Binary::etcd().unwrap();
    check_scrapes(etcd, OPTIONAL);
}
