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
        let share = |all: u64, least: u64| (all / queues.max(1) as u64).max(least);
        Self {
            burst: 5 << 20,
            // Each queue stands for a processor. With few of them, more calls in progress would only wait for one.
            window_min: share(4 << 20, 256 << 10).min(1 << 20),
            window_max: 64 << 20,
            latency_us: 5_000,
            wait_us: 100_000,
            backlog_calls: 20_000,
            backlog_max: share(2 << 30, 256 << 20),
            timeout_us: request_timeout_ms.saturating_mul(1_000),
        }
    }

    /// Returns the limits for one of `queues` queues that count their waiting calls together, up to a cost of `bytes`. The calls
    /// in progress get a sixth of that. The raft loop lets no more wait for a flush, and would refuse the others.
    #[doc(hidden)]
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
