//! Log lines about automatic compactions.
//!
//! Source: etcd v3.7.1 server/etcdserver/api/v3compactor/periodic.go, revision.go.
use quorate_core::LogEvent;

use super::{OperatorLog, millis};
use crate::config::{AutoCompaction, GoDuration};
use crate::log::{Level, Record};

impl OperatorLog {
    /// Returns the log line for an event of automatic compaction, or `None` for any other event.
    pub(super) fn auto_compaction_record(&self, event: &LogEvent) -> Option<Record> {
        match event {
            LogEvent::AutoCompactionStarted { revision } => {
                self.compaction_record(Level::Info, "starting", *revision)
            }
            LogEvent::AutoCompacted { revision, took_ms } => self
                .compaction_record(Level::Info, "completed", *revision)
                .map(|record| record.text("took", millis(*took_ms))),
            LogEvent::AutoCompactionFailed {
                revision,
                retry_ms,
                error,
            } => self
                .compaction_record(Level::Warn, "failed", *revision)
                .map(|record| {
                    record
                        .text("retry-interval", millis(*retry_ms))
                        .text("error", format!("etcdserver: {error}"))
                }),
            _ => None,
        }
    }

    /// Starts the line about a `stage` of an automatic compaction, such as "starting". Returns `None` if automatic
    /// compaction is off.
    #[track_caller]
    fn compaction_record(&self, level: Level, stage: &str, revision: i64) -> Option<Record> {
        match self.auto_compaction {
            AutoCompaction::Off => None,
            AutoCompaction::Periodic(period) => Some(
                Record::new(level, format!("{stage} auto periodic compaction"))
                    .int("revision", revision)
                    .text("compact-period", GoDuration::from(period).to_string()),
            ),
            AutoCompaction::Revision(retention) => Some(
                Record::new(level, format!("{stage} auto revision compaction"))
                    .int("revision", revision)
                    .int("revision-compaction-retention", retention),
            ),
        }
    }
}
