//! Times at which a member has applied entries, by its wall clock. They are neither stored nor replicated.
use std::collections::VecDeque;

/// Length of the shortest windows of time, in milliseconds. Of each window only the last mark is kept.
const WINDOW_MS_MIN: u64 = 10;
/// Number of marks from which on they are thinned.
const MARKS_MAX: usize = 16_384;
/// Ratio of the age of a mark to the length of its window, after thinning.
const AGE_PER_WINDOW: u64 = 256;
/// Largest step back of the clock that the marks sit out, in milliseconds.
const STEP_BACK_MS_MAX: u64 = 60_000;

/// Statement that the entries up to an index, and no later ones, were applied at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeMark {
    /// Index of the last applied entry.
    pub index: u64,
    /// Revision after it.
    pub revision: i64,
    /// Milliseconds since 1970.
    pub time_ms: u64,
}

/// Marks since the start of a member. Older ones are further apart.
#[derive(Debug, Default)]
pub struct AppliedTimes {
    /// **Invariant:** indexes and times ascend.
    marks: VecDeque<TimeMark>,
}

impl AppliedTimes {
    /// Adds a mark, unless its index is not new.
    pub fn record(&mut self, mut mark: TimeMark) {
        if self.newest().is_some_and(|last| last.index >= mark.index) {
            return;
        }
        let latest_ms = mark.time_ms.saturating_add(STEP_BACK_MS_MAX);
        let is_in_future = |last: &mut TimeMark| last.time_ms > latest_ms;
        while self.marks.pop_back_if(is_in_future).is_some() {}
        mark.time_ms = mark.time_ms.max(self.newest().unwrap_or_default().time_ms);
        let window = mark.time_ms / WINDOW_MS_MIN;
        self.marks
            .pop_back_if(|last| last.time_ms / WINDOW_MS_MIN == window);
        if self.marks.len() >= MARKS_MAX {
            self.thin(mark.time_ms);
        }
        self.marks.push_back(mark);
    }

    /// Returns the newest mark.
    pub fn newest(&self) -> Option<TimeMark> {
        self.marks.back().copied()
    }

    /// Returns the newest mark at or before a time. No entry up to it was applied later.
    pub fn at(&self, time_ms: u64) -> Option<TimeMark> {
        let after = self.marks.partition_point(|mark| mark.time_ms <= time_ms);
        self.marks.get(after.checked_sub(1)?).copied()
    }

    /// Returns the marks after an index, the oldest first.
    pub fn after(&self, index: u64) -> impl Iterator<Item = TimeMark> {
        let first = self.marks.partition_point(|mark| mark.index <= index);
        self.marks.range(first..).copied()
    }

    /// Keeps the last mark of each window, and at most three quarters of the limit.
    fn thin(&mut self, now_ms: u64) {
        let marks = std::mem::take(&mut self.marks);
        for (mark, next) in marks.iter().zip(marks.range(1..)) {
            let window_ms = ((now_ms - mark.time_ms) / AGE_PER_WINDOW).next_power_of_two();
            if mark.time_ms / window_ms != next.time_ms / window_ms {
                self.marks.push_back(*mark);
            }
        }
        self.marks.extend(marks.back());
        let excess = self.marks.len().saturating_sub(MARKS_MAX / 4 * 3);
        self.marks.drain(..excess);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(times: &mut AppliedTimes, index: u64, time_ms: u64) {
        times.record(TimeMark {
            index,
            revision: index.cast_signed(),
            time_ms,
        });
    }

    fn index_at(times: &AppliedTimes, time_ms: u64) -> Option<u64> {
        times.at(time_ms).map(|mark| mark.index)
    }

    #[test]
    fn a_time_never_gets_an_entry_that_was_applied_later() {
        let mut times = AppliedTimes::default();
        for (index, time_ms) in [(1, 100), (2, 201), (3, 205), (3, 400), (4, 500)] {
            record(&mut times, index, time_ms);
        }
        let found = [99, 100, 203, 205, 499, 900].map(|time_ms| index_at(&times, time_ms));
        assert_eq!(found, [None, Some(1), Some(1), Some(3), Some(3), Some(4)]);
        assert_eq!(Vec::from_iter(times.after(1).map(|m| m.index)), [3, 4]);
    }

    #[test]
    fn old_marks_are_thinned_in_proportion_to_their_age() {
        let (mut times, last) = (AppliedTimes::default(), 500_000);
        for index in 1..=last {
            record(&mut times, index, index * 20);
        }
        assert!(times.marks.len() <= MARKS_MAX);
        for age in [1, 100, 30_000, 490_000] {
            let found = index_at(&times, (last - age) * 20).unwrap();
            assert!((last - age - age / 100..=last - age).contains(&found));
        }
    }

    #[test]
    fn marks_from_a_clock_that_was_far_ahead_are_dropped() {
        let mut times = AppliedTimes::default();
        for (index, time_ms) in [(1, 100), (2, 9_000_000), (3, 300), (4, 250)] {
            record(&mut times, index, time_ms);
        }
        assert_eq!(index_at(&times, 299), Some(1));
        assert_eq!(index_at(&times, 300), Some(4));
    }
}
