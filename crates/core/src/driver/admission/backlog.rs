//! Calls that wait for admission.
use std::collections::VecDeque;

use super::TURN_COST;

/// Cost that a flow which was not refused may always have waiting, even if a stall has made all shares small.
const UNREFUSED_BACKLOG_MIN: u64 = 4 * TURN_COST;

/// Indexes into [`Backlog::served`] and [`Backlog::was_refused`]. A period lasts from one sweep to the next.
const PREVIOUS_PERIOD: usize = 0;
pub(super) const CURRENT_PERIOD: usize = 1;

/// Waiting calls of one flow.
#[derive(Debug)]
pub(super) struct Backlog<T> {
    /// **Invariant:** ordered by `sequence`.
    pub(super) calls: VecDeque<Waiting<T>>,
    pub(super) cost: u64,
    /// Cost that was admitted between the last two sweeps, and since the last one.
    pub(super) served: [u64; 2],
    /// True if a call was refused, for the same two periods.
    pub(super) was_refused: [bool; 2],
}

#[derive(Debug)]
pub(super) struct Waiting<T> {
    pub(super) item: T,
    pub(super) sequence: u64,
    pub(super) cost: u64,
    /// Value of the clock for waits when the call arrived.
    pub(super) since_us: u64,
    pub(super) wait_max_us: u64,
    /// Time after which the result would probably come too late for the caller.
    pub(super) start_by_us: u64,
    pub(super) expires_us: u64,
}

impl<T> Backlog<T> {
    /// Returns the cost that was admitted between two sweeps: the larger of the last period and the current one.
    pub(super) fn served(&self) -> u64 {
        self.served[PREVIOUS_PERIOD].max(self.served[CURRENT_PERIOD])
    }

    /// Makes the current period the previous one, and starts an empty one.
    pub(super) fn start_period(&mut self) {
        self.served = [self.served[CURRENT_PERIOD], 0];
        self.was_refused = [self.was_refused[CURRENT_PERIOD], false];
    }

    /// Returns the cost that may wait during an overload. `served_max` is the most that any connection got in a period.
    pub(super) fn cost_max(&self, served_max: u64) -> u64 {
        if self.was_refused.contains(&true) {
            // The margin keeps the calls that are accepted from being late.
            self.served() / 3 * 2
        } else {
            // The flow's own share is not known yet, but it is no larger than the largest.
            (2 * served_max).max(UNREFUSED_BACKLOG_MIN)
        }
    }
}

impl<T> Default for Backlog<T> {
    fn default() -> Self {
        Self {
            calls: VecDeque::new(),
            cost: 0,
            served: [0; 2],
            was_refused: [false; 2],
        }
    }
}
