//! Times in certificates.
use std::time::Duration;

use quorate_go_std::time::{format_rfc3339_seconds, seconds_of_date};

use super::Malformed;
use quorate_go_std::der::{GENERALIZED_TIME, Reader, UTC_TIME};

/// Reads a time, and returns it in seconds since the Unix epoch. Unlike RFC 5280, Go accepts a time zone, and a `UTCTime` without
/// seconds.
///
/// Source: Go 1.26 cryptobyte `ReadASN1UTCTime`, `ReadASN1GeneralizedTime`.
pub(super) fn read(reader: &mut Reader<'_>) -> Result<i64, Malformed> {
    let seconds = match reader.any() {
        Some((UTC_TIME, text)) => parse(text, true).ok_or("malformed UTCTime"),
        Some((GENERALIZED_TIME, text)) => parse(text, false).ok_or("malformed GeneralizedTime"),
        _ => Err("unsupported time format"),
    };
    Ok(seconds?)
}

/// Returns a moment since the Unix epoch in the form of RFC 3339.
pub(crate) fn date_text(moment: Duration) -> String {
    format_rfc3339_seconds(moment.as_secs().try_into().unwrap_or(i64::MAX))
}

/// Parses `YYYYMMDDhhmmss` and a time zone to seconds since the Unix epoch. A `UTCTime` has no century, and may lack the seconds.
fn parse(text: &[u8], is_utc_time: bool) -> Option<i64> {
    let zone_start = text.iter().position(|byte| !byte.is_ascii_digit())?;
    let (digits, zone) = text.split_at(zone_start);
    let mut numbers = pairs(digits)?;
    if is_utc_time {
        // Its years are 1950 to 2049.
        let century = if *numbers.first()? < 50 { 20 } else { 19 };
        numbers.insert(0, century);
        let lacks_seconds = numbers.len() == 6;
        if lacks_seconds {
            numbers.push(0);
        }
    }
    let [
        century,
        year,
        month,
        day,
        hour @ ..24,
        minute @ ..60,
        second @ ..60,
    ] = numbers[..]
    else {
        return None;
    };
    let midnight = seconds_of_date(century * 100 + year, month, day)?;
    Some(midnight + hour * 3600 + minute * 60 + second - zone_seconds(zone)?)
}

/// Parses `Z` or an offset such as `+0100`. An offset of zero must be written as `Z`.
fn zone_seconds(zone: &[u8]) -> Option<i64> {
    let (sign, digits) = match zone {
        b"Z" => return Some(0),
        [b'+', digits @ ..] => (1, digits),
        [b'-', digits @ ..] => (-1, digits),
        _ => return None,
    };
    let [hours @ ..=24, minutes @ ..60] = pairs(digits)?[..] else {
        return None;
    };
    Some(sign * (hours * 3600 + minutes * 60)).filter(|seconds| *seconds != 0)
}

/// Parses numbers of two digits each.
fn pairs(digits: &[u8]) -> Option<Vec<i64>> {
    let number = |pair: &[u8]| match *pair {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
            Some(i64::from((tens - b'0') * 10 + (ones - b'0')))
        }
        _ => None,
    };
    digits.chunks(2).map(number).collect()
}
