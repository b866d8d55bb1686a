//! Limits of the queue in front of the raft loop.

/// Limits of an [`Admission`](super::Admission). Sizes are costs: see [`OPERATION_COST`](super::OPERATION_COST).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdmissionLimits {
    /// Cost in progress up to which calls do not wait, unless there has been more within the last second.
    pub burst: u64,
    /// Smallest limit of the cost in progress.
    pub window_min: u64,
    /// Largest limit of the cost in progress.
    pub window_max: u64,
    /// Time that admitted calls should take, in microseconds.
    pub latency_us: u64,
    /// Longest wait during an overload, in microseconds.
    pub wait_us: u64,
    /// Number of waiting calls up to which a long wait is no overload. So many clients may each wait for their response.
    pub backlog_calls: usize,
    /// Cost of the waiting calls above which flows that already wait can add no more. At twice as much, no flow can.
    pub backlog_max: u64,
    /// Time after which a waiting call fails in any case, in microseconds.
    pub timeout_us: u64,
}

impl AdmissionLimits {
    /// Returns the limits for one of `queues` queues in front of the same raft loop.
    pub fn new(queues: usize, request_timeout_ms: u64) -> Self {
        const KIB: u64 = 1 << 10;
        const MIB: u64 = 1 << 20;
        const GIB: u64 = 1 << 30;
        let per_queue = |total: u64| total / queues.max(1) as u64;
        Self {
            burst: 5 * MIB,
            // There is one queue per processor. With few processors, more calls in progress would only wait for one.
            window_min: per_queue(4 * MIB).clamp(256 * KIB, MIB),
            window_max: 64 * MIB,
            latency_us: 5_000,
            wait_us: 100_000,
            backlog_calls: 20_000,
            backlog_max: per_queue(2 * GIB).max(256 * MIB),
            timeout_us: request_timeout_ms.saturating_mul(1_000),
        }
    }

    /// Returns the limits for one of `queues` queues that share a budget of `bytes` for their waiting calls. All calls
    /// in progress are limited to a sixth of it, because the raft loop refuses writes once that much waits for a flush.
    /// `backlog_max` becomes a limit for all queues together, as each queue also counts the waiting calls of the
    /// others.
    #[must_use]
    pub fn shared_within(self, queues: usize, bytes: u64) -> Self {
        let queues = queues.max(1) as u64;
        let in_progress_max = (bytes / 6 / queues).max(1);
        Self {
            burst: self.burst.min(in_progress_max),
            window_min: self.window_min.min(in_progress_max),
            window_max: self.window_max.min(in_progress_max),
            backlog_max: self.backlog_max.saturating_mul(queues).min(bytes),
            ..self
        }
    }
}
