//! Parsers of Go's `strconv` package, with its error texts.

use crate::quote;

/// Parses a number like `strconv.ParseInt(text, base, 64)`. If `base` is 0, a prefix `0x`, `0o`, `0b` or `0` selects
/// the base.
///
/// # Errors
/// Go's text, if the value is invalid.
pub fn parse_int(text: &[u8], base: u32) -> Result<i64, String> {
    let (negative, digits) = match text.split_first() {
        Some((b'-', rest)) => (true, rest),
        Some((b'+', rest)) => (false, rest),
        _ => (false, text),
    };
    let magnitude = magnitude(digits, base).map_err(|why| error("ParseInt", text, why))?;
    let out_of_range = || error("ParseInt", text, OUT_OF_RANGE);
    let magnitude = i128::from(magnitude.ok_or_else(out_of_range)?);
    let value = if negative { -magnitude } else { magnitude };
    i64::try_from(value).map_err(|_| out_of_range())
}

/// Parses a number like `strconv.ParseUint(text, base, 64)`.
///
/// # Errors
/// Go's text, if the value is invalid.
pub fn parse_uint(text: &[u8], base: u32) -> Result<u64, String> {
    let value = magnitude(text, base).map_err(|why| error("ParseUint", text, why))?;
    value.ok_or_else(|| error("ParseUint", text, OUT_OF_RANGE))
}

/// Parses a boolean like `strconv.ParseBool(text)`.
///
/// # Errors
/// Go's text, if the value is invalid.
pub fn parse_bool(text: &[u8]) -> Result<bool, String> {
    crate::parse_bool(text).ok_or_else(|| error("ParseBool", text, INVALID))
}

const INVALID: &str = "invalid syntax";
const OUT_OF_RANGE: &str = "value out of range";

/// Returns Go's error text for a call of `strconv.FUNCTION` that cannot parse `text`.
fn error(function: &str, text: &[u8], why: &str) -> String {
    format!("strconv.{function}: parsing {}: {why}", quote(text))
}

/// Parses unsigned `digits` in `base`, or for base 0 in the base of their prefix. Returns `None` if the value has more
/// than 64 bits, and an error if there is no digit or an invalid one.
fn magnitude(digits: &[u8], base: u32) -> Result<Option<u64>, &'static str> {
    let (base, digits) = match (base, digits) {
        (0, [b'0', b'x' | b'X', rest @ ..]) => (16, rest),
        (0, [b'0', b'b' | b'B', rest @ ..]) => (2, rest),
        (0, [b'0', b'o' | b'O', rest @ ..]) => (8, rest),
        (0, [b'0', rest @ ..]) if !rest.is_empty() => (8, rest),
        (0, _) => (10, digits),
        _ => (base, digits),
    };
    if digits.is_empty() {
        return Err(INVALID);
    }
    // The loop continues after an overflow, because an invalid digit takes precedence.
    let mut value = Some(0_u64);
    for &byte in digits {
        let digit = char::from(byte).to_digit(base).ok_or(INVALID)?;
        value = value
            .and_then(|value| value.checked_mul(base.into()))
            .and_then(|value| value.checked_add(digit.into()));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_parse_as_go_parses_them() {
        assert_eq!(parse_int(b"-12", 10), Ok(-12));
        assert_eq!(parse_int(b"7fffffffffffffff", 16), Ok(i64::MAX));
        assert_eq!(parse_int(b"-9223372036854775808", 10), Ok(i64::MIN));
        assert_eq!(parse_int(b"0x10", 0), Ok(16));
        assert_eq!(parse_int(b"010", 0), Ok(8));
        assert_eq!(
            parse_int(b"xyz", 16),
            Err("strconv.ParseInt: parsing \"xyz\": invalid syntax".into())
        );
        assert_eq!(
            parse_int(b"99999999999999999999", 0),
            Err("strconv.ParseInt: parsing \"99999999999999999999\": value out of range".into())
        );
        assert_eq!(
            parse_int(b"", 10),
            Err("strconv.ParseInt: parsing \"\": invalid syntax".into())
        );
        assert_eq!(parse_uint(b"ffffffffffffffff", 16), Ok(u64::MAX));
        assert!(parse_uint(b"-1", 16).is_err());
    }

    #[test]
    fn booleans_parse_as_go_parses_them() {
        assert_eq!(parse_bool(b"T"), Ok(true));
        assert_eq!(parse_bool(b"0"), Ok(false));
        assert_eq!(
            parse_bool(b"maybe"),
            Err("strconv.ParseBool: parsing \"maybe\": invalid syntax".into())
        );
    }
}
