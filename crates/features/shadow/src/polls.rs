//! Linearizable reads of the source's revision. The copy has all writes from before a poll once it has reached the poll's revision.
use std::collections::VecDeque;

use crate::Now;

/// Time between two polls in milliseconds. Times of revisions count as exact only while the copy is less than a second old.
const INTERVAL_MS: u64 = 400;
/// Most polls that wait for the copy.
const AWAITED_MAX: usize = 64;

/// A poll that was sent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Poll {
    /// Its number, from 1 on.
    pub(crate) number: u64,
    pub(crate) sent: Now,
    /// Revision of the source: as far as it was known before the poll, and then that of the response.
    pub(crate) revision: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Polls {
    /// Number of polls that were sent.
    pub(crate) sent: u64,
    /// The newest poll that the copy has reached.
    pub(crate) reached: Poll,
    running: Option<Poll>,
    awaited: VecDeque<Poll>,
    due_ms: u64,
}

impl Polls {
    /// Starts a poll and returns true, if one is due and none is running. The source is known to have reached
    /// `revision`.
    pub(crate) fn begin(&mut self, now: Now, revision: i64) -> bool {
        if self.running.is_some() || now.ms < self.due_ms {
            return false;
        }
        self.sent += 1;
        self.due_ms = now.ms + INTERVAL_MS;
        self.running = Some(Poll {
            number: self.sent,
            sent: now,
            revision,
        });
        true
    }

    pub(crate) fn hurry(&mut self) {
        self.due_ms = 0;
    }

    pub(crate) fn running(&self) -> Option<Poll> {
        self.running
    }

    /// Ends the running poll with the source's `revision`. It then waits until the copy has reached that. If too many
    /// wait, it replaces the newest one.
    pub(crate) fn finish(&mut self, revision: i64) {
        self.awaited.truncate(AWAITED_MAX - 1);
        self.awaited
            .extend(self.running.take().map(|poll| Poll { revision, ..poll }));
    }

    /// Records that the copy is at `revision`. Returns true if it has thereby reached the revision of another poll.
    pub(crate) fn reach(&mut self, revision: i64) -> bool {
        let before = self.reached.number;
        while let Some(poll) = self.awaited.pop_front_if(|poll| poll.revision <= revision) {
            self.reached = poll;
        }
        self.reached.number > before
    }

    pub(crate) fn abort(&mut self) {
        self.running = None;
        self.due_ms = 0;
        self.awaited.clear();
    }
}
