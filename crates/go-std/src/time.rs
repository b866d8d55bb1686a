//! Times as text in RFC 3339.

use std::fmt::Write as _;
use std::ops::Range;

const NS_PER_S: i64 = 1_000_000_000;
const MICROS_PER_S: u64 = 1_000_000;
const S_PER_DAY: i64 = 86_400;
/// Days from 0000-03-01 to 1970-01-01 in the proleptic Gregorian calendar.
const DAYS_TO_1970: i64 = 719_468;
const DAYS_PER_ERA: i64 = 146_097;

/// Formats nanoseconds since 1970 in UTC, without trailing zeros, like Go's `time.RFC3339Nano`.
#[must_use]
pub fn format_rfc3339(ns: i64) -> String {
    let seconds = ns.div_euclid(NS_PER_S);
    let fraction = ns.rem_euclid(NS_PER_S);
    let mut text = String::new();
    push_seconds(&mut text, seconds);
    if fraction != 0 {
        let digits = format!(".{fraction:09}");
        text.push_str(digits.trim_end_matches('0'));
    }
    text.push('Z');
    text
}

/// Formats seconds since 1970 in UTC, like Go's `time.RFC3339`.
#[must_use]
pub fn format_rfc3339_seconds(seconds: i64) -> String {
    let mut text = String::new();
    push_seconds(&mut text, seconds);
    text + "Z"
}

/// Returns the seconds from 1970 to the begin of a day in UTC. Returns `None` if the years 0 to 9999 have no such day.
#[must_use]
pub fn seconds_of_date(year: i64, month: i64, day: i64) -> Option<i64> {
    let in_range = matches!((year, month, day), (0..=9999, 1..=12, 1..=31));
    let days = in_range.then(|| days_from_civil(year, month, day))?;
    (civil_from_days(days) == (year, month, day)).then_some(days * S_PER_DAY)
}

/// Appends microseconds since 1970 in UTC, always with six digits after the dot, as in the log lines of etcd.
pub fn push_rfc3339_micros(text: &mut String, micros: u64) {
    let seconds = i64::try_from(micros / MICROS_PER_S).unwrap_or(i64::MAX);
    push_seconds(text, seconds);
    // Writing to a string does not fail.
    let _ = write!(text, ".{:06}Z", micros % MICROS_PER_S);
}

/// Appends the UTC date and time of day for `seconds` since 1970, without fraction and time zone.
fn push_seconds(text: &mut String, seconds: i64) {
    let days = seconds.div_euclid(S_PER_DAY);
    let of_day = seconds.rem_euclid(S_PER_DAY);
    let (year, month, day) = civil_from_days(days);
    let hour = of_day / 3600;
    let minute = of_day / 60 % 60;
    let second = of_day % 60;
    // Writing to a string does not fail.
    let _ = write!(
        text,
        "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}"
    );
}

/// Parses RFC 3339 into nanoseconds since 1970. Returns `None` if the text is invalid or the year is out of range.
#[must_use]
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    // The text begins with `2006-01-02T15:04:05`.
    let head = text.as_bytes().get(..19)?;
    let separators = [head[4], head[7], head[10], head[13], head[16]];
    if !matches!(&separators, b"--T::" | b"--t::") {
        return None;
    }
    let year = number_at(text, 0..4)?;
    let month = number_at(text, 5..7)?;
    let day = number_at(text, 8..10)?;
    let hour = number_at(text, 11..13)?;
    let minute = number_at(text, 14..16)?;
    let second = number_at(text, 17..19)?;
    // Second 60 is a leap second.
    if hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let local_s = seconds_of_date(year, month, day)? + hour * 3600 + minute * 60 + second;
    let (fraction_ns, zone) = split_fraction(&text[19..])?;
    let utc_s = local_s - parse_offset_s(zone)?;
    utc_s.checked_mul(NS_PER_S)?.checked_add(fraction_ns)
}

/// Parses a part of `text` that has only decimal digits, and at least one.
fn number_at(text: &str, range: Range<usize>) -> Option<i64> {
    let digits = text.get(range)?;
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}

/// Parses an optional fraction of a second, such as `.25`. Returns it in nanoseconds, with the text after it.
fn split_fraction(text: &str) -> Option<(i64, &str)> {
    let Some(after_dot) = text.strip_prefix('.') else {
        return Some((0, text));
    };
    let digit_count = after_dot.bytes().take_while(u8::is_ascii_digit).count();
    // Digits beyond nanoseconds are dropped.
    let used_count = digit_count.min(9);
    let scale = 10_i64.pow(u32::try_from(9 - used_count).ok()?);
    let fraction_ns = number_at(after_dot, 0..used_count)? * scale;
    Some((fraction_ns, &after_dot[digit_count..]))
}

/// Parses `Z` or an offset such as `+01:00` into seconds east of UTC.
fn parse_offset_s(zone: &str) -> Option<i64> {
    let sign = match zone.as_bytes() {
        b"Z" | b"z" => return Some(0),
        [b'+', _, _, b':', _, _] => 1,
        [b'-', _, _, b':', _, _] => -1,
        _ => return None,
    };
    let hours = number_at(zone, 1..3)?;
    let minutes = number_at(zone, 4..6)?;
    Some(sign * (hours * 3600 + minutes * 60))
}

/// Converts days since 1970 to year, month and day. The calculation starts years in March, so that the leap day comes
/// last. An era is the 400 years after which the calendar repeats.
fn civil_from_days(days: i64) -> (i64, i64, i64) {
    let shifted = days + DAYS_TO_1970;
    let era = shifted.div_euclid(DAYS_PER_ERA);
    let day_of_era = shifted.rem_euclid(DAYS_PER_ERA);
    // Every 4th year has a leap day, except every 100th, but again every 400th. Without them, a year has 365 days.
    let leap_days = day_of_era / 1460 - day_of_era / 36_524 + day_of_era / 146_096;
    let year_of_era = (day_of_era - leap_days) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    // From March on, the lengths of the months repeat after 5 months with 153 days.
    let months_since_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months_since_march + 2) / 5 + 1;
    let month = if months_since_march < 10 {
        months_since_march + 3
    } else {
        months_since_march - 9
    };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    (year, month, day)
}

/// Converts a date to days since 1970. It is the inverse of [`civil_from_days`], which explains the terms.
fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let year = year - i64::from(month <= 2);
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let months_since_march = if month > 2 { month - 3 } else { month + 9 };
    let day_of_year = (153 * months_since_march + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * DAYS_PER_ERA + day_of_era - DAYS_TO_1970
}

#[cfg(test)]
mod tests {
    use super::*;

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
            "2026-11-21T12:00:00+0100",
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
