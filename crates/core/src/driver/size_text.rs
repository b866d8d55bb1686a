//! Sizes as etcd's log and tools print them.

/// Formats a size with a decimal unit, and with one decimal place below ten.
///
/// Source: `github.com/dustin/go-humanize` `Bytes`.
pub fn humanized(size: u64) -> String {
    const UNITS: [&str; 6] = ["kB", "MB", "GB", "TB", "PB", "EB"];
    if size < 1_000 {
        return format!("{size} B");
    }
    let mut unit = 0;
    let mut scale = 1_000_u64;
    while unit + 1 < UNITS.len() && size / scale >= 1_000 {
        scale *= 1_000;
        unit += 1;
    }
    // The size in tenths of the unit, rounded to the nearest.
    let tenths = (u128::from(size) * 10 + u128::from(scale) / 2) / u128::from(scale);
    if tenths < 100 {
        format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
    } else {
        // Ties are rounded to even, as Go does when it prints a float without decimal places.
        let whole = tenths / 10;
        let tenth_digit = tenths % 10;
        let rounds_up = tenth_digit > 5 || (tenth_digit == 5 && whole % 2 == 1);
        format!("{} {}", whole + u128::from(rounds_up), UNITS[unit])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_shown_with_decimal_units() {
        for (bytes, expected) in [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1_000, "1.0 kB"),
            (20_480, "20 kB"),
            (9_949, "9.9 kB"),
            (9_950, "10 kB"),
            (2_147_483_648, "2.1 GB"),
            (8_589_934_592, "8.6 GB"),
            (u64::MAX, "18 EB"),
        ] {
            assert_eq!(humanized(bytes), expected);
        }
    }
}
