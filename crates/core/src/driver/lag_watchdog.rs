//! Detects a member that does not keep up with its leader, whatever the cause is.
//!
//! It runs outside the raft loop, because a hanging disk may block that too.

/// Time between two checks, in milliseconds.
pub const LAG_CHECK_MS: u64 = 1_000;
/// Shortest lag of a member that is behind, in milliseconds and in election timeouts. Most clients have given up by then.
const LAG_MS_MIN: u64 = 5_000;
const LAG_ELECTIONS_MIN: u64 = 3;

/// Measures how long a member takes to apply an entry that it knows to be committed.
///
/// It counts checks instead of time, so a pause of the process is no lag.
#[derive(Debug)]
pub struct LagWatchdog {
    checks_max: u64,
    /// Index that is waited for, and the number of checks that have not found it applied.
    awaited: u64,
    checks: u64,
    is_behind: bool,
}

impl LagWatchdog {
    /// Creates the watchdog of a member that keeps up.
    #[must_use]
    pub fn new(election_timeout_ms: u64) -> Self {
        let lag_ms = LAG_MS_MIN.max(election_timeout_ms.saturating_mul(LAG_ELECTIONS_MIN));
        Self {
            checks_max: lag_ms.div_ceil(LAG_CHECK_MS),
            awaited: 0,
            checks: 0,
            is_behind: false,
        }
    }

    /// Makes one check with the leader's commit index and this member's applied index. Returns true if the member is
    /// behind.
    ///
    /// The watchdog waits for one commit index at a time. The member is behind once it has not applied that index for
    /// `checks_max` checks. It stays behind until it applies a later awaited index in time, or catches up completely.
    pub fn check(&mut self, leader_committed: u64, applied: u64) -> bool {
        self.checks += 1;
        let has_applied_awaited = applied >= self.awaited.min(leader_committed);
        if has_applied_awaited {
            let was_in_time = self.checks <= self.checks_max;
            let has_caught_up = applied >= leader_committed;
            if was_in_time || has_caught_up {
                self.is_behind = false;
            }
            self.awaited = leader_committed;
            self.checks = 0;
        }
        if self.checks >= self.checks_max {
            self.is_behind = true;
        }
        self.is_behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdicts for a leader that commits 10 entries between two checks, as `.` and `B`.
    fn verdicts(applied: impl Fn(u64) -> u64) -> String {
        let mut watchdog = LagWatchdog::new(1_000);
        let check = |n| ['.', 'B'][usize::from(watchdog.check(10 * n, applied(n)))];
        (1..=20).map(check).collect()
    }

    #[test]
    fn member_is_behind_from_a_lag_of_five_seconds_until_it_has_caught_up() {
        let late_by = |checks| move |n: u64| 10 * n.saturating_sub(checks);
        assert_eq!(verdicts(late_by(4)), "....................");
        assert_eq!(verdicts(late_by(7)), ".....BBBBBBBBBBBBBBB");
        let stalled = |n| if n < 12 { 0 } else { 10 * n };
        assert_eq!(verdicts(stalled), ".....BBBBBB.........");
        let always_one_short = |n| if n < 12 { 0 } else { 10 * n - 1 };
        assert_eq!(verdicts(always_one_short), ".....BBBBBBB........");
    }
}
