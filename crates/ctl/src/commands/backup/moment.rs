//! Times as people type and read them.

use std::time::SystemTime;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use quorate_archive::Target;
use quorate_go_std::moment::{local_zone, parse_local_ms};

use crate::cli::flags::Flags;
use crate::failure::{Failure, Outcome};
use crate::shared::flags::{TO_REVISION, TO_TIME};

/// Returns the restore target of `--to-revision` or `--to-time`, or else the latest state.
pub(crate) fn target(flags: &Flags) -> Outcome<Target> {
    if flags.is_given(&TO_REVISION) && flags.is_given(&TO_TIME) {
        return Err(Failure::bad_args(
            "specify --to-revision or --to-time, not both",
        ));
    }
    if flags.is_given(&TO_REVISION) {
        let revision = flags.get(&TO_REVISION);
        if revision < 1 {
            return Err(Failure::bad_args("--to-revision must be at least 1"));
        }
        return Ok(Target::Revision(revision));
    }
    if flags.is_given(&TO_TIME) {
        let text = flags.get(&TO_TIME);
        let time_ms = parse_local_ms(&text, SystemTime::now())
            .map_err(|why| Failure::bad_args(format!("--to-time {text:?}: {why}")))?;
        return Ok(Target::Time(time_ms));
    }
    Ok(Target::Latest)
}

/// Formats milliseconds since 1970 in the local zone, so that `--to-time` reads the text as the same time.
pub(crate) fn format(time_ms: u64) -> String {
    let time = i64::try_from(time_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let time = time
        .unwrap_or(Timestamp::MAX)
        .to_zoned(local_zone().unwrap_or(TimeZone::UTC));
    time.strftime("%Y-%m-%d %H:%M:%S%.3f %:z").to_string()
}

/// Returns the approximate time that follows a revision in a line, or nothing if it is unknown.
pub(crate) fn about(time_ms: Option<u64>) -> String {
    time_ms.map_or_else(String::new, |ms| format!(", about {}", format(ms)))
}

/// Formats a time with the name of the local zone.
pub(crate) fn format_with_zone(time_ms: u64) -> String {
    let zone = local_zone().unwrap_or(TimeZone::UTC);
    format!(
        "{} ({})",
        format(time_ms),
        zone.iana_name().unwrap_or("local zone")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_times_are_read_as_the_same_time() {
        let time_ms = 1_700_000_000_123;
        for text in [format(time_ms), format_with_zone(time_ms)] {
            assert_eq!(parse_local_ms(&text, SystemTime::now()), Ok(time_ms));
        }
    }
}
