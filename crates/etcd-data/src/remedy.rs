//! Advice that messages about damaged or missing files end with.
use std::fmt;

/// Advice for a database without its log.
pub const LOST_LOG: &str = "check --wal-dir; if the log is lost, replace this member, or, if it is the only one, start it with \
    --force-new-cluster or run `quoratectl snapshot restore --skip-hash-check` on the database file";
/// Advice for a log that is damaged or incomplete.
pub const DAMAGED_LOG: &str = "replace this member; if it is the only one, move the log away and start it with \
    --force-new-cluster, which loses the writes that the database does not have yet";
/// Advice for data that only other members or a backup have.
pub const LOST_DATA: &str = "replace this member; if it is the only one, restore a backup";

/// Writes an error of the log, with the remedy if it reports damage.
///
/// # Errors
/// The formatter fails.
pub fn write_log_error(f: &mut fmt::Formatter<'_>, error: &quorate_wal::Error) -> fmt::Result {
    use quorate_wal::Error::{Corrupt, MissingEntries, MissingSegment, NotALog};
    match error {
        NotALog { .. } => write!(
            f,
            "{error}; if a copy has kept this file from etcd, move only it away; otherwise {DAMAGED_LOG}"
        ),
        Corrupt(_) | MissingEntries { .. } | MissingSegment { .. } => {
            write!(f, "{error}; {DAMAGED_LOG}")
        }
        _ => write!(f, "{error}"),
    }
}
