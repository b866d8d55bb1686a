//! Measures the statistics and the audit log. etcd has neither.
//!
//! ```text
//! compare insight --server quorate --quorate PATH --quoratectl PATH [--only cost|du|top|slow|audit] [--scale 1.0]
//! ```
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_benches::requests::{Requests, key};
use quorate_benches::{Load, Outcome, Pace, Report, Settings, median};
use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind, LinkRules, Stall};
use quorate_integration_tests::requests::range_request;
use quorate_integration_tests::{Binary, Ctl};
use serde_json::Value;

const KEYS: u64 = 10_000_000;
const LOAD_KEYS: u64 = 100_000;
const QUOTA: &str = "--quota-backend-bytes=16000000000";

type Case = fn(&Settings) -> Outcome<()>;

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--quoratectl", "--server"])?;
    let cases: [(&str, Case); 5] = [
        ("cost", cost),
        ("du", du),
        ("top", top),
        ("slow", slow),
        ("audit", audit),
    ];
    let mut wanted = cases.into_iter().filter(|(name, _)| settings.wants(name));
    wanted.try_for_each(|(_, run)| run(&settings))
}

fn start_one(binary: &Binary, args: &[&str]) -> Outcome<(Cluster, String)> {
    let setup = ClusterSetup::three_members(vec![binary.clone()], args);
    let cluster = Cluster::start(&ClusterSetup {
        members: 1,
        is_direct: true,
        ..setup
    })?;
    let endpoint = cluster.member(0).endpoint();
    Ok((cluster, endpoint))
}

fn ctl(settings: &Settings, endpoint: &str, line: &str) -> Outcome<Value> {
    let mut ctl = Ctl::of(settings.path("--quoratectl")?);
    ctl.args(["--endpoints", endpoint, "-w", "json"]);
    let output = ctl.line(line).try_run()?;
    serde_json::from_str(&output.stdout).map_err(|_| output.stderr.into())
}

fn run(endpoint: &str, requests: Requests, count: u64, clients: u64) -> Outcome<Report> {
    Load {
        count,
        retries: true,
        ..Load::new(requests, Pace::Clients(clients), 8)
    }
    .start(endpoint)
    .finish()
}

fn puts() -> Requests {
    Requests::puts("key", LOAD_KEYS, 256)
}

fn reads() -> Requests {
    Requests::new("KV/Range", |number| {
        range_request(key("key", number * 7_919 % LOAD_KEYS))
    })
}

/// Compares the CPU time of a put and of a read with that of a member without statistics.
fn cost(settings: &Settings) -> Outcome<()> {
    let servers = [
        start_one(&settings.servers[0].1, &[QUOTA])?,
        start_one(&settings.servers[0].1, &[QUOTA, "--statistics=false"])?,
    ];
    for (name, requests) in [("put", puts as fn() -> Requests), ("read", reads)] {
        let mut ratios = Vec::new();
        for round in 0..4 * settings.rounds {
            let mut times = [0.0; 2];
            for side in [round % 2, 1 - round % 2] {
                let (cluster, endpoint) = &servers[side];
                let count = settings.scaled(200_000);
                let cpu = cluster.cpu()?;
                run(endpoint, requests(), count, 200)?;
                times[side] = (cluster.cpu()? - cpu).as_secs_f64();
            }
            ratios.push(times[0] / times[1]);
        }
        println!(
            "CPU of a {name} with / without statistics: {:.3}, rounds {ratios:.2?}",
            median(ratios.clone())
        );
    }
    Ok(())
}

/// Plants a large prefix among many keys, and compares the index with a scan.
fn du(settings: &Settings) -> Outcome<()> {
    let (_cluster, endpoint) = start_one(&settings.servers[0].1, &[QUOTA])?;
    for prefix in ["/app/orders/", "/app/sessions/", "/app/users/", "/jobs/"] {
        let (requests, count) = Requests::fill(prefix, 0..settings.scaled(KEYS / 4), 16, None);
        run(&endpoint, requests, count, 16)?;
    }
    let (requests, count) = Requests::fill(
        "/app/users/7/uploads/",
        0..settings.scaled(20_000),
        16 << 10,
        None,
    );
    run(&endpoint, requests, count, 16)?;
    let begun = Instant::now();
    let found = ctl(settings, &endpoint, "du")?;
    let took = begun.elapsed();
    let scanned = ctl(settings, &endpoint, "du --scan")?;
    let is_equal = ["keys", "live_bytes"].iter().all(|sum| {
        found["root"][sum] == scanned["root"][sum]
            && found["rows"][0][sum] == scanned["rows"][0][sum]
    });
    println!(
        "du of {} keys: {took:.2?}; first row {}; equal to a scan: {is_equal}",
        found["root"]["keys"], found["rows"][0]["name"]
    );
    Ok(())
}

/// Finds the ranks of a key and a connection with 1 % of the calls, among 200 other connections.
fn top(settings: &Settings) -> Outcome<()> {
    let (_cluster, endpoint) = start_one(&settings.servers[0].1, &[QUOTA])?;
    let hot = Requests::repeat("KV/Range", &range_request("hot"));
    let others = Load::new(reads(), Pace::Rate(19_800), 200).start(&endpoint);
    let _hot = Load::new(hot, Pace::Rate(200), 1).start(&endpoint);
    sleep(Duration::from_secs(10));
    let found = ctl(settings, &endpoint, "top keys --once")?;
    let rank = |table: &str, is_it: fn(&Value) -> bool| {
        found[table]
            .as_array()
            .and_then(|rows| rows.iter().position(is_it))
            .map(|at| at + 1)
    };
    // Only that connection reads a key that does not exist and has so short a name.
    let is_hot = |row: &Value| {
        row["bytes"]
            .as_f64()
            .zip(row["reads"].as_f64())
            .is_some_and(|(bytes, reads)| bytes / reads < HOT_BYTES_MAX)
    };
    let of_key = rank("keys", |row| row["item"] == "hot");
    let of_connection = rank("connections", is_hot);
    println!(
        "rank of 1 % of {:.0} calls/s after 10 s: key {of_key:?}, connection {of_connection:?}",
        others.take_report().rate()
    );
    Ok(())
}

/// Size of that key's request and response, which those of the other keys exceed.
const HOT_BYTES_MAX: f64 = 52.0;

/// Injects delays, and prints the longest stage of the slowest call after each.
fn slow(settings: &Settings) -> Outcome<()> {
    let setup = ClusterSetup::three_members(vec![settings.servers[0].1.clone()], &[]);
    let cluster = Cluster::start(&ClusterSetup {
        disk: DiskKind::Slow,
        ..setup
    })?;
    let leader = cluster.wait_leader()?;
    let endpoint = cluster.member(leader).endpoint();
    let (requests, count) = Requests::fill("key", 0..300_000, 256, None);
    run(&endpoint, requests, count, 1)?;
    let name_stage = |case: &str, line: &str| -> Outcome<()> {
        // The calls before are then older than the ones that are asked for.
        sleep(Duration::from_secs(31));
        ctl(settings, &endpoint, line)?;
        let calls = ctl(settings, &endpoint, "slow --since 5s")?;
        let stages = calls["calls"][0]["stages_us"]
            .as_object()
            .ok_or("no call was slow")?;
        let longest = stages.iter().max_by_key(|(_, micros)| micros.as_u64());
        println!("{case}: {longest:?} of {} µs", calls["calls"][0]["took_us"]);
        Ok(())
    };
    name_stage(
        "large range",
        "get --prefix key --sort-by VALUE --order DESCEND --limit 1",
    )?;
    for follower in [1, 2].map(|step| (leader + step) % 3) {
        cluster
            .network()
            .set(leader, follower, LinkRules::slow(200, 0));
    }
    name_stage("slow followers", "put a 1")?;
    cluster.network().heal();
    cluster.stall_disk(leader, Stall::slow(200))?;
    name_stage("slow sync", "put a 2")
}

/// Compares the rates of puts with and without an audit log, and counts its lines.
fn audit(settings: &Settings) -> Outcome<()> {
    let mut ratios = Vec::new();
    for round in 0..2 * settings.rounds {
        let mut rates = [0.0; 2];
        for side in [round % 2, 1 - round % 2] {
            let args = [QUOTA, "--audit-log=audit.log", "--audit-log-max-size=10000"];
            let (mut cluster, endpoint) = start_one(&settings.servers[0].1, &args[..[3, 1][side]])?;
            let report = run(&endpoint, puts(), settings.scaled(400_000), 1_000)?;
            rates[side] = report.rate();
            cluster.begin_stop(0)?;
            cluster.end_stop(0)?;
            if let Ok(log) =
                std::fs::read_to_string(cluster.member(0).log_path().with_file_name("audit.log"))
            {
                let count = |line: &str| {
                    let line: Value = serde_json::from_str(line).unwrap_or_default();
                    line["dropped"]
                        .as_u64()
                        .unwrap_or((line["result"] == "ok").into())
                };
                println!(
                    "{} puts, {} lines or dropped ones",
                    report.acknowledged,
                    log.lines().map(count).sum::<u64>()
                );
            }
        }
        ratios.push(rates[0] / rates[1]);
    }
    println!(
        "puts/s with / without an audit log: {:.2}, rounds {ratios:.2?}",
        median(ratios.clone())
    );
    Ok(())
}
