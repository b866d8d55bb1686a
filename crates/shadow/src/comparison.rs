//! Compares the hashes of the copy and the source. They mean the same only for one revision and one compact revision.
//!
//! Hashes count as different when two comparisons in a row say so. That of etcd can be off while a compaction removes its last keys.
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
    has_differed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Idle,
    /// The source hashes at this revision.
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
            has_differed: false,
        }
    }

    /// Returns the revision at which the source is asked for its hash, if a comparison begins.
    pub(crate) fn begin(&mut self, now_ms: u64, copy: &Reader) -> Option<i64> {
        self.pace.begin(now_ms).then(|| {
            let revision = askable(copy.current_revision(), copy);
            self.step = Step::Asking(revision);
            revision
        })
    }

    pub(crate) fn handle_reply(&mut self, now_ms: u64, reply: Option<HashKvResponse>) {
        let (Step::Asking(asked), Some(reply)) = (self.step, reply) else {
            return self.abort(now_ms);
        };
        // etcd 3.5 does not name the revision of its hash.
        let revision = reply.header.unwrap_or_default().revision;
        self.step = Step::Waiting(HashKv {
            hash: reply.hash,
            compact_revision: reply.compact_revision,
            hash_revision: if asked == 0 { revision } else { asked },
            revision,
        });
    }

    /// Returns the revision at which the copy should be compacted. During a comparison that is not the one that was `found` last.
    pub(crate) fn compaction(&self, found: Option<i64>) -> Option<i64> {
        match self.step {
            Step::Idle => found,
            Step::Waiting(theirs) => Some(theirs.compact_revision),
            Step::Asking(_) | Step::Hashing(_) => None,
        }
    }

    /// Returns the revision at which the copy is hashed, if it has now reached the source's hash.
    pub(crate) fn begin_own(&mut self, copy: &Reader) -> Option<i64> {
        let Step::Waiting(theirs) = self.step else {
            return None;
        };
        let is_reached = copy.current_revision() >= theirs.hash_revision
            && copy.compact_revision() >= theirs.compact_revision;
        is_reached.then(|| {
            self.step = Step::Hashing(theirs);
            askable(theirs.hash_revision, copy)
        })
    }

    pub(crate) fn handle_own(&mut self, now_ms: u64, own: Option<HashKv>) -> Option<Outcome> {
        let Step::Hashing(theirs) = self.step else {
            return None;
        };
        // A compaction at revision 1 removes nothing, and no read shows it.
        let place = |hash: &HashKv| (hash.hash_revision, hash.compact_revision.max(1));
        let own = own.filter(|own| place(own) == place(&theirs));
        if own.is_some_and(|own| own.hash == theirs.hash) {
            (self.step, self.has_differed) = (Step::Idle, false);
            self.pace.finish(now_ms, self.interval_ms);
            return Some(Outcome::Equal(theirs.hash_revision));
        }
        self.abort(now_ms);
        let is_confirmed = own.is_some() && std::mem::replace(&mut self.has_differed, true);
        is_confirmed.then_some(Outcome::Different(theirs.hash_revision))
    }

    pub(crate) fn abort(&mut self, now_ms: u64) {
        self.step = Step::Idle;
        self.pace.end_after_work(now_ms, RETRY_MS);
    }
}

/// Returns 0 for the compact revision, because a store responds to that with the hash from before its compaction.
fn askable(revision: i64, copy: &Reader) -> i64 {
    if revision > copy.compact_revision() {
        revision
    } else {
        0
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
}
