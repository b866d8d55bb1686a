//! Memory and processors that the process may use.
use std::env;
use std::path::Path;

use crate::cgroup::{ControlGroups, read_text};
use crate::memory_budgets::{LIMIT_BYTES_MIN, MemoryBudgets};
use crate::{Config, parse_byte_count};

/// Largest number of connection threads. Each has a runtime of its own.
const CONNECTION_THREADS_MAX: usize = 64;

/// Resources of the process, as they are at its start.
#[derive(Clone, Copy, Debug)]
pub struct Resources {
    /// Memory that the process may use.
    pub memory_bytes: u64,
    /// Name of the setting that `memory_bytes` comes from.
    memory_source: &'static str,
    processors: usize,
    /// Number of connection threads.
    pub threads: usize,
    /// Shares of that memory.
    pub budgets: MemoryBudgets,
}

impl Resources {
    /// Finds the resources. The memory is that of `--memory-limit`, or else the least of `GOMEMLIMIT`, the control group and
    /// the machine.
    pub fn detect(config: &Config) -> Self {
        let flag_limit = config
            .memory_limit
            .map(|bytes| (bytes.get(), "--memory-limit"));
        let go_limit = env::var("GOMEMLIMIT")
            .ok()
            .and_then(|text| parse_byte_count(&text));
        let groups = ControlGroups::find(Path::new("/proc/self"));
        let (memory_bytes, memory_source) =
            flag_limit.unwrap_or_else(|| memory_of_environment(&groups, go_limit));
        // The value cache takes the place of etcd's memory-mapped database, which `GOMEMLIMIT` does not limit. So its
        // budget comes from a limit without that variable.
        let (resident_bytes, _) =
            flag_limit.unwrap_or_else(|| memory_of_environment(&groups, None));
        let processors = config.processors();
        let budgets = MemoryBudgets::new(memory_bytes, config.max_request_bytes)
            .with_resident_limit(resident_bytes, config.memory_limit);
        Self {
            memory_bytes,
            memory_source,
            processors,
            threads: processors.min(CONNECTION_THREADS_MAX).min(budgets.threads),
            budgets,
        }
    }

    /// Logs the limits and the budgets. Warns if the memory limit is so low that the minimum is used instead.
    pub fn log(&self) {
        let budgets = &self.budgets;
        tracing::info!(
            "memory-limit-bytes" = self.memory_bytes,
            "memory-limit-source" = self.memory_source,
            processors = self.processors,
            "connection-threads" = self.threads,
            "windows-bytes" = budgets.windows,
            "requests-bytes" = budgets.requests,
            "waiting-writes-bytes" = budgets.waiting_writes,
            "unread-responses-bytes" = budgets.unread_responses,
            "large-responses-bytes" = budgets.large_responses,
            "uncommitted-bytes" = budgets.uncommitted,
            "log-bytes" = budgets.log,
            "catchup-bytes" = budgets.catchup,
            "peer-messages-bytes" = budgets.peer_messages,
            "unflushed-bytes" = budgets.unflushed,
            "cache-bytes" = budgets.value_cache,
            "event-log-bytes" = budgets.event_log,
            "derived budgets from the memory limit"
        );
        if self.memory_bytes < LIMIT_BYTES_MIN as u64 {
            tracing::warn!(
                "memory-limit-bytes" = self.memory_bytes,
                "memory-limit-source" = self.memory_source,
                "the memory limit is below 64 MiB, so the member assumes 64 MiB; check the unit (a plain number means bytes)"
            );
        }
    }
}

/// Returns the lowest of the machine's memory, the cgroup limit and `go_limit` (from `GOMEMLIMIT`) in bytes, with the
/// name of its source. A limit of 0 counts as not set.
fn memory_of_environment(groups: &ControlGroups, go_limit: Option<u64>) -> (u64, &'static str) {
    let limits = [
        (proc_bytes("/proc/meminfo", "MemTotal:"), "machine"),
        (groups.present().memory_limit(), "cgroup"),
        (go_limit, "GOMEMLIMIT"),
    ];
    let known = limits
        .into_iter()
        .filter_map(|(bytes, source)| match bytes {
            None | Some(0) => None,
            Some(bytes) => Some((bytes, source)),
        });
    known
        .min_by_key(|(bytes, _)| *bytes)
        .unwrap_or((u64::MAX, "none"))
}

/// Returns the size that follows `label` in a file of `/proc`, in bytes.
pub(crate) fn proc_bytes(path: impl AsRef<Path>, label: &str) -> Option<u64> {
    labelled_bytes(&read_text(path.as_ref()), label)
}

/// Does the same with the text of such a file.
pub(crate) fn labelled_bytes(text: &str, label: &str) -> Option<u64> {
    let size = text.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = size.trim().strip_suffix(" kB")?.parse().ok()?;
    kib.checked_mul(1024)
}
