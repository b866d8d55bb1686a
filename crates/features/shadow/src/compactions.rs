//! Finds the compact revision of the source, which a watch does not show.
//!
//! A hash or a refused watch would name it, but can make the source read its whole history. A read of one key at an old revision
//! costs nothing, so the revision is found by bisection.
use crate::pace::Pace;

/// Time between two searches, in milliseconds.
const INTERVAL_MS: u64 = 3_000;

#[derive(Debug, Default)]
pub(crate) struct Compactions {
    /// Result of the last search. **Invariant:** at most the source's compact revision.
    found: Option<i64>,
    /// The compact revision is at least `low`, and is taken to be at most `high`.
    low: i64,
    high: i64,
    asked: i64,
    pace: Pace,
}

impl Compactions {
    /// Begins a search if one is due, and returns the first revision to read. The copy is compacted at `copy_compacted`, and the
    /// source has reached the revision `newest`.
    pub(crate) fn begin(&mut self, now_ms: u64, copy_compacted: i64, newest: i64) -> Option<i64> {
        if !self.pace.begin(now_ms) {
            return None;
        }
        self.low = self.found.unwrap_or(copy_compacted).max(copy_compacted);
        self.high = newest;
        // If the source has not compacted since, this one read ends the search.
        self.asked = self.low.max(1);
        Some(self.asked)
    }

    /// Handles the result of the last read of the bisection: `is_compacted` is true if the source has compacted that
    /// revision. Returns the next revision to read, or `None` if the search is over.
    pub(crate) fn handle_reply(&mut self, now_ms: u64, is_compacted: bool) -> Option<i64> {
        if is_compacted {
            self.low = self.asked.saturating_add(1);
        } else {
            self.high = self.asked;
        }
        if self.low.max(1) < self.high {
            self.asked = self.low.midpoint(self.high);
            return Some(self.asked);
        }
        self.found = Some(self.low);
        self.pace.end(now_ms, INTERVAL_MS);
        None
    }

    pub(crate) fn found(&self) -> Option<i64> {
        self.found
    }

    /// Forgets the result, because the next connection may lead to a restored source.
    pub(crate) fn abort(&mut self, now_ms: u64) {
        self.found = None;
        self.pace.end(now_ms, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_finds_the_revision_in_few_reads_and_never_passes_it() {
        for (own, compact, newest, found, reads_max) in [
            (-1, -1, 900, -1, 1),
            (-1, 1, 900, -1, 1),
            (-1, 2, 900, 2, 11),
            (40, 40, 900, 40, 1),
            (40, 900, 900, 900, 11),
            (40, 950, 900, 900, 11),
            (40, 777_777, 1_000_000, 777_777, 21),
        ] {
            let mut compactions = Compactions::default();
            let mut reads = 0;
            let mut asked = compactions.begin(0, own, newest);
            while let Some(revision) = asked {
                asked = compactions.handle_reply(0, revision < compact);
                reads += 1;
            }
            assert_eq!(compactions.found(), Some(found));
            assert!(reads <= reads_max, "{reads} for {compact}");
        }
    }
}
