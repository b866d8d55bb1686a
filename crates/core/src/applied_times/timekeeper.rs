//! Decides whether a member applies its entries in time, and which clock is the cluster's.
//!
//! | the member | its marks |
//! |---|---|
//! | has had all of its leader's entries within the slack | are in time |
//! | was stopped, cut off or behind for longer | are late until a linearizable read succeeds, because old messages may wait for it |
//! | gets entries that were committed while it heard only heartbeats | are late since the leader's last append |
//! | sees its clock jump | are forgotten, and those up to the next revision are late, because either side of the jump may be the wrong one |
use super::{AppliedTimes, TimeMark};

/// Least time for which a member may lack entries before its marks are late, and largest step of the clock that is no jump, in
/// milliseconds.
const SLACK_MS: u64 = 1_000;
/// Number of heartbeats that the slack covers at least.
const SLACK_TICKS: u64 = 3;

/// State of a member at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    /// Time of a clock that never jumps, in milliseconds.
    pub now_ms: u64,
    /// Its applied entry, with the cluster's time.
    pub applied: TimeMark,
    /// Its knowledge of the cluster's entries.
    pub contact: Contact,
}

/// Knowledge of what the cluster has committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// The member has no leader.
    None,
    /// It is the only voter.
    Alone,
    /// It leads, and has committed this index.
    Leads(u64),
    /// It has heard of this commit index from its leader, at this time.
    Follows(u64, u64),
}

/// The keeper of one member's [`AppliedTimes`].
#[derive(Debug)]
pub struct Timekeeper {
    slack_ms: u64,
    election_ms: u64,
    /// Difference between the two clocks at the last observation.
    offset_ms: Option<i64>,
    /// Time at which the member has last had all entries.
    complete_ms: u64,
    /// Time by which that may be too late, because a leader does not notice at once that it is replaced.
    margin_ms: u64,
    /// Commit index that the member has heard of and not applied, with the time of that.
    awaited: Option<(u64, u64)>,
    /// The earlier side of a jump, with the revision, until a later revision has its mark.
    jump: Option<(u64, i64)>,
    needs_read: bool,
    /// Time since 1970 from which the member has lacked entries at its start, until a read succeeds.
    late_start_ms: Option<u64>,
    /// Start of the read that is under way.
    read_ms: Option<u64>,
}

impl Timekeeper {
    /// Creates it for a member with this time between two heartbeats, and this election timeout.
    #[must_use]
    pub fn new(tick_ms: u64, election_ms: u64) -> Self {
        Self {
            slack_ms: SLACK_MS.max(SLACK_TICKS * tick_ms),
            election_ms,
            offset_ms: None,
            complete_ms: 0,
            margin_ms: 0,
            awaited: None,
            jump: None,
            needs_read: false,
            late_start_ms: None,
            read_ms: None,
        }
    }

    /// Handles a start at which the member has lacked entries since `since_ms`, in milliseconds since 1970. Its marks
    /// are late until a linearizable read succeeds.
    pub fn handle_late_start(&mut self, since_ms: u64) {
        self.needs_read = true;
        self.late_start_ms = Some(since_ms);
    }

    /// Records the member's state in `times`: adds a mark, which is in time or late as the table of this module says,
    /// and updates the time up to which `times` is complete. Without a late start, the member must be up to date at the
    /// first call.
    ///
    /// Returns true if the caller must begin a linearizable read, and pass its result to [`Self::handle_read`].
    pub fn observe(&mut self, times: &mut AppliedTimes, seen: Observation) -> bool {
        let now_ms = seen.now_ms;
        let unix_ms = seen.applied.time_ms;
        // The offset between the wall clock and the monotonic clock changes only if the wall clock jumps.
        let offset_ms = unix_ms.wrapping_sub(now_ms).cast_signed();
        match self.offset_ms.replace(offset_ms) {
            None => self.complete_ms = now_ms,
            Some(previous_ms) if previous_ms.abs_diff(offset_ms) > SLACK_MS => {
                self.handle_clock_jump(times, seen);
            }
            Some(_) => {}
        }
        // The only voter commits all entries itself, so it cannot lack any.
        if seen.contact == Contact::Alone {
            self.needs_read = false;
            self.complete_ms = now_ms;
            self.margin_ms = 0;
        }
        self.needs_read |= now_ms.saturating_sub(self.complete_ms) > self.slack_ms;
        if !self.needs_read {
            self.follow(seen);
        }
        // `self.complete_ms` is on the monotonic clock, and marks are on the wall clock.
        let behind_ms = now_ms.saturating_sub(self.complete_ms);
        let complete_unix_ms = unix_ms.saturating_sub(behind_ms);
        let mut lacking_since_ms = complete_unix_ms.saturating_sub(self.margin_ms);
        if let Some(late_start_ms) = self.late_start_ms {
            lacking_since_ms = lacking_since_ms.min(late_start_ms);
        }

        // After a jump of the clock, marks are late up to and including the first one with a new revision.
        let late_since_ms = if let Some((jump_ms, jump_revision)) = self.jump {
            if jump_revision < seen.applied.revision {
                self.jump = None;
            }
            Some(jump_ms)
        } else if self.needs_read {
            Some(lacking_since_ms)
        } else {
            None
        };
        times.push(seen.applied, late_since_ms);
        times.now_ms = unix_ms;
        times.complete_until_ms = if self.needs_read {
            lacking_since_ms
        } else {
            complete_unix_ms + self.slack_ms
        };

        let begins_read =
            self.needs_read && self.read_ms.is_none() && seen.contact != Contact::None;
        if begins_read {
            self.read_ms = Some(now_ms);
        }
        begins_read
    }

    /// Forgets all marks after a jump of the wall clock, and requires a new read. The machine may have been suspended,
    /// which only the wall clock shows.
    fn handle_clock_jump(&mut self, times: &mut AppliedTimes, seen: Observation) {
        times.marks.clear();
        let mut earliest_ms = times.now_ms.min(seen.applied.time_ms);
        if let Some((previous_jump_ms, _)) = self.jump {
            earliest_ms = earliest_ms.min(previous_jump_ms);
        }
        self.jump = Some((earliest_ms, seen.applied.revision));
        self.needs_read = true;
        self.complete_ms = seen.now_ms;
        self.read_ms = None;
    }

    /// Records that the member may have lacked entries since `since_ms`, on the monotonic clock. Call it before these
    /// entries are observed.
    pub fn handle_missed_entries(&mut self, since_ms: u64) {
        self.complete_ms = self.complete_ms.min(since_ms);
    }

    /// Handles the result of the read that [`Self::observe`] requested. The member must have been observed since it applied
    /// the entries that the read waited for.
    pub fn handle_read(&mut self, has_succeeded: bool) {
        let started_ms = self.read_ms.take();
        if has_succeeded && let Some(read_ms) = started_ms {
            self.complete_ms = read_ms;
            self.margin_ms = 0;
            self.needs_read = false;
            self.awaited = None;
            self.late_start_ms = None;
        }
    }

    /// Advances `complete_ms` to the last time at which the member learned of a commit index that it has applied by now.
    /// The oldest commit index that it has not applied yet is kept in `awaited`.
    fn follow(&mut self, seen: Observation) {
        let (latest, margin_ms) = match seen.contact {
            Contact::None | Contact::Alone => return,
            // A leader may have been replaced without knowing it, so its own commit index counts with a margin.
            Contact::Leads(committed) => ((committed, seen.now_ms), 2 * self.election_ms),
            Contact::Follows(committed, heard_ms) => ((committed, heard_ms), 0),
        };
        let oldest_first = [self.awaited.take(), Some(latest)];
        for (index, at_ms) in oldest_first.into_iter().flatten() {
            if index > seen.applied.index {
                self.awaited = Some((index, at_ms));
                return;
            }
            if at_ms > self.complete_ms {
                self.complete_ms = at_ms;
                self.margin_ms = margin_ms;
            }
        }
    }
}

/// Returns the milliseconds that a member must add to its clock to get the median clock of the cluster.
///
/// `differences` are the milliseconds by which the other members' clocks are ahead. The `present` correction is kept while
/// it is within half a second of the median. With an even number of clocks, any value between the middle two is a median.
#[must_use]
pub fn clock_correction(present: i64, differences: impl Iterator<Item = i64>) -> i64 {
    let own_difference = 0;
    let mut sorted = Vec::from_iter(differences.chain([own_difference]));
    sorted.sort_unstable();
    let lower_median = sorted[(sorted.len() - 1) / 2];
    let upper_median = sorted[sorted.len() / 2];
    let median = present.clamp(lower_median, upper_median);
    if median.abs_diff(present) > SLACK_MS / 2 {
        median
    } else {
        present
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 100_000_000;

    /// A member whose revision is its index.
    struct Watched {
        keeper: Timekeeper,
        times: AppliedTimes,
        ahead_ms: u64,
    }

    impl Watched {
        fn new() -> Self {
            let mut member = Self {
                keeper: Timekeeper::new(100, 1_000),
                times: AppliedTimes::default(),
                ahead_ms: 0,
            };
            member.see(0, 1, Contact::Follows(1, 0));
            member
        }

        fn see(&mut self, now_ms: u64, index: u64, contact: Contact) -> bool {
            let applied = TimeMark {
                index,
                revision: index.cast_signed(),
                time_ms: START_MS + now_ms + self.ahead_ms,
            };
            let seen = Observation {
                now_ms,
                applied,
                contact,
            };
            self.keeper.observe(&mut self.times, seen)
        }

        /// Lets it follow a leader with the commit index `committed` for a time.
        fn follow(&mut self, time_ms: std::ops::Range<u64>, index: u64, committed: u64) {
            for now_ms in time_ms.step_by(100) {
                self.see(now_ms, index, Contact::Follows(committed, now_ms));
            }
        }

        fn at<const N: usize>(&self, times_ms: [u64; N]) -> [Option<i64>; N] {
            times_ms.map(|ms| Some(self.times.revision_at(START_MS + ms)?.revision))
        }
    }

    #[test]
    fn entries_that_waited_during_a_stop_have_no_time_until_a_read_succeeds() {
        let mut member = Watched::new();
        member.follow(100..5_001, 1, 1);
        assert!(member.see(20_000, 1, Contact::Follows(1, 20_000)));
        assert_eq!(member.at([4_000, 9_000]), [Some(1), None]);
        assert!(!member.see(20_100, 3, Contact::Follows(3, 20_100)));
        member.keeper.handle_read(true);
        member.follow(20_200..21_000, 4, 4);
        assert_eq!(
            member.at([4_000, 9_000, 20_150, 20_900, 30_000]),
            [Some(1), None, Some(3), Some(4), None]
        );
    }

    #[test]
    fn stop_without_writes_leaves_no_doubt() {
        let mut member = Watched::new();
        assert!(!member.see(9_000, 1, Contact::None));
        assert!(member.see(9_100, 1, Contact::Follows(1, 9_100)));
        member.keeper.handle_read(true);
        member.follow(9_200..9_500, 2, 2);
        assert_eq!(member.at([5_000]), [Some(1)]);
    }

    #[test]
    fn follower_that_hears_of_entries_long_before_it_applies_them_is_late() {
        let mut member = Watched::new();
        member.follow(100..2_000, 1, 1);
        member.follow(2_000..6_000, 1, 2);
        member.see(6_000, 2, Contact::Follows(2, 6_000));
        assert_eq!(member.at([1_500, 4_000]), [Some(1), None]);
    }

    #[test]
    fn entries_that_the_leader_has_held_back_are_late_unless_that_was_short() {
        for (since_ms, known) in [(1_000, None), (5_500, Some(1))] {
            let mut member = Watched::new();
            member.follow(100..6_000, 1, 1);
            member.keeper.handle_missed_entries(since_ms);
            member.see(6_000, 2, Contact::Follows(2, 6_000));
            assert_eq!(member.at([500, 4_000]), [Some(1), known]);
        }
    }

    #[test]
    fn only_voter_is_never_late_and_a_leader_may_have_been_replaced_earlier() {
        let mut member = Watched::new();
        assert!(!member.see(9_000, 2, Contact::Alone));
        assert_eq!(member.at([5_000]), [Some(1)]);
        (91..150).for_each(|tick| _ = member.see(tick * 100, 2, Contact::Leads(2)));
        member.see(30_000, 3, Contact::Follows(3, 30_000));
        assert_eq!(member.at([12_000, 14_000]), [Some(2), None]);
    }

    #[test]
    fn jump_of_the_clock_in_either_direction_ends_all_knowledge() {
        let mut member = Watched::new();
        member.ahead_ms = 7_200_000;
        member.see(100, 2, Contact::Alone);
        assert_eq!(member.at([50, 60_000]), [None, None]);
        member.ahead_ms = 0;
        member.see(200, 2, Contact::Alone);
        member.see(300, 3, Contact::Alone);
        member.see(400, 4, Contact::Alone);
        assert_eq!(member.at([50, 250, 350]), [None, None, Some(3)]);
    }

    #[test]
    fn clock_is_corrected_only_by_a_majority() {
        let correction =
            |present, others: &[i64]| clock_correction(present, others.iter().copied());
        assert_eq!(correction(0, &[-9_000, -9_010]), -9_000);
        assert_eq!(correction(0, &[9_000, 20]), 0);
        assert_eq!(correction(0, &[9_000]), 0);
        assert_eq!(correction(9_000, &[9_020]), 9_000);
        assert_eq!(correction(9_000, &[10, 20]), 10);
    }
}
