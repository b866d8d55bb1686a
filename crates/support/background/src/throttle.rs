//! Pauses of background work while the member's writes are slow.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::MemberStatus;

use crate::write_latency::{WRITES, WriteCounts, WriteLatency};

/// Smallest share of the time that the work gets, in percent, however slow the writes are.
const SHARE_PERCENT_MIN: u32 = 20;
/// The share grows by so many percent of the time after a window without too many slow writes.
const SHARE_PERCENT_STEP: u32 = 10;
/// Time of work and pauses after which the share is adjusted.
const WINDOW: Duration = Duration::from_millis(50);
/// Percentage of slow writes in a window above which the share falls by a third.
const SLOW_WRITES_PERCENT_MAX: u64 = 2;
/// Shortest pause. Shorter ones are added up, since timers count in milliseconds.
const DELAY_MIN: Duration = Duration::from_millis(2);
/// Longest pause. Steps take long on a busy machine, and the work must still come to an end.
const DELAY_MAX: Duration = Duration::from_millis(30);

/// Throttle for long work that is done in small steps.
///
/// The work runs without pauses as long as the member's writes are as fast as usual
/// ([`record_write_latency`](crate::record_write_latency)). While they are slower, its share of the time falls, down to
/// a fifth.
pub struct Throttle {
    status: Option<Arc<MemberStatus>>,
    applied: u64,
    share: TimeShare,
}

impl Throttle {
    /// Creates a throttle for work that begins now.
    #[must_use]
    pub fn new(status: Arc<MemberStatus>) -> Self {
        Self {
            applied: status.applied(),
            status: Some(status),
            share: TimeShare::new(&WRITES),
        }
    }

    /// Creates a throttle for work that may begin before the member runs.
    #[must_use]
    pub fn without_member() -> Self {
        Self {
            status: None,
            applied: 0,
            share: TimeShare::new(&WRITES),
        }
    }

    /// Returns how long the caller should pause after a step of work that took `worked`; zero for no pause.
    pub fn delay_after(&mut self, worked: Duration) -> Duration {
        self.share.delay_after(&WRITES, worked)
    }

    /// Returns true if the member has applied nothing since the last call. Longer steps then delay nobody.
    pub fn check_member_idle(&mut self) -> bool {
        let applied = self.status.as_ref().map_or(0, |status| status.applied());
        std::mem::replace(&mut self.applied, applied) == applied
    }
}

/// Share of the time that some work gets: additive increase, multiplicative decrease.
struct TimeShare {
    /// **Invariant:** `SHARE_PERCENT_MIN <= percent <= 100`.
    percent: u32,
    /// Work and pauses in the current window.
    elapsed: Duration,
    /// Writes before the current window.
    writes_before: WriteCounts,
    /// Sum of the pauses that were too short to make.
    owed: Duration,
}

impl TimeShare {
    fn new(writes: &WriteLatency) -> Self {
        Self {
            percent: 100,
            elapsed: Duration::ZERO,
            writes_before: writes.counts(),
            owed: Duration::ZERO,
        }
    }

    /// Counts a step of work that took `worked`, and returns the pause that keeps the work within its share of the
    /// time. Short pauses are added up, and returned later as one.
    fn delay_after(&mut self, writes: &WriteLatency, worked: Duration) -> Duration {
        // Writes during this work must not raise the estimate of the usual latency, unless the work is already at its
        // smallest share. Without that exception, a heavier load or a slower disk would keep it throttled forever.
        if self.percent > SHARE_PERCENT_MIN {
            writes.mark_disturbed();
        }
        let pause = worked.saturating_mul(100 - self.percent) / self.percent;
        let pause = pause.min(DELAY_MAX);
        self.elapsed = self.elapsed.saturating_add(worked).saturating_add(pause);
        if self.elapsed >= WINDOW {
            self.end_window(writes.counts());
        }
        self.owed += pause;
        if self.owed < DELAY_MIN {
            return Duration::ZERO;
        }
        std::mem::take(&mut self.owed).min(DELAY_MAX)
    }

    /// Lowers the share if too many writes were slow since the last adjustment, and raises it otherwise. `now` has the
    /// current counts of writes.
    fn end_window(&mut self, now: WriteCounts) {
        let before = std::mem::replace(&mut self.writes_before, now);
        let all = now.all - before.all;
        let slow = now.slow - before.slow;
        let percent = if slow * 100 > all * SLOW_WRITES_PERCENT_MAX {
            self.percent * 2 / 3
        } else {
            self.percent + SHARE_PERCENT_STEP
        };
        self.percent = percent.clamp(SHARE_PERCENT_MIN, 100);
        self.elapsed = Duration::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns writes that usually take 2 ms, and work that begins after them.
    fn begin() -> (WriteLatency, TimeShare) {
        let writes = WriteLatency::new();
        (0..1_000).for_each(|_| writes.record(2 * MS));
        let share = TimeShare::new(&writes);
        (writes, share)
    }

    /// Runs steps of 1 ms with one write each. Returns the sum of the pauses.
    fn run(writes: &WriteLatency, share: &mut TimeShare, steps: u32, write: Duration) -> Duration {
        let step = |_| {
            writes.record(write);
            share.delay_after(writes, MS)
        };
        (0..steps).map(step).sum()
    }

    #[test]
    fn work_does_not_pause_while_writes_are_as_fast_as_usual() {
        let (writes, mut share) = begin();
        assert_eq!(run(&writes, &mut share, 1_000, 2 * MS), Duration::ZERO);
    }

    #[test]
    fn work_gives_way_to_slow_writes_but_keeps_a_fifth_of_the_time() {
        let (writes, mut share) = begin();
        run(&writes, &mut share, 150, 1_000 * MS);
        assert_eq!(run(&writes, &mut share, 10, 1_000 * MS), 40 * MS);
        assert_eq!(share.delay_after(&writes, Duration::MAX), DELAY_MAX);
    }

    #[test]
    fn pauses_end_when_writes_are_fast_again_or_absent() {
        let (writes, mut share) = begin();
        assert!(run(&writes, &mut share, 150, 1_000 * MS) > Duration::ZERO);
        run(&writes, &mut share, 400, 2 * MS);
        assert_eq!(run(&writes, &mut share, 100, 2 * MS), Duration::ZERO);
        run(&writes, &mut share, 150, 1_000 * MS);
        for _ in 0..400 {
            share.delay_after(&writes, MS);
        }
        assert_eq!(share.percent, 100);
    }

    #[test]
    fn latency_that_pauses_do_not_lower_becomes_usual() {
        let (writes, mut share) = begin();
        assert!(run(&writes, &mut share, 1_000, 10 * MS) > Duration::ZERO);
        assert_eq!(run(&writes, &mut share, 100, 10 * MS), Duration::ZERO);
    }
}
