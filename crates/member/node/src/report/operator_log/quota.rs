//! Log lines about the quota that etcd does not have.
use quorate_core::{LogEvent, humanized};
use quorate_proto::MemberId;

use crate::log::{Level, Record};

/// Returns the line for an event of the quota, or `None` for any other event.
pub(super) fn to_record(event: &LogEvent) -> Option<Record> {
    Some(match *event {
        LogEvent::QuotaNearlyFull {
            in_use_bytes,
            limit_bytes,
        } => Record::new(Level::Warn, "database uses 90% of its quota or more")
            .uint("current-db-size-in-use-bytes", in_use_bytes)
            .text("current-db-size-in-use", humanized(in_use_bytes))
            .int("quota-size-bytes", limit_bytes)
            .text("quota-size", humanized(limit_bytes.cast_unsigned())),
        LogEvent::QuotaDiffers {
            id,
            limit_bytes,
            own_limit_bytes,
        } => Record::new(
            Level::Warn,
            "--quota-backend-bytes differs between members, and the smallest quota blocks writes on all; set the same value everywhere",
        )
        .text("remote-member-id", MemberId(id).to_string())
        .int("remote-quota-size-bytes", limit_bytes)
        .int("quota-size-bytes", own_limit_bytes),
        LogEvent::SpaceFreed { id } => {
            Record::new(Level::Warn, "database has space again; disarming alarm")
                .text("alarm", "NOSPACE")
                .text("from", MemberId(id).to_string())
        }
        _ => return None,
    })
}
