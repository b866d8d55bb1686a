//! Compares clusters of three members with etcd's: how long they accept no writes after a fault of a member, and their
//! speed and CPU time under etcd's own `benchmark` tool.
//!
//! ```text
//! compare cluster --quorate PATH --etcd PATH [--tool PATH] [--rounds 3] [--only NAME] [--scale 1.0] [--apart DIR]
//! ```
//!
//! Everything runs on one machine, in turn, with equal flags. A gap is the longest time between two acknowledged writes
//! of a steady stream to all members, one every 2 ms. It must begin within 1.5 s of the fault. `--only` selects cases by their
//! own name or that of their table. Loads and snapshots need `--tool`; stalled and slow disks need a C compiler.
//! With `--apart`, a directory on another disk, the follower that catches up by snapshot has its data there and a
//! processor of its own, as if it ran on another machine.
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_benches::{Outcome, Results, Settings};
use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind, Place, Probe, Stall};

mod loads;
mod silent_leader;
mod slow_disks;
mod snapshots;

pub(crate) use self::loads::TABLE as LOAD_TABLE;

const FAULT_TABLE: &str = "Fault";
const GAP: &str = "Longest time without a write ms";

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

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&[snapshots::FOLLOWER_DISK_FLAG])?;
    let mut results = Results::default();
    measure_gaps(&settings, &mut results)?;
    silent_leader::measure(&settings, &mut results)?;
    slow_disks::measure(&settings, &mut results)?;
    if settings.tool.is_some() {
        loads::measure(&settings, &mut results)?;
        snapshots::measure(&settings, &mut results)?;
    } else {
        eprintln!("loads and snapshots are left out: they need --tool PATH");
    }
    settings.publish(&results)
}

fn start(binary: &Binary, disk: DiskKind) -> Outcome<Cluster> {
    let args = ["--quota-backend-bytes=8000000000"];
    Ok(Cluster::start(&ClusterSetup {
        disk,
        is_direct: true,
        ..ClusterSetup::three_members(vec![binary.clone()], &args)
    })?)
}

/// Returns true if this machine can provide a kind of disk. Otherwise it says that a case is left out.
fn has_disk(case: &str, disk: DiskKind) -> bool {
    let missing = disk.missing_requirement();
    missing
        .inspect(|missing| eprintln!("{case} is left out: {missing}"))
        .is_none()
}

fn measure_gaps(settings: &Settings, results: &mut Results) -> Outcome<()> {
    for (fault, case) in FAULTS {
        let disk = match fault {
            Fault::StallLeader | Fault::StallFollower => DiskKind::Slow,
            _ => DiskKind::Plain,
        };
        if has_disk(case, disk) {
            settings.measure_rounds(results, FAULT_TABLE, case, |binary| {
                let [gap_ms, slowest_ms] = measure_gap(&mut start(binary, disk)?, fault)?;
                Ok(vec![(GAP, gap_ms), ("Slowest call ms", slowest_ms)])
            })?;
        }
    }
    Ok(())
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
    let slowest = probe.slowest_call(begun);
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
    cluster.stall_disk(place, Stall::HELD)?;
    sleep(STALL);
    Ok(cluster.stall_disk(place, Stall::default())?)
}
