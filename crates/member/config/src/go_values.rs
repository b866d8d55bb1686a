//! Numbers, booleans and durations in the grammar of Go's `strconv` and `time`, with the errors of its `flag` package.

use std::fmt;

pub use quorate_go_std::GoDuration;

/// Reason why a text is not a valid value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScalarError {
    /// The text breaks the grammar.
    Syntax,
    /// The text fits the grammar, but the value is too large for the type.
    Range,
}

impl fmt::Display for ScalarError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ScalarError::Syntax => "parse error",
            ScalarError::Range => "value out of range",
        })
    }
}

/// Parses a boolean. Source: Go `strconv.ParseBool`.
pub(crate) fn parse_bool(text: &str) -> Result<bool, ScalarError> {
    quorate_go_std::parse_bool(text.as_bytes()).ok_or(ScalarError::Syntax)
}

/// Parses an unsigned integer with an optional base prefix and underscores. Source: Go `strconv.ParseUint(s, 0, 64)`.
pub(crate) fn parse_uint(text: &str) -> Result<u64, ScalarError> {
    if !underscores_are_placed_well(text) {
        return Err(ScalarError::Syntax);
    }
    let (base, digits) = split_base(text);
    // A lone `0` is an octal prefix without digits, and is valid.
    if digits.is_empty() && text != "0" {
        return Err(ScalarError::Syntax);
    }
    let mut value: u64 = 0;
    let mut overflow = false;
    for digit in digits.chars().filter(|&c| c != '_') {
        let digit = digit.to_digit(base).ok_or(ScalarError::Syntax)?;
        match value
            .checked_mul(u64::from(base))
            .and_then(|v| v.checked_add(u64::from(digit)))
        {
            Some(next) => value = next,
            None => overflow = true,
        }
    }
    if overflow {
        Err(ScalarError::Range)
    } else {
        Ok(value)
    }
}

/// Parses a signed integer with an optional base prefix. Source: Go `strconv.ParseInt(s, 0, 64)`.
pub(crate) fn parse_int(text: &str) -> Result<i64, ScalarError> {
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    let magnitude = i128::from(parse_uint(digits)?);
    let value = if negative { -magnitude } else { magnitude };
    i64::try_from(value).map_err(|_| ScalarError::Range)
}

/// Returns the base that a number's prefix (`0b`, `0o`, `0x` or `0`) selects, and the digits after the prefix.
fn split_base(text: &str) -> (u32, &str) {
    let bytes = text.as_bytes();
    if bytes.first() != Some(&b'0') {
        return (10, text);
    }
    // A letter counts as a prefix only if something follows it.
    match bytes {
        [_, b'b' | b'B', _, ..] => (2, &text[2..]),
        [_, b'o' | b'O', _, ..] => (8, &text[2..]),
        [_, b'x' | b'X', _, ..] => (16, &text[2..]),
        _ => (8, &text[1..]),
    }
}

/// Returns true if each underscore stands between digits, or between a base prefix and a digit.
fn underscores_are_placed_well(text: &str) -> bool {
    let bytes = text.as_bytes();
    let prefixed = bytes.len() >= 2
        && bytes[0] == b'0'
        && matches!(bytes[1].to_ascii_lowercase(), b'b' | b'o' | b'x');
    let mut after_digit = prefixed;
    let mut after_underscore = false;
    let digits = if prefixed { &bytes[2..] } else { bytes };
    for byte in digits {
        if *byte == b'_' {
            if !after_digit {
                return false;
            }
            after_digit = false;
            after_underscore = true;
        } else {
            after_digit = byte.is_ascii_hexdigit();
            after_underscore = false;
        }
    }
    !after_underscore
}

/// Parses a duration into nanoseconds. Go's `flag` package has only one error for all mistakes.
pub(crate) fn parse_duration(text: &str) -> Result<i64, ScalarError> {
    quorate_go_std::parse_duration(text.as_bytes()).map_err(|_| ScalarError::Syntax)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_follow_the_grammar_of_go() {
        for (text, expected) in [
            ("0", Ok(0)),
            ("007", Ok(7)),
            ("0x10", Ok(16)),
            ("0X1f", Ok(31)),
            ("0o17", Ok(15)),
            ("0b101", Ok(5)),
            ("1_000", Ok(1000)),
            ("0x_10", Ok(16)),
            ("0_7", Ok(7)),
            ("18446744073709551615", Ok(u64::MAX)),
            ("18446744073709551616", Err(ScalarError::Range)),
            ("99999999999999999999x", Err(ScalarError::Syntax)),
            ("", Err(ScalarError::Syntax)),
            ("08", Err(ScalarError::Syntax)),
            ("0x", Err(ScalarError::Syntax)),
            ("_1", Err(ScalarError::Syntax)),
            ("1_", Err(ScalarError::Syntax)),
            ("1__0", Err(ScalarError::Syntax)),
            ("+1", Err(ScalarError::Syntax)),
            ("-1", Err(ScalarError::Syntax)),
            ("1 ", Err(ScalarError::Syntax)),
            ("1e3", Err(ScalarError::Syntax)),
        ] {
            assert_eq!(parse_uint(text), expected, "{text:?}");
        }
        for (text, expected) in [
            ("-1", Ok(-1)),
            ("+7", Ok(7)),
            ("-0x10", Ok(-16)),
            ("-9223372036854775808", Ok(i64::MIN)),
            ("9223372036854775808", Err(ScalarError::Range)),
            ("--1", Err(ScalarError::Syntax)),
        ] {
            assert_eq!(parse_int(text), expected, "{text:?}");
        }
    }
}
