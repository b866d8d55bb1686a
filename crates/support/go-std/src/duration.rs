//! Durations. Source: Go 1.26 time/format.go `ParseDuration`, time/time.go `Duration.String`.

use std::fmt;

use crate::quote;

const NANOS_PER_SECOND: u64 = 1_000_000_000;
/// Most digits of a number before it is too large, and after the dot that are read.
const DIGITS_MAX: usize = 19;

/// Parses a sequence of decimal numbers with units (`1m30s`, `300ms`, `-1.5h`) into nanoseconds.
///
/// # Errors
/// Go's text for an invalid duration, a missing unit or an unknown unit.
pub fn parse_duration(text: &[u8]) -> Result<i64, String> {
    let invalid = || format!("time: invalid duration {}", quote(text));
    let (is_negative, mut rest) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    };
    if rest == b"0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: u128 = 0;
    while !rest.is_empty() {
        let (whole, fraction, after) = split_number(rest).ok_or_else(invalid)?;
        let unit_len = after
            .iter()
            .take_while(|b| **b != b'.' && !b.is_ascii_digit())
            .count();
        let (unit, after) = after.split_at(unit_len);
        if unit.is_empty() {
            return Err(format!("time: missing unit in duration {}", quote(text)));
        }
        let unit = nanos_per(unit).ok_or_else(|| {
            let unit = quote(unit);
            let text = quote(text);
            format!("time: unknown unit {unit} in duration {text}")
        })?;
        total += to_nanos(whole, fraction, unit).ok_or_else(invalid)?;
        // The limit is the magnitude of the most negative duration. The exact range is checked below, with the sign.
        if total > 1 << 63 {
            return Err(invalid());
        }
        rest = after;
    }
    let total = i128::try_from(total).map_err(|_| invalid())?;
    i64::try_from(if is_negative { -total } else { total }).map_err(|_| invalid())
}

/// Splits a text into the digits before a dot, the digits after it, and the remainder. Returns `None` if there is no
/// digit.
fn split_number(text: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let digits = |text: &[u8]| text.iter().take_while(|b| b.is_ascii_digit()).count();
    let (whole, rest) = text.split_at(digits(text));
    let (fraction, rest) = match rest {
        [b'.', rest @ ..] => rest.split_at(digits(rest)),
        _ => (&[][..], rest),
    };
    (!whole.is_empty() || !fraction.is_empty()).then_some((whole, fraction, rest))
}

fn nanos_per(unit: &[u8]) -> Option<u128> {
    Some(match unit {
        b"ns" => 1,
        // The letter for micro has two forms in Unicode.
        b"us" | b"\xc2\xb5s" | b"\xce\xbcs" => 1_000,
        b"ms" => 1_000_000,
        b"s" => u128::from(NANOS_PER_SECOND),
        b"m" => 60 * u128::from(NANOS_PER_SECOND),
        b"h" => 3_600 * u128::from(NANOS_PER_SECOND),
        _ => return None,
    })
}

/// Converts the decimal number `whole.fraction`, in units of `unit` nanoseconds, into nanoseconds. Returns `None` if it
/// has too many digits.
fn to_nanos(whole: &[u8], fraction: &[u8], unit: u128) -> Option<u128> {
    let zeros = whole.iter().take_while(|b| **b == b'0').count();
    let whole = &whole[zeros..];
    if whole.len() > DIGITS_MAX {
        return None;
    }
    let digit = |byte: &u8| u128::from(byte - b'0');
    let mut nanos = whole.iter().fold(0, |value, byte| value * 10 + digit(byte)) * unit;
    let mut scale = 1;
    for byte in fraction.iter().take(DIGITS_MAX) {
        scale *= 10;
        nanos += digit(byte) * unit / scale;
    }
    Some(nanos)
}

/// Duration that prints like Go's `time.Duration`: `1h0m0s`, `1.5s`, `100ms`, `0s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoDuration {
    /// Units: nanoseconds.
    nanos: i64,
}

impl GoDuration {
    /// Creates a duration of so many nanoseconds.
    pub fn from_nanos(nanos: i64) -> GoDuration {
        GoDuration { nanos }
    }
}

impl From<std::time::Duration> for GoDuration {
    /// Saturates at 292 years, the longest duration in Go.
    fn from(duration: std::time::Duration) -> GoDuration {
        GoDuration {
            nanos: i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX),
        }
    }
}

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.nanos.unsigned_abs();
        if self.nanos < 0 {
            f.write_str("-")?;
        }
        match nanos {
            0 => f.write_str("0s"),
            1..=999 => write!(f, "{nanos}ns"),
            1_000..=999_999 => write_decimal(f, nanos, 1_000, "\u{b5}s"),
            1_000_000..=999_999_999 => write_decimal(f, nanos, 1_000_000, "ms"),
            _ => {
                let seconds = nanos / NANOS_PER_SECOND;
                let hours = seconds / 3_600;
                let minutes = seconds / 60 % 60;
                if hours > 0 {
                    write!(f, "{hours}h")?;
                }
                if seconds >= 60 {
                    write!(f, "{minutes}m")?;
                }
                write_decimal(f, nanos % (60 * NANOS_PER_SECOND), NANOS_PER_SECOND, "s")
            }
        }
    }
}

/// Writes `value / unit` as a decimal number without trailing zeroes, followed by the unit's `name`.
fn write_decimal(f: &mut fmt::Formatter<'_>, value: u64, unit: u64, name: &str) -> fmt::Result {
    write!(f, "{}", value / unit)?;
    let mut fraction = value % unit;
    if fraction > 0 {
        let mut width = unit.ilog10() as usize;
        while fraction.is_multiple_of(10) {
            fraction /= 10;
            width -= 1;
        }
        write!(f, ".{fraction:0width$}")?;
    }
    f.write_str(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_follow_the_grammar_of_go() {
        for (text, expected) in [
            ("0", Some(0)),
            ("-0", Some(0)),
            ("5s", Some(5_000_000_000)),
            ("1h30m", Some(5_400_000_000_000)),
            ("1.5s", Some(1_500_000_000)),
            (".5ms", Some(500_000)),
            ("1.s", Some(1_000_000_000)),
            ("-1m0s", Some(-60_000_000_000)),
            ("3\u{b5}s", Some(3_000)),
            ("3\u{3bc}s", Some(3_000)),
            ("2562047h47m16.854775807s", Some(i64::MAX)),
            ("-2562047h47m16.854775808s", Some(i64::MIN)),
            ("2562047h47m16.854775808s", None),
            ("99999999999999999999h", None),
            ("", None),
            ("5", None),
            ("s", None),
            (".s", None),
            ("5 s", None),
            ("5d", None),
            ("1s-1s", None),
        ] {
            assert_eq!(parse_duration(text.as_bytes()).ok(), expected, "{text:?}");
        }
    }

    #[test]
    fn durations_print_as_go_prints_them() {
        for (nanos, expected) in [
            (0, "0s"),
            (7, "7ns"),
            (1_100, "1.1\u{b5}s"),
            (2_876_409, "2.876409ms"),
            (100_000_000, "100ms"),
            (1_000_000_000, "1s"),
            (1_500_000_000, "1.5s"),
            (60_000_000_000, "1m0s"),
            (3_600_000_000_000, "1h0m0s"),
            (7_265_010_000_000, "2h1m5.01s"),
            (-5_000_000_000, "-5s"),
            (i64::MIN, "-2562047h47m16.854775808s"),
        ] {
            assert_eq!(GoDuration::from_nanos(nanos).to_string(), expected);
            assert_eq!(parse_duration(expected.as_bytes()), Ok(nanos), "and back");
        }
    }

    #[test]
    fn errors_are_those_of_go() {
        for (text, error) in [
            ("x", "time: invalid duration \"x\""),
            ("", "time: invalid duration \"\""),
            ("5", "time: missing unit in duration \"5\""),
            ("5y", "time: unknown unit \"y\" in duration \"5y\""),
            ("1e9s", "time: unknown unit \"e\" in duration \"1e9s\""),
        ] {
            assert_eq!(parse_duration(text.as_bytes()).unwrap_err(), error);
        }
    }
}
