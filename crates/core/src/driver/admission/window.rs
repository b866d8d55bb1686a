//! Amount of work that may be in the raft loop at one time.
use super::AdmissionLimits;

/// Shortest round, in microseconds.
const ROUND_MIN_US: u64 = 10_000;

/// The raft loop is underused while it works less than one part in this many of the time.
const UNDERUSED_PARTS: u64 = 5;

/// Bytes of requests that count as one microsecond of work for the disk and the network.
const BYTES_PER_US: u64 = 250;

/// Limit of the cost of admitted calls that have no result yet.
///
/// It changes once in a round, the time from a change until a call that was admitted after it has its result. It is the
/// larger of two sizes. With one, calls take [`AdmissionLimits::latency_us`]. With the other, the raft loop is not
/// underused: if calls wait for a slow disk or a distant member, a smaller window would not make them faster.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) cost: u64,
    /// Shorter of the mean latencies of the last two rounds, in microseconds. A single stall does not change it.
    pub(super) usual_latency_us: u64,
    last_latency_us: u64,
    round: Round,
}

#[derive(Debug, Default)]
struct Round {
    started_us: u64,
    /// Busy time of the raft loop at the start.
    busy_us: u64,
    calls: u64,
    bytes: u64,
    latency_sum_us: u64,
    /// True if a call has waited for room.
    was_full: bool,
    /// True if a call that was admitted in this round has its result.
    is_complete: bool,
}

impl Window {
    /// Creates a window of the smallest size.
    pub(super) fn new(limits: &AdmissionLimits) -> Self {
        Self {
            cost: limits.window_min,
            usual_latency_us: 0,
            last_latency_us: 0,
            round: Round::default(),
        }
    }

    /// Records that a call had to wait for room. Only then may the window grow at the end of this round.
    pub(super) fn mark_full(&mut self) {
        self.round.was_full = true;
    }

    /// Records the latency and the size of a call that was admitted at `admitted_us` and has its result now.
    pub(super) fn record(&mut self, now_us: u64, admitted_us: u64, bytes: u64) {
        let round = &mut self.round;
        round.calls += 1;
        round.bytes += bytes;
        round.latency_sum_us += now_us.saturating_sub(admitted_us);
        round.is_complete |= admitted_us >= round.started_us;
    }

    /// Resizes the window and updates the usual latency if the current round of measuring is over. `busy_us` is the
    /// time that the raft loop has worked since its start.
    pub(super) fn adjust(&mut self, now_us: u64, busy_us: u64, limits: &AdmissionLimits) {
        let length_us = now_us - self.round.started_us;
        if !self.round.is_complete || length_us < ROUND_MIN_US {
            return;
        }
        let next = Round {
            started_us: now_us,
            busy_us,
            ..Round::default()
        };
        let round = std::mem::replace(&mut self.round, next);
        let latency_us = round.latency_sum_us / round.calls;
        self.usual_latency_us = latency_us.min(self.last_latency_us);
        self.last_latency_us = latency_us;
        // The work of the round is that of the raft loop, or that of the disk and the network if it is larger.
        let loop_work_us = busy_us.saturating_sub(round.busy_us);
        let work_us = loop_work_us.max(round.bytes / BYTES_PER_US);
        // Both sizes assume that latency and work are proportional to the window.
        let size_for_latency = self.cost.saturating_mul(limits.latency_us) / latency_us.max(1);
        let size_for_utilization =
            self.cost.saturating_mul(length_us) / (work_us * UNDERUSED_PARTS).max(1);
        // In one round the window may halve, or double if a call had to wait for room.
        let size_max = if round.was_full {
            2 * self.cost
        } else {
            self.cost
        };
        let wanted = size_for_latency
            .max(size_for_utilization)
            .clamp(self.cost / 2, size_max);
        self.cost = wanted.min(limits.window_max).max(limits.window_min);
    }
}
