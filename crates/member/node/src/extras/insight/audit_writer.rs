//! The file of the audit log, and the thread that writes it.
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use quorate_insight::Insight;
use quorate_insight::audit::AuditLog;
use quorate_log::RotatingFile;

use crate::config::Config;
use crate::tasks;

/// Longest time for which a stop waits for the last lines of the audit log.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens the audit log, if there is one.
///
/// # Errors
/// The path, with the reason why it cannot be opened.
pub fn open_audit_log(config: &Config) -> Result<Option<RotatingFile>, String> {
    let Some((path, _, rotation)) = &config.insight.audit else {
        return Ok(None);
    };
    let file = RotatingFile::open(path, rotation, &Default::default())
        .map_err(|error| format!("cannot open --audit-log {}: {error}", path.display()))?;
    Ok(Some(file.following_path()))
}

/// The thread `audit`. Dropping this lets it write the last lines.
pub struct AuditWriter {
    insight: Arc<Insight>,
    ended: Receiver<()>,
}

impl AuditWriter {
    /// Starts the thread.
    ///
    /// # Errors
    /// The reason why it cannot be started.
    pub fn start(file: RotatingFile, insight: &Arc<Insight>) -> Result<Self, String> {
        let (end, ended) = sync_channel(0);
        let shared = insight.clone();
        let write = move || {
            // Dropping the sender tells `Drop` that the thread has ended.
            let _end = end;
            if let Some(log) = &shared.audit {
                write_lines(file, log, shared.unix_time_ms);
            }
        };
        let spawned = std::thread::Builder::new()
            .name(tasks::AUDIT.name().to_owned())
            .spawn(write);
        spawned.map_err(|error| format!("cannot start the audit log thread: {error}"))?;
        Ok(Self {
            insight: insight.clone(),
            ended,
        })
    }
}

impl Drop for AuditWriter {
    fn drop(&mut self) {
        if let Some(log) = &self.insight.audit {
            log.close();
            let _ = self.ended.recv_timeout(CLOSE_TIMEOUT);
        }
    }
}

/// Writes batches of lines until the log is closed. Lines that cannot be written are counted as dropped, and the next
/// successful write adds a line with the number of dropped lines.
fn write_lines(mut file: impl std::io::Write, log: &AuditLog, unix_time_ms: fn() -> u64) {
    let mut batch = Vec::new();
    let mut reported_dropped = 0;
    let mut has_failed = false;
    let mut is_open = true;
    while is_open {
        batch.clear();
        is_open = log.take(unix_time_ms, &mut batch);
        let taken_bytes = batch.len();
        let dropped = log.dropped();
        if dropped > reported_dropped {
            batch
                .extend(AuditLog::dropped_line(unix_time_ms(), dropped - reported_dropped).bytes());
        }
        // A failed write may have left half a line.
        let separator: &[u8] = if has_failed { b"\n" } else { b"" };
        let written = file
            .write_all(separator)
            .and_then(|()| file.write_all(&batch));
        match written {
            Ok(()) => {
                reported_dropped = dropped;
                has_failed = false;
            }
            Err(error) => {
                let lost_lines = batch[..taken_bytes]
                    .iter()
                    .filter(|byte| **byte == b'\n')
                    .count();
                log.count_dropped(lost_lines as u64);
                if !has_failed {
                    has_failed = true;
                    tracing::error!(%error, "cannot write the audit log; its lines are dropped and counted");
                }
            }
        }
    }
}
