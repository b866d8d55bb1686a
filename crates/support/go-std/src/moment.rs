//! Times as people type them, or copy them from Go, `date` and this product.

use std::time::SystemTime;

use jiff::civil::DateTime;
use jiff::fmt::strtime::BrokenDownTime;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};

const EXAMPLES: &str = "write '2026-12-26 14:05', '2026-12-26 14:05:30 +01:00' or '10m ago'";
const ADD_OFFSET: &str = "add an offset, such as +01:00";

/// Formats of a date, with the separator before the time of day. Other orders of numbers differ from country to country.
const DATES: [&str; 10] = [
    "%Y-%m-%d ",
    "%Y-%m-%dT",
    "%Y-%m-%dt",
    "%Y%m%dT",
    "%Y/%m/%d ",
    "%a %Y-%m-%d ",
    "%a %d %b %Y ",
    "%a, %d %b %Y ",
    "%B %d, %Y ",
    "%Y %a %b %d ",
];
/// Formats of a time of day. Each precedes those that would match its beginning.
const TIMES: [&str; 6] = [
    "%I:%M:%S %p",
    "%I:%M %p",
    "%H:%M:%S,%f",
    "%H:%M:%S%.f",
    "%H:%M",
    "%H%M%S",
];

/// Reads a time by the local zone, and returns milliseconds since 1970.
///
/// # Errors
///
/// As [`parse`].
pub fn parse_local_ms(text: &str, now: SystemTime) -> Result<u64, String> {
    let now = Timestamp::try_from(now).map_err(|error| error.to_string())?;
    let time = parse(text, now, local_zone().as_ref())?;
    Ok(time.as_millisecond().try_into().unwrap_or(0))
}

/// Returns the zone of the system, which is UTC if none is set; `None` if `TZ` names an unknown one.
pub fn local_zone() -> Option<TimeZone> {
    let is_unset = std::env::var_os("TZ").is_none();
    TimeZone::try_system()
        .ok()
        .or(is_unset.then_some(TimeZone::UTC))
}

/// Parses a time: a date with a time of day, a span such as `10m ago`, or `@SECONDS` since 1970. `zone` applies if a
/// date has no offset.
///
/// # Errors
///
/// Returns the reason, as a user reads it, if the text is no time, may mean several, or lies after `now`.
pub fn parse(text: &str, now: Timestamp, zone: Option<&TimeZone>) -> Result<Timestamp, String> {
    let text = text.trim();
    let time = if let Some(span) = text.strip_suffix("ago") {
        let span: Span = span.trim().parse().map_err(|_| EXAMPLES)?;
        let duration = span.to_duration(SpanRelativeTo::days_are_24_hours());
        let duration = duration.map_err(|_| "months and years have no fixed length")?;
        now.checked_sub(duration).map_err(|_| EXAMPLES)?
    } else if let Some(seconds) = text.strip_prefix('@') {
        since_1970(seconds).ok_or("after @ come the seconds since 1970")?
    } else {
        parse_date_and_time(text, zone)?
    };
    if time > now {
        let local = time.to_zoned(zone.cloned().unwrap_or(TimeZone::UTC));
        let local = local.strftime("%Y-%m-%d %H:%M:%S%.3f %:z");
        return Err(format!("{local} lies in the future"));
    }
    Ok(time)
}

fn since_1970(seconds: &str) -> Option<Timestamp> {
    let is_number = seconds.chars().all(|c| c.is_ascii_digit() || c == '.');
    let duration: SignedDuration = format!("PT{seconds}S").parse().ok().filter(|_| is_number)?;
    Timestamp::from_duration(duration).ok()
}

/// Parses a date with a time of day, and then a zone, if there is one.
fn parse_date_and_time(text: &str, local: Option<&TimeZone>) -> Result<Timestamp, String> {
    // Go adds the reading of its monotonic clock.
    let text = text.split_once(" m=").map_or(text, |(time, _)| time);
    // `date` prints the year after the zone.
    let text = match text.rsplit_once(' ') {
        Some((rest, year)) if year.bytes().all(|byte| byte.is_ascii_digit()) => {
            format!("{year} {rest}")
        }
        _ => text.to_owned(),
    };
    let mut formats = DATES
        .iter()
        .flat_map(|date| TIMES.map(|time| format!("{date}{time}")));
    let (fields, len) = formats
        .find_map(|format| BrokenDownTime::parse_prefix(format, &text).ok())
        .filter(|(fields, _)| text.contains(':') && fields.year() >= Some(1000))
        .ok_or(EXAMPLES)?;
    let civil = fields.to_datetime().map_err(|error| error.to_string())?;
    let zone = text[len..].trim();
    let time_at = |offset: &str| {
        let zone = DateTimeParser::new().parse_time_zone(offset);
        let time = zone.and_then(|zone| zone.to_timestamp(civil));
        time.map_err(|_| EXAMPLES.to_owned())
    };
    let is_utc = |name: &str| ["UTC", "GMT", "Z"].contains(&&*name.to_ascii_uppercase());
    if is_utc(zone) {
        return time_at("+00");
    }
    if !zone.starts_with(['+', '-']) {
        let unknown = || format!("TZ names an unknown zone; {ADD_OFFSET}");
        let name = Some(zone).filter(|name| !name.is_empty());
        return in_zone(local.ok_or_else(unknown)?, civil, name);
    }
    // Go and this product print the name of the zone after its offset. Go repeats the offset of a zone without a name.
    let (offset, name) = zone.split_once(' ').unwrap_or((zone, ""));
    let time = time_at(offset)?;
    let named = match name {
        _ if is_utc(name) => time_at("+00")?,
        _ if name.starts_with(['+', '-']) => time_at(name)?,
        _ if name.starts_with('(')
            || name.chars().all(|c| c.is_ascii_uppercase()) && name != "PM" =>
        {
            time
        }
        _ => return Err(EXAMPLES.to_owned()),
    };
    match named == time {
        true => Ok(time),
        false => Err(format!("give the offset or {name}, not both")),
    }
}

/// Returns the moment at which the clocks of `zone` showed the time `civil`, under the zone abbreviation `name` if one
/// is given. Fails unless there is exactly one; a change to or from daylight saving time repeats or skips an hour.
fn in_zone(zone: &TimeZone, civil: DateTime, name: Option<&str>) -> Result<Timestamp, String> {
    let candidates = zone.to_ambiguous_timestamp(civil);
    let fits = |time: &Timestamp| {
        let info = zone.to_offset_info(*time);
        zone.to_datetime(*time) == civil
            && name.is_none_or(|name| name.eq_ignore_ascii_case(info.abbreviation()))
    };
    let both = [candidates.earlier(), candidates.later()];
    let mut times: Vec<_> = both.into_iter().flatten().filter(fits).collect();
    times.dedup();
    match (&times[..], name) {
        ([time], _) => Ok(*time),
        ([], Some(name)) => Err(format!(
            "{name} is not the name of the local zone at that time; {ADD_OFFSET}"
        )),
        _ => Err(format!(
            "the clocks were changed then, so this time occurs twice or never; {ADD_OFFSET}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        let now = "2026-12-26T14:00:00Z".parse().unwrap();
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok();
        parse(text, now, zone.as_ref()).map(|time| time.to_string())
    }

    #[test]
    fn times_are_read_as_people_type_them_and_programs_print_them() {
        for text in [
            "2026-12-26 14:05",
            "2026-12-26T13:05:00Z",
            "2026-12-26t13:05:00z",
            "20261226T140500+01:00",
            "2026-12-26 13:05 UTC",
            "2026-12-26 13:05UTC",
            "2026-12-26 13:05:00 GMT",
            "2026-12-26 8:05:00.000 -05:00",
            "2026-12-26 15:05+0200",
            "2026-12-26T14:05:00,000000000+01:00",
            "2026/12/26 14:05:00",
            "2026-12-26 2:05pm",
            "2026-12-26 13:05:00 +0000 UTC",
            "2026-12-26 18:35:00 +0530 IST m=+0.000012",
            "2026-12-26 16:05:00 +0300 +03",
            "2026-12-26 13:05:00.000 +00:00 (UTC)",
            "2026-12-26 14:05:00.000 +01:00 (Europe/Berlin)",
            "2026-12-26 14:05:00.000 +01:00 (local zone)",
            "Sat Dec 26 13:05:00 UTC 2026",
            "Sat Dec 26 14:05:00 CET 2026",
            "Sat Dec 26 16:05:00 +03 2026",
            "Sat Dec 26 02:05:00 PM CET 2026",
            "Sat 26 Dec 2026 12:05:00 PM -01",
            "Sat, 26 Dec 2026 13:05:00 GMT",
            "Sat 2026-12-26 14:05:00 CET",
            "December 27, 2026 12:05 AM +11:00",
            "@1798290300",
            "55m ago",
            " 55 minutes ago",
        ] {
            assert_eq!(read(text).as_deref(), Ok("2026-12-26T13:05:00Z"), "{text}");
        }
        for (text, time) in [
            ("1d2h ago", "2026-12-25T12:00:00Z"),
            ("@1798290300.25", "2026-12-26T13:05:00.25Z"),
            ("Tue Dec  1 03:07:59 UTC 2026", "2026-12-01T03:07:59Z"),
            ("2026-10-25 02:30 CEST", "2026-10-25T00:30:00Z"),
            ("2026-10-25 02:30 CET", "2026-10-25T01:30:00Z"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(time), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_contradictory_times_are_refused() {
        for text in [
            "2026-12-26",
            "2026-12-26 10",
            "14:05",
            "Dec 26 10:00",
            "10m",
            "10 ago",
            "1 month ago",
            "12/11/2026 10:00",
            "12.11.2026 10:00",
            "12-11-2026 10:00",
            "12 11 2026 10:00",
            "26 Dec 26 10:00",
            "2026-12-26 10:00 IST",
            "2026-12-26 10:00 CEST",
            "2026-12-26 10:00 UTC+1",
            "2026-12-26 10:00 UTC +01:00",
            "2026-12-26 10:00 +01:00 +02:00",
            "2026-12-26 10:00 (Asia/Tokyo)",
            "2026-12-26 10:00[Asia/Tokyo]",
            "2026-12-25 13:00 AM",
            "Fri Dec 26 10:00:00 UTC 2026",
            "2026-10-25 02:30",
            "2026-03-29 02:30",
            "2026-03-29 02:30 CET",
            "2026-12-26 15:01",
            "-5m ago",
            "1798290300",
            "@1798290300000",
            "@-1",
            "@",
            "é:é 1é ,",
            "",
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
