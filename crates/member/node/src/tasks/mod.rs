//! The list of a node's background tasks, with their periods, in the order in which they stop.
//!
//! `node/startup.rs` starts them, and `node/mod.rs` stops them. Before the node runs, the thread `starting` responds to peers. The
//! transport sends snapshots in the job `image`.
mod workers;

use std::time::Duration;

use quorate_proto::TXN_STACK_BYTES;
use quorate_threads::STACK_BYTES;

pub(crate) use self::workers::Workers;

/// A background task. It is periodic if `P` is a [`Duration`], and otherwise waits for work.
#[derive(Clone, Copy)]
pub(crate) struct Task<P = ()> {
    name: &'static str,
    pub(crate) period: P,
    /// Size of the stack, if the task has a thread of its own.
    stack_bytes: usize,
}

type Periodic = Task<Duration>;

// 1. Threads that are told to stop while the raft loop still runs.

/// Reads all files when a scrub is due.
pub(crate) const SCRUB: Periodic = every(1_000, "scrub");
/// Reads the limits file, counts the prefixes and guards the quota. It runs more often while the store changes.
pub(crate) const LIMITS: Periodic = every(1_000, "limits");
/// Follows the source of a shadow.
pub(crate) const SHADOW: Periodic = every(100, "shadow").handling_entries();
/// Writes segments to the archive. It runs more often while entries wait.
pub(crate) const BACKUP: Periodic = every(1_000, "backup").handling_entries();
/// Writes bases to the archive.
pub(crate) const BACKUP_BASE: Task = on_demand("backup-base").handling_entries();
/// Rehearses a restore when that is due.
pub(crate) const BACKUP_REHEARSAL: Periodic = every(1_000, "backup-rehearsal").handling_entries();

// 2. The raft loop, and the threads that it stops when it ends.

/// Runs the raft loop, which also ticks every `--heartbeat-interval`.
pub(crate) const ENGINE: Task = on_demand("engine").handling_entries();
/// Saves snapshot files, and prepares and frees WAL segments.
pub(crate) const CHORES: Task = on_demand("chores");
/// Flushes and compacts on demand, and trims the caches periodically.
pub(crate) const BACKEND: Periodic = every(5_000, "backend");
/// Defragments after the data has shrunk. It also checks after each compaction.
pub(crate) const DEFRAGMENT: Periodic = every(10_000, "defragment");
/// Appends to the WAL, and syncs it.
pub(crate) const WAL: Task = on_demand("wal").handling_entries();
/// Checks that the paths lead to the open files, measures the free space of the disks, and refills the reserves. Also fits the
/// cache to the memory.
pub(crate) const DISK_WATCH: Periodic = every(1_000, "disk-watch");
/// Applies requests that read or delete many keys.
pub(crate) const LONG_WRITE: Task = on_demand("long-write").handling_entries();
/// Builds long lists of leases or keys. Lease renewals may wait for them, so they must not queue behind snapshots on the pool.
pub(crate) const LISTS: Task = on_demand("lists");
/// Reads entries from the WAL for followers that lag behind.
pub(crate) const CATCH_UP: Task = on_demand("catch-up");

// 3. The tokio runtime of the peer connections, and its tasks. They are cancelled together.

/// Writes large batches of entries to the followers, on a host with many processors. It stops before `peers`, whose timers it uses.
pub(crate) const PEER_STREAMS: Task = on_demand("peer-streams").handling_entries();
/// Runs the connections to other members, and the following tasks.
pub(crate) const PEERS: Task = on_demand("peers").handling_entries();
/// Asks each newly connected member for its capabilities.
pub(crate) const CAPABILITIES: Periodic = every(1_000, "capabilities");
/// Waits until the peers reach this member after its start.
pub(crate) const REACHABILITY: Periodic = every(1_000, "reachability");
/// Corrects the cluster clock.
pub(crate) const CLOCK: Periodic = every(1_000, "clock");
/// Checks whether this member keeps up with its leader.
pub(crate) const LAG: Periodic = every(quorate_core::LAG_CHECK_MS, "lag");
/// Logs the progress of long passes over the database.
pub(crate) const PASSES: Periodic = every(10_000, "passes");
/// Warns if `--max-learners` would prevent a rejoin.
pub(crate) const LEARNER_LIMIT: Periodic = every(1_000, "learner-limit");
/// Requests the promotion of this learner once it has caught up.
pub(crate) const PROMOTION: Periodic = every(1_000, "promotion");
/// Records the new peer URLs of a cluster that has moved, or advises a member that seems to have moved.
pub(crate) const MOVE: Periodic = every(1_000, "move");
/// Stores the addresses of the members that can repair this one.
pub(crate) const REPAIR_SOURCES: Periodic = every(1_000, "repair-sources");
/// Stops a damaged member when it can be repaired.
pub(crate) const DAMAGE: Periodic = every(1_000, "damage");
/// Decides which member writes the archive.
pub(crate) const BACKUP_ELECTION: Periodic = every(1_000, "backup-election");
/// Compares the running digests, at the times that `MemberComparison` chooses.
pub(crate) const COMPARISON: Task = on_demand("comparison");
/// Compares the key-value hashes every `--corrupt-check-time`.
pub(crate) const HASH_CHECK: Task = on_demand("hash-check");
/// Compares the hashes of compactions every `--compact-hash-check-time`.
pub(crate) const COMPACT_HASH_CHECK: Task = on_demand("compact-hash-check");
/// Stores `member/history`.
pub(crate) const HISTORY_FILE: Task = on_demand("history-file");
/// Turns large deletions into events. It runs more often while this member's clients delete keys.
pub(crate) const DELETIONS: Periodic = every(1_000, "deletions");
/// Stores `member/events.json`.
pub(crate) const EVENTS_FILE: Task = on_demand("events-file");

// 4. Jobs on the pool. The node waits until they are done.

/// Runs the following jobs, and the short blocking work of the tasks above.
pub(crate) const JOBS: Task = on_demand("jobs");
/// Reads all keys for a comparison of states.
pub(crate) const SUMMARY: Task = on_demand("summary");
/// Encodes the state for a member that repairs itself.
pub(crate) const REPAIR: Task = on_demand("repair");
/// Loads the rows of a snapshot while they arrive.
pub(crate) const FILL: Task = on_demand("fill");
/// Installs a received snapshot.
pub(crate) const INSTALL: Task = on_demand("install");
/// Closes the database that a snapshot has replaced.
pub(crate) const CLOSE: Task = on_demand("close");
/// Removes the files of a snapshot that is not needed.
pub(crate) const FORGET: Task = on_demand("forget");

// 5. The server stops this thread after the node, so that it gets the lines of all calls.

/// Writes the audit log.
pub(crate) const AUDIT: Task = on_demand("audit");

// 6. Nothing waits for this thread. It changes no file, and ends within one step after the work that has started it.

/// Reads the database file into the page cache.
pub(crate) const WARM_UP: Task = on_demand("warm-up");

impl<P> Task<P> {
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    pub(crate) fn stack_bytes(&self) -> usize {
        self.stack_bytes
    }

    /// Marks a task that decodes or applies entries, or that may run the raft loop. Nested transactions need a large stack.
    const fn handling_entries(mut self) -> Self {
        self.stack_bytes = TXN_STACK_BYTES;
        self
    }
}

const fn every(period_ms: u64, name: &'static str) -> Periodic {
    let period = Duration::from_millis(period_ms);
    Task {
        name,
        period,
        stack_bytes: STACK_BYTES,
    }
}

const fn on_demand(name: &'static str) -> Task {
    Task {
        name,
        period: (),
        stack_bytes: STACK_BYTES,
    }
}
