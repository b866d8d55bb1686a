//! Measures a scrub, a repair and a rejoin in a cluster of three under a steady load. etcd has none of them.
//!
//! ```text
//! compare healing --server quorate --quorate PATH --quoratectl PATH [--rounds 3] [--scale 1.0]
//! ```
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_benches::requests::Requests;
use quorate_benches::{Load, Outcome, Pace, Settings, measure, median};
use quorate_integration_tests::Failure;
use quorate_integration_tests::cluster::{Cluster, ClusterSetup, Probe};

const PUTS_PER_SECOND: u64 = 2_000;
/// Keys of 4 KiB at scale 1.
const KEYS: u64 = 250_000;
const ARGS: [&str; 3] = [
    "--quota-backend-bytes=8000000000",
    "ETCD_REJOIN=true",
    "ETCD_REJOIN_INTERVAL=none",
];

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--quoratectl", "--server"])?;
    let mut cluster = Cluster::start(&ClusterSetup {
        is_direct: true,
        ..ClusterSetup::three_members(vec![settings.servers[0].1.clone()], &ARGS)
    })?;
    let leader = cluster.wait_leader()?;
    let endpoint = cluster.member(leader).endpoint();
    let (requests, count) = Requests::fill("base", 0..settings.scaled(KEYS), 4_096, None);
    let fill = Load {
        count,
        retries: true,
        ..Load::new(requests, Pace::Clients(16), 4)
    };
    fill.start(&endpoint).finish()?;
    cluster.converge()?;
    let puts = Requests::puts("key", 100_000, 256);
    let load = Load::new(puts, Pace::Rate(PUTS_PER_SECOND), 4).start(&endpoint);
    sleep(Duration::from_secs(5));

    let mut ratios = Vec::new();
    for _ in 0..settings.rounds {
        load.take_report();
        let mut scrub = Command::new(settings.path("--quoratectl")?);
        let seconds = measure(scrub.args(["--endpoints", &endpoint, "scrub"]))?.seconds;
        let with = load.take_report().percentile_ms(99);
        // The comparison of the members follows the scrub.
        sleep(Duration::from_secs_f64(seconds));
        let comparing = load.take_report().percentile_ms(99);
        sleep(Duration::from_secs_f64(seconds));
        let without = load.take_report().percentile_ms(99);
        println!(
            "scrub of {seconds:.1} s: p99 {with:.2} ms; just after it {comparing:.2} ms; then {without:.2} ms"
        );
        ratios.push(with / without);
    }
    println!(
        "p99 with / without a scrub of the leader: {:.2}",
        median(ratios)
    );
    let follower = (leader + 1) % 3;
    cluster.kill(follower)?;
    cluster.member(follower).rot_database()?;
    heal("repair", &mut cluster, |cluster| {
        cluster.start_with(follower, &[])
    })?;
    cluster.kill(follower)?;
    cluster.member(follower).wipe()?;
    heal("rejoin", &mut cluster, |cluster| {
        cluster.begin_start(follower)?;
        cluster.wait_rejoined(follower)
    })
}

/// Measures the time from a follower's start until it serves as a voter, and the longest gap between writes meanwhile.
fn heal(
    name: &str,
    cluster: &mut Cluster,
    start: impl FnOnce(&mut Cluster) -> Result<(), Failure>,
) -> Outcome<()> {
    let probe = Probe::start(&cluster.endpoints())?;
    let begun = Instant::now();
    start(cluster)?;
    let took = begun.elapsed();
    let times = probe.finish()?;
    let gaps = times
        .windows(2)
        .map(|pair| (pair[1] - pair[0], pair[0] - begun));
    let (gap, after) = gaps.max().ok_or("nothing was written")?;
    println!("{name}: {took:.1?}; longest gap {gap:.0?}, after {after:.1?}");
    Ok(())
}
