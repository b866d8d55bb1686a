//! Compares the hashes of the copy and the source. They mean the same only for one revision and one compact revision.
//!
//! The source is asked for its newest revision. For one that it has compacted, it would respond with the hash from that compaction,
//! which can differ for the same data.
//!
//! Hashes count as different when two comparisons in a row say so. While etcd compacts a store without live keys, its hash
//! changes from one moment to the next, and that does not count.
use quorate_mvcc::{HashKv, Reader};
use quorate_proto::etcdserverpb::HashKvResponse;

use crate::pace::Pace;

/// Pause after a comparison that has not found equal hashes, in milliseconds.
const RETRY_MS: u64 = 2_000;

#[derive(Debug)]
pub(crate) struct Comparison {
    pub(crate) pace: Pace,
    interval_ms: u64,
    step: Step,
    /// The hash of the source at the last comparison, if that has differed.
    differed: Option<HashKv>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Idle,
    /// The source hashes. Its member must have this revision, at which the copy was.
    Asking(i64),
    /// The copy has yet to reach the revisions of the source's hash.
    Waiting(HashKv),
    /// The copy is being hashed.
    Hashing(HashKv),
}

/// Result of a comparison at a revision.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Equal(i64),
    Different(i64),
}

impl Comparison {
    pub(crate) fn new(due_ms: u64, interval_ms: u64) -> Self {
        Self {
            pace: Pace::due_at(due_ms),
            interval_ms,
            step: Step::Idle,
            differed: None,
        }
    }

    /// Returns true if a comparison begins, so that the source is asked for its hash.
    pub(crate) fn begin(&mut self, now_ms: u64, copy: &Reader) -> bool {
        let begins = self.pace.begin(now_ms);
        if begins {
            self.step = Step::Asking(copy.current_revision());
        }
        begins
    }

    /// Stores the source's hash, for which the copy then waits. Aborts the comparison if the responding member is behind the copy.
    pub(crate) fn handle_reply(&mut self, now_ms: u64, reply: HashKvResponse) {
        // etcd 3.5 names the revision of its hash only in the header.
        let revision = match reply.hash_revision {
            0 => reply.header.unwrap_or_default().revision,
            revision => revision,
        };
        let is_usable =
            matches!(self.step, Step::Asking(copy_revision) if revision >= copy_revision);
        if !is_usable {
            return self.abort(now_ms);
        }
        self.step = Step::Waiting(HashKv {
            hash: reply.hash,
            compact_revision: reply.compact_revision,
            hash_revision: revision,
            revision,
        });
    }

    /// Returns the revision at which the copy should be compacted. That is normally the source's compact revision that was `found`
    /// last. During a comparison, the copy may be compacted only to match the source's hash.
    pub(crate) fn compaction(&self, found: Option<i64>) -> Option<i64> {
        match self.step {
            Step::Idle => found,
            Step::Waiting(theirs) => Some(theirs.compact_revision),
            Step::Asking(_) | Step::Hashing(_) => None,
        }
    }

    /// Begins hashing the copy if it has reached the revisions of the source's hash. Returns the revision to hash at, which is 0
    /// for the current one.
    pub(crate) fn begin_own(&mut self, copy: &Reader) -> Option<i64> {
        let Step::Waiting(source_hash) = self.step else {
            return None;
        };
        let is_reached = copy.current_revision() >= source_hash.hash_revision
            && copy.compact_revision() >= source_hash.compact_revision;
        if !is_reached {
            return None;
        }
        self.step = Step::Hashing(source_hash);
        // A hash at exactly the compact revision would be the one stored by that compaction, which can differ for the
        // same data. So the current revision is requested instead.
        if source_hash.hash_revision > copy.compact_revision() {
            Some(source_hash.hash_revision)
        } else {
            Some(0)
        }
    }

    /// Compares the copy's hash, which is `None` if hashing failed, with that of the source. Returns `None` if the two cannot be
    /// compared, or if a difference is not confirmed yet.
    pub(crate) fn handle_own(&mut self, now_ms: u64, copy_hash: Option<HashKv>) -> Option<Outcome> {
        let Step::Hashing(source_hash) = self.step else {
            return None;
        };
        // A compaction at revision 1 removes nothing, and the copy cannot detect it on the source. So it counts as
        // none.
        let revisions = |hash: &HashKv| (hash.hash_revision, hash.compact_revision.max(1));
        let comparable = copy_hash.filter(|hash| revisions(hash) == revisions(&source_hash));
        let Some(copy_hash) = comparable else {
            self.abort(now_ms);
            return None;
        };
        if copy_hash.hash == source_hash.hash {
            self.step = Step::Idle;
            self.differed = None;
            self.pace.finish(now_ms, self.interval_ms);
            return Some(Outcome::Equal(source_hash.hash_revision));
        }
        // The hashes differ. That counts only the second time in a row, so another comparison is scheduled.
        self.abort(now_ms);
        let earlier = self.differed.replace(source_hash)?;
        // A source that reports two hashes for the same revisions is still compacting.
        let is_source_unstable =
            revisions(&earlier) == revisions(&source_hash) && earlier.hash != source_hash.hash;
        if is_source_unstable {
            return None;
        }
        Some(Outcome::Different(source_hash.hash_revision))
    }

    pub(crate) fn abort(&mut self, now_ms: u64) {
        self.step = Step::Idle;
        self.pace.end_after_work(now_ms, RETRY_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_count_only_after_compactions_that_have_removed_the_same() {
        let hash = |compact_revision| HashKv {
            hash: 7,
            compact_revision,
            hash_revision: 9,
            revision: 9,
        };
        for (theirs, own, counts) in [(-1, 1, true), (0, 1, true), (4, 4, true), (1, 2, false)] {
            let mut comparison = Comparison::new(0, 1_000);
            comparison.step = Step::Hashing(hash(theirs));
            let outcome = comparison.handle_own(0, Some(hash(own)));
            assert_eq!(outcome, counts.then_some(Outcome::Equal(9)));
        }
    }

    #[test]
    fn hashes_differ_only_if_that_of_the_source_is_steady() {
        let hash = |hash, revision| HashKv {
            hash,
            compact_revision: 4,
            hash_revision: revision,
            revision,
        };
        for (last, revision) in [(3, 9), (4, 10)] {
            let mut comparison = Comparison::new(0, 1_000);
            let mut compare = |theirs, revision| {
                comparison.step = Step::Hashing(hash(theirs, revision));
                comparison.handle_own(0, Some(hash(7, revision)))
            };
            assert_eq!(
                [1, 2, 3].map(|theirs| compare(theirs, 9)),
                [None, None, None]
            );
            assert_eq!(compare(last, revision), Some(Outcome::Different(revision)));
        }
    }

    #[test]
    fn hash_of_a_member_that_is_behind_the_copy_is_not_compared() {
        for (hash_revision, is_compared) in [(8, false), (9, true), (10, true)] {
            let mut comparison = Comparison::new(0, 1_000);
            comparison.step = Step::Asking(9);
            comparison.handle_reply(
                0,
                HashKvResponse {
                    hash_revision,
                    ..Default::default()
                },
            );
            assert_eq!(comparison.step != Step::Idle, is_compared);
        }
    }
}
