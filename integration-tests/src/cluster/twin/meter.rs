//! CPU time, peak memory and disk usage of the members during a step, across their restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::{Cluster, Member};
use crate::inspect::{disk_bytes, memory_mib, reset_peak_memory};

#[derive(Debug, Default)]
pub(super) struct Meter {
    /// CPU time of each process at its last sample, by process id.
    cpu: BTreeMap<u32, Duration>,
    cpu_before: Duration,
    /// Largest resident memory of one member.
    pub(super) peak_mib: u32,
    /// Largest database file and largest data directory at the last sample.
    pub(super) database_mib: u64,
    pub(super) directory_mib: u64,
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
        [self.database_mib, self.directory_mib] = ["member/snap/db", "member"].map(|path| {
            let sizes = members(cluster).map(|member| disk_bytes(&member.data_dir().join(path)));
            sizes.max().unwrap_or(0) >> 20
        });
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
