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
    /// Returns the revision to ask for, if a search begins. The copy is compacted at `own`, and the source has reached `newest`.
    pub(crate) fn begin(&mut self, now_ms: u64, own: i64, newest: i64) -> Option<i64> {
        self.pace.begin(now_ms).then(|| {
            self.low = self.found.unwrap_or(own).max(own);
            self.high = newest;
            self.asked = self.low.max(1);
            self.asked
        })
    }

    /// Takes the response. Returns the next revision to ask for.
    pub(crate) fn handle_reply(&mut self, now_ms: u64, is_compacted: bool) -> Option<i64> {
        match is_compacted {
            true => self.low = self.asked.saturating_add(1),
            false => self.high = self.asked,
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
