//! Lines of the audit log, and their queue. A thread of the server writes them to the file.
//!
//! The files are rotated, so a flood of lines would push out the old ones. [`AuditLog::record`] is therefore only for
//! authorized requests. All others go through [`AuditLog::record_limited`], which limits their rate for each user.
mod line;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_go_std::time::push_rfc3339_micros;

pub use self::line::{KEY_BYTES_MAX, KEYS_MAX, Line, last_revision};
use self::line::{Sizes, cut};

/// Number of limited lines that a user may have at once, and the time after which it gets a further one, in milliseconds. The
/// skipped ones are reported at the same interval.
const BURST_LINES: u64 = 100;
const LINE_INTERVAL_MS: u64 = 5_000;
/// Most users with a limit of their own. The others share that of callers without a user.
const USERS_MAX: usize = 256;
/// Longest wait of the writer while skipped lines are not reported.
const SKIPPED_DELAY: Duration = Duration::from_secs(1);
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
    /// For each user, the time in milliseconds at which it may have a whole burst of limited lines again.
    rested_ms: BTreeMap<String, u64>,
    /// Numbers of the lines that were skipped since the last report, by user, and the time of that report.
    skipped: BTreeMap<String, u64>,
    reported_ms: u64,
    /// True if the lines that wait should be written without the usual delay.
    is_urgent: bool,
    is_closed: bool,
}

impl Queue {
    /// Returns true if a user may have another rate-limited line, and otherwise counts it as skipped.
    ///
    /// This is a token bucket, stored as the time at which it is full again. Each line moves that time by one interval.
    fn admit(&mut self, now_ms: u64, user: &str) -> bool {
        let burst_ms = BURST_LINES * LINE_INTERVAL_MS;
        // Users with a full bucket need no entry, and make room for a new one.
        if !self.rested_ms.contains_key(user) {
            self.rested_ms.retain(|_, full_at_ms| *full_at_ms > now_ms);
        }
        let has_own_bucket = self.rested_ms.len() < USERS_MAX || self.rested_ms.contains_key(user);
        let user = if has_own_bucket { user } else { "" };
        let full_at_ms = self.rested_ms.entry(user.to_owned()).or_default();
        // The upper bound only matters if the clock has stepped back.
        *full_at_ms = (*full_at_ms).clamp(now_ms, now_ms + burst_ms);
        if *full_at_ms + LINE_INTERVAL_MS > now_ms + burst_ms {
            *self.skipped.entry(user.to_owned()).or_default() += 1;
            return false;
        }
        *full_at_ms += LINE_INTERVAL_MS;
        true
    }

    /// Queues one line for each user with the number of its skipped lines. Does so at most once per `LINE_INTERVAL_MS`,
    /// unless the log is closing.
    fn report_skipped(&mut self, now_ms: u64) {
        let is_due = self.is_closed || now_ms.abs_diff(self.reported_ms) >= LINE_INTERVAL_MS;
        if self.skipped.is_empty() || !is_due {
            return;
        }
        self.reported_ms = now_ms;
        for (user, count) in std::mem::take(&mut self.skipped) {
            let start = line_start(now_ms);
            let user = serde_json::Value::from(user);
            let line = format!("{start},\"user\":{user},\"skipped\":{count}}}\n");
            self.bytes.extend(line.bytes());
        }
    }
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

    /// Queues a line of at most 8 KiB, or counts it as dropped.
    pub fn record(&self, unix_ms: u64, line: &Line<'_>) {
        let line = line.within(&Sizes::FULL);
        self.push(&mut self.queue.lock(), unix_ms, &line);
    }

    /// Queues a line of at most 1 KiB, or counts it as skipped if there were too many for this user. `user` must be verified, or
    /// else empty.
    pub fn record_limited(&self, unix_ms: u64, user: &str, line: &Line<'_>) {
        let mut queue = self.queue.lock();
        let had_skipped = !queue.skipped.is_empty();
        if queue.admit(unix_ms, &cut(user, Sizes::SHORT.user)) {
            self.push(&mut queue, unix_ms, &line.within(&Sizes::SHORT));
        } else if !had_skipped {
            // The writer must wake up to report the skipped lines.
            self.changed.notify_one();
        }
    }

    /// Queues the line that names the revisions of a snapshot. Those that this member has proposed lack their own lines.
    pub fn record_snapshot(&self, unix_ms: u64, revisions: &std::ops::RangeInclusive<i64>) {
        let line = serde_json::json!({"snapshot_revisions": [revisions.start(), revisions.end()]});
        self.push(&mut self.queue.lock(), unix_ms, &line);
    }

    /// Appends `line`, a JSON object, with the time as its first field, or counts it as dropped if the queue is full.
    /// Wakes the writer for the first line of a batch, and when the batch is full.
    fn push(&self, queue: &mut Queue, unix_ms: u64, line: &impl serde::Serialize) {
        let len_before = queue.bytes.len();
        if len_before >= QUEUE_BYTES_MAX {
            return self.count_dropped(1);
        }
        // Lines of the same millisecond share the formatted time.
        let (stamp_ms, stamp) = &mut queue.stamp;
        if *stamp_ms != unix_ms || stamp.is_empty() {
            *stamp_ms = unix_ms;
            *stamp = line_start(unix_ms);
        }
        queue.bytes.extend(stamp.as_bytes());
        // The opening brace of `line` becomes the comma after the time.
        let brace_at = queue.bytes.len();
        // Writing texts and numbers to a vector cannot fail.
        let _ = serde_json::to_writer(&mut queue.bytes, line);
        queue.bytes[brace_at] = b',';
        queue.bytes.push(b'\n');
        let fills_batch = len_before < BATCH_BYTES && queue.bytes.len() >= BATCH_BYTES;
        if len_before == 0 || fills_batch {
            self.changed.notify_one();
        }
    }

    /// Has the lines that wait written at once.
    pub fn hurry(&self) {
        let mut queue = self.queue.lock();
        queue.is_urgent = !queue.bytes.is_empty();
        self.changed.notify_one();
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

    /// Blocks the writer thread until lines are ready, and swaps them into the empty `batch`. The batch may stay empty
    /// while the report of skipped lines is not due yet. Returns false if the log is closed, so that this is the last
    /// batch.
    pub fn take(&self, unix_time_ms: fn() -> u64, batch: &mut Vec<u8>) -> bool {
        let mut queue = self.queue.lock();
        let is_empty = |queue: &mut Queue| queue.bytes.is_empty() && !queue.is_closed;
        self.changed.wait_while(&mut queue, |queue| {
            is_empty(queue) && queue.skipped.is_empty()
        });
        // With only skipped lines to report, the wait for a line is limited.
        self.changed
            .wait_while_for(&mut queue, is_empty, SKIPPED_DELAY);
        // A short delay lets further lines join the batch.
        let is_small = |queue: &mut Queue| {
            queue.bytes.len() < BATCH_BYTES && !queue.is_closed && !queue.is_urgent
        };
        self.changed
            .wait_while_for(&mut queue, is_small, BATCH_DELAY);
        queue.is_urgent = false;
        queue.report_skipped(unix_time_ms());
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
        let log = AuditLog::new(Level::All);
        let mut batch = Vec::new();
        let line = Line {
            user: "a\"\n",
            method: "Put",
            keys: &["k".repeat(999)],
            revision: Some(7),
            ..Line::default()
        };
        (0..5_000).for_each(|_| log.record(1_500, &line));
        log.close();
        assert!(!log.take(|| 0, &mut batch));
        let lines = Vec::from_iter(str::from_utf8(&batch).unwrap().lines());
        assert!(log.dropped() > 0 && lines.len() as u64 + log.dropped() == 5_000);
        let first: serde_json::Value = serde_json::from_str(lines[0]).unwrap();
        assert_eq!(
            (&first["time"], &first["user"]),
            (&"1970-01-01T00:00:01.500000Z".into(), &"a\"\n".into())
        );
    }

    #[test]
    fn each_user_has_a_burst_of_limited_lines_and_the_others_are_counted() {
        let log = AuditLog::new(Level::All);
        let mut batch = Vec::new();
        let record = |unix_ms, user, count| {
            let line = Line {
                user,
                ..Line::default()
            };
            (0..count).for_each(|_| log.record_limited(unix_ms, user, &line));
        };
        record(1_000, "", BURST_LINES + 7);
        record(1_000, "alice", 1);
        record(1_000 + LINE_INTERVAL_MS, "", 3);
        assert!(log.take(|| 10_000, &mut batch));
        let text = String::from_utf8(batch).unwrap();
        assert_eq!(text.lines().count() as u64, BURST_LINES + 3);
        assert!(text.contains("alice") && text.ends_with("\"user\":\"\",\"skipped\":9}\n"));
    }
}
