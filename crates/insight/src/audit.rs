//! Lines of the audit log, and their queue. A thread of the server writes them to the file.
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_go_std::time::push_rfc3339_micros;
use serde::Serialize;

/// Most keys in a line.
pub const KEYS_MAX: usize = 128;
/// Most bytes of each.
pub const KEY_BYTES_MAX: usize = 1_024;
/// Most bytes that wait for the file. Further lines are dropped and counted.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// Number of waiting bytes from which the writer does not wait for more, and the time for which it does.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_DELAY: Duration = Duration::from_millis(20);

/// Kinds of calls. Each level of the log has the earlier ones too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Logins, backups, maintenance, and changes of users and members.
    Admin,
    /// Changes of keys and leases.
    Writes,
    /// Reads and new watchers.
    All,
}

/// One line. It has no place for a value, a password or a token.
#[derive(Debug, Default, Serialize)]
pub struct Line<'a> {
    /// User, or else the common name of the certificate.
    pub user: &'a str,
    /// Address of the client; empty for the server's own actions.
    pub address: &'a str,
    /// Name of the method.
    pub method: &'a str,
    /// Keys and ranges.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub keys: &'a [String],
    /// Other things that the call names, such as a user, a member or a lease.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub target: &'a str,
    /// `ok`, or the error.
    pub result: &'a str,
    /// Revision of the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// Number of deleted keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<u64>,
    /// Outcome of a transaction's compares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub succeeded: Option<bool>,
}

/// The queue of the audit log.
#[derive(Debug)]
pub struct AuditLog {
    /// Kinds of calls that get a line.
    pub level: Level,
    queue: Mutex<Queue>,
    changed: Condvar,
    dropped: AtomicU64,
}

#[derive(Debug, Default)]
struct Queue {
    bytes: Vec<u8>,
    /// Time of the last line in milliseconds since 1970, and the beginning of a line with it.
    stamp: (u64, String),
    is_closed: bool,
}

fn line_start(unix_ms: u64) -> String {
    let mut text = "{\"time\":\"".to_owned();
    push_rfc3339_micros(&mut text, unix_ms.saturating_mul(1_000));
    text + "\""
}

impl AuditLog {
    /// Creates an empty queue.
    #[must_use]
    pub fn new(level: Level) -> Self {
        Self {
            level,
            queue: Mutex::default(),
            changed: Condvar::new(),
            dropped: AtomicU64::new(0),
        }
    }

    /// Queues a line, or counts it as dropped.
    pub fn record(&self, unix_ms: u64, line: &Line<'_>) {
        let mut guard = self.queue.lock();
        let queue = &mut *guard;
        let before = queue.bytes.len();
        if before >= QUEUE_BYTES_MAX {
            return self.count_dropped(1);
        }
        if queue.stamp.0 != unix_ms || queue.stamp.1.is_empty() {
            queue.stamp = (unix_ms, line_start(unix_ms));
        }
        // The brace of the line becomes the comma after the time.
        queue.bytes.extend(queue.stamp.1.as_bytes());
        let comma = queue.bytes.len();
        // Texts and numbers always fit into a vector.
        let _ = serde_json::to_writer(&mut queue.bytes, line);
        queue.bytes[comma] = b',';
        queue.bytes.push(b'\n');
        if before == 0 || (before + 1..=queue.bytes.len()).contains(&BATCH_BYTES) {
            self.changed.notify_one();
        }
    }

    /// Counts lines that are lost.
    pub fn count_dropped(&self, lines: u64) {
        self.dropped.fetch_add(lines, Ordering::Relaxed);
    }

    /// Returns the number of lines that were lost since the start.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Returns the line that says that so many were lost.
    #[must_use]
    pub fn dropped_line(unix_ms: u64, lines: u64) -> String {
        format!("{},\"dropped\":{lines}}}\n", line_start(unix_ms))
    }

    /// Waits for lines, and exchanges them for the empty `batch`. Returns false with the last ones.
    pub fn take(&self, batch: &mut Vec<u8>) -> bool {
        let mut queue = self.queue.lock();
        self.changed.wait_while(&mut queue, |queue| {
            queue.bytes.is_empty() && !queue.is_closed
        });
        let is_small = |queue: &mut Queue| queue.bytes.len() < BATCH_BYTES && !queue.is_closed;
        self.changed
            .wait_while_for(&mut queue, is_small, BATCH_DELAY);
        std::mem::swap(&mut queue.bytes, batch);
        !queue.is_closed
    }

    /// Lets the writer end after the lines that wait.
    pub fn close(&self) {
        self.queue.lock().is_closed = true;
        self.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_queued_as_json_or_counted() {
        let (log, mut batch) = (AuditLog::new(Level::All), Vec::new());
        let line = Line {
            user: "a\"\n",
            method: "Put",
            keys: &["k".repeat(999)],
            revision: Some(7),
            ..Line::default()
        };
        (0..5_000).for_each(|_| log.record(1_500, &line));
        log.close();
        assert!(!log.take(&mut batch));
        let lines = Vec::from_iter(str::from_utf8(&batch).unwrap().lines());
        assert!(log.dropped() > 0 && lines.len() as u64 + log.dropped() == 5_000);
        let first: serde_json::Value = serde_json::from_str(lines[0]).unwrap();
        assert_eq!(
            (&first["time"], &first["user"]),
            (&"1970-01-01T00:00:01.500000Z".into(), &"a\"\n".into())
        );
    }
}
