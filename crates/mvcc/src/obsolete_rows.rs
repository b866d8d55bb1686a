//! The rows that the index does not have, and that the backend may still have.

use quorate_backend::Revision;

/// Rows that compactions must delete. A row stays here until its deletion is durable, so a later job deletes what an earlier one has
/// left.
///
/// They must be deleted in the order of their revisions. Otherwise a crash could leave a put without its tombstone.
#[derive(Debug, Default)]
pub(crate) struct ObsoleteRows {
    /// The oldest row is the last one, unless `is_unsorted` is set.
    rows: Vec<Row>,
    is_unsorted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    main: i64,
    sub: u32,
    tombstone: bool,
}

impl Row {
    fn revision(self) -> Revision {
        Revision::new(self.main, i64::from(self.sub))
    }
}

impl ObsoleteRows {
    pub(crate) fn add(&mut self, revision: Revision, tombstone: bool) {
        self.rows.push(Row {
            main: revision.main,
            sub: u32::try_from(revision.sub).expect("the index takes no larger sub revision"),
            tombstone,
        });
        self.is_unsorted = true;
    }

    /// Returns the revisions from `first` on in ascending order, each with its tombstone flag.
    pub(crate) fn starting_at(
        &mut self,
        first: Revision,
    ) -> impl ExactSizeIterator<Item = (Revision, bool)> {
        let count = self.count_from(first);
        let rows = self.rows[..count].iter().rev();
        rows.map(|row| (row.revision(), row.tombstone))
    }

    /// Forgets the rows before `end`, which have been deleted.
    pub(crate) fn forget_before(&mut self, end: Revision) {
        let count = self.count_from(end);
        self.rows.truncate(count);
        if count < self.rows.capacity() / 2 {
            self.rows.shrink_to_fit();
        }
    }

    /// Sorts the rows, and returns the number of those that are not before `first`.
    fn count_from(&mut self, first: Revision) -> usize {
        if std::mem::take(&mut self.is_unsorted) {
            self.rows.sort_unstable_by(|a, b| b.cmp(a));
        }
        self.rows.partition_point(|row| row.revision() >= first)
    }
}
