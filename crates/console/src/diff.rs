//! The difference between two texts. Its work is bounded by their sizes, and not by a clock.
use std::ops::Range;

use imara_diff::{Algorithm, Diff, InternedInput};

/// Number of unchanged lines around a change.
const CONTEXT_LINES: usize = 3;
/// Length of a line from which the place of its change is named, in bytes, and the characters that are quoted on each side.
const LONG_LINE_BYTES: usize = 200;
const QUOTED_CHARS: usize = 24;

/// A line of a difference: `+`, `-`, a blank for an unchanged line, or `@` for a remark; and its text.
pub type DiffLine = (char, String);

pub(crate) fn diff(old: &str, new: &str) -> Vec<DiffLine> {
    let [old, new] = [old, new].map(|text| Vec::from_iter(text.split('\n')));
    let mut input = InternedInput::default();
    input.update_before(old.iter().copied());
    input.update_after(new.iter().copied());
    let found = Diff::compute(Algorithm::Myers, &input);
    let wide = |range: Range<u32>| range.start as usize..range.end as usize;
    let hunks = Vec::from_iter(
        found
            .hunks()
            .map(|hunk| (wide(hunk.before), wide(hunk.after))),
    );
    let signed =
        |sign, lines: &[&str]| Vec::from_iter(lines.iter().map(|line| (sign, (*line).to_owned())));
    let mut lines = Vec::new();
    let mut shown_until = 0;
    for (at, (removed, added)) in hunks.iter().enumerate() {
        let first = added.start.saturating_sub(CONTEXT_LINES).max(shown_until);
        lines.extend((first > shown_until).then(|| ('@', format!("line {}", first + 1))));
        lines.extend(signed(' ', &new[first..added.start]));
        lines.extend(signed('-', &old[removed.clone()]));
        lines.extend(signed('+', &new[added.clone()]));
        if let ([before], [after]) = (&old[removed.clone()], &new[added.clone()]) {
            lines.extend(place_of_change(before, after).map(|text| ('@', text)));
        }
        let next = hunks.get(at + 1).map_or(new.len(), |(_, next)| next.start);
        shown_until = (added.end + CONTEXT_LINES).min(next);
        lines.extend(signed(' ', &new[added.end..shown_until]));
    }
    lines
}

/// Quotes the first change of a long line.
fn place_of_change(old: &str, new: &str) -> Option<String> {
    let same = old
        .chars()
        .zip(new.chars())
        .take_while(|(a, b)| a == b)
        .count();
    let quote = |line: &str| {
        let rest = line.chars().skip(same.saturating_sub(QUOTED_CHARS));
        String::from_iter(rest.take(2 * QUOTED_CHARS))
    };
    (old.len().max(new.len()) > LONG_LINE_BYTES).then(|| {
        format!(
            "from column {}: …{}… becomes …{}…",
            same + 1,
            quote(old),
            quote(new)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_changes_in_many_equal_lines_stay_few() {
        let changes = test_size::pick(2, 20);
        let text = |changed: &str| {
            let line = |at: usize| {
                if at % 4_000 == 9 {
                    changed
                } else {
                    ["1,", "2,", "3,"][at % 3]
                }
            };
            Vec::from_iter((0..changes * 4_000).map(line)).join("\n")
        };
        let lines = diff(&text("old"), &text("new"));
        let count = |sign| lines.iter().filter(|line| line.0 == sign).count();
        assert_eq!(
            ['-', '+', '@', ' '].map(count),
            [changes, changes, changes, 6 * changes]
        );
    }

    #[test]
    fn change_in_a_long_line_is_quoted() {
        let line = |middle| format!("{0}{middle}{0}", "é".repeat(300));
        let lines = diff(&line("old"), &line("new"));
        assert!(lines[2].1.starts_with("from column 301: ") && lines[2].1.contains("énewé"));
    }
}
