//! Measures the memory that the process may use now. Its limit can change at any time, and a container may not see it.
//!
//! Every second, a `MemoryGauge` sets the capacity of the value cache from the present limit and memory pressure.
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use crate::cgroup::{ControlGroups, Pressure, read_text};
use crate::memory_budgets::MemoryBudgets;
use crate::resources::{labelled_bytes, proc_bytes};

/// Number of measurements for which memory counts as short after the kernel has reported pressure.
const PRESSURE_ROUNDS: u32 = 60;

/// Source of measurements, which should be about a second apart.
#[derive(Debug)]
pub struct MemoryGauge {
    proc: PathBuf,
    groups: ControlGroups,
    fixed_limit: Option<NonZeroU64>,
    /// Total time for which the group's tasks had waited for memory at the last measurement.
    stalled_us: Option<u64>,
    pressure_rounds_left: u32,
}

/// A measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// Lowest limit that the process can see.
    pub limit_bytes: u64,
    /// The same, or less under pressure.
    usable_bytes: u64,
    /// Memory that the process may still take, within its limit and on this machine.
    pub free_bytes: u64,
}

impl MemoryGauge {
    /// Creates a gauge for this process.
    #[must_use]
    pub fn new(budgets: &MemoryBudgets) -> Self {
        Self::with_proc(Path::new("/proc"), budgets.fixed_limit)
    }

    fn with_proc(proc: &Path, fixed_limit: Option<NonZeroU64>) -> Self {
        Self {
            proc: proc.to_owned(),
            groups: ControlGroups::find(&proc.join("self")),
            fixed_limit,
            stalled_us: None,
            pressure_rounds_left: 0,
        }
    }

    /// Measures the memory limit and the free memory. The limit is the lowest of the configured one, the control
    /// group's and the machine's memory. Under memory pressure, only what the group already uses counts as usable.
    pub fn measure(&mut self) -> Memory {
        let meminfo = read_text(&self.proc.join("meminfo"));
        let groups = self.groups.present();
        let pressure = groups.pressure();
        let limits = [
            self.fixed_limit.map(NonZeroU64::get),
            groups.memory_limit().filter(|bytes| *bytes > 0),
            labelled_bytes(&meminfo, "MemTotal:"),
        ];
        let limit_bytes = limits.into_iter().flatten().min().unwrap_or(u64::MAX);
        let by_pressure = pressure.and_then(|pressure| self.limit_by_pressure(pressure));
        let usable_bytes = limit_bytes.min(by_pressure.unwrap_or(u64::MAX));
        let resident = proc_bytes(self.proc.join("self/status"), "VmRSS:").unwrap_or(0);
        let available = labelled_bytes(&meminfo, "MemAvailable:").unwrap_or(u64::MAX);
        Memory {
            limit_bytes,
            usable_bytes,
            free_bytes: usable_bytes.saturating_sub(resident).min(available),
        }
    }

    /// Records a pressure measurement. Returns the group's memory use as a limit if its tasks have recently waited for memory. The
    /// group has then reached a limit, visible or not, and can grow only at the expense of its own page cache.
    fn limit_by_pressure(&mut self, pressure: Pressure) -> Option<u64> {
        let previous_us = self.stalled_us.replace(pressure.stalled_us);
        let has_stalled = previous_us.is_some_and(|previous_us| previous_us < pressure.stalled_us);
        if has_stalled {
            self.pressure_rounds_left = PRESSURE_ROUNDS;
        } else {
            self.pressure_rounds_left = self.pressure_rounds_left.saturating_sub(1);
        }
        (self.pressure_rounds_left > 0).then_some(pressure.used_bytes)
    }
}

impl Memory {
    /// Returns the capacity in bytes of the value cache until the next measurement. `cache_bytes` is its current size.
    #[must_use]
    pub fn cache_capacity(&self, cache_bytes: u64) -> u64 {
        let budgets = MemoryBudgets::new(self.usable_bytes, 0);
        let floor_bytes = budgets.cache as u64;
        // The cache and the free memory get equal halves of their sum. The floor keeps a small cache even if memory is
        // short.
        let limit_by_free_memory = cache_bytes.midpoint(self.free_bytes.max(floor_bytes));
        // It grows in steps, because the limit may fall before the next measurement.
        let limit_by_growth = 2 * cache_bytes + floor_bytes;
        limit_by_free_memory
            .min(limit_by_growth)
            .min(budgets.value_cache as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// The files of a container with cgroup version 2, on a machine with 16 GiB.
    struct Container(tempfile::TempDir);

    impl Container {
        fn new() -> Self {
            let container = Self(tempfile::tempdir().unwrap());
            let point = container.0.path().join("group");
            fs::create_dir(&point).unwrap();
            fs::create_dir(container.0.path().join("self")).unwrap();
            let mount = format!("3 2 0:2 / {} rw - cgroup2 cgroup2 rw\n", point.display());
            container.set("self/mountinfo", &mount);
            container.set("self/cgroup", "0::/\n");
            container.set("self/status", "VmRSS:\t102400 kB\n");
            container.set(
                "meminfo",
                "MemTotal: 16777216 kB\nMemAvailable: 8388608 kB\n",
            );
            container.set("group/memory.max", "max\n");
            container.set_pressure(0, 100 * MIB);
            container
        }

        #[expect(
            clippy::disallowed_methods,
            reason = "these files stand for those of the kernel"
        )]
        fn set(&self, name: &str, text: &str) {
            fs::write(self.0.path().join(name), text).unwrap();
        }

        fn set_pressure(&self, stalled_us: u64, used_bytes: u64) {
            let text = format!("some avg10=0.00 total={stalled_us}\nfull avg10=0.00 total=0\n");
            self.set("group/memory.pressure", &text);
            self.set("group/memory.current", &format!("{used_bytes}\n"));
        }

        fn gauge(&self) -> MemoryGauge {
            MemoryGauge::with_proc(self.0.path(), None)
        }
    }

    #[test]
    fn cache_follows_a_limit_down_and_up() {
        let container = Container::new();
        let mut gauge = container.gauge();
        for (limit_mib, capacity_mib) in [(1_024, 208), (128, 4), (2_240, 512)] {
            container.set("group/memory.max", &format!("{}\n", limit_mib * MIB));
            let memory = gauge.measure();
            assert_eq!(memory.limit_bytes, limit_mib * MIB);
            assert_eq!(memory.cache_capacity(300 * MIB), capacity_mib * MIB);
        }
        assert_eq!(gauge.measure().cache_capacity(0), 32 * MIB);
    }

    #[test]
    fn pressure_reveals_a_hidden_limit_for_a_minute() {
        let container = Container::new();
        container.set_pressure(900, 100 * MIB);
        let mut gauge = container.gauge();
        assert!(gauge.measure().cache_capacity(80 * MIB) > 80 * MIB);
        container.set_pressure(901, 224 * MIB);
        for _ in 0..PRESSURE_ROUNDS {
            assert_eq!(gauge.measure().cache_capacity(80 * MIB), 8 * MIB);
        }
        assert!(gauge.measure().cache_capacity(80 * MIB) > 80 * MIB);
    }

    #[test]
    fn pressure_at_the_visible_limit_changes_nothing() {
        let container = Container::new();
        container.set("group/memory.max", &format!("{}\n", 1_024 * MIB));
        let mut gauge = container.gauge();
        let before = gauge.measure();
        container.set_pressure(5_000, 1_024 * MIB);
        assert_eq!(gauge.measure(), before);
    }
}
