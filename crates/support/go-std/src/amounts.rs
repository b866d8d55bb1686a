//! Sizes and counts, as people type them.

const SEPARATORS: [char; 6] = [',', '_', '\'', ' ', '\u{a0}', '\u{202f}'];
/// Letters of the units, in ascending order.
const UNITS: &str = "kmgt";

/// Parses a size such as `500MB`, `1.5 GiB` or `64Mi` if `is_size`, and otherwise a count such as `100,000` or `100k`.
///
/// # Errors
///
/// The error is a phrase that continues a sentence about the text, such as "is too large".
pub fn parse(text: &str, is_size: bool) -> Result<i64, &'static str> {
    let malformed = if is_size {
        "is not a size; use a value such as 500MB or 1.5GiB"
    } else {
        "is not a count; use a value such as 100000 or 100k"
    };
    let text = text.trim().to_lowercase();
    let text = without_exponent(&text).unwrap_or(text);
    let unit_start = text.find(char::is_alphabetic).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let factor = factor(unit, is_size).ok_or(malformed)?;
    let number = number.trim();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));

    // Locales disagree on whether `1,500MB` and `1.500MB` mean 1.5 or 1500.
    let is_grouped = is_grouped_by_thousands(whole);
    let may_have_decimal_comma = whole.matches(',').count() == 1 && (factor > 1 || !is_grouped);
    let may_have_thousands_dot = fraction.len() == 3 && whole != "0";
    let has_fraction_without_unit = !fraction.is_empty() && factor == 1;
    if may_have_decimal_comma || may_have_thousands_dot || has_fraction_without_unit {
        return Err("is ambiguous; use a whole number with a smaller unit, such as 1500MB");
    }
    let digits = whole.replace(SEPARATORS, "") + fraction;
    if !is_grouped || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(malformed);
    }
    scale(&digits, fraction.len(), factor).ok_or("is too large")
}

/// Returns true if the text does not begin with a separator, is not empty, and has three characters after each separator.
fn is_grouped_by_thousands(whole: &str) -> bool {
    let mut groups = whole.split(SEPARATORS);
    let first = groups.next().unwrap_or_default();
    !first.is_empty() && groups.all(|group| group.len() == 3)
}

/// Multiplies a decimal number by `factor`, and rounds down. The last `decimal_places` of `digits` are its fraction. Returns
/// `None` on overflow.
fn scale(digits: &str, decimal_places: usize, factor: i128) -> Option<i64> {
    let divisor = 10_i128.checked_pow(u32::try_from(decimal_places).ok()?)?;
    let mantissa: i128 = digits.parse().ok()?;
    let amount = mantissa.checked_mul(factor)? / divisor;
    i64::try_from(amount).ok()
}

/// Rewrites a whole number in exponent notation as plain digits. Returns `None` if the exponent is missing, invalid or leaves a
/// fraction. The mantissa is not validated. Helm prints large numbers that way, such as `1.5e+06`.
fn without_exponent(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once('e')?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let zeros = usize::from(exponent.parse::<u8>().ok()?).checked_sub(fraction.len())?;
    Some([whole, fraction, &"0".repeat(zeros)].concat())
}

/// Returns the multiplier of a lowercase unit, or `None` if it is unknown. Only a size may end in `b`, `byte` or `bytes`, or have
/// a binary unit such as `gi`.
fn factor(mut unit: &str, is_size: bool) -> Option<i128> {
    if is_size {
        let mut suffixes = ["bytes", "byte", "b"].into_iter();
        unit = suffixes
            .find_map(|suffix| unit.strip_suffix(suffix))
            .unwrap_or(unit);
    }
    if unit.is_empty() {
        return Some(1);
    }
    let (letter, base) = match unit.strip_suffix('i') {
        Some(letter) if is_size => (letter, 1_024_i128),
        _ => (unit, 1_000),
    };
    if letter.len() != 1 {
        return None;
    }
    let exponent = UNITS.find(letter)? + 1;
    Some(base.pow(u32::try_from(exponent).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_as_people_type_them() {
        for (text, bytes) in [
            ("500", 500),
            ("500 bytes", 500),
            ("500MB", 500_000_000),
            (" 500 mb", 500_000_000),
            ("500M", 500_000_000),
            ("64Mi", 64 << 20),
            ("1.5 GiB", 3 << 29),
            ("0.25kB", 250),
            ("1,000,000", 1_000_000),
            ("1 000 MB", 1_000_000_000),
            ("2_000", 2_000),
            ("1e+06", 1_000_000),
            ("1.048576E6", 1 << 20),
        ] {
            assert_eq!(parse(text, true), Ok(bytes), "{text}");
        }
        for (text, count) in [("100k", 100_000), ("1.5M", 1_500_000), ("10,000", 10_000)] {
            assert_eq!(parse(text, false), Ok(count), "{text}");
        }
    }

    #[test]
    fn amounts_with_a_doubt_are_refused() {
        for text in ["1,5GB", "1,500MB", "1.500 MB", "1.5", "10,00"] {
            assert!(
                parse(text, true).unwrap_err().contains("ambiguous"),
                "{text}"
            );
        }
        for text in [
            "",
            "MB",
            "-1",
            "5i",
            "5 PB",
            "1e-9",
            "1.25e1",
            "1e99",
            "50%",
            "1.2.3MB",
            "9999999TiB",
            "５",
            "5 µB",
        ] {
            assert!(parse(text, true).is_err(), "{text}");
        }
        assert!(parse("5MB", false).is_err() && parse("5Ki", false).is_err());
    }
}
