//! Times as people type and read them.

use jiff::fmt::temporal::{Pieces, PiecesOffset};
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, SpanRelativeTo, Timestamp};
use quorate_archive::Target;

use crate::cli::flags::Flags;
use crate::failure::{Failure, Outcome};

const EXAMPLES: &str = "write '2026-12-26 14:05', '2026-12-26 14:05:30 +01:00' or '10m ago'";

/// Returns the moment of `--to-revision` or `--to-time`, or else the newest one.
pub(in crate::run) fn target(flags: &Flags) -> Outcome<Target> {
    match (flags.is_given("to-revision"), flags.is_given("to-time")) {
        (false, false) => Ok(Target::Latest),
        (true, true) => Err(Failure::bad_args(
            "give --to-revision or --to-time, not both",
        )),
        (true, false) => match flags.int("to-revision") {
            ..1 => Err(Failure::bad_args("--to-revision must be at least 1")),
            revision => Ok(Target::Revision(revision)),
        },
        (false, true) => {
            let text = flags.string("to-time");
            let time = parse(&text, Timestamp::now(), local_zone());
            let time =
                time.map_err(|why| Failure::bad_args(format!("--to-time {text:?}: {why}")))?;
            Ok(Target::Time(time.as_millisecond().try_into().unwrap_or(0)))
        }
    }
}

/// Formats milliseconds since 1970 in the local zone, so that `--to-time` reads the text as the same time.
pub(in crate::run) fn format(time_ms: u64) -> String {
    let time = i64::try_from(time_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let time = time
        .unwrap_or(Timestamp::MAX)
        .to_zoned(local_zone().unwrap_or(TimeZone::UTC));
    time.strftime("%Y-%m-%d %H:%M:%S%.3f %:z").to_string()
}

/// Formats a time with the name of the local zone.
pub(in crate::run) fn format_with_zone(time_ms: u64) -> String {
    let zone = local_zone().unwrap_or(TimeZone::UTC);
    format!(
        "{} ({})",
        format(time_ms),
        zone.iana_name().unwrap_or("local zone")
    )
}

/// Returns the zone of the system, which is UTC if none is set; `None` if `TZ` names an unknown one.
fn local_zone() -> Option<TimeZone> {
    let is_unset = std::env::var_os("TZ").is_none();
    TimeZone::try_system()
        .ok()
        .or(is_unset.then_some(TimeZone::UTC))
}

fn parse(text: &str, now: Timestamp, zone: Option<TimeZone>) -> Result<Timestamp, String> {
    let text = text.trim();
    let time = match text.strip_suffix("ago") {
        Some(span) => {
            let span: Span = span.trim().parse().map_err(|_| EXAMPLES)?;
            let duration = span.to_duration(SpanRelativeTo::days_are_24_hours());
            let duration = duration.map_err(|_| "months and years have no fixed length")?;
            now.checked_sub(duration).map_err(|_| EXAMPLES)?
        }
        None => parse_date(text, zone)?,
    };
    if time > now {
        let local = format_with_zone(time.as_millisecond().unsigned_abs());
        return Err(format!("{local} lies in the future"));
    }
    Ok(time)
}

fn parse_date(text: &str, zone: Option<TimeZone>) -> Result<Timestamp, String> {
    let text = text
        .replace("UTC", "Z")
        .replace(" +", "+")
        .replace(" -", "-")
        .replace(" Z", "Z");
    let pieces = Pieces::parse(&text).map_err(|_| EXAMPLES)?;
    let time = pieces
        .time()
        .filter(|_| text.contains(':') && !text.contains('['));
    let civil = pieces.date().to_datetime(time.ok_or(EXAMPLES)?);
    let zone = match pieces.offset() {
        Some(PiecesOffset::Zulu) => TimeZone::fixed(Offset::UTC),
        Some(offset) => TimeZone::fixed(offset.to_numeric_offset()),
        None => zone.ok_or("TZ names an unknown zone; add an offset, such as +01:00")?,
    };
    let why = "the clocks were changed then, so this time occurs twice or never; add an offset, such as +01:00";
    Ok(zone
        .to_ambiguous_timestamp(civil)
        .unambiguous()
        .map_err(|_| why)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them_and_ambiguous_ones_are_refused() {
        let now = "2026-12-26T14:00:00Z".parse().unwrap();
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok();
        let read = |text| parse(text, now, zone.clone()).map(|time| time.to_string());
        for text in [
            "2026-12-26 14:05",
            "2026-12-26T13:05:00Z",
            "2026-12-26 13:05 UTC",
            "2026-12-26 08:05:00.000 -05:00",
            "2026-12-26 15:05+0200",
            "55m ago",
            " 55 minutes ago",
        ] {
            assert_eq!(read(text).as_deref(), Ok("2026-12-26T13:05:00Z"), "{text}");
        }
        assert_eq!(read("1d2h ago").as_deref(), Ok("2026-12-25T12:00:00Z"));
        for text in [
            "2026-12-26",
            "14:05",
            "10m",
            "10 ago",
            "1 month ago",
            "12/11/2026 10:00",
            "2026-12-26 10:00 IST",
            "2026-10-25 02:30",
            "2026-03-29 02:30",
            "2026-12-26 15:01",
            "-5m ago",
            "",
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
