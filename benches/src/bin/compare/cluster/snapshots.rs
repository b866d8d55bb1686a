//! Measures how long a follower needs to catch up by snapshot, and how snapshots affect the latency of puts.
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{Cluster, DiskKind, Place};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tempfile::TempDir;

use super::{Outcome, Results, Settings, start};
use crate::tool::{self, Tool};

/// Arguments of the puts that the follower misses.
const MISSED_PUTS: &str = "--clients 500 --conns 100 put --key-size 32 --val-size 256 --key-space-size 1000000 --sequential-keys --total {n}";
const MISSED_KEYS: u64 = 1_000_000;
/// Keys that the follower misses the second time: more entries than the servers keep in their logs for a follower.
const MISSED_AGAIN: u64 = 100_000;
const TABLE: &str = "Snapshots";
/// Flag for a directory on another disk. With it the follower has its data there, and a processor of its own.
pub(super) const FOLLOWER_DISK_FLAG: &str = "--apart";
/// Time after which a follower has failed to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);
const PUTS: &str = "--clients 10 --conns 10 put --rate 1000 --key-size 32 --val-size 256 --key-space-size 100000 --total {n}";
/// Number of puts in one measurement, which last 20 seconds at scale 1.
const PUTS_COUNT: u64 = 20_000;

pub(super) fn measure(settings: &Settings, results: &mut Results) -> Outcome<()> {
    let case = format!("{} keys", settings.scaled(MISSED_KEYS));
    settings.measure_rounds(results, TABLE, &case, |binary| {
        measure_one(settings, binary)
    })
}

/// Measures the time that a follower needs to catch up, and the p99 of puts at a steady rate. The puts run alone, while clients
/// take one snapshot after the other, and while a follower catches up.
fn measure_one(settings: &Settings, binary: &Binary) -> Outcome<Vec<(&'static str, f64)>> {
    let disk = settings
        .given(FOLLOWER_DISK_FLAG)
        .map(TempDir::new_in)
        .transpose()?;
    let processors = Processors::assign(disk.is_some())?;
    let mut cluster = start(binary, DiskKind::Plain)?;
    let leader = cluster.wait_leader()?;
    let mut places = cluster.places().into_iter();
    let follower = places.find(|place| *place != leader);
    let follower = follower.ok_or("there is no follower")?;
    if let Some(disk) = &disk {
        cluster.kill(follower)?;
        move_data(&cluster.member(follower).data_dir(), disk.path())?;
        processors.start_follower(&mut cluster, follower)?;
        cluster.end_start(follower)?;
    }

    let goal = write_without_follower(settings, &mut cluster, follower, MISSED_KEYS)?;
    let begun = Instant::now();
    processors.start_follower(&mut cluster, follower)?;
    let seconds = wait_for_revision(&cluster, follower, goal, begun);
    if seconds.is_infinite() {
        return Ok(vec![("Catch-up s", seconds)]);
    }

    run_puts(settings, &cluster, |_| Ok(()))?;
    let alone = run_puts(settings, &cluster, |_| Ok(()))?;
    let leader = cluster.wait_leader()?;
    let during_backups = run_puts(settings, &cluster, |cluster| {
        let backup = cluster.begin_backup(leader)?;
        backup.join().map_err(|_| "the backup panicked")?;
        Ok(())
    })?;

    let goal = write_without_follower(settings, &mut cluster, follower, MISSED_AGAIN)?;
    let begun = Instant::now();
    processors.start_follower(&mut cluster, follower)?;
    let mut caught_up = None;
    let catching_up = run_puts(settings, &cluster, |cluster| {
        if caught_up.is_none() && has_revision(cluster, follower, goal) {
            caught_up = Some(begun.elapsed().as_secs_f64());
        }
        Ok(())
    })?;
    let during_puts =
        caught_up.unwrap_or_else(|| wait_for_revision(&cluster, follower, goal, begun));
    Ok(vec![
        ("Catch-up s", seconds),
        ("Catch-up during puts s", during_puts),
        ("p99 of puts ms", alone),
        ("p99 during client snapshots ms", during_backups),
        ("p99 during a catch-up ms", catching_up),
    ])
}

/// Processors for the follower, and processors for all other processes.
struct Processors {
    follower: CpuSet,
    others: CpuSet,
}

impl Processors {
    /// Reserves one processor for the follower if it has its own disk. Otherwise all processes share all processors.
    /// Processes that this thread starts from now on use the processors for the others.
    fn assign(has_own_disk: bool) -> Outcome<Self> {
        let mut others = sched_getaffinity(None)?;
        let mut follower = others;
        if has_own_disk {
            let last = (0..CpuSet::MAX_CPU).rfind(|cpu| others.is_set(*cpu));
            let last = last.filter(|_| others.count() > 1);
            let own = last.ok_or("there is no processor to spare for the follower")?;
            others.unset(own);
            follower.clear();
            follower.set(own);
        }
        sched_setaffinity(None, &others)?;
        Ok(Self { follower, others })
    }

    fn start_follower(&self, cluster: &mut Cluster, follower: Place) -> Outcome<()> {
        // A process inherits the processors of the thread that starts it.
        sched_setaffinity(None, &self.follower)?;
        cluster.begin_start(follower)?;
        Ok(sched_setaffinity(None, &self.others)?)
    }
}

impl Drop for Processors {
    fn drop(&mut self) {
        let mut all = self.others;
        for cpu in (0..CpuSet::MAX_CPU).filter(|cpu| self.follower.is_set(*cpu)) {
            all.set(cpu);
        }
        // If this fails, the next round fails with the reason.
        let _ = sched_setaffinity(None, &all);
    }
}

/// Moves the data of a stopped member to another disk.
fn move_data(data: &Path, disk: &Path) -> Outcome<()> {
    let moved = disk.join("data");
    let status = Command::new("mv").arg(data).arg(&moved).status()?;
    if !status.success() {
        return Err(format!("mv ended with {status}").into());
    }
    Ok(symlink(moved, data)?)
}

/// Writes many keys while a follower is down. Returns the revision of the other members after that.
fn write_without_follower(
    settings: &Settings,
    cluster: &mut Cluster,
    follower: Place,
    keys: u64,
) -> Outcome<i64> {
    let leader = cluster.wait_leader()?;
    if leader == follower {
        let mut others = cluster.places().into_iter();
        let to = others.find(|place| *place != leader).ok_or("it is alone")?;
        cluster.move_leader(leader, to)?;
    }
    cluster.kill(follower)?;
    let others = endpoints(cluster, &cluster.running());
    tool_for(settings, &others).run(MISSED_PUTS, settings.scaled(keys))?;
    let status = cluster.status(cluster.wait_leader()?)?;
    Ok(status.header.unwrap_or_default().revision)
}

/// Returns true if a member has reached a revision.
fn has_revision(cluster: &Cluster, place: Place, revision: i64) -> bool {
    let status = cluster.status(place);
    status.is_ok_and(|s| s.header.is_some_and(|h| h.revision >= revision))
}

/// Waits until a member has reached a revision. Returns the seconds since `begun`, or infinity if it fails.
fn wait_for_revision(cluster: &Cluster, place: Place, revision: i64, begun: Instant) -> f64 {
    while !has_revision(cluster, place, revision) {
        if begun.elapsed() > CATCH_UP_TIMEOUT {
            return f64::INFINITY;
        }
        sleep(Duration::from_millis(5));
    }
    begun.elapsed().as_secs_f64()
}

/// Puts at a steady rate, and calls `meanwhile` repeatedly until the puts are done. Returns the p99 in milliseconds.
fn run_puts(
    settings: &Settings,
    cluster: &Cluster,
    mut meanwhile: impl FnMut(&Cluster) -> Outcome<()>,
) -> Outcome<f64> {
    let leader = endpoints(cluster, &[cluster.wait_leader()?]);
    let mut tool = tool_for(settings, &leader).start(PUTS, settings.scaled(PUTS_COUNT))?;
    while tool.try_wait()?.is_none() {
        meanwhile(cluster)?;
        sleep(Duration::from_millis(5));
    }
    Ok(tool::finish(tool)?.p99_ms)
}

fn tool_for<'a>(settings: &'a Settings, endpoints: &'a str) -> Tool<'a> {
    Tool {
        settings,
        endpoints,
        tls: None,
    }
}

fn endpoints(cluster: &Cluster, places: &[Place]) -> String {
    let of = |place: &Place| cluster.member(*place).endpoint();
    places.iter().map(of).collect::<Vec<_>>().join(",")
}
