//! Values as text, and the differences between versions.
use std::fmt::Write as _;
use std::time::Duration;

use quorate_insight::service::{History, Version};
use quorate_kubernetes::{Secrets, decode};
use serde::Serialize;
use similar::{ChangeTag, TextDiff};

/// Most bytes of a binary value that are shown.
const BINARY_BYTES_MAX: usize = 16 << 10;
/// Time after which a difference is no longer made the smallest.
const DIFF_TIME_MAX: Duration = Duration::from_millis(100);
/// Number of unchanged lines around a change.
const CONTEXT_LINES: usize = 3;
/// Deepest level of JSON that is indented.
const INDENT_MAX: usize = 16;

/// Way in which a value is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// An object of Kubernetes, as YAML.
    Kubernetes,
    /// Indented JSON.
    Json,
    /// The value itself.
    Text,
    /// A hexadecimal dump.
    Binary,
}

/// A value for people.
#[derive(Debug, Serialize)]
pub struct Value {
    /// Its format.
    pub format: Format,
    /// The text in that format.
    pub text: String,
    /// Size of the stored value.
    pub bytes: usize,
    /// True if the data of a Secret is left out.
    pub has_hidden_data: bool,
}

impl Value {
    /// Decodes a value.
    #[must_use]
    pub fn new(value: &[u8], shows_secrets: bool) -> Self {
        let decoded = decode(
            value,
            if shows_secrets {
                Secrets::Show
            } else {
                Secrets::Hide
            },
        );
        let has_hidden_data = decoded
            .as_ref()
            .is_some_and(|object| object.has_hidden_data);
        let is_text =
            |text: &&str| !text.contains(|c: char| c.is_control() && !c.is_ascii_whitespace());
        let is_json = |text: &str| {
            text.starts_with(['{', '['])
                && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
        };
        let (format, text) = match (decoded, str::from_utf8(value).ok().filter(is_text)) {
            (Some(object), _) => (Format::Kubernetes, object.yaml),
            (None, Some(text)) if is_json(text) => (Format::Json, indent(text)),
            (None, Some(text)) => (Format::Text, text.to_owned()),
            (None, None) => (Format::Binary, dump(value)),
        };
        Self {
            format,
            text,
            bytes: value.len(),
            has_hidden_data,
        }
    }
}

/// Indents valid JSON. The order of its fields and the digits of its numbers stay.
fn indent(json: &str) -> String {
    let (mut text, mut depth, mut in_string, mut is_escaped) =
        (String::new(), 0_usize, false, false);
    let new_line =
        |text: &mut String, depth: usize| text.extend(["\n", &"  ".repeat(depth.min(INDENT_MAX))]);
    for c in json.chars() {
        if in_string {
            text.push(c);
            (in_string, is_escaped) = (is_escaped || c != '"', !is_escaped && c == '\\');
            continue;
        }
        if c.is_ascii_whitespace() {
            continue;
        }
        let (follows_opening, closes) = (text.ends_with(['{', '[']), matches!(c, '}' | ']'));
        depth = (depth + usize::from(follows_opening)).saturating_sub(usize::from(closes));
        if follows_opening != closes || text.ends_with(',') {
            new_line(&mut text, depth);
        }
        text.push(c);
        text.extend((c == ':').then_some(' '));
        in_string = c == '"';
    }
    text
}

fn dump(value: &[u8]) -> String {
    let mut text = String::new();
    for (line, bytes) in value.chunks(16).take(BINARY_BYTES_MAX / 16).enumerate() {
        let digits = String::from_iter(bytes.iter().map(|byte| format!(" {byte:02x}")));
        let letter = |byte: &u8| {
            if byte.is_ascii_graphic() {
                char::from(*byte)
            } else {
                '.'
            }
        };
        let _ = writeln!(
            text,
            "{:06x} {digits:<48}  {}",
            16 * line,
            String::from_iter(bytes.iter().map(letter))
        );
    }
    if value.len() > BINARY_BYTES_MAX {
        let _ = writeln!(text, "and {} more bytes", value.len() - BINARY_BYTES_MAX);
    }
    text
}

/// A line of a difference: `+`, `-`, a blank for an unchanged line, or `@` for left out ones; and its text.
pub type DiffLine = (char, String);

fn diff(old: &str, new: &str) -> Vec<DiffLine> {
    let (old, new) = (
        Vec::from_iter(old.split('\n')),
        Vec::from_iter(new.split('\n')),
    );
    let diff = TextDiff::configure()
        .timeout(DIFF_TIME_MAX)
        .diff_slices(&old, &new);
    let mut lines = Vec::new();
    for group in diff.grouped_ops(CONTEXT_LINES) {
        let first = group.first().map_or(0, |op| op.new_range().start);
        lines.extend((first > 0).then(|| ('@', format!("line {}", first + 1))));
        for change in group.iter().flat_map(|op| diff.iter_changes(op)) {
            let sign = match change.tag() {
                ChangeTag::Equal => ' ',
                ChangeTag::Delete => '-',
                ChangeTag::Insert => '+',
            };
            lines.push((sign, change.value().to_owned()));
        }
    }
    lines
}

/// Effect of a version on its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    /// It is the first put.
    Created,
    /// It is a further put.
    Changed,
    /// It is a deletion.
    Deleted,
}

/// A version for people.
#[derive(Debug, Serialize)]
pub struct Shown {
    /// Its revision.
    pub revision: i64,
    /// Its approximate time in milliseconds since 1970, if that is known.
    pub unix_ms: Option<u64>,
    /// Its effect.
    pub change: Change,
    /// Its number since the key was created.
    pub version: i64,
    /// Its lease in hexadecimal.
    pub lease: Option<String>,
    /// Its value, unless it is a deletion.
    pub value: Option<Value>,
    /// Difference from the version before it, if that is a put and is known.
    pub diff: Option<Vec<DiffLine>>,
}

/// Describes versions, the newest first. If there are older ones, the last one is only compared with, so `history` should have one
/// more than is wanted.
#[must_use]
pub fn describe(history: &History, shows_secrets: bool) -> Vec<Shown> {
    let mut all: Vec<Shown> = Vec::new();
    for Version {
        revision,
        unix_ms,
        version,
        lease,
        value,
    } in history.versions.iter().rev()
    {
        let value = (*version > 0).then(|| Value::new(&value.0, shows_secrets));
        let before = all.last().and_then(|before| before.value.as_ref());
        all.push(Shown {
            revision: *revision,
            unix_ms: *unix_ms,
            change: match version {
                0 => Change::Deleted,
                1 => Change::Created,
                _ => Change::Changed,
            },
            version: *version,
            lease: (*lease != 0).then(|| format!("{lease:x}")),
            diff: before
                .zip(value.as_ref())
                .map(|(old, new)| diff(&old.text, &new.text)),
            value,
        });
    }
    let compared_only = usize::from(history.has_more && all.len() > 1);
    all.into_iter().skip(compared_only).rev().collect()
}

#[cfg(test)]
mod tests {
    use quorate_insight::service::Binary;

    use super::*;

    #[test]
    fn values_get_the_format_that_fits() {
        let json = Value::new(br#"{"z":1.10, "a":[{},"\\\",[",2]}"#, false);
        assert_eq!(
            json.text,
            "{\n  \"z\": 1.10,\n  \"a\": [\n    {},\n    \"\\\\\\\",[\",\n    2\n  ]\n}"
        );
        let formats =
            [&b"{oops\n"[..], b"\x1b[2J", b"\xff"].map(|value| Value::new(value, false).format);
        assert_eq!(formats, [Format::Text, Format::Binary, Format::Binary]);
    }

    #[test]
    fn only_puts_in_a_row_are_compared() {
        let version = |(version, text): (i64, &str)| Version {
            version,
            value: Binary(text.into()),
            ..Version::default()
        };
        let versions = [(1, "x"), (0, ""), (3, "a\nc"), (2, "a\nb")]
            .map(version)
            .to_vec();
        let shown = describe(
            &History {
                versions,
                has_more: true,
                ..History::default()
            },
            false,
        );
        let found = Vec::from_iter(shown.into_iter().map(|shown| (shown.change, shown.diff)));
        let lines =
            [(' ', "a"), ('-', "b"), ('+', "c")].map(|(sign, text)| (sign, text.to_owned()));
        assert_eq!(
            found,
            [
                (Change::Created, None),
                (Change::Deleted, None),
                (Change::Changed, Some(lines.to_vec()))
            ]
        );
    }
}
