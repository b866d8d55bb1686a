//! Index range and terms of the log, without the data of the entries.

use crate::SnapshotMark;

/// Index range and terms of the entries after the snapshot mark, stored as runs of equal terms.
///
/// The writer and the reader each keep one and update it with the same records, so both agree on the content of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogExtent {
    mark: SnapshotMark,
    /// **Invariant:** `mark.index < first <= next`; `first` is `mark.index + 1` unless older segments are missing.
    first: u64,
    next: u64,
    /// First index and term of each run. **Invariant:** the first run starts at `first` unless there are no entries.
    runs: Vec<TermRun>,
    /// Index of the entry that a mark has contradicted, and of the last entry that was discarded with it. `None` once a mark covers that.
    discarded: Option<(u64, u64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TermRun {
    index: u64,
    term: u64,
}

/// Effect of a new entry or mark on the existing entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Truncation {
    /// Keeps this number of entries at the front and removes the rest.
    KeepFront(u64),
    /// Removes this number of entries at the front and keeps the rest.
    DropFront(u64),
}

/// Entry or mark that violates the order of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OutOfOrder {
    pub(crate) what: &'static str,
    pub(crate) bound: u64,
    pub(crate) found: u64,
}

impl LogExtent {
    /// Creates an extent without entries. The next entry has the index `next`, which is after the snapshot mark.
    pub(crate) fn new(mark: SnapshotMark, next: u64) -> LogExtent {
        LogExtent {
            mark,
            first: next,
            next,
            runs: Vec::new(),
            discarded: None,
        }
    }

    /// Returns index and term of the newest snapshot; zeros if there is none.
    pub(crate) fn mark(&self) -> SnapshotMark {
        self.mark
    }

    /// Returns the index up to which entries may be removed from the disk, normally that of the snapshot mark. If a
    /// mark has discarded entries, the entry whose term it contradicts must stay: without it, recovery would not see
    /// the conflict, and would take the discarded entries after it for valid.
    pub(crate) fn releasable(&self) -> u64 {
        self.discarded
            .map_or(self.mark.index, |(contradicted, _)| contradicted - 1)
    }

    /// Returns the index of the first entry, or of the next one if there are no entries.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// Returns the index of the next entry.
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    /// Adds an entry, which replaces the one at the same index and all later ones. Returns how many older entries stay. Fails
    /// if the snapshot mark covers the index, or if the entry would leave a gap.
    pub(crate) fn push(&mut self, index: u64, term: u64) -> Result<Truncation, OutOfOrder> {
        if index <= self.mark.index {
            return Err(OutOfOrder {
                what: "entry is not after the snapshot mark",
                bound: self.mark.index,
                found: index,
            });
        }
        if index > self.next || index == u64::MAX {
            return Err(OutOfOrder {
                what: "entries have a gap",
                bound: self.next,
                found: index,
            });
        }
        // An entry before `first` overwrites one from a released segment, which this extent has never seen.
        self.first = self.first.min(index);
        let kept = index - self.first;
        while self.runs.last().is_some_and(|run| run.index >= index) {
            self.runs.pop();
        }
        if self.runs.last().is_none_or(|run| run.term != term) {
            self.runs.push(TermRun { index, term });
        }
        self.next = index + 1;
        Ok(Truncation::KeepFront(kept))
    }

    /// Records a newer snapshot, and returns which entries stay. If the log has the snapshot's last entry, or begins after it,
    /// later entries stay, as in raft; otherwise the log restarts after the snapshot. Fails if the mark's index goes back.
    pub(crate) fn set_mark(&mut self, mark: SnapshotMark) -> Result<Truncation, OutOfOrder> {
        if mark.index < self.mark.index || mark.index == u64::MAX {
            return Err(OutOfOrder {
                what: "snapshot mark decreases",
                bound: self.mark.index,
                found: mark.index,
            });
        }
        // For a mark before the first entry, there is no term to compare. It matches if the log continues right after
        // it, or if its index is unchanged.
        let matches_log = if mark.index < self.first {
            mark.index + 1 == self.first || mark.index == self.mark.index
        } else {
            self.term_at(mark.index) == Some(mark.term)
        };
        let is_before_gap = mark.index < self.first && !matches_log;
        self.mark = mark;
        // Once a mark covers all discarded entries, they can no longer be taken for valid.
        if self.discarded.is_some_and(|(_, last)| last <= mark.index) {
            self.discarded = None;
        }
        if is_before_gap {
            // Entries between the mark and `first` are missing. The reader reports this at the end if no later mark covers the
            // gap.
            return Ok(Truncation::DropFront(0));
        }
        if !matches_log {
            self.restart_after_mark();
            return Ok(Truncation::KeepFront(0));
        }
        Ok(Truncation::DropFront(self.drop_up_to_mark()))
    }

    /// Discards all entries, because the log conflicts with the mark or ends before it. If some of them are after the
    /// mark, records them in `discarded`, which limits `releasable`.
    fn restart_after_mark(&mut self) {
        let mark = self.mark;
        let last = self.next - 1;
        let earlier = self.discarded;
        *self = LogExtent::new(mark, mark.index + 1);
        self.discarded = match earlier {
            Some((contradicted, earlier_last)) => Some((contradicted, earlier_last.max(last))),
            None => (last > mark.index).then_some((mark.index, last)),
        };
    }

    /// Drops the entries that the mark covers, and returns their number.
    fn drop_up_to_mark(&mut self) -> u64 {
        let dropped = (self.mark.index + 1).saturating_sub(self.first);
        self.first += dropped;
        // Of the runs that begin at or before the new first entry, only the last one stays.
        let begun_count = self.runs.partition_point(|run| run.index <= self.first);
        self.runs.drain(..begun_count.saturating_sub(1));
        if let Some(run) = self.runs.first_mut() {
            run.index = run.index.max(self.first);
        }
        if self.first == self.next {
            self.runs.clear();
        }
        dropped
    }

    /// Returns the term of an entry, or `None` if the log does not have it.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index < self.first || index >= self.next {
            return None;
        }
        let after = self.runs.partition_point(|run| run.index <= index);
        self.runs.get(after.checked_sub(1)?).map(|run| run.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(index: u64, term: u64) -> SnapshotMark {
        SnapshotMark { index, term }
    }

    fn extent(entries: &[(u64, u64)]) -> LogExtent {
        let mut log = LogExtent::new(mark(0, 0), 1);
        for (index, term) in entries {
            log.push(*index, *term).unwrap();
        }
        log
    }

    #[test]
    fn new_entry_replaces_its_index_and_all_later_entries() {
        let mut log = extent(&[(1, 1), (2, 1), (3, 2), (4, 2)]);
        assert_eq!(log.push(3, 5), Ok(Truncation::KeepFront(2)));
        assert_eq!(log.next(), 4);
        assert_eq!(log.term_at(2), Some(1));
        assert_eq!(log.term_at(3), Some(5));
        assert_eq!(log.term_at(4), None);
        assert_eq!(log.push(1, 6), Ok(Truncation::KeepFront(0)));
        assert_eq!(log.term_at(1), Some(6));
    }

    #[test]
    fn gaps_and_entries_before_snapshot_mark_are_rejected() {
        let mut log = extent(&[(1, 1), (2, 1)]);
        assert!(log.push(4, 1).is_err());
        log.set_mark(mark(1, 1)).unwrap();
        assert!(log.push(1, 1).is_err());
        assert!(log.set_mark(mark(0, 0)).is_err());
        assert!(log.push(2, 3).is_ok());
    }

    #[test]
    fn snapshot_mark_keeps_later_entries_only_if_term_matches() {
        let mut kept = extent(&[(1, 1), (2, 1), (3, 2), (4, 2)]);
        assert_eq!(kept.set_mark(mark(3, 2)), Ok(Truncation::DropFront(3)));
        assert_eq!((kept.first(), kept.next()), (4, 5));
        assert_eq!(kept.term_at(4), Some(2));
        assert_eq!(kept.set_mark(mark(4, 2)), Ok(Truncation::DropFront(1)));
        assert_eq!((kept.first(), kept.next()), (5, 5));
        let mut reset = extent(&[(1, 1), (2, 1), (3, 2)]);
        assert_eq!(reset.set_mark(mark(2, 9)), Ok(Truncation::KeepFront(0)));
        assert_eq!((reset.first(), reset.next()), (3, 3));
        let mut ahead = extent(&[(1, 1)]);
        assert_eq!(ahead.set_mark(mark(10, 3)), Ok(Truncation::KeepFront(0)));
        assert_eq!((ahead.first(), ahead.next()), (11, 11));
    }

    #[test]
    fn log_starts_after_its_released_segments() {
        let mut log = LogExtent::new(mark(5, 1), 20);
        log.push(20, 2).unwrap();
        assert_eq!(log.push(15, 3), Ok(Truncation::KeepFront(0)));
        assert_eq!((log.first(), log.next()), (15, 16));
        assert_eq!(log.set_mark(mark(7, 1)), Ok(Truncation::DropFront(0)));
        assert_eq!(log.first(), 15);
        assert_eq!(log.set_mark(mark(14, 1)), Ok(Truncation::DropFront(0)));
        assert_eq!((log.first(), log.next()), (15, 16));
    }
}
