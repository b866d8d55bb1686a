//! Times at which the cluster has committed entries, as far as one member knows them. They are neither stored nor replicated.
//!
//! An entry has no time of its own. The time at which a member applies it counts, unless the member may have been behind.
use std::collections::VecDeque;

mod timekeeper;

pub use timekeeper::{Contact, Observation, Timekeeper, clock_correction};

/// Length of the shortest windows of time, in milliseconds. Of each window only the last mark is kept.
const WINDOW_MS_MIN: u64 = 10;
/// Number of marks from which on they are thinned.
const MARKS_MAX: usize = 16_384;
/// Ratio of the age of a mark to the length of its window, after thinning.
const AGE_PER_WINDOW: u64 = 256;
/// Length of the longest windows whose times still show a pause of a few seconds, in milliseconds.
const FINE_WINDOW_MS_MAX: u64 = 4_096;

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

/// A mark, with what is known of the entries since the mark before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatedMark {
    /// The mark.
    pub mark: TimeMark,
    /// `None` if they were applied in time. Otherwise the mark is late, and the cluster may have had them from this time on.
    pub late_since_ms: Option<u64>,
}

/// Marks since the start of a member, or since its clock has last jumped. Older ones are further apart.
#[derive(Debug, Default)]
pub struct AppliedTimes {
    /// **Invariant:** indexes and times ascend.
    marks: VecDeque<DatedMark>,
    /// Time up to which the member has all that the cluster has committed.
    complete_until_ms: u64,
    now_ms: u64,
    coarse_until: i64,
}

impl DatedMark {
    /// Returns true if the cluster may have had the entries at a time before the mark.
    #[must_use]
    pub fn may_precede(&self, time_ms: u64) -> bool {
        self.late_since_ms.is_some_and(|since| since < time_ms)
    }

    /// Extends this mark to cover the entries of the `earlier` mark, which is dropped.
    fn absorb(&mut self, earlier: &Self) {
        self.late_since_ms = earlier.late_since_ms.or(self.late_since_ms);
    }
}

impl AppliedTimes {
    /// Adds the mark of entries that were applied in time, unless its index is not new.
    pub fn record(&mut self, mark: TimeMark) {
        self.push(mark, None);
    }

    /// Adds a mark, unless its index is not new. It replaces the newest mark if both fall into the same time window.
    /// `late_since_ms` has the meaning of the field of `DatedMark`. A full list of marks is thinned first.
    fn push(&mut self, mut mark: TimeMark, late_since_ms: Option<u64>) {
        let late_since_ms = match self.newest() {
            Some(newest) if newest.index >= mark.index => return,
            Some(newest) => {
                mark.time_ms = mark.time_ms.max(newest.time_ms);
                late_since_ms
            }
            // The entries up to the first mark may have been committed at any earlier time.
            None => Some(0),
        };
        let mut dated = DatedMark {
            mark,
            late_since_ms,
        };
        let is_in_window = |last: &mut DatedMark| {
            last.mark.time_ms / WINDOW_MS_MIN == mark.time_ms / WINDOW_MS_MIN
        };
        if let Some(last) = self.marks.pop_back_if(is_in_window) {
            dated.absorb(&last);
        }
        if self.marks.len() >= MARKS_MAX {
            self.thin(mark.time_ms);
        }
        self.marks.push_back(dated);
    }

    /// Returns the newest mark.
    pub fn newest(&self) -> Option<TimeMark> {
        self.marks.back().map(|dated| dated.mark)
    }

    /// Returns the time of the last observation.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns the last revision whose time may be several seconds too late, because its marks were thinned; 0 if there is none.
    pub fn coarse_until(&self) -> i64 {
        self.coarse_until
    }

    /// Returns the newest mark at or before a time. No entry up to it was applied later.
    pub fn at(&self, time_ms: u64) -> Option<TimeMark> {
        let after = self.marks.partition_point(|d| d.mark.time_ms <= time_ms);
        Some(self.marks.get(after.checked_sub(1)?)?.mark)
    }

    /// Returns the same mark as [`Self::at`], or `None` if the cluster may have had a higher revision at that time.
    pub fn revision_at(&self, time_ms: u64) -> Option<TimeMark> {
        let mark = self.at(time_ms)?;
        // The entries of a later mark that is late may have been committed before `time_ms`.
        let mut late_marks = self
            .dated_after(mark.index)
            .take_while(|later| later.may_precede(time_ms));
        let is_certain = late_marks.all(|later| later.mark.revision == mark.revision);
        (is_certain && time_ms <= self.complete_until_ms).then_some(mark)
    }

    /// Returns the first mark that includes a revision.
    pub fn of_revision(&self, revision: i64) -> Option<DatedMark> {
        let first = self.marks.partition_point(|d| d.mark.revision < revision);
        self.marks.get(first).copied()
    }

    /// Returns the marks after an index, the oldest first.
    pub fn after(&self, index: u64) -> impl Iterator<Item = TimeMark> {
        self.dated_after(index).map(|dated| dated.mark)
    }

    /// Returns the marks after an index, the oldest first, each with the information whether it is late.
    pub fn dated_after(&self, index: u64) -> impl Iterator<Item = DatedMark> {
        let first = self.marks.partition_point(|d| d.mark.index <= index);
        self.marks.range(first..).copied()
    }

    /// Merges the marks of each time window into the last one; windows grow with age. Then drops the oldest marks until at
    /// most three quarters of [`MARKS_MAX`] remain.
    fn thin(&mut self, now_ms: u64) {
        let window_of = |dated: &DatedMark| {
            let age_ms = now_ms - dated.mark.time_ms;
            (age_ms / AGE_PER_WINDOW).next_power_of_two()
        };
        for mut dated in std::mem::take(&mut self.marks) {
            let is_in_window = |last: &mut DatedMark| {
                let window_ms = window_of(last);
                last.mark.time_ms / window_ms == dated.mark.time_ms / window_ms
            };
            if let Some(last) = self.marks.pop_back_if(is_in_window) {
                if window_of(&last) > FINE_WINDOW_MS_MAX {
                    self.coarse_until = self.coarse_until.max(last.mark.revision);
                }
                dated.absorb(&last);
            }
            self.marks.push_back(dated);
        }
        let excess = self.marks.len().saturating_sub(MARKS_MAX / 4 * 3);
        self.marks.drain(..excess);
        // As in `push`: the entries up to the first mark may have been committed at any earlier time.
        if let Some(first) = self.marks.front_mut() {
            first.late_since_ms = Some(0);
        }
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
        let mut times = AppliedTimes::default();
        let last = 500_000;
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
    fn revisions_after_the_coarse_ones_have_times_within_a_fine_window() {
        let mut times = AppliedTimes::default();
        let last = 100_000;
        for index in 1..=last {
            record(&mut times, index, index * 100);
            assert!(index > MARKS_MAX as u64 || times.coarse_until() == 0);
        }
        let error_ms = |revision: i64| {
            times.of_revision(revision).unwrap().mark.time_ms - revision.cast_unsigned() * 100
        };
        let coarse_until = times.coarse_until();
        assert!((1..=coarse_until).map(error_ms).max().unwrap() > 4 * FINE_WINDOW_MS_MAX);
        let fine = coarse_until + 1..=last.cast_signed();
        assert!(fine.clone().count() > 10_000);
        assert!(fine.map(error_ms).max().unwrap() < FINE_WINDOW_MS_MAX);
    }
}
