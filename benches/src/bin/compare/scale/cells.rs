//! Texts of the cells of the table.
use std::time::Duration;

use quorate_benches::Report;

/// Formats a number with two or more significant digits, and with commas between thousands.
pub(crate) fn number(value: f64) -> String {
    if value.is_nan() {
        return "–".to_owned();
    }
    if value > 0.0 && value < 9.95 {
        let decimals = if value < 0.995 { 2 } else { 1 };
        return format!("{value:.decimals$}");
    }
    let mut text = format!("{:.0}", value.max(0.0));
    for place in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(place, ',');
    }
    text
}

pub(crate) fn seconds(duration: Duration) -> String {
    number(duration.as_secs_f64())
}

pub(crate) fn gigabytes(bytes: u64) -> String {
    number(bytes as f64 / 1e9)
}

/// Formats the growth of memory for each of `count` items, in bytes.
pub(crate) fn bytes_each(before: u64, after: u64, count: u64) -> String {
    number(after.saturating_sub(before) as f64 / count as f64)
}

/// Formats the 99th percentile in milliseconds, with the calls that it leaves out.
pub(crate) fn p99(report: &Report) -> String {
    let p99 = number(report.percentile_ms(99));
    match report.failed() {
        0 => p99,
        failed => format!("{p99} ({} failed)", number(failed as f64)),
    }
}

/// Formats one figure of each of several periods.
pub(crate) fn series<T>(periods: &[T], figure: impl Fn(&T) -> String) -> String {
    periods.iter().map(figure).collect::<Vec<_>>().join(" / ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let values = [
            f64::NAN,
            0.0,
            0.123,
            1.26,
            99.6,
            999.0,
            1_000.0,
            1_234_567.0,
        ];
        let expected = "– / 0 / 0.12 / 1.3 / 100 / 999 / 1,000 / 1,234,567";
        assert_eq!(series(&values, |value| number(*value)), expected);
    }
}
