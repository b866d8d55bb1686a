//! Times as text in RFC 3339.

use std::fmt::Write as _;

use jiff::civil::{Date, DateTime};
use jiff::{SignedDuration, Timestamp};

/// The beginning of 1970. A [`Timestamp`] cannot hold the last second of 9999, at which some certificates end.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Formats nanoseconds since 1970 in UTC, without trailing zeros, like Go's `time.RFC3339Nano`.
#[must_use]
pub fn format_rfc3339(ns: i64) -> String {
    format!("{}Z", EPOCH.saturating_add(SignedDuration::from_nanos(ns)))
}

/// Formats seconds since 1970 in UTC, like Go's `time.RFC3339`.
#[must_use]
pub fn format_rfc3339_seconds(seconds: i64) -> String {
    let time = EPOCH.saturating_add(SignedDuration::from_secs(seconds));
    format!("{time:.0}Z")
}

/// Returns the seconds from 1970 to the beginning of a day in UTC, if there is such a day.
#[must_use]
pub fn seconds_of_date(year: i64, month: i64, day: i64) -> Option<i64> {
    let date = Date::new(
        year.try_into().ok()?,
        month.try_into().ok()?,
        day.try_into().ok()?,
    );
    Some(date.ok()?.duration_since(EPOCH.date()).as_secs())
}

/// Appends microseconds since 1970 in UTC, always with six digits after the dot, as in the log lines of etcd.
pub fn push_rfc3339_micros(text: &mut String, micros: u64) {
    let time = EPOCH.saturating_add(std::time::Duration::from_micros(micros));
    // Writing to a string does not fail.
    let _ = write!(text, "{time:.6}Z");
}

/// Parses RFC 3339 into nanoseconds since 1970. Returns `None` if the text is invalid or the year is out of range.
#[must_use]
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    let time: Timestamp = text.parse().ok()?;
    time.as_nanosecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NS_PER_S: i64 = 1_000_000_000;

    #[test]
    fn formatted_times_parse_to_same_value() {
        for ns in [
            0,
            1,
            -1,
            951_782_400 * NS_PER_S,
            1_709_164_800 * NS_PER_S + 500_000_000,
            4_102_444_799 * NS_PER_S,
        ] {
            assert_eq!(parse_rfc3339(&format_rfc3339(ns)), Some(ns), "{ns}");
        }
        assert_eq!(
            format_rfc3339(951_782_400 * NS_PER_S),
            "2000-02-29T00:00:00Z"
        );
        assert_eq!(
            parse_rfc3339("2026-11-21T14:00:00.5+01:30"),
            parse_rfc3339("2026-11-21T12:30:00.5Z")
        );
    }

    #[test]
    fn invalid_times_are_rejected() {
        for bad in [
            "",
            "2026",
            "2026-11-21",
            "2026-11-21T12:00:00",
            "2026-13-21T12:00:00Z",
            "2026-02-29T12:00:00Z",
            "2026-11-21T12:00:00.Z",
            "2026-11-21T12:00:00Zx",
            "2026-11-21T12:00:0éZ",
            "+026-11-21T12:00:00Z",
            "9999-11-21T12:00:00Z",
        ] {
            assert_eq!(parse_rfc3339(bad), None, "{bad}");
        }
    }

    #[test]
    fn times_with_microseconds_print_as_dates() {
        for (unix_micros, expected) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (951_782_399_999_999, "2000-02-28T23:59:59.999999Z"),
            (951_782_400_000_000, "2000-02-29T00:00:00.000000Z"),
            (1_767_366_245_123_456, "2026-01-02T15:04:05.123456Z"),
            (4_107_542_400_000_001, "2100-03-01T00:00:00.000001Z"),
            (1_735_689_599_000_000, "2024-12-31T23:59:59.000000Z"),
        ] {
            let mut out = String::new();
            push_rfc3339_micros(&mut out, unix_micros);
            assert_eq!(out, expected);
        }
    }
}
