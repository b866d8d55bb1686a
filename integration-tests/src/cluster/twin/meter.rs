//! CPU time and peak memory of the members during a step, across their restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::{Cluster, Member};
use crate::inspect::{memory_mib, reset_peak_memory};

#[derive(Debug, Default)]
pub(super) struct Meter {
    /// CPU time of each process at its last sample, by process id.
    cpu: BTreeMap<u32, Duration>,
    cpu_before: Duration,
    /// Largest resident memory of one member.
    pub(super) peak_mib: u32,
    /// Number of processes that have ended by themselves.
    pub(super) exits: u32,
}

impl Meter {
    pub(super) fn start(cluster: &Cluster) -> Meter {
        members(cluster).for_each(|member| reset_peak_memory(member.pid()));
        let mut meter = Meter::default();
        meter.sample(cluster);
        meter.cpu_before = meter.cpu();
        meter
    }

    /// Reads the counters of all processes. Call it before one is stopped.
    pub(super) fn sample(&mut self, cluster: &Cluster) {
        for member in members(cluster) {
            self.cpu.extend(member.cpu().map(|cpu| (member.pid(), cpu)));
            self.peak_mib = self
                .peak_mib
                .max(memory_mib(member.pid(), "VmHWM").unwrap_or(0));
        }
    }

    pub(super) fn cpu(&self) -> Duration {
        self.cpu
            .values()
            .sum::<Duration>()
            .saturating_sub(self.cpu_before)
    }
}

fn members(cluster: &Cluster) -> impl Iterator<Item = &Member> {
    cluster
        .places()
        .into_iter()
        .map(|place| cluster.member(place))
}
