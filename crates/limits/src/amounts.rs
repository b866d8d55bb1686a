//! Sizes and counts, as people type them.

const SEPARATORS: [char; 6] = [',', '_', '\'', ' ', '\u{a0}', '\u{202f}'];
/// Letters of the units, in ascending order.
const UNITS: &str = "kmgt";

/// Parses a size such as `500MB`, `1.5 GiB` or `64Mi`, or else a count such as `100,000` or `100k`.
pub(crate) fn parse(text: &str, is_size: bool) -> Result<i64, &'static str> {
    let form = match is_size {
        true => "is not a size; use a value such as 500MB or 1.5GiB",
        false => "is not a count; use a value such as 100000 or 100k",
    };
    let text = text.trim().to_lowercase();
    let text = without_exponent(&text).unwrap_or(text);
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = factor(unit, is_size).ok_or(form)?;
    let (whole, fraction) = number.trim().split_once('.').unwrap_or((number.trim(), ""));
    let mut groups = whole.split(SEPARATORS);
    let is_grouped = groups.next().is_some_and(|first| !first.is_empty())
        && groups.all(|group| group.len() == 3);
    let has_decimal_comma = whole.matches(',').count() == 1 && (factor > 1 || !is_grouped);
    if has_decimal_comma
        || fraction.len() == 3 && whole != "0"
        || !fraction.is_empty() && factor == 1
    {
        return Err("is ambiguous; use a whole number with a smaller unit, such as 1500MB");
    }
    let digits = whole.replace(SEPARATORS, "") + fraction;
    if !is_grouped || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(form);
    }
    let amount = || {
        let divisor = 10_i128.checked_pow(fraction.len().try_into().ok()?)?;
        i64::try_from(digits.parse::<i128>().ok()?.checked_mul(factor)? / divisor).ok()
    };
    match amount() {
        Some(0) => Err("would reject every write; omit the line for no limit"),
        amount => amount
            .filter(|amount| *amount < 1 << 60)
            .ok_or("is too large"),
    }
}

/// Returns the digits of a whole number such as `1.5e+06`, which is how Helm prints large numbers.
fn without_exponent(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once('e')?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let zeros = usize::from(exponent.parse::<u8>().ok()?).checked_sub(fraction.len())?;
    Some([whole, fraction, &"0".repeat(zeros)].concat())
}

fn factor(unit: &str, is_size: bool) -> Option<i128> {
    let ends = ["bytes", "byte", "b"].into_iter().filter(|_| is_size);
    let unit = ends
        .into_iter()
        .find_map(|end| unit.strip_suffix(end))
        .unwrap_or(unit);
    let (letter, base) = match unit.strip_suffix('i') {
        Some(letter) if is_size => (letter, 1_024_i128),
        _ if unit.is_empty() => return Some(1),
        _ => (unit, 1_000),
    };
    let place = UNITS.find(letter).filter(|_| letter.len() == 1)?;
    Some(base.pow(u32::try_from(place).ok()? + 1))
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
            "0",
            "0.0001kB",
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
