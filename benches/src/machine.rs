//! Processors, memory, disk space and signals of this machine.
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use rustix::process::{Resource, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::signal::unix::{SignalKind, signal};

use crate::{Outcome, runtime};

/// Length of the clock tick in which `/proc` gives CPU times.
const TICK_US: f64 = 10_000.0;

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Keeps the calling thread on one processor until it is dropped. Threads and processes that it starts meanwhile stay there.
#[derive(Debug)]
pub struct Pinned(CpuSet);

impl Pinned {
    /// Moves the calling thread to a processor.
    ///
    /// # Errors
    /// Returns an error if the process may not use this processor.
    pub fn to(processor: usize) -> Outcome<Self> {
        let before = sched_getaffinity(None)?;
        let mut only = CpuSet::new();
        if processor < CpuSet::MAX_CPU {
            only.set(processor);
        }
        sched_setaffinity(None, &only).map_err(|_| format!("cannot use processor {processor}"))?;
        Ok(Self(before))
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        // The thread has had these processors before.
        let _ = sched_setaffinity(None, &self.0);
    }
}

/// Returns the first and the last processor that the calling thread may use.
///
/// # Errors
/// Returns an error if the system does not tell them.
pub fn first_and_last_processor() -> Outcome<(usize, usize)> {
    let allowed = sched_getaffinity(None)?;
    let mut processors = (0..CpuSet::MAX_CPU).filter(|processor| allowed.is_set(*processor));
    let first = processors.next().ok_or("there is no processor")?;
    Ok((first, processors.next_back().unwrap_or(first)))
}

/// Allows this process and the servers that it starts as many open files as the system permits.
///
/// # Errors
/// Returns an error if the limit cannot be changed.
pub fn raise_open_file_limit() -> Outcome<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    Ok(setrlimit(Resource::Nofile, limit)?)
}

/// Makes SIGINT, SIGTERM and SIGHUP end the running server instead of this process, so that the process can remove the server's data.
///
/// # Errors
/// Returns an error if the handlers cannot be installed.
pub fn catch_interrupts() -> Outcome<()> {
    let runtime = runtime()?;
    let (mut interrupt, mut terminate, mut hangup) = {
        let _entered = runtime.enter();
        (
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        )
    };
    thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
        });
        IS_INTERRUPTED.store(true, Ordering::Relaxed);
    });
    Ok(())
}

/// Returns true if [`catch_interrupts`] has caught a signal.
pub fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}

/// Returns the user and system time of this process and of the children that have ended, in microseconds.
///
/// # Errors
/// Returns an error if `/proc` does not have it.
pub fn own_cpu_us() -> Outcome<f64> {
    Ok(cpu_times_us(std::process::id())?.iter().sum())
}

/// Returns the user and the system time of a process, and those of its children that have ended.
pub(crate) fn cpu_times_us(pid: u32) -> Outcome<[f64; 4]> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let after_name = stat.rsplit_once(')').ok_or("odd stat line")?.1;
    let mut times = [0.0; 4];
    for (time, ticks) in times.iter_mut().zip(after_name.split_whitespace().skip(11)) {
        *time = ticks.parse::<f64>()? * TICK_US;
    }
    Ok(times)
}

/// Returns a size from a file of `/proc` with lines such as `VmRSS:  12 kB`.
pub(crate) fn proc_bytes(file: &str, name: &str) -> Outcome<u64> {
    let text = fs::read_to_string(file)?;
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let value = value.ok_or_else(|| format!("{file} has no {name}"))?;
    Ok(value.trim().trim_end_matches(" kB").parse::<u64>()? * 1_024)
}

/// Memory and disk space that a server must leave to the rest of the machine.
#[derive(Clone, Copy, Debug)]
pub struct Reserve {
    /// Least available memory.
    pub memory_bytes: u64,
    /// Least available space on the file system of the data.
    pub disk_bytes: u64,
}

impl Reserve {
    /// Returns a reserve of 2.5 GB of memory and 4 GB on the file system of `dir`, or an eighth of each if that is less.
    ///
    /// # Errors
    /// Returns an error if the directory does not exist.
    pub fn usual(dir: &Path) -> Outcome<Self> {
        let disk = rustix::fs::statvfs(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        Ok(Self {
            memory_bytes: (proc_bytes("/proc/meminfo", "MemTotal")? / 8).min(2_500_000_000),
            disk_bytes: (disk.f_blocks * disk.f_frsize / 8).min(4_000_000_000),
        })
    }

    /// Returns the resource of which less than the reserve is left, if there is one.
    pub(crate) fn shortage(self, dir: &Path) -> Option<&'static str> {
        let memory = proc_bytes("/proc/meminfo", "MemAvailable");
        if memory.is_ok_and(|bytes| bytes < self.memory_bytes) {
            return Some("memory");
        }
        let disk = rustix::fs::statvfs(dir).ok()?;
        (disk.f_bavail * disk.f_frsize < self.disk_bytes).then_some("disk space")
    }
}
