//! Lets the caches follow the load: frees the events and values that nobody has needed lately.
use quorate_core::CurrentStores;

/// Size of the newest events that a server keeps however old they are, in bytes.
pub(super) const EVENT_BYTES_MIN: usize = 1 << 20;

/// Number of rounds between two searches for unused values.
const ROUNDS_PER_SEARCH: u64 = 12;

/// Trimmer of a member's caches, in rounds.
#[derive(Debug)]
pub struct CacheTrimmer {
    event_bytes_min: usize,
    /// Newest revision at the last round.
    revision: i64,
    rounds: u64,
}

impl CacheTrimmer {
    /// Creates a trimmer that keeps the newest `event_bytes_min` of events. All stay while a watcher waits for events.
    #[must_use]
    pub fn new(event_bytes_min: usize) -> Self {
        Self {
            event_bytes_min,
            revision: 0,
            rounds: 0,
        }
    }

    /// Runs one round: frees the watch events from before the previous round. Every `ROUNDS_PER_SEARCH` rounds, it also
    /// frees the cached values that are unused.
    pub fn trim(&mut self, stores: &CurrentStores) {
        let reader = stores.reader();
        let events = reader.event_log();
        events.forget_before(self.revision, self.event_bytes_min);
        self.rounds += 1;
        if self.rounds.is_multiple_of(ROUNDS_PER_SEARCH) {
            stores.backend().trim_cache();
        }
        self.revision = reader.current_revision();
    }
}
