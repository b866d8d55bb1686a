//! The times of recurring work, which must not keep the source busy.

/// Least pause after some work, in multiples of its duration.
const PAUSE_FACTOR: u64 = 20;

/// Schedule of one kind of work, of which one round runs at a time. Times are in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    due_ms: u64,
    /// Start of the last round.
    begun_ms: Option<u64>,
    is_running: bool,
    /// Start of the last round that has succeeded.
    done_ms: Option<u64>,
}

impl Pace {
    pub(crate) fn due_at(due_ms: u64) -> Self {
        Self {
            due_ms,
            ..Self::default()
        }
    }

    /// Returns true if a round begins now.
    pub(crate) fn begin(&mut self, now_ms: u64) -> bool {
        let begins = !self.is_running && now_ms >= self.due_ms;
        if begins {
            self.begun_ms = Some(now_ms);
            self.is_running = true;
        }
        begins
    }

    /// Ends a round that has succeeded.
    pub(crate) fn finish(&mut self, now_ms: u64, pause_ms: u64) {
        if self.is_running {
            self.done_ms = self.begun_ms;
        }
        self.end_after_work(now_ms, pause_ms);
    }

    /// Ends a round that was work for the source, and has not succeeded.
    pub(crate) fn end_after_work(&mut self, now_ms: u64, pause_ms: u64) {
        let took_ms = now_ms - self.begun_ms.unwrap_or(now_ms);
        self.end(now_ms, pause_ms.max(PAUSE_FACTOR * took_ms));
    }

    /// Ends the round, if one runs, whatever its duration was.
    pub(crate) fn end(&mut self, now_ms: u64, pause_ms: u64) {
        if std::mem::take(&mut self.is_running) {
            self.due_ms = now_ms.saturating_add(pause_ms);
        }
    }

    /// Makes the next round due.
    pub(crate) fn hurry(&mut self) {
        self.due_ms = 0;
    }

    /// Returns true if a round that began at or after a time has succeeded. The first such round is due at once, and a failed
    /// one keeps its pause.
    pub(crate) fn demand_since(&mut self, since_ms: u64) -> bool {
        if self.begun_ms < Some(since_ms) {
            self.hurry();
        }
        self.done_ms >= Some(since_ms)
    }
}

/// Returns a pause that doubles with each failure, up to a limit.
pub(crate) fn backoff(first_ms: u64, failures: u32, most_ms: u64) -> u64 {
    (first_ms << failures.min(20)).min(most_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_work_lengthens_its_pause() {
        let mut pace = Pace::due_at(10);
        assert!(!pace.begin(9) && pace.begin(10) && !pace.begin(11));
        pace.finish(110, 500);
        assert!(!pace.begin(2_109) && pace.begin(2_110));
        pace.finish(2_111, 500);
        assert!(pace.demand_since(2_110) && !pace.begin(2_610));
        assert!(!pace.demand_since(2_111) && pace.begin(2_200));
    }

    #[test]
    fn demand_does_not_shorten_the_pause_after_a_failure() {
        let mut pace = Pace::due_at(1_000);
        assert!(!pace.demand_since(10) && pace.begin(10));
        pace.end_after_work(11, 500);
        assert!(!pace.demand_since(10) && !pace.begin(510) && pace.begin(511));
    }
}
