//! Faults that destroy no data, in any combination. Each begins and ends at a time of its own.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::supervisor::Supervisor;
use crate::cluster::diagnosis::{NAMED_TIMEOUT, Planted};
use crate::cluster::operations::{set_links, take_leadership};
use crate::cluster::{Cluster, DiskKind, LinkRules, Place, Stall};
use crate::failure::Outcome;
use crate::random::Random;

/// Range of the time between two faults, and of the time that one lasts.
const GAP: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));
const LENGTH: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(6));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    Stop,
    Pause,
    Isolate,
    CutLink,
    CutOneWay,
    SlowLinks,
    ResetLinks,
    Lead,
    Defragment,
    FillDisk,
    SlowDisk,
    HoldSyncs,
}

/// Source of the faults.
#[derive(Debug)]
pub(super) struct Faults {
    random: Random,
    kinds: Vec<Fault>,
    /// Time of the next fault, and the time from which none begins.
    next: Instant,
    calm_from: Instant,
    /// Faults that have not ended, each with its member and its end.
    standing: Vec<(Fault, Place, Instant)>,
    /// True while no fault begins or ends.
    pub(super) is_frozen: bool,
    /// Begin and end of each fault so far.
    pub(super) times: Vec<(Instant, Instant)>,
}

impl Faults {
    pub(super) fn new(disk: DiskKind, seed: u64) -> Faults {
        use Fault::*;
        let mut kinds = vec![Kill, Kill, Stop, Pause, Pause, Isolate, CutLink, CutOneWay];
        kinds.extend([SlowLinks, ResetLinks, Lead, Defragment]);
        kinds.extend(match disk {
            DiskKind::Plain | DiskKind::Limited => &[][..],
            DiskKind::Small => &[FillDisk; 4],
            DiskKind::Slow => &[SlowDisk, SlowDisk, HoldSyncs, HoldSyncs],
        });
        Faults {
            random: Random::new(seed),
            kinds,
            next: Instant::now(),
            calm_from: Instant::now(),
            standing: Vec::new(),
            is_frozen: false,
            times: Vec::new(),
        }
    }

    /// Lets faults begin for this time from now on.
    pub(super) fn begin_storm(&mut self, time: Duration) {
        self.calm_from = Instant::now() + time;
    }

    /// Returns true if no fault lasts, and none will begin.
    pub(super) fn is_calm(&self) -> bool {
        self.standing.is_empty() && self.calm_from <= Instant::now()
    }

    /// Begins a fault that `doctor` must name, and that lasts until [`Self::is_frozen`] is false again.
    pub(super) fn plant(&mut self, cluster: &mut Cluster, place: Place) -> Outcome<Planted> {
        let planted_by = |fault| match fault {
            Fault::Pause => Some((fault, Planted::Down)),
            Fault::Isolate | Fault::CutLink | Fault::CutOneWay => Some((fault, Planted::Link)),
            Fault::FillDisk | Fault::HoldSyncs => Some((fault, Planted::Disk)),
            _ => None,
        };
        let kinds = Vec::from_iter(self.kinds.iter().copied().filter_map(planted_by));
        let (fault, planted) = self.random.pick(&kinds);
        let now = Instant::now();
        begin(cluster, fault, place, (place + 1) % 3)?;
        self.is_frozen = true;
        self.standing.push((fault, place, now));
        self.times.push((now, now + NAMED_TIMEOUT));
        Ok(planted)
    }

    /// Ends and begins the faults whose time has come. Returns a description of a new one.
    pub(super) fn tick(
        &mut self,
        cluster: &mut Cluster,
        supervisor: &mut Supervisor,
    ) -> Outcome<Option<String>> {
        let now = Instant::now();
        if self.is_frozen {
            return Ok(None);
        }
        for (fault, place, _) in self.standing.extract_if(.., |(.., until)| *until <= now) {
            end(cluster, fault, place)?;
        }
        if now < self.next || now >= self.calm_from {
            return Ok(None);
        }
        self.next = now + self.random.between(GAP.0, GAP.1);
        let fault = self.random.pick(&self.kinds);
        let place = self.random.pick(&cluster.places());
        let length = self.random.between(LENGTH.0, LENGTH.1);
        let other = self.random.pick(&[1, 2]);
        let stands =
            |standing: &(Fault, Place, Instant)| (standing.0, standing.1) == (fault, place);
        if !cluster.running().contains(&place) || self.standing.iter().any(stands) {
            return Ok(None);
        }
        match fault {
            Fault::Kill => supervisor.interrupt(cluster, place, Signal::KILL, now + length)?,
            Fault::Stop => supervisor.interrupt(cluster, place, Signal::TERM, now + length)?,
            _ => begin(cluster, fault, place, (place + other) % 3)?,
        }
        self.standing.push((fault, place, now + length));
        self.times.push((now, now + length));
        Ok(Some(format!("{fault:?} of m{place} for {length:.1?}")))
    }
}

/// Begins a fault of a running member. `other` is the far end of a single link.
fn begin(cluster: &mut Cluster, fault: Fault, place: Place, other: Place) -> Outcome {
    let network = cluster.network();
    let all = cluster.places();
    match fault {
        Fault::Kill | Fault::Stop => {}
        Fault::Pause => cluster.pause(place, true)?,
        Fault::Isolate => set_links(cluster, place, &all, LinkRules::CUT),
        Fault::CutLink => set_links(cluster, place, &[other], LinkRules::CUT),
        Fault::CutOneWay => network.set(place, other, LinkRules::SWALLOW),
        Fault::SlowLinks => set_links(cluster, place, &all, LinkRules::slow(40, 80)),
        Fault::ResetLinks => all.iter().for_each(|other| network.reset(place, *other)),
        Fault::Lead => drop(take_leadership(cluster, place)),
        Fault::Defragment => drop(cluster.begin_defragment(place)?),
        Fault::FillDisk => cluster.fill_disk(place, true)?,
        Fault::SlowDisk => cluster.stall_disk(place, Stall::slow(120))?,
        Fault::HoldSyncs => cluster.stall_disk(place, Stall::HELD)?,
    }
    Ok(())
}

/// Ends a fault. That also ends the other faults of the same links or the same disk.
fn end(cluster: &mut Cluster, fault: Fault, place: Place) -> Outcome {
    match fault {
        Fault::Pause if cluster.member(place).is_running() => cluster.pause(place, false)?,
        Fault::Isolate | Fault::CutLink | Fault::CutOneWay | Fault::SlowLinks => {
            set_links(cluster, place, &[0, 1, 2, 3], LinkRules::OPEN);
        }
        Fault::FillDisk => cluster.fill_disk(place, false)?,
        Fault::SlowDisk | Fault::HoldSyncs => cluster.stall_disk(place, Stall::default())?,
        _ => {}
    }
    Ok(())
}
