//! Times as people type them, or copy them from Go, `date` and this product.

use std::time::SystemTime;

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};

const EXAMPLES: &str = "write '2026-12-26 14:05', '2026-12-26 14:05:30 +01:00' or '10m ago'";
const ADD_OFFSET: &str = "add an offset, such as +01:00";
const MONTHS: &str =
    "january february march april may june july august september october november december";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";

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
        Fields::read(text).ok_or(EXAMPLES)?.timestamp(zone)?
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

/// The words of a date and a time. Each is known by its shape, so their order does not matter.
#[derive(Default)]
struct Fields<'a> {
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    /// From 1 for Monday.
    weekday: Option<i8>,
    time: Option<Time>,
    is_afternoon: Option<bool>,
    offset: Option<TimeZone>,
    abbreviation: Option<&'a str>,
}

impl<'a> Fields<'a> {
    /// Parses a date with a time of day. Returns `None` if a word is not understood, or if a field occurs twice.
    fn read(text: &'a str) -> Option<Self> {
        // Go adds the reading of its monotonic clock, and this product adds the zone's name in parentheses.
        let text = text.split_once(" m=").map_or(text, |(time, _)| time);
        let before_zone_name = text
            .strip_suffix(')')
            .and_then(|text| text.split_once('('))
            .map(|(time, _zone_name)| time);
        let mut fields = Self::default();
        for word in before_zone_name.unwrap_or(text).split_whitespace() {
            fields.add(word.trim_end_matches(','))?;
        }
        // The zone's name is ignored, so an offset must come with it.
        if before_zone_name.is_some() && fields.offset.is_none() {
            return None;
        }
        // A time of day is required.
        text.contains(':').then_some(fields)
    }

    /// Fills the fields that a word stands for. Returns `None` if it is invalid or its field is already set.
    fn add(&mut self, word: &'a str) -> Option<()> {
        match word.chars().next()? {
            '0'..='9' => self.add_digits(word),
            '+' | '-' => {
                // Go prints the offset twice for a zone without a name, so a repetition is accepted if it is equal.
                let offset = DateTimeParser::new().parse_time_zone(word).ok()?;
                let first_offset = self.offset.get_or_insert(offset.clone());
                (*first_offset == offset).then_some(())
            }
            _ if word.chars().all(|c| c.is_ascii_alphabetic()) => self.add_name(word),
            _ => None,
        }
    }

    /// Adds a month, a weekday, `am` or `pm`. Any other word is the abbreviation of a zone.
    fn add_name(&mut self, word: &'a str) -> Option<()> {
        if let Some(month) = position(MONTHS, word) {
            set(&mut self.month, month)
        } else if let Some(weekday) = position(WEEKDAYS, word) {
            set(&mut self.weekday, weekday)
        } else if word.eq_ignore_ascii_case("am") {
            set(&mut self.is_afternoon, false)
        } else if word.eq_ignore_ascii_case("pm") {
            set(&mut self.is_afternoon, true)
        } else {
            set(&mut self.abbreviation, word)
        }
    }

    /// Adds a word that begins with a digit: a day, a year, a date, a time of day, or a date and a time joined by `T`.
    fn add_digits(&mut self, word: &'a str) -> Option<()> {
        if let Some((date, time)) = word.split_once(['T', 't'])
            && !date.contains(':')
        {
            self.add_date(date)?;
            return self.add_time(time);
        }
        if word.contains(':') {
            return self.add_time(word);
        }
        match word.len() {
            ..=2 => set(&mut self.day, word.parse().ok()?),
            4 => set(&mut self.year, word.parse().ok()?),
            _ => self.add_date(word),
        }
    }

    /// Adds a date that begins with the year. Other orders differ from country to country.
    fn add_date(&mut self, word: &str) -> Option<()> {
        let is_plain = word.chars().all(|c| matches!(c, '0'..='9' | '-' | '/'));
        let date: Date = word.replace('/', "-").parse().ok().filter(|_| is_plain)?;
        set(&mut self.year, date.year())?;
        set(&mut self.month, date.month())?;
        set(&mut self.day, date.day())
    }

    /// Adds a time of day, and the zone that follows it without a space.
    fn add_time(&mut self, word: &'a str) -> Option<()> {
        let end = word.find(|c| !matches!(c, '0'..='9' | ':' | '.' | ','));
        let (time, suffix) = word.split_at(end.unwrap_or(word.len()));
        // The parser needs two digits for the hour.
        let padding = if time.find(':') == Some(1) { "0" } else { "" };
        set(&mut self.time, format!("{padding}{time}").parse().ok()?)?;
        match suffix.chars().next() {
            None => Some(()),
            Some(first) if first == '+' || first == '-' || first.is_alphabetic() => {
                self.add(suffix)
            }
            Some(_) => None,
        }
    }

    /// Returns the date and the time without a zone, or `None` if a field is missing or out of range.
    fn civil(&self) -> Option<DateTime> {
        let date = Date::new(self.year?, self.month?, self.day?).ok()?;
        let time = self.time?;
        let hour = match (self.is_afternoon, time.hour()) {
            (None, hour) => hour,
            (Some(false), hour @ 1..=12) => hour % 12,
            (Some(true), hour @ 1..=12) => hour % 12 + 12,
            _ => return None,
        };
        let time = time.with().hour(hour).build().ok()?;
        Some(date.to_datetime(time))
    }

    /// Returns the moment that the fields mean: by their offset, by UTC if they name it, or else by the `local` zone.
    fn timestamp(&self, local: Option<&TimeZone>) -> Result<Timestamp, String> {
        let civil = self.civil().ok_or(EXAMPLES)?;
        let weekday = civil.weekday().to_monday_one_offset();
        if self.weekday.is_some_and(|named| named != weekday) {
            return Err(format!("{} is a {}", civil.date(), civil.strftime("%A")));
        }
        let is_utc = |name: &str| ["UTC", "GMT", "Z"].contains(&&*name.to_ascii_uppercase());
        let time_in = |zone: &TimeZone| zone.to_timestamp(civil).map_err(|_| EXAMPLES.to_owned());
        let utc = TimeZone::UTC;
        match (&self.offset, self.abbreviation) {
            (Some(offset), Some(name)) if is_utc(name) && time_in(offset) != time_in(&utc) => {
                Err(format!("give the offset or {name}, not both"))
            }
            (Some(offset), _) => time_in(offset),
            (None, Some(name)) if is_utc(name) => time_in(&utc),
            (None, name) => {
                let unknown = || format!("TZ names an unknown zone; {ADD_OFFSET}");
                in_zone(local.ok_or_else(unknown)?, civil, name)
            }
        }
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

/// Returns the position, from 1, of the name that `word` spells in full or with three letters.
fn position(names: &str, word: &str) -> Option<i8> {
    let word = word.to_ascii_lowercase();
    let is_it = |name: &str| name == word || (word.len() == 3 && name.starts_with(&word));
    i8::try_from(names.split(' ').position(is_it)? + 1).ok()
}

/// Fills a field. Returns `None` if the text has it twice.
fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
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
