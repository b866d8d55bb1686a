//! The scheduler of the reads that are costly for etcd. One runs at a time, and the source rests after each.

/// Rest before a read that can wait, in multiples of the time that the last one took.
const REST_FACTOR: u64 = 10;
/// Longest rest before any other read, in milliseconds. Waiting makes a replay longer.
const SHORT_REST_MS_MAX: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CostlyRead {
    /// A watch, until it has reached the revision that the source had at its start.
    Replay,
    /// A snapshot that replaces the copy.
    Copy,
    /// A snapshot for its passwords.
    Passwords,
    Hash,
}

/// Times are in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    /// The read that began last.
    pub(crate) last: Option<CostlyRead>,
    begun_ms: u64,
    /// `None` while it runs.
    took_ms: Option<u64>,
    /// True while a promotion waits for the reads.
    pub(crate) is_hurried: bool,
}

impl Scheduler {
    /// Begins a read and returns true, if none is running, the source has rested, and `is_due` returns true. `is_due` is called
    /// last, so it may start the caller's own round.
    pub(crate) fn begin(
        &mut self,
        now_ms: u64,
        read: CostlyRead,
        is_due: impl FnOnce() -> bool,
    ) -> bool {
        if self.last.is_some() && !self.has_rested(now_ms, read) {
            return false;
        }
        let begins = is_due();
        if begins {
            self.last = Some(read);
            self.begun_ms = now_ms;
            self.took_ms = None;
        }
        begins
    }

    /// Returns true if the last read has ended, and the source has rested long enough for the `next` one.
    fn has_rested(&self, now_ms: u64, next: CostlyRead) -> bool {
        let Some(took_ms) = self.took_ms else {
            return false;
        };
        let is_urgent = self.is_hurried || matches!(next, CostlyRead::Replay | CostlyRead::Copy);
        let rest_ms = if is_urgent {
            took_ms.min(SHORT_REST_MS_MAX)
        } else {
            took_ms * REST_FACTOR
        };
        now_ms >= self.begun_ms + took_ms + rest_ms
    }

    /// Ends a read if it runs.
    pub(crate) fn end(&mut self, now_ms: u64, read: CostlyRead) {
        if self.last == Some(read) {
            self.abort(now_ms);
        }
    }

    /// Ends whichever read runs.
    pub(crate) fn abort(&mut self, now_ms: u64) {
        self.took_ms.get_or_insert(now_ms - self.begun_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::CostlyRead::{Hash, Passwords, Replay};
    use super::*;

    #[test]
    fn reads_take_turns_and_only_urgent_ones_shorten_the_rest() {
        for (next, due_ms) in [(Hash, 110_000), (Replay, 12_000)] {
            let mut scheduler = Scheduler::default();
            assert!(scheduler.begin(0, Passwords, || true));
            scheduler.end(1, next);
            assert!(!scheduler.begin(9_999, next, || true));
            scheduler.end(10_000, Passwords);
            assert!(
                !scheduler.begin(due_ms - 1, next, || true)
                    && scheduler.begin(due_ms, next, || true)
            );
        }
    }
}
