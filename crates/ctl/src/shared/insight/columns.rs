//! Plain tables, and amounts in few characters.

use quorate_core::humanized;
use tabled::builder::Builder;
use tabled::settings::object::Columns;
use tabled::settings::{Alignment, Padding, Style};

/// Formats rows below their headings. The first `number_columns` columns are right-aligned, and the last one is not padded.
pub(crate) fn table(
    heads: &[&str],
    number_columns: usize,
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let mut builder = Builder::from_iter([heads.iter().copied()]);
    rows.into_iter().for_each(|row| builder.push_record(row));
    let mut table = builder.build();
    table.with(Style::empty()).with(Padding::new(0, 2, 0, 0));
    table.modify(Columns::new(..number_columns), Alignment::right());
    let text = table.to_string();
    text.lines()
        .flat_map(|line| [line.trim_end(), "\n"])
        .collect()
}

/// Cuts the middle out of a text that has more than `width` characters.
pub(crate) fn shorten(text: &str, width: usize) -> String {
    let len = text.chars().count();
    if len <= width {
        return text.to_owned();
    }
    let head_len = width / 2;
    // One character is left for the ellipsis.
    let tail_len = width.saturating_sub(head_len + 1);
    let head = text.chars().take(head_len);
    let tail = text.chars().skip(len - tail_len);
    head.chain(['…']).chain(tail).collect()
}

/// Formats a size, with a sign if it is negative.
pub(crate) fn bytes(size: i64) -> String {
    format!(
        "{}{}",
        if size < 0 { "-" } else { "" },
        humanized(size.unsigned_abs())
    )
}

/// Formats a rate in at most five characters, with `-` for none.
pub(crate) fn rate(value: f64) -> String {
    // Each threshold is the lowest value that rounds up to the next format: 999.5 is `1.0k`, and 99,950 is `100k`.
    let units = [(1e9, "G"), (1e6, "M"), (1e3, "k")];
    match units.into_iter().find(|(size, _)| value >= 0.9995 * size) {
        Some((size, unit)) if value < 99.95 * size => format!("{:.1}{unit}", value / size),
        Some((size, unit)) => format!("{:.0}{unit}", value / size),
        None if value <= 0.0 => "-".to_owned(),
        None if value < 9.95 => format!("{:.1}", value.max(0.1)),
        None => format!("{value:.0}"),
    }
}

/// Formats microseconds with the unit that fits.
pub(crate) fn time(micros: u64) -> String {
    match micros {
        0..9_950 => format!("{}.{} ms", micros / 1_000, micros / 100 % 10),
        9_950..2_000_000 => format!("{} ms", (micros + 500) / 1_000),
        2_000_000..10_000_000 => format!("{}.{} s", micros / 1_000_000, micros / 100_000 % 10),
        10_000_000..120_000_000 => format!("{} s", micros / 1_000_000),
        _ => format!("{} min", micros / 60_000_000),
    }
}

/// Returns a line for each member that is not in a result.
pub(crate) fn missing(members: &[String]) -> String {
    members
        .iter()
        .map(|member| format!("Not included: {member}\n"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_short_and_names_keep_both_ends() {
        assert_eq!(
            [0.0, 0.01, 12.4, 999.9, 99_960.0, 2.5e6].map(rate),
            ["-", "0.1", "12", "1.0k", "100k", "2.5M"]
        );
        assert_eq!(
            [1_250, 10_400, 7_050_000].map(time),
            ["1.2 ms", "10 ms", "7.0 s"]
        );
        assert_eq!(
            [shorten("äbcdefgh", 5), shorten("abc", 3)],
            ["äb…gh", "abc"]
        );
    }
}
