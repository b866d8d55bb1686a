//! Options of a watch hub, and their defaults.

/// Limits and intervals of a [`WatchHub`](crate::WatchHub). The defaults are for production. Tests use small limits, so that edge
/// cases are common. The hub's internal limits follow from these.
#[derive(Clone, Debug)]
pub struct WatchOptions {
    /// Responses of at least this many bytes are split if their watcher allows fragments. The default is the largest request plus
    /// 512 KiB.
    pub fragment_bytes: usize,
    /// Interval between periodic progress notifications on a stream, in milliseconds. Up to 10 % are added to it. The minimum is
    /// 100 ms.
    pub progress_interval_ms: u64,
    /// Seed for the random addition to the interval and for the shape of the search trees. Clients should not be able to guess
    /// it.
    pub seed: u64,
    /// Most bytes queued on a stream per watcher, including the overhead of each response. A larger response is queued only if
    /// the queue is empty.
    pub outbox_bytes_per_watcher: usize,
    /// Most bytes queued on a stream, whatever the number of its watchers is.
    pub outbox_bytes_max: usize,
    /// Most revisions read from the event log for synced watchers in one step.
    pub live_revisions_per_step: usize,
    /// Approximate limit in bytes up to which several revisions are merged into one response for synced watchers. The default is
    /// 0: each revision has its own response, as in etcd. Some clients read only the first event of a response.
    pub live_batch_bytes: usize,
    /// Most rows in an event range for unsynced watchers. A revision with more rows is not split, and may take
    /// several steps, also for synced watchers.
    pub stretch_rows: usize,
    /// Most bytes in an event range for unsynced watchers. A revision with more bytes is not split.
    pub stretch_bytes: usize,
    /// Most event ranges from the backend that are cached.
    pub stretches_kept: usize,
    /// Most unsynced watchers, notified watchers or watchers of closed streams handled in one step. A step ends early after it has
    /// matched or encoded eight times as many events.
    pub watchers_per_step: usize,
    /// Most revisions merged into one response to an unsynced watcher.
    ///
    /// Source: etcd v3.7.1 `server/storage/mvcc/watcher_group.go` `watchBatchMaxRevs`.
    pub batch_revisions_max: usize,
    /// Size in bytes at which a response to an unsynced watcher gets no more revisions.
    pub batch_bytes: usize,
}

impl WatchOptions {
    /// Smallest interval between periodic progress notifications, in milliseconds.
    ///
    /// Source: etcd v3.7.1 `server/etcdserver/api/v3rpc/watch.go` `minWatchProgressInterval`.
    pub const PROGRESS_INTERVAL_MS_MIN: u64 = 100;

    /// Returns the number of events that a step matches or encodes, and of watchers that it serves, after which it ends.
    pub(super) fn step_work_max(&self) -> usize {
        self.watchers_per_step.max(1).saturating_mul(8)
    }

    /// Returns the number of queued responses after which a step ends.
    pub(super) fn step_responses_max(&self) -> usize {
        self.step_work_max() / 2
    }

    /// Returns the most bytes that a step reads from the log for synced watchers, or from one revision through the key index.
    pub(super) fn step_bytes_max(&self) -> usize {
        self.stretch_bytes.saturating_mul(16)
    }

    /// Returns the work after which a step gives unsynced watchers no further turn.
    pub(super) fn catch_up_work_max(&self) -> usize {
        self.watchers_per_step.clamp(1, 256)
    }

    /// Returns the most ranges that are compared with each key of an event range. For more, the events are sorted by key.
    pub(super) fn ranges_compared_max(&self) -> usize {
        (self.watchers_per_step / 2).min(4)
    }

    /// Returns the number of responses that a stream may be behind before revisions are merged.
    ///
    /// Source: etcd v3.7.1 `server/storage/mvcc/watchable_store.go` `chanBufLen`.
    pub(super) fn backlog_responses_max(&self) -> usize {
        self.step_responses_max().min(128)
    }
}

impl Default for WatchOptions {
    fn default() -> Self {
        WatchOptions {
            fragment_bytes: (1536 + 512) << 10,
            progress_interval_ms: 600_000,
            seed: 0,
            outbox_bytes_per_watcher: 48 << 10,
            outbox_bytes_max: 4 << 20,
            live_revisions_per_step: 256,
            live_batch_bytes: 0,
            stretch_rows: 1000,
            stretch_bytes: 256 << 10,
            stretches_kept: 32,
            watchers_per_step: 4096,
            batch_revisions_max: 1000,
            batch_bytes: 32 << 10,
        }
    }
}
