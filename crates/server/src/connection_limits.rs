//! Limits of open connections. They are derived from the limit of open files: files come first, and no listener uses
//! the descriptors that another one needs.
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors reserved for files and for outgoing connections. Source: etcd v3.7.1 server/embed/serve.go,
/// reservedInternalFDNum.
const RESERVED_DESCRIPTORS: u64 = 150;
/// Part of them that the connection threads, the other members and the metrics listeners may use, as they do in etcd.
const SHARED_DESCRIPTORS: u64 = 72;
/// Descriptors that the runtime of a connection thread needs.
const DESCRIPTORS_PER_THREAD: u64 = 4;

/// Limits of connections from other members: at least the minimum, otherwise a fraction of all, and at most the
/// maximum. The limit is lower if there are few descriptors.
const PEERS_MIN: u64 = 32;
const PEERS_DIVISOR: u64 = 16;
const PEERS_MAX: u64 = 1_024;
/// The same limits for clients of the metrics listeners.
const METRICS_MIN: u64 = 4;
const METRICS_DIVISOR: u64 = 128;
const METRICS_MAX: u64 = 256;

/// Largest number of open connections, by kind of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    pub(crate) clients: usize,
    pub(crate) peers: usize,
    pub(crate) metrics: usize,
}

/// Raises the process' limit of open files to its maximum.
pub(crate) fn raise_open_file_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    // If this fails, the old limit is used.
    let _ = setrlimit(Resource::Nofile, raised);
}

impl ConnectionLimits {
    /// Divides the descriptors that are not reserved among clients, peers and metrics, for a process with this number of
    /// connection threads.
    pub(crate) fn of_process(threads: usize) -> Self {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        Self::from_descriptor_limit(files, threads as u64)
    }

    /// Computes the limits for a process that may open `files` descriptors and has `threads` connection threads.
    fn from_descriptor_limit(files: u64, threads: u64) -> Self {
        // Differs from etcd, which does not start with a limit of 150 or less.
        let unreserved = files.saturating_sub(RESERVED_DESCRIPTORS);
        let free = unreserved.max(files / 4);
        let share =
            |divisor: u64, min: u64, max: u64| (free / divisor).clamp(min, max).min(free / 3);
        let peers = share(PEERS_DIVISOR, PEERS_MIN, PEERS_MAX);
        let metrics = share(METRICS_DIVISOR, METRICS_MIN, METRICS_MAX);
        // Peers, metrics and threads first use their part of the reserve. Clients get what they leave, and at least a
        // third.
        let from_reserve = SHARED_DESCRIPTORS.min(unreserved);
        let used_by_others =
            (peers + metrics + DESCRIPTORS_PER_THREAD * threads).saturating_sub(from_reserve);
        let clients = free.saturating_sub(used_by_others).max(free / 3);
        let at_least_one = |count: u64| usize::try_from(count).unwrap_or(usize::MAX).max(1);
        let clients_max = quorate_frontend::Options::default().max_connections;
        Self {
            clients: at_least_one(clients).min(clients_max),
            peers: at_least_one(peers),
            metrics: at_least_one(metrics),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_share_file_descriptors_that_files_do_not_need() {
        let of = |files| {
            let ConnectionLimits {
                clients,
                peers,
                metrics,
            } = ConnectionLimits::from_descriptor_limit(files, 2);
            [clients, peers, metrics]
        };
        assert_eq!(of(u64::MAX), [100_000, 1_024, 256]);
        assert_eq!(of(8_192), [7_542, 502, 62]);
        assert_eq!(of(1_024), [874, 54, 6]);
        assert_eq!(of(256), [106, 32, 4]);
        assert_eq!(of(100), [8, 8, 4]);
        assert_eq!(of(0), [1, 1, 1]);
    }
}
