//! Lets the caches follow the load: frees the events and values that nobody has needed lately.
use std::time::{Duration, Instant};

use quorate_core::Handles;

const INTERVAL: Duration = Duration::from_secs(5);
/// Size of the newest events that stay however old they are, in bytes. All stay while a watcher waits for events.
const EVENT_BYTES_MIN: usize = 1 << 20;

pub(super) struct CacheTrimmer {
    pub(super) due: Instant,
    /// Newest revision at the last round.
    revision: i64,
}

impl CacheTrimmer {
    pub(super) fn new() -> Self {
        Self {
            due: Instant::now() + INTERVAL,
            revision: 0,
        }
    }

    pub(super) fn trim_when_due(&mut self, handles: &Handles) {
        let now = Instant::now();
        if now < self.due {
            return;
        }
        let reader = handles.live.reader();
        reader
            .event_log()
            .forget_before(self.revision, EVENT_BYTES_MIN);
        handles.live.backend().shrink_unused_cache();
        (self.due, self.revision) = (now + INTERVAL, reader.current_revision());
    }
}
