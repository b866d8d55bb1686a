//! Readable trace of a run, one line per event.
use std::io::{self, Write as _};
use std::process;

use quorate_proto::MemberId;

/// Destination of the trace lines.
#[derive(Debug, Default)]
pub enum Trace {
    /// No trace. No lines are formatted.
    #[default]
    Off,
    /// Keeps the newest lines, up to this number.
    Tail(std::collections::VecDeque<String>, usize),
    /// Prints each line to standard output.
    Print,
    /// Prints to standard output, including every tick and the number of operations of each disk. Two such traces show where two
    /// runs diverge.
    PrintAll,
}

/// Prints a line. Ends the process if nobody reads standard output any more, as after `| head`.
pub fn print_line(text: &str) {
    if writeln!(io::stdout(), "{text}").is_err() {
        process::exit(0);
    }
}

impl Trace {
    /// Returns true if lines are wanted.
    pub fn is_on(&self) -> bool {
        !matches!(self, Trace::Off)
    }

    /// Returns true if every event is wanted.
    pub(crate) fn is_verbose(&self) -> bool {
        matches!(self, Trace::PrintAll)
    }

    /// Adds a line.
    pub(crate) fn write_line(&mut self, now_ms: u64, text: &str) {
        let line = || {
            let text = with_plain_ids(text);
            format!("{:>7}.{:03} {text}", now_ms / 1_000, now_ms % 1_000)
        };
        match self {
            Trace::Off => {}
            Trace::Print | Trace::PrintAll => print_line(&line()),
            Trace::Tail(lines, limit) => {
                if lines.len() == *limit {
                    lines.pop_front();
                }
                lines.push_back(line());
            }
        }
    }

    /// Returns the lines that were kept.
    pub fn lines(&self) -> Vec<String> {
        match self {
            Trace::Tail(lines, _) => lines.iter().cloned().collect(),
            Trace::Off | Trace::Print | Trace::PrintAll => Vec::new(),
        }
    }
}

/// Removes the type names around ids, and shows member ids in hexadecimal, like the product.
fn with_plain_ids(text: &str) -> String {
    let text = unwrap_ids(text, "MemberId(", |id| {
        let id: Result<u64, _> = id.parse();
        id.map_or_else(|_| "?".to_owned(), |id| MemberId(id).to_string())
    });
    let text = unwrap_ids(&text, "LeaseId(", str::to_owned);
    unwrap_ids(&text, "Token(", str::to_owned)
}

/// Replaces each `name` in `text`, such as `Token(`, and the id up to the next `)` by `show(id)`.
fn unwrap_ids(text: &str, name: &str, show: impl Fn(&str) -> String) -> String {
    let mut parts = text.split(name);
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        // A truncated text may lack the closing parenthesis.
        match part.split_once(')') {
            Some((id, rest)) => plain.extend([&show(id), rest]),
            None => plain.extend([name, part]),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_shown_without_their_types() {
        let text = "m2 SnapshotSent { to: MemberId(171), ok: false }, [LeaseId(-5), LeaseId(6)]";
        let plain = "m2 SnapshotSent { to: ab, ok: false }, [-5, 6]";
        assert_eq!(with_plain_ids(text), plain);
        assert_eq!(with_plain_ids("MemberId(17..."), "MemberId(17...");
    }
}
