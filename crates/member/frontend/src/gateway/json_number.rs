//! Integers in JSON that are written with a fraction or an exponent. They are read from their digits, because a float would round them.
//!
//! Source: protobuf-go internal/encoding/json/decode_number.go `normalizeToIntString`.

/// Most digits of an integer field.
const DIGITS_MAX: usize = 20;

/// Returns the value of a JSON number, if that is an integer of at most 20 digits.
pub(super) fn exact_integer(text: &str) -> Option<i128> {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let has_leading_zero = whole.len() > 1 && whole.starts_with('0');
    if !is_digits(whole) || !is_digits(fraction) || has_leading_zero {
        return None;
    }
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let digits = [whole, fraction].concat();
    let significant = digits.trim_matches('0');
    if significant.is_empty() {
        return Some(0);
    }
    // The value is `significant` times a power of ten. With a negative power, it is not an integer.
    let trailing_zeros = digits.len() - digits.trim_end_matches('0').len();
    let trailing_zeros = i64::try_from(trailing_zeros).ok()?;
    let fraction_len = i64::try_from(fraction.len()).ok()?;
    let power = usize::try_from(exponent + trailing_zeros - fraction_len).ok()?;
    if significant.len() + power > DIGITS_MAX {
        return None;
    }
    let sign = if text.starts_with('-') { "-" } else { "" };
    let plain = [sign, significant, &"0".repeat(power)].concat();
    plain.parse().ok()
}

/// Returns a copy of a JSON text in which each integer, such as `1e3`, is written as plain digits. Returns `None` if
/// that changes nothing.
pub(super) fn with_plain_integers(json: &[u8]) -> Option<Vec<u8>> {
    let mut plain = Vec::with_capacity(json.len());
    let mut rest = json;
    while !rest.is_empty() {
        let (token, after_token) = rest.split_at(token_len(rest));
        rest = after_token;
        match str::from_utf8(token).ok().and_then(exact_integer) {
            Some(integer) => plain.extend(integer.to_string().bytes()),
            None => plain.extend(token),
        }
    }
    (plain != json).then_some(plain)
}

/// Returns the length of the string or the number at the start of a text, and otherwise 1.
fn token_len(json: &[u8]) -> usize {
    if json[0] != b'"' {
        let is_in_number = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
        let number_len = json.iter().take_while(is_in_number).count();
        return number_len.max(1);
    }
    let mut at = 1;
    while at < json.len() && json[at] != b'"' {
        let is_escape = json[at] == b'\\';
        at += if is_escape { 2 } else { 1 };
    }
    // The length includes the closing quote, unless the text ends before it.
    json.len().min(at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_exact_in_any_notation() {
        for (text, integer) in [
            ("9007199254740993.0", 9_007_199_254_740_993),
            ("90071992547409930e-1", 9_007_199_254_740_993),
            ("-1.50E+2", -150),
            ("0.001e3", 1),
            ("-0", 0),
            ("0e99", 0),
        ] {
            assert_eq!(exact_integer(text), Some(integer), "{text}");
        }
        let long_fraction = "5.00000000000000000001";
        for text in [long_fraction, "1e-1", "1e20", "01", "1.", "+1", " 1", "e"] {
            assert_eq!(exact_integer(text), None, "{text}");
        }
    }

    #[test]
    fn only_numbers_outside_strings_are_rewritten() {
        let plain = with_plain_integers(br#"{"\"1.0":[1.0,1.5,true,2e1]}"#).unwrap();
        assert_eq!(plain, br#"{"\"1.0":[1,1.5,true,20]}"#);
        assert_eq!(with_plain_integers(br#"{"a":1,"b\"#), None);
    }
}
