//! Values as text, and the differences between versions.
use std::fmt::Write as _;

use quorate_insight::service::{Author, HistoryResponse, Version};
use quorate_insight::text::is_invisible;
use quorate_kubernetes::{Secrets, View, decode_at};
use serde::Serialize;

use crate::diff::{DiffLine, diff};

/// Most bytes of a binary value that are shown.
const BINARY_BYTES_MAX: usize = 16 << 10;
/// Deepest level of JSON that is indented.
const INDENT_MAX: usize = 16;

/// Bounds of the work on versions. Without them, a value of short items can need a hundred times its size.
#[derive(Debug)]
pub struct Limits {
    /// Most fields and items of an object of Kubernetes that are decoded.
    nodes: usize,
    /// Most bytes and lines of the text of a value. A difference has at most those of two texts.
    text_bytes: usize,
    lines: usize,
    /// Memory of the described versions from which further ones are only listed, in bytes.
    page_bytes: usize,
}

impl Limits {
    /// No bounds, for a program of the user.
    pub const NONE: Self = Self {
        nodes: usize::MAX,
        text_bytes: usize::MAX,
        lines: usize::MAX,
        page_bytes: usize::MAX,
    };
    /// Bounds of a call of the console.
    pub(crate) const CONSOLE: Self = Self {
        nodes: 64_000,
        text_bytes: 512 << 10,
        lines: 20_000,
        page_bytes: 256 << 10,
    };
}

/// Parts of a value that are shown only on request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extras {
    /// The data of Secrets.
    pub secrets: bool,
    /// The `managedFields` of objects of Kubernetes.
    pub managed_fields: bool,
}

/// Approximate memory of a line of a difference without its text, in bytes.
const LINE_BYTES: usize = 128;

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
    /// True if the end of the text is left out.
    pub is_cut: bool,
    /// Manager that has changed an object of Kubernetes last.
    pub manager: Option<String>,
}

impl Value {
    /// Formats a stored value for display, within `limits`: as a Kubernetes object, indented JSON, text, or else a
    /// hexadecimal dump.
    ///
    /// `key` helps to recognize a Secret. `revision` is shown as an object's `resourceVersion`, unless it is 0.
    #[must_use]
    pub fn new(key: &[u8], value: &[u8], revision: i64, extras: Extras, limits: &Limits) -> Self {
        let view = View {
            secrets: if extras.secrets {
                Secrets::Show
            } else {
                Secrets::Hide
            },
            nodes_max: limits.nodes,
            revision: (revision > 0).then_some(revision),
            shows_managed_fields: extras.managed_fields,
        };
        let decoded = decode_at(key, value, view);
        let is_text =
            |text: &&str| !text.contains(|c: char| c.is_control() && !c.is_ascii_whitespace());
        let is_json = |text: &str| {
            text.starts_with(['{', '['])
                && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
        };
        let (format, source) = match (&decoded, str::from_utf8(value).ok().filter(is_text)) {
            // An empty kind marks JSON that is no Kubernetes object, but contained a Secret. `yaml` is then JSON with
            // that part hidden.
            (Some(json), _) if json.kind.is_empty() => (Format::Json, &*json.yaml),
            (Some(object), _) => (Format::Kubernetes, &*object.yaml),
            (None, Some(text)) if is_json(text) => (Format::Json, text),
            (None, Some(text)) => (Format::Text, text),
            (None, None) => (Format::Binary, &*dump(value)),
        };
        let mut out = Output {
            text: String::new(),
            lines: 1,
            limits,
        };
        let mut written = (format == Format::Json)
            .then(|| indent(source, &mut out))
            .flatten();
        // JSON that is too long with its indentation may fit as it is.
        if written.is_none() && (format != Format::Json || source.len() <= limits.text_bytes) {
            (out.text, out.lines) = (String::new(), 1);
            written = source.chars().try_for_each(|c| out.push(c));
        }
        let is_dump_cut = format == Format::Binary && value.len() > BINARY_BYTES_MAX;
        Self {
            format,
            text: out.text,
            bytes: value.len(),
            has_hidden_data: decoded
                .as_ref()
                .is_some_and(|object| object.has_hidden_data),
            is_cut: written.is_none() || is_dump_cut,
            manager: decoded.and_then(|object| object.manager),
        }
    }
}

/// A text that stays within limits, and has no character that could hide or move others.
struct Output<'a> {
    text: String,
    lines: usize,
    limits: &'a Limits,
}

impl Output<'_> {
    /// Appends a character, escaped as in JSON if it is invisible. Returns `None` if the text is full.
    fn push(&mut self, c: char) -> Option<()> {
        self.lines += usize::from(c == '\n');
        if self.text.len() >= self.limits.text_bytes || self.lines > self.limits.lines {
            return None;
        }
        match c {
            '\r' => self.text.push_str("\\r"),
            '\x0c' => self.text.push_str("\\f"),
            _ if is_invisible(c) && !matches!(c, '\n' | '\t') => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    let _ = write!(self.text, "\\u{unit:04x}");
                }
            }
            _ => self.text.push(c),
        }
        Some(())
    }
}

/// Appends valid JSON to `out` with indentation. It works on the text, so that the order of fields and the digits of
/// numbers are preserved. Returns `None` if the output is full.
fn indent(json: &str, out: &mut Output) -> Option<()> {
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut is_escaped = false;
    for c in json.chars() {
        if in_string {
            out.push(c)?;
            match c {
                _ if is_escaped => is_escaped = false,
                '\\' => is_escaped = true,
                '"' => in_string = false,
                _ => {}
            }
            continue;
        }
        if c.is_ascii_whitespace() {
            continue;
        }
        // The depth grows at the first character after a bracket, so that an empty pair can be recognized.
        let follows_opening = out.text.ends_with(['{', '[']);
        let is_closing = matches!(c, '}' | ']');
        if follows_opening {
            depth += 1;
        }
        if is_closing {
            depth = depth.saturating_sub(1);
        }
        // An empty object or array stays on one line.
        let is_empty_pair = follows_opening && is_closing;
        if !is_empty_pair && (follows_opening || is_closing || out.text.ends_with(',')) {
            out.push('\n')?;
            out.text
                .extend(std::iter::repeat_n("  ", depth.min(INDENT_MAX)));
        }
        out.push(c)?;
        if c == ':' {
            out.text.push(' ');
        }
        in_string = c == '"';
    }
    Some(())
}

/// Returns a hexadecimal dump of at most [`BINARY_BYTES_MAX`]: lines with an offset, 16 bytes, and their ASCII characters.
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
    /// Reason why that difference has no line.
    pub diff_note: Option<&'static str>,
    /// Its origin, if that is known.
    pub author: Option<Author>,
    /// True if only the beginnings of the two values are compared.
    pub is_diff_cut: bool,
    /// True if value and difference are left out. A page that begins with this version has them.
    pub is_omitted: bool,
}

impl Shown {
    /// Returns the description of a version without its value and diff. A put counts as omitted until `describe` fills
    /// them in.
    fn listed(version: &Version) -> Self {
        Self {
            revision: version.revision,
            unix_ms: version.unix_ms,
            change: match version.version {
                0 => Change::Deleted,
                1 => Change::Created,
                _ => Change::Changed,
            },
            version: version.version,
            lease: (version.lease != 0).then(|| format!("{:016x}", version.lease)),
            value: None,
            diff: None,
            diff_note: None,
            author: version.author.clone(),
            is_diff_cut: false,
            is_omitted: version.version > 0,
        }
    }

    /// Returns the approximate memory of its diff and its value.
    fn memory_bytes(&self) -> usize {
        let lines = self.diff.iter().flatten();
        let diff_bytes: usize = lines.map(|(_, line)| LINE_BYTES + line.len()).sum();
        let value_bytes = self.value.as_ref().map_or(0, |value| value.text.len());
        diff_bytes + value_bytes
    }
}

/// Formats the versions in `history`, the newest first, each with its value and its diff from the previous version.
///
/// If `history.has_more` and it has several versions, the oldest only serves as the base of a diff and is not returned,
/// so `history` should have one more than is wanted. Once `limits` are used up or the server has omitted a value, the
/// remaining versions are listed without values.
#[must_use]
pub fn describe(
    key: &[u8],
    history: &HistoryResponse,
    extras: Extras,
    limits: &Limits,
) -> Vec<Shown> {
    let versions = &history.versions;
    let decode = |at: usize| {
        let put = versions.get(at).filter(|version| version.version > 0)?;
        Some(Value::new(key, &put.value.0, put.revision, extras, limits))
    };
    let is_last_for_comparison = history.has_more && versions.len() > 1;
    let count = versions.len() - usize::from(is_last_for_comparison);
    let mut described = Vec::from_iter(versions[..count].iter().map(Shown::listed));
    // Each value is decoded once: it is the older side of one diff, and then the newer side of the next.
    let mut value = decode(0);
    let mut bytes = 0;
    for (at, shown) in described.iter_mut().enumerate() {
        let version = &versions[at];
        let previous = versions.get(at + 1);
        let lacks_values =
            version.is_omitted || previous.is_some_and(|previous| previous.is_omitted);
        if lacks_values || bytes >= limits.page_bytes {
            break;
        }
        let previous_value = decode(at + 1);
        if let (Some(old), Some(new)) = (&previous_value, &value) {
            let lines = diff(&old.text, &new.text);
            if lines.is_empty() {
                let is_same = previous.is_some_and(|previous| previous.value == version.value);
                shown.diff_note = Some(if is_same {
                    "the value is the same"
                } else {
                    "the values differ only in parts that are not shown"
                });
            }
            shown.diff = Some(lines);
            shown.is_diff_cut = old.is_cut || new.is_cut;
        }
        shown.value = std::mem::replace(&mut value, previous_value);
        shown.is_omitted = false;
        bytes += shown.memory_bytes();
    }
    described
}

#[cfg(test)]
mod tests {
    use quorate_insight::service::Binary;

    use super::*;

    #[test]
    fn values_get_the_format_that_fits() {
        let json = Value::new(
            b"k",
            br#"{"z":1.10, "a":[{},"\\\",[",2]}"#,
            0,
            Extras::default(),
            &Limits::NONE,
        );
        assert_eq!(
            json.text,
            "{\n  \"z\": 1.10,\n  \"a\": [\n    {},\n    \"\\\\\\\",[\",\n    2\n  ]\n}"
        );
        let formats = [&b"{oops\n"[..], b"\x1b[2J", b"\xff"]
            .map(|value| Value::new(b"k", value, 0, Extras::default(), &Limits::NONE).format);
        assert_eq!(formats, [Format::Text, Format::Binary, Format::Binary]);
    }

    #[test]
    fn unknown_format_is_hidden_under_the_key_of_a_secret() {
        for (key, is_hidden) in [
            ("/registry/secrets/a/b", true),
            ("/own/secrets/a/b", true),
            ("/registry/pods/secrets/b", false),
        ] {
            let value = Value::new(
                key.as_bytes(),
                b"hunter2",
                0,
                Extras::default(),
                &Limits::NONE,
            );
            assert_eq!(
                (value.has_hidden_data, value.text.contains("hunter2")),
                (is_hidden, !is_hidden)
            );
        }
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
            b"k",
            &HistoryResponse {
                versions,
                has_more: true,
                ..HistoryResponse::default()
            },
            Extras::default(),
            &Limits::NONE,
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

    #[test]
    fn text_of_a_value_cannot_overwrite_or_reorder_itself() {
        for (value, text) in [
            ("a: 1\r  + a: 2\x0c\n\tb", "a: 1\\r  + a: 2\\f\n\tb"),
            ("[\"\u{202e}x\"]", "[\n  \"\\u202ex\"\n]"),
        ] {
            assert_eq!(
                Value::new(b"k", value.as_bytes(), 0, Extras::default(), &Limits::NONE).text,
                text
            );
        }
    }
}
