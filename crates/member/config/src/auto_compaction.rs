//! Settings of the automatic compaction of history.

use std::time::Duration;

use crate::error::Error;
use crate::go_values;

/// History that automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Automatic compaction is off.
    Off,
    /// Keeps the history of this duration. **Invariant:** more than zero.
    Periodic(Duration),
    /// Keeps this number of revisions. **Invariant:** more than zero.
    Revision(i64),
}

impl AutoCompaction {
    /// Parses `auto-compaction-mode` and `auto-compaction-retention`. A plain number means hours in periodic mode, and
    /// revisions otherwise.
    ///
    /// Source: etcd v3.7.1 server/embed/etcd.go `parseCompactionRetention`.
    ///
    /// # Errors
    ///
    /// Returns an error if the retention is neither a number nor a duration, or is negative.
    pub(crate) fn parse(mode: &str, retention: &str) -> Result<AutoCompaction, Error> {
        const NANOS_PER_HOUR: i64 = 3_600_000_000_000;
        let invalid = |why: &str| {
            Error::Invalid(format!(
                "error parsing CompactionRetention: {why} {retention:?}"
            ))
        };
        let retention = if retention.is_empty() { "0" } else { retention };
        let periodic = mode == "periodic";
        // The amount is in nanoseconds in periodic mode, and a number of revisions otherwise.
        let amount = match retention.parse::<i64>() {
            Ok(count) if count >= 0 && periodic => count
                .checked_mul(NANOS_PER_HOUR)
                .ok_or_else(|| invalid("time: invalid duration"))?,
            Ok(count) if count >= 0 => count,
            _ => go_values::parse_duration(retention)
                .map_err(|_| invalid("time: invalid duration"))?,
        };
        match u64::try_from(amount) {
            Err(_) => Err(invalid("negative retention")),
            Ok(0) => Ok(AutoCompaction::Off),
            Ok(nanos) if periodic => Ok(AutoCompaction::Periodic(Duration::from_nanos(nanos))),
            Ok(_) => Ok(AutoCompaction::Revision(amount)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_is_parsed_according_to_mode() {
        let hours = |count: u64| Ok(AutoCompaction::Periodic(Duration::from_secs(count * 3600)));
        for (mode, text, expected) in [
            ("periodic", "0", Ok(AutoCompaction::Off)),
            ("periodic", "", Ok(AutoCompaction::Off)),
            ("revision", "0", Ok(AutoCompaction::Off)),
            ("periodic", "5", hours(5)),
            (
                "periodic",
                "30m",
                Ok(AutoCompaction::Periodic(Duration::from_secs(1800))),
            ),
            ("revision", "1000", Ok(AutoCompaction::Revision(1000))),
        ] {
            assert_eq!(AutoCompaction::parse(mode, text), expected, "{mode} {text}");
        }
        for text in ["x", "-5", "-5m", "5d", "99999999999999"] {
            assert!(AutoCompaction::parse("periodic", text).is_err(), "{text}");
        }
    }
}
