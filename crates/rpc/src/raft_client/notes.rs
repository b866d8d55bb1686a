//! Notes about the call that is being polled, for its statistics.
use std::time::{Duration, Instant};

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
    /// Number of the keys that it has read, and of those that it has deleted.
    pub(crate) read: u64,
    pub(crate) deleted: u64,
    /// Outcomes within its transaction, in their order: the count of each deletion, and for each nested transaction 1 if its compares
    /// have held, or else 0.
    pub(crate) outcomes: Vec<u64>,
}

impl Notes {
    /// Notes the outcomes of the operations of a transaction.
    pub(crate) fn add_outcomes(&mut self, responses: &[OpResult]) {
        for response in responses {
            match response {
                OpResult::Delete { deleted, .. } => self.outcomes.push(deleted.unsigned_abs()),
                OpResult::Txn {
                    succeeded,
                    responses,
                } => {
                    self.outcomes.push((*succeeded).into());
                    self.add_outcomes(responses);
                }
                OpResult::Range(_) | OpResult::Put { .. } | OpResult::Empty => {}
            }
        }
    }
}
