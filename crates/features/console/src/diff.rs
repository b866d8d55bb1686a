//! The difference between two texts. Its work is bounded by their sizes, and not by a clock.
use imara_diff::{Algorithm, Diff, InternedInput};

/// Number of unchanged lines around a change.
const CONTEXT_LINES: usize = 3;
/// Length of a line from which the place of its change is named, in bytes, and the characters that are quoted on each side.
const LONG_LINE_BYTES: usize = 200;
const QUOTED_CHARS: usize = 24;

/// A line of a difference: `+`, `-`, a blank for an unchanged line, or `@` for a remark; and its text.
pub type DiffLine = (char, String);

/// Returns the changed lines of two texts, with [`CONTEXT_LINES`] around each change. A remark gives the line number
/// after skipped lines, and quotes the place of a change within a single long line.
pub(crate) fn diff(old: &str, new: &str) -> Vec<DiffLine> {
    let old = Vec::from_iter(old.split('\n'));
    let new = Vec::from_iter(new.split('\n'));
    let mut input = InternedInput::default();
    input.update_before(old.iter().copied());
    input.update_after(new.iter().copied());
    let diff = Diff::compute(Algorithm::Myers, &input);
    let mut hunks = diff.hunks().peekable();
    let mut lines = Vec::new();
    // Number of lines of `new` that were shown or skipped so far.
    let mut shown_until = 0;
    while let Some(hunk) = hunks.next() {
        let removed = &old[hunk.before.start as usize..hunk.before.end as usize];
        let added_start = hunk.after.start as usize;
        let added_end = hunk.after.end as usize;
        let added = &new[added_start..added_end];
        let context_start = added_start.saturating_sub(CONTEXT_LINES).max(shown_until);
        if context_start > shown_until {
            lines.push(('@', format!("line {}", context_start + 1)));
        }
        push_lines(&mut lines, ' ', &new[context_start..added_start]);
        if let ([before], [after]) = (removed, added)
            && let Some(remark) = place_of_change(before, after)
        {
            lines.push(('@', remark));
        }
        push_lines(&mut lines, '-', removed);
        push_lines(&mut lines, '+', added);
        let next_start = hunks
            .peek()
            .map_or(new.len(), |next| next.after.start as usize);
        shown_until = (added_end + CONTEXT_LINES).min(next_start);
        push_lines(&mut lines, ' ', &new[added_end..shown_until]);
    }
    lines
}

fn push_lines(diff: &mut Vec<DiffLine>, sign: char, lines: &[&str]) {
    diff.extend(lines.iter().map(|line| (sign, (*line).to_owned())));
}

/// Quotes the first change between two versions of a long line. Returns `None` if both are short.
fn place_of_change(old: &str, new: &str) -> Option<String> {
    if old.len().max(new.len()) <= LONG_LINE_BYTES {
        return None;
    }
    let equal_chars = old
        .chars()
        .zip(new.chars())
        .take_while(|(a, b)| a == b)
        .count();
    let quote = |line: &str| {
        let from_context = line.chars().skip(equal_chars.saturating_sub(QUOTED_CHARS));
        String::from_iter(from_context.take(2 * QUOTED_CHARS))
    };
    Some(format!(
        "from column {}: …{}… becomes …{}…",
        equal_chars + 1,
        quote(old),
        quote(new)
    ))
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
        assert!(lines[0].1.starts_with("from column 301: ") && lines[0].1.contains("énewé"));
    }
}
