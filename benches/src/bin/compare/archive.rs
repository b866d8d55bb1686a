//! Measures the continuous backup, with an archive in a directory: its cost against the same cluster without it, the writes that
//! are lost with all members or with the writer, and the time and memory of a restore.
//!
//! ```text
//! compare archive --server quorate --quorate PATH --quoratectl PATH [--only cost|takeover|restore|memory] [--rounds 3] [--scale 1.0]
//! ```
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_benches::requests::Requests;
use quorate_benches::{Load, Outcome, Pace, Settings, measure, median};
use quorate_integration_tests::cluster::{Cluster, ClusterSetup};
use quorate_integration_tests::http1::Request;
use quorate_integration_tests::inspect::metric_value;
use quorate_integration_tests::requests::compaction_request;
use quorate_proto::etcdserverpb::CompactionResponse;

const PUTS_PER_SECOND: u64 = 2_000;
/// Keys of 1 KiB in the base, and entries after it, at scale 1.
const BASE_KEYS: u64 = 1_900_000;
const ENTRIES: u64 = 3_600_000;
const QUOTA: &str = "--quota-backend-bytes=8000000000";
/// Default of `--backup-interval`.
const INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Longest time until the archive has a revision.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--quoratectl", "--server"])?;
    if settings.wants("cost") {
        let mut rounds = Vec::new();
        for _ in 0..settings.rounds {
            rounds.push((
                steady_load(&settings, false)?,
                steady_load(&settings, true)?,
            ));
        }
        let cpu = median(rounds.iter().map(|(without, with)| with.0 / without.0));
        let p99 = median(rounds.iter().map(|(without, with)| with.1 / without.1));
        println!("with / without the backup: CPU {cpu:.2}, p99 {p99:.2}");
    }
    if settings.wants("takeover") {
        takeover(&settings)?;
    }
    if settings.wants("restore") {
        restore(&settings)?;
    }
    if settings.wants("memory") {
        replay_memory(&settings)?;
    }
    Ok(())
}

/// Returns CPU seconds and p99 in milliseconds of three members under a steady load, at the end of which all are killed.
fn steady_load(settings: &Settings, has_backup: bool) -> Outcome<(f64, f64)> {
    let dir = tempfile::tempdir()?;
    let flag = format!("--backup-url={}", url(dir.path()));
    let mut cluster = start(settings, 3, &[flag.as_str()][..usize::from(has_backup)])?;
    if has_backup {
        wait_archived(settings, dir.path(), 1)?;
    }
    let leader = cluster.wait_leader()?;
    let load = Load::new(
        Requests::puts("key", 100_000, 256),
        Pace::Rate(PUTS_PER_SECOND),
        4,
    );
    let cpu_before = cluster.cpu()?;
    let load = load.start(&cluster.member(leader).endpoint());
    sleep(settings.period(19.5));
    let report = load.take_report();
    let cpu_s = (cluster.cpu()? - cpu_before).as_secs_f64();
    drop(load);
    let revision = revision_of(&cluster, leader)?;
    cluster
        .running()
        .into_iter()
        .try_for_each(|place| cluster.kill(place))?;
    let p99_ms = report.percentile_ms(99);
    println!("backup {has_backup}: CPU {cpu_s:.2} s, p99 {p99_ms:.2} ms");
    if has_backup {
        let lost = revision - archived_revision(settings, dir.path())?;
        println!(
            "lost with all members: {} ms of writes",
            lost * 1_000 / PUTS_PER_SECOND.cast_signed()
        );
    }
    Ok((cpu_s, p99_ms))
}

/// Kills the writer under load just before an upload, and waits for the next one.
fn takeover(settings: &Settings) -> Outcome<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = start(settings, 3, &[&format!("--backup-url={}", url(dir.path()))])?;
    wait_archived(settings, dir.path(), 1)?;
    let load = Load::new(
        Requests::puts("key", 100_000, 256),
        Pace::Rate(PUTS_PER_SECOND),
        4,
    );
    let _load = load.start(&cluster.member(cluster.wait_leader()?).endpoint());
    wait_archived(settings, dir.path(), 2)?;
    let writer = (0..3).find(|place| metric(&cluster, *place, "writer").is_ok_and(|is| is > 0.0));
    wait_archived(
        settings,
        dir.path(),
        archived_revision(settings, dir.path())? + 1,
    )?;
    let uploaded = Instant::now();
    sleep(INTERVAL - 3 * POLL_INTERVAL);
    cluster.kill(writer.ok_or("no member writes")?)?;
    wait_archived(
        settings,
        dir.path(),
        archived_revision(settings, dir.path())? + 1,
    )?;
    println!(
        "without an upload across a change of the writer: {:.1?}",
        uploaded.elapsed()
    );
    Ok(())
}

/// Returns the value of `quorate_backup_NAME`.
fn metric(cluster: &Cluster, place: usize, name: &str) -> Outcome<f64> {
    let text = Request::new("GET /metrics").fetch(&cluster.member(place).endpoint())?;
    let value = metric_value(&text, &format!("quorate_backup_{name}"));
    Ok(value.ok_or("the metric is missing")?)
}

fn restore(settings: &Settings) -> Outcome<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = start(settings, 1, &[QUOTA])?;
    let keys = settings.scaled(BASE_KEYS);
    let entries = settings.scaled(ENTRIES);
    let (fill, count) = Requests::fill("base", 0..keys, 1_024, None);
    run_load(&cluster, fill, count, 16)?;
    cluster.kill(0)?;
    cluster.start_with(0, &[&format!("--backup-url={}", url(dir.path()))])?;
    let mut seconds = Vec::new();
    for count in [1, entries] {
        wait_archived(settings, dir.path(), 1)?;
        run_load(&cluster, Requests::puts("log", 100_000, 100), count, 1_000)?;
        wait_archived(settings, dir.path(), revision_of(&cluster, 0)?)?;
        let begun = Instant::now();
        backup(settings, dir.path(), &["restore", "restored.db"])?;
        seconds.push(begun.elapsed().as_secs_f64());
    }
    let base_s = seconds[0];
    let all_s = seconds[1];
    println!(
        "restore of {keys} keys: {base_s:.1} s; with {entries} entries after them: {all_s:.1} s"
    );
    Ok(())
}

/// Restores archives of growing length, of a cluster that overwrites the same keys and compacts.
fn replay_memory(settings: &Settings) -> Outcome<()> {
    let dir = tempfile::tempdir()?;
    let cluster = start(settings, 1, &[&format!("--backup-url={}", url(dir.path()))])?;
    wait_archived(settings, dir.path(), 1)?;
    let count = settings.scaled(ENTRIES / 16);
    for round in 1..=8_u64 {
        run_load(&cluster, Requests::puts("log", 100_000, 100), count, 1_000)?;
        let revision = revision_of(&cluster, 0)?;
        let compaction = compaction_request(revision);
        let _: CompactionResponse = cluster.call(0, "KV/Compact", compaction)?;
        if round.is_power_of_two() {
            wait_archived(settings, dir.path(), revision)?;
            let mut restore = command(settings, dir.path(), &["restore", "restored.db"])?;
            let peak_mib = measure(&mut restore)?.peak_mb;
            println!("restore of {} entries: {peak_mib:.0} MiB", round * count);
        }
    }
    Ok(())
}

fn start(settings: &Settings, members: usize, args: &[&str]) -> Outcome<Cluster> {
    Ok(Cluster::start(&ClusterSetup {
        members,
        is_direct: true,
        ..ClusterSetup::three_members(vec![settings.servers[0].1.clone()], args)
    })?)
}

fn run_load(cluster: &Cluster, requests: Requests, count: u64, clients: u64) -> Outcome<()> {
    let load = Load {
        count,
        retries: true,
        ..Load::new(requests, Pace::Clients(clients), 4)
    };
    match load.start(&cluster.member(0).endpoint()).finish()?.failed() {
        0 => Ok(()),
        failed => Err(format!("{failed} writes have failed").into()),
    }
}

fn revision_of(cluster: &Cluster, place: usize) -> Outcome<i64> {
    Ok(cluster
        .status(place)?
        .header
        .map_or(0, |header| header.revision))
}

fn url(dir: &Path) -> String {
    format!("file://{}/archive", dir.display())
}

fn command(settings: &Settings, dir: &Path, args: &[&str]) -> Outcome<Command> {
    let mut command = Command::new(std::path::absolute(settings.path("--quoratectl")?)?);
    command.current_dir(dir).arg("backup").args(args);
    command.args(["--url", &url(dir)]);
    Ok(command)
}

/// Runs `quoratectl backup`, and returns its output.
fn backup(settings: &Settings, dir: &Path, args: &[&str]) -> Outcome<String> {
    let output = command(settings, dir, args)?.output()?;
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout)?),
        false => Err(String::from_utf8(output.stderr)?.into()),
    }
}

fn archived_revision(settings: &Settings, dir: &Path) -> Outcome<i64> {
    let status = backup(settings, dir, &["status"])?;
    let (_, rest) = status
        .split_once("newest entry: revision ")
        .ok_or("no base yet")?;
    Ok(rest.split(',').next().unwrap_or(rest).parse()?)
}

fn wait_archived(settings: &Settings, dir: &Path, revision: i64) -> Outcome<()> {
    let begun = Instant::now();
    while !archived_revision(settings, dir).is_ok_and(|archived| archived >= revision) {
        if begun.elapsed() > ARCHIVE_TIMEOUT {
            return Err(format!("the archive does not reach revision {revision}").into());
        }
        sleep(POLL_INTERVAL);
    }
    Ok(())
}
