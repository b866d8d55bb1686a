//! Parts of a lineage, which keep messages and files small however many branches it has.
//!
//! One equal branch proves that two histories agree up to its end. So a member needs only the branches of a peer that lie around its own
//! last entry.
//!
//! | message | its excerpts |
//! |---|---|
//! | a request | the newest branches |
//! | a response | the branches around the asker's last entry, and those before the asker's oldest branch if it lacks them |
use std::collections::BTreeSet;

use super::{Lineage, LineageSummary};

/// Size of the part that completes a lineage, in excerpts.
const PAGE_EXCERPTS: usize = 4;

impl Lineage {
    /// Returns this lineage with only its newest `count` branches.
    #[must_use]
    pub fn newest(&self, count: usize) -> Self {
        self.excerpt(self.branches.len(), count)
    }

    /// Restores the lineage of which this one has the [`Self::newest`] branches, from any `older` version of it that has their first.
    pub fn join(&mut self, older: &Self) {
        if self.complete_from(older) {
            self.witnesses.extend(&older.witnesses);
        }
    }

    /// Returns the lineage as it was before the branch at the position `end`, with at most `count` branches.
    fn excerpt(&self, end: usize, count: usize) -> Self {
        let start = end.saturating_sub(count);
        let branches = self.branches[start..end].to_vec();
        let cut = branches.last().filter(|_| end < self.branches.len());
        Self {
            is_whole: self.is_whole && start == 0,
            // A witness may have had only the branches that are left out.
            witnesses: match start {
                0 => self.witnesses.clone(),
                _ => BTreeSet::new(),
            },
            index: cut.map_or(self.index, |branch| branch.last),
            term: cut.map_or(self.term, |branch| branch.term),
            branches,
            ..*self
        }
    }

    /// Returns the end of the newest excerpt of `count` branches that can be compared with the `other` lineage.
    fn end_for(&self, other: &Self, count: usize) -> usize {
        let shared = self.branches.partition_point(|b| b.first <= other.index);
        if other.index == 0 || shared + count > self.branches.len() {
            return self.branches.len();
        }
        count.max(shared + count / 2)
    }
}

impl LineageSummary {
    /// Returns the summary with excerpts of `lineage`, of `count` branches. It is a response if there is an `asker`.
    #[must_use]
    pub fn with_excerpts(self, lineage: &Lineage, count: usize, asker: Option<&Self>) -> Self {
        let end = asker.map_or(lineage.branches.len(), |asker| {
            lineage.end_for(&asker.history, count)
        });
        let wanted = asker.and_then(|asker| lineage.position_of(&asker.lacks_before?));
        Self {
            history: lineage.excerpt(end, count),
            last_index: lineage.index,
            omits_branches: end > count,
            lacks_before: lineage
                .branches
                .first()
                .copied()
                .filter(|_| !lineage.is_whole),
            earlier: wanted.map(|at| lineage.excerpt(at + 1, PAGE_EXCERPTS * count)),
            ..self
        }
    }

    /// Returns true if the `other` lineage ends before this excerpt. A response to its member would have an earlier one.
    #[must_use]
    pub fn is_beyond(&self, other: &Lineage) -> bool {
        self.omits_branches
            && self.history.is_in_line_with(other).is_none()
            && other.index < self.history.known_from()
    }

    /// Returns the index of the member's last committed entry.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.last_index.max(self.history.index)
    }
}
