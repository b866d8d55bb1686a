//! Notes about the call that is being polled, for its statistics.
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::ApplyResult;
use quorate_mvcc::OpResult;

/// Waits and work of one call.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// Times at which its first write went to the raft loop, and at which its last one ended.
    pub(crate) replicated: Option<(Instant, Instant)>,
    /// Wait for read indexes.
    pub(crate) read_index: Duration,
    /// Wait for the client to read earlier responses.
    pub(crate) held_back: Duration,
    /// Number of the keys that it has read or deleted.
    pub(crate) scanned: u64,
    /// Outcomes of the operations of its transaction, in the order in which they have begun.
    pub(crate) outcomes: Vec<Outcome>,
    /// True if it is known to have made a revision.
    pub(crate) has_changed: bool,
}

/// Outcome of one operation of a transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outcome {
    /// It has read or deleted `scanned` keys, and returns `bytes` of records.
    Keys { scanned: u64, bytes: usize },
    /// It is a transaction. The outcomes of its branch follow.
    Txn { succeeded: bool },
}

impl Outcome {
    /// Returns the outcomes of the operations with these results, in depth-first order: a nested transaction is
    /// followed by its own operations. Empty operations are left out.
    pub(crate) fn all(responses: &[OpResult]) -> Vec<Self> {
        let keys = |scanned, records: &[Bytes]| Self::Keys {
            scanned,
            bytes: records.iter().map(Bytes::len).sum(),
        };
        let mut outcomes = Vec::with_capacity(responses.len());
        for response in responses {
            match response {
                OpResult::Range(range) => {
                    // `count` includes the keys beyond the limit, which were not read.
                    let scanned = if range.more {
                        range.kvs.len() as u64
                    } else {
                        range.count.unsigned_abs()
                    };
                    outcomes.push(keys(scanned, &range.kvs));
                }
                OpResult::Put { prev, .. } => outcomes.push(keys(0, prev.as_slice())),
                OpResult::Delete { deleted, prevs, .. } => {
                    outcomes.push(keys(deleted.unsigned_abs(), prevs));
                }
                OpResult::Txn {
                    succeeded,
                    responses,
                } => {
                    outcomes.push(Self::Txn {
                        succeeded: *succeeded,
                    });
                    outcomes.extend(Self::all(responses));
                }
                OpResult::Empty => {}
            }
        }
        outcomes
    }
}

impl Notes {
    /// Notes whether an applied write has changed keys, and how many keys it has scanned.
    pub(super) fn add_result(&mut self, result: &ApplyResult) {
        match result {
            ApplyResult::Put(_) => self.has_changed = true,
            ApplyResult::DeleteRange(result) => {
                self.has_changed |= result.deleted > 0;
                self.scanned += result.deleted.unsigned_abs();
            }
            ApplyResult::Txn(result) => {
                self.has_changed |= changes_keys(&result.responses);
                self.set_outcomes(Outcome::all(&result.responses));
            }
            _ => {}
        }
    }

    /// Stores the outcomes of the call's transaction, and adds their keys to `scanned`.
    pub(crate) fn set_outcomes(&mut self, outcomes: Vec<Outcome>) {
        for outcome in &outcomes {
            if let Outcome::Keys { scanned, .. } = outcome {
                self.scanned += scanned;
            }
        }
        self.outcomes = outcomes;
    }
}

/// Returns true if an operation, also a nested one, has put or deleted a key.
fn changes_keys(responses: &[OpResult]) -> bool {
    responses.iter().any(|response| match response {
        OpResult::Put { .. } => true,
        OpResult::Delete { deleted, .. } => *deleted > 0,
        OpResult::Txn { responses, .. } => changes_keys(responses),
        OpResult::Range(_) | OpResult::Empty => false,
    })
}
