//! The resources that a process has used, from `/proc`.
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use crate::machine::{cpu_times_us, proc_bytes};
use crate::{Outcome, Server};

/// Counters and sizes of a process.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// User and system time in microseconds.
    pub cpu_us: f64,
    /// Time that each of its present threads has run, in microseconds, by the thread's directory in `/proc`.
    threads_us: BTreeMap<PathBuf, f64>,
    /// Number of times that its present threads have gone to sleep.
    pub wake_ups: f64,
    /// Bytes that all processes have written to the device of its data. NaN if the device is not known.
    ///
    /// The counter of the process, `write_bytes`, would overstate: it charges a whole folio for each changed page.
    pub device_written_bytes: f64,
    /// Resident memory, with the mapped files.
    pub resident_bytes: f64,
    /// Resident memory without them.
    pub anonymous_bytes: f64,
}

impl Usage {
    /// Reads the figures of a process.
    ///
    /// # Errors
    /// Returns an error if the process has ended.
    pub fn of(pid: u32) -> Outcome<Self> {
        let [user, system, ..] = cpu_times_us(pid)?;
        let status = format!("/proc/{pid}/status");
        let mut usage = Self {
            cpu_us: user + system,
            device_written_bytes: f64::NAN,
            resident_bytes: proc_bytes(&status, "VmRSS")? as f64,
            anonymous_bytes: proc_bytes(&status, "RssAnon")? as f64,
            ..Self::default()
        };
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let dir = thread?.path();
            // The thread may have ended.
            let read = |name| fs::read_to_string(dir.join(name)).unwrap_or_default();
            usage.wake_ups += number_after(&read("status"), "voluntary_ctxt_switches:");
            let run_us = number_after(&read("schedstat"), "") / 1e3;
            usage.threads_us.insert(dir, run_us);
        }
        Ok(usage)
    }

    /// Returns the growth of the counters since `before`, and the present sizes.
    #[must_use]
    pub fn since(mut self, before: &Self) -> Self {
        for (thread, run_us) in &mut self.threads_us {
            *run_us -= before.threads_us.get(thread).unwrap_or(&0.0);
        }
        Self {
            cpu_us: self.cpu_us - before.cpu_us,
            wake_ups: self.wake_ups - before.wake_ups,
            device_written_bytes: self.device_written_bytes - before.device_written_bytes,
            ..self
        }
    }

    /// Reads the figures of each server.
    ///
    /// # Errors
    /// Returns an error if one has ended.
    pub fn of_all(servers: &[Server]) -> Outcome<Vec<Self>> {
        servers.iter().map(Server::usage).collect()
    }

    /// Does the same, and subtracts the counters of an earlier call.
    ///
    /// # Errors
    /// Returns an error if one has ended.
    pub fn of_all_since(servers: &[Server], before: &[Self]) -> Outcome<Vec<Self>> {
        let pairs = Self::of_all(servers)?.into_iter().zip(before);
        Ok(pairs.map(|(now, before)| now.since(before)).collect())
    }

    /// Returns the CPU time of the busiest thread, in microseconds. It says nothing about etcd, whose work moves between threads.
    #[must_use]
    pub fn busiest_thread_us(&self) -> f64 {
        self.threads_us.values().copied().fold(0.0, f64::max)
    }
}

/// Returns the first number of the first line that begins with `name`, or 0.
fn number_after(text: &str, name: &str) -> f64 {
    let rest = text.lines().find_map(|line| line.strip_prefix(name));
    let word = rest.and_then(|rest| rest.split_whitespace().next());
    word.and_then(|word| word.parse().ok()).unwrap_or(0.0)
}
