//! Advice that messages about damaged or missing files end with.
use std::fmt;

/// Advice for a database without its log.
pub const LOST_LOG: &str = "check that --wal-dir is correct and that its volume is mounted; if the flag is new, move the files of \
    member/wal there; if the WAL is lost, replace this member (in a single-member cluster, see \"The only member lost its WAL\" in the manual)";
/// Advice for a log that is damaged or incomplete.
pub const DAMAGED_LOG: &str = "replace this member (in a single-member cluster, keep the WAL and see \"The only member's WAL is \
    corrupt\" in the manual)";
/// Advice for data that only other members or a backup have.
pub const LOST_DATA: &str =
    "replace this member (in a single-member cluster, restore a backup, which loses later writes)";

/// Writes an error of the log, with the remedy if it reports damage.
///
/// # Errors
/// The formatter fails.
pub fn write_log_error(f: &mut fmt::Formatter<'_>, error: &quorate_wal::Error) -> fmt::Result {
    use quorate_wal::Error::{Corrupt, MissingEntries, MissingSegment, NotALog};
    match error {
        NotALog { .. } => write!(
            f,
            "{error}; if this file is left over from etcd, move just this file away; otherwise {DAMAGED_LOG}"
        ),
        Corrupt(_) | MissingEntries { .. } | MissingSegment { .. } => {
            write!(f, "{error}; {DAMAGED_LOG}")
        }
        _ => write!(f, "{error}"),
    }
}
