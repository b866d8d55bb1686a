//! The slowest calls of the last minutes, with their time by stage.
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::ring::Ring;
use crate::traffic::Client;

/// Shortest call that counts as slow.
pub const SLOW_MIN: Duration = Duration::from_millis(10);
const WINDOW_MS: u64 = 30_000;
/// Number of calls that are kept of each window.
const CALLS_MAX: usize = 10;

/// Time of a call by stage, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stages {
    /// Checks of a write, and its wait for its turn.
    pub admission: u64,
    /// Its wait for this member's log.
    pub log_sync: u64,
    /// Its wait for the leader and the other members.
    pub quorum: u64,
    /// Applying it, and the entries before it.
    pub apply: u64,
    /// Wait of a read for the leader's confirmation, and until that index is applied.
    pub read_index: u64,
    /// Reading the store, or other work of a call that is not replicated.
    pub read: u64,
    /// Wait for the client to take this response or earlier ones.
    pub send: u64,
}

impl Stages {
    /// Returns the stages with their names, in their order.
    #[must_use]
    pub fn named(&self) -> [(&'static str, u64); 7] {
        [
            ("admission", self.admission),
            ("WAL fsync", self.log_sync),
            ("quorum", self.quorum),
            ("apply", self.apply),
            ("read index", self.read_index),
            ("read", self.read),
            ("send", self.send),
        ]
    }
}

/// A slow call.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowCall {
    /// Its end, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Its duration in microseconds.
    pub took_us: u64,
    /// Its parts.
    pub stages_us: Stages,
    /// Name of the member that has served it.
    pub member: String,
    /// Name of its method.
    pub method: String,
    /// Its first range.
    pub keys: String,
    /// Its client.
    pub client: Client,
    /// Size of its response.
    pub response_bytes: u64,
    /// `ok`, or its error.
    pub result: String,
}

/// The slowest calls of one member in each half minute of the last quarter of an hour.
#[derive(Debug, Default)]
pub struct SlowCalls {
    windows: Mutex<Ring<Vec<SlowCall>, WINDOW_MS, 30>>,
    /// Duration that a call must exceed in the window with the number `full_window`.
    took_us_min: AtomicU64,
    full_window: AtomicU64,
}

impl SlowCalls {
    /// Returns true if a call would be kept. That is cheaper than describing it.
    pub fn wants(&self, now_ms: u64, took_us: u64) -> bool {
        self.full_window.load(Ordering::Relaxed) != now_ms / WINDOW_MS
            || took_us > self.took_us_min.load(Ordering::Relaxed)
    }

    /// Adds a call to its window, which keeps only the slowest ones, the slowest first.
    pub fn record(&self, call: SlowCall) {
        let mut windows = self.windows.lock();
        let window_number = call.unix_ms / WINDOW_MS;
        let calls = windows.at(call.unix_ms);
        let at = calls.partition_point(|other| other.took_us >= call.took_us);
        calls.insert(at, call);
        calls.truncate(CALLS_MAX);
        // Once the window is full, `wants` can reject faster calls without the lock.
        if let Some(fastest) = calls.get(CALLS_MAX - 1) {
            self.took_us_min.store(fastest.took_us, Ordering::Relaxed);
            self.full_window.store(window_number, Ordering::Relaxed);
        }
    }

    /// Returns all calls that are kept.
    pub fn report(&self, now_ms: u64) -> Vec<SlowCall> {
        let windows = self.windows.lock();
        windows
            .recent(now_ms)
            .flat_map(|(_, calls)| calls.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn very_slow_calls_do_not_hide_later_ones() {
        let calls = SlowCalls::default();
        let record = |unix_ms, took_us| {
            calls.record(SlowCall {
                unix_ms,
                took_us,
                ..SlowCall::default()
            })
        };
        (100..200).for_each(|took_us| record(WINDOW_MS, took_us));
        assert!(
            !calls.wants(WINDOW_MS, 190)
                && calls.wants(WINDOW_MS, 191)
                && calls.wants(2 * WINDOW_MS, 1)
        );
        record(2 * WINDOW_MS, 1);
        let kept = calls
            .report(2 * WINDOW_MS)
            .into_iter()
            .map(|call| call.took_us);
        assert!(kept.eq((190..200).rev().chain([1])));
        assert_eq!(calls.report(31 * WINDOW_MS).len(), 1);
    }
}
