//! Compares clusters of three members with etcd's: how long they accept no writes after a fault of a member, and their
//! speed and CPU time under etcd's own `benchmark` tool.
//!
//! ```text
//! compare cluster --quorate target/lto/quorate --etcd PATH [--tool PATH] [--rounds 3] [--only NAME] [--scale 1.0] [--apart DIR]
//! ```
//!
//! Everything runs on one machine, in turn, with equal flags. A gap is the longest time between two acknowledged writes
//! of a steady stream to all members, one every 2 ms. It must begin within 1.5 s of the fault. CPU is the user and
//! system time of all members. Loads and snapshots need `--tool`; stalled and slow disks need a C compiler.
//! With `--apart`, a directory on another disk, the follower that catches up by snapshot has its data there and a
//! processor of its own, as if it ran on another machine.
use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_benches::{Outcome, Settings, Usage};
use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind, Place, Probe, Stall};

mod silent_leader;
mod slow_disks;
mod snapshots;

/// Time for which the stream is observed after a fault. It outlasts the timeout of a request.
const OBSERVED_AFTER_FAULT: Duration = Duration::from_secs(8);
/// Time without a fault before each fault. It is long enough for members to consider their connections stable.
const QUIET_BEFORE_FAULT: Duration = Duration::from_secs(6);
/// Latest start of a gap after a fault that counts as caused by the fault. Later gaps also occur without a fault.
const GAP_START_MAX: Duration = Duration::from_millis(1_500);
/// Duration of a disk stall.
const STALL: Duration = Duration::from_secs(1);
/// Fault of a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    None,
    KillLeader,
    StopLeader,
    StallLeader,
    StallFollower,
}

const FAULTS: [(Fault, &str); 5] = [
    (Fault::None, "nothing happens"),
    (Fault::KillLeader, "SIGKILL of the leader"),
    (Fault::StopLeader, "SIGTERM of the leader"),
    (Fault::StallLeader, "one-second disk stall on the leader"),
    (Fault::StallFollower, "one-second disk stall on a follower"),
];

/// Members that the tool connects to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Targets {
    Leader,
    All,
}

struct Load {
    name: &'static str,
    targets: Targets,
    /// Arguments of the tool; `{n}` is the number of operations.
    load: &'static str,
    before: &'static str,
    operations: u64,
}

const LOADS: [Load; 6] = [
    Load {
        name: "put, 64 clients, 10 KiB, all members",
        targets: Targets::All,
        load: "--clients 64 --conns 16 put --key-size 32 --val-size 10240 --key-space-size 100000 --total {n}",
        before: "",
        operations: 50_000,
    },
    Load {
        name: "put, 16 clients, 100 KiB, all members",
        targets: Targets::All,
        load: "--clients 16 --conns 16 put --key-size 32 --val-size 102400 --key-space-size 100000 --total {n}",
        before: "",
        operations: 5_000,
    },
    Load {
        name: "put, 500 clients on 100 connections, 256 B, all members",
        targets: Targets::All,
        load: "--clients 500 --conns 100 put --key-size 32 --val-size 256 --key-space-size 100000 --total {n}",
        before: "",
        operations: 100_000,
    },
    Load {
        name: "put, 1 client, 256 B, leader",
        targets: Targets::Leader,
        load: "--clients 1 --conns 1 put --key-size 32 --val-size 256 --key-space-size 100000 --total {n}",
        before: "",
        operations: 4_000,
    },
    Load {
        name: "range one key, linearizable, 500/100, all members",
        targets: Targets::All,
        load: "--clients 500 --conns 100 range {key} --consistency l --total {n}",
        before: ONE_KEY,
        operations: 150_000,
    },
    Load {
        name: "range one key, linearizable, 1 client, leader",
        targets: Targets::Leader,
        load: "--clients 1 --conns 1 range {key} --consistency l --total {n}",
        before: ONE_KEY,
        operations: 10_000,
    },
];

const ONE_KEY: &str = "--clients 1 --conns 1 put --key-size 1 --key-space-size 2 --sequential-keys --val-size 256 --total 2";

/// Figures of all rounds, by case and server. The title of the printed table says which figures they are.
type Table<const N: usize> = BTreeMap<(String, &'static str), Vec<[f64; N]>>;

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&[snapshots::FOLLOWER_DISK_FLAG])?;
    let gaps = measure_gaps(&settings)?;
    print_table(
        "longest time without a write, ms",
        ["median", "worst", "slowest call, median"],
        &gaps,
        |rounds| {
            let worst = rounds.iter().map(|[gap, _]| *gap).fold(0.0, f64::max);
            vec![median(rounds, 0), worst, median(rounds, 1)]
        },
    );
    print_table(
        "one client on a follower",
        ["longest time without a write, ms", "failed writes"],
        &silent_leader::measure(&settings)?,
        medians,
    );
    print_table(
        "600 puts/s of 2 KiB and 600 reads/s, ms",
        ["put p50", "put p99", "read p50", "read p99"],
        &slow_disks::measure(&settings)?,
        medians,
    );
    if settings.tool.is_some() {
        let loads = measure_loads(&settings)?;
        print_table(
            "load",
            [
                "rate /s",
                "p50 ms",
                "p99 ms",
                "CPU of all members µs/op",
                "written by a member, KiB/op",
            ],
            &loads,
            medians,
        );
        let (times, puts) = snapshots::measure(&settings)?;
        print_table("catching up", ["s"], &times, medians);
        print_table(
            "1,000 puts/s on the leader, ms",
            ["p50", "p99"],
            &puts,
            medians,
        );
    }
    Ok(())
}

fn start(binary: &Binary, disk: DiskKind) -> Outcome<Cluster> {
    let args = ["--quota-backend-bytes=8000000000"];
    Ok(Cluster::start(&ClusterSetup {
        binaries: vec![binary.clone()],
        members: 3,
        disk,
        args: args.map(str::to_owned).to_vec(),
        seed: 1,
        is_direct: true,
    })?)
}

/// Measures a case in each round on each server in turn, and adds the figures to `table`. Does nothing if the case is not
/// wanted, or its `disk` cannot be had.
fn measure_rounds<const N: usize>(
    settings: &Settings,
    table: &mut Table<N>,
    (case, disk): (&str, DiskKind),
    measure: impl Fn(&Binary) -> Outcome<[f64; N]>,
) -> Outcome<()> {
    if !settings.wants(case) {
        return Ok(());
    }
    if let Some(missing) = disk.missing_requirement() {
        eprintln!("{case} is left out: {missing}");
        return Ok(());
    }
    for round in 0..settings.rounds {
        for (name, binary) in &settings.servers {
            let figures = measure(binary)?;
            eprintln!("{case}, round {round}, {name}: {figures:?}");
            let rounds = table.entry((case.to_owned(), *name)).or_default();
            rounds.push(figures);
        }
    }
    Ok(())
}

fn measure_gaps(settings: &Settings) -> Outcome<Table<2>> {
    let mut table = Table::new();
    for (fault, case) in FAULTS {
        let disk = match fault {
            Fault::StallLeader | Fault::StallFollower => DiskKind::Slow,
            _ => DiskKind::Plain,
        };
        measure_rounds(settings, &mut table, (case, disk), |binary| {
            measure_gap(&mut start(binary, disk)?, fault)
        })?;
    }
    Ok(table)
}

/// Returns the longest time without a write that the fault may have caused, and the longest time of a call, in
/// milliseconds.
fn measure_gap(cluster: &mut Cluster, fault: Fault) -> Outcome<[f64; 2]> {
    let leader = cluster.wait_leader()?;
    let follower = cluster
        .places()
        .into_iter()
        .find(|place| *place != leader)
        .unwrap_or(leader);
    let probe = Probe::start(&cluster.endpoints())?;
    sleep(QUIET_BEFORE_FAULT);
    let begun = Instant::now();
    match fault {
        Fault::None => {}
        Fault::KillLeader => cluster.kill(leader)?,
        Fault::StopLeader => cluster.begin_stop(leader)?,
        Fault::StallLeader => stall(cluster, leader)?,
        Fault::StallFollower => stall(cluster, follower)?,
    }
    sleep(OBSERVED_AFTER_FAULT);
    let slowest = probe.slowest_call();
    let times = probe.finish()?;
    let end = begun + OBSERVED_AFTER_FAULT;
    // The first gap begins at the last write before the fault.
    let mut last = times
        .iter()
        .rfind(|time| **time < begun)
        .copied()
        .unwrap_or(begun);
    let mut longest = Duration::ZERO;
    let within = times
        .into_iter()
        .filter(|time| *time >= begun && *time < end);
    for time in within.chain([end]) {
        if last > begun + GAP_START_MAX {
            break;
        }
        longest = longest.max(time - last);
        last = time;
    }
    Ok([longest, slowest].map(|time| time.as_secs_f64() * 1e3))
}

fn stall(cluster: &Cluster, place: Place) -> Outcome<()> {
    let stalled = Stall {
        hold: true,
        ..Stall::default()
    };
    cluster.stall_disk(place, stalled)?;
    sleep(STALL);
    Ok(cluster.stall_disk(place, Stall::default())?)
}

fn measure_loads(settings: &Settings) -> Outcome<Table<5>> {
    let mut table = Table::new();
    let disk = DiskKind::Plain;
    for load in &LOADS {
        measure_rounds(settings, &mut table, (load.name, disk), |binary| {
            measure_load(settings, load, &start(binary, disk)?)
        })?;
    }
    Ok(table)
}

fn measure_load(settings: &Settings, load: &Load, cluster: &Cluster) -> Outcome<[f64; 5]> {
    let leader = cluster.wait_leader()?;
    let places = match load.targets {
        Targets::Leader => vec![leader],
        Targets::All => cluster.places(),
    };
    let endpoints = endpoints(cluster, &places);
    if !load.before.is_empty() {
        run_tool(settings, &endpoints, load.before, 0)?;
    }
    let operations = settings.scaled(load.operations);
    let (cpu_before, written_before) = (cluster.cpu()?, mean_written_bytes(cluster)?);
    let output = run_tool(settings, &endpoints, load.load, operations)?;
    let cpu = cluster.cpu()? - cpu_before;
    let written = mean_written_bytes(cluster)? - written_before;
    Ok([
        number_after(&output, "Requests/sec:"),
        number_after(&output, "50% in") * 1e3,
        number_after(&output, "99% in") * 1e3,
        cpu.as_secs_f64() * 1e6 / operations as f64,
        written / 1024.0 / operations as f64,
    ])
}

fn mean_written_bytes(cluster: &Cluster) -> Outcome<f64> {
    let (places, mut sum) = (cluster.places(), 0.0);
    for place in &places {
        sum += Usage::of(cluster.member(*place).pid())?.written_bytes;
    }
    Ok(sum / places.len() as f64)
}

fn endpoints(cluster: &Cluster, places: &[Place]) -> String {
    let of = |place: &Place| cluster.member(*place).endpoint();
    places.iter().map(of).collect::<Vec<_>>().join(",")
}

fn run_tool(settings: &Settings, endpoints: &str, load: &str, operations: u64) -> Outcome<String> {
    finish_tool(start_tool(settings, endpoints, load, operations)?)
}

fn start_tool(settings: &Settings, endpoints: &str, load: &str, operations: u64) -> Outcome<Child> {
    let mut command = Command::new(settings.tool()?);
    command.args(["--endpoints", endpoints, "--precise"]);
    for word in load.split(' ') {
        command.arg(match word {
            "{n}" => operations.to_string(),
            // This is the tool's second sequential key of one byte.
            "{key}" => "\u{2}".to_owned(),
            other => other.to_owned(),
        });
    }
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    Ok(command.spawn()?)
}

fn finish_tool(tool: Child) -> Outcome<String> {
    let output = tool.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    Err(format!("the tool ended with {}: {text}", output.status).into())
}

/// Returns the number that follows the text `after` in the tool's output; NaN if there is none.
fn number_after(output: &str, after: &str) -> f64 {
    let number = |line: &str| {
        let (_, rest) = line.split_once(after)?;
        rest.split_whitespace().next()?.parse().ok()
    };
    output.lines().find_map(number).unwrap_or(f64::NAN)
}

fn median<const N: usize>(rounds: &[[f64; N]], figure: usize) -> f64 {
    quorate_benches::median(rounds.iter().map(|round| round[figure]))
}

fn medians<const N: usize>(rounds: &[[f64; N]]) -> Vec<f64> {
    (0..N).map(|figure| median(rounds, figure)).collect()
}

fn print_table<const N: usize, const M: usize>(
    title: &str,
    columns: [&str; M],
    table: &Table<N>,
    figures: impl Fn(&[[f64; N]]) -> Vec<f64>,
) {
    if table.is_empty() {
        return;
    }
    println!("\n| {title} | server | {} |", columns.join(" | "));
    println!("|---|---|{}", "---|".repeat(M));
    for ((case, server), rounds) in table {
        let row: Vec<String> = figures(rounds)
            .iter()
            .map(|figure| format!("{figure:.2}"))
            .collect();
        println!("| {case} | {server} | {} |", row.join(" | "));
    }
    println!("\n| {title}, ours / etcd's | {} |", columns.join(" | "));
    println!("|---|{}", "---|".repeat(M));
    for ((case, server), ours) in table {
        let Some(theirs) = table
            .get(&(case.clone(), "etcd"))
            .filter(|_| *server == "quorate")
        else {
            continue;
        };
        let (ours, theirs) = (figures(ours), figures(theirs));
        let ratios = ours
            .iter()
            .zip(&theirs)
            .map(|(ours, theirs)| match *theirs > 0.0 {
                true => format!("{:.2}x", ours / theirs),
                false => "–".to_owned(),
            });
        println!("| {case} | {} |", ratios.collect::<Vec<_>>().join(" | "));
    }
}
