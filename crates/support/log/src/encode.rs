//! The two formats of a log line.
//!
//! **Shape** of the JSON format: one object per line with `level`, `ts`, `logger` if the logger has a name, `caller`,
//! `msg`, and the fields in the given order, without spaces. **Shape** of the console format: `ts`, `level`, `logger`,
//! `caller`, `msg`, and the fields as an object with spaces, separated by tabs. Source: go.uber.org/zap zapcore
//! json_encoder.go, console_encoder.go.

use std::fmt::{self, Write};

use quorate_go_std::time::push_rfc3339_micros;

use crate::Level;
use crate::caller::Caller;
use crate::options::Format;
use crate::redact::without_credentials;

/// Longest text that is written, in bytes. Longer texts are truncated.
pub(crate) const TEXT_BYTES_MAX: usize = 256 * 1024;

/// Parts of a line before the fields.
pub(crate) struct Head<'a> {
    pub(crate) level: Level,
    pub(crate) unix_micros: u64,
    /// Name of the logger, if it has one: another crate, or a part of Quorate such as `raft`.
    pub(crate) logger: Option<&'a str>,
    pub(crate) caller: Caller<'a>,
    pub(crate) message: &'a str,
}

/// Encoded fields of a line.
pub(crate) struct Fields {
    text: String,
    has_spaces: bool,
}

impl Fields {
    pub(crate) fn new(format: Format) -> Fields {
        Fields {
            text: String::new(),
            has_spaces: format == Format::Console,
        }
    }

    /// Returns the fields without braces around them.
    pub(crate) fn into_text(self) -> String {
        self.text
    }

    /// Starts a field: writes the separator if needed, the key and the colon.
    fn key(&mut self, key: &str) {
        if !self.text.is_empty() {
            self.text.push_str(if self.has_spaces { ", " } else { "," });
        }
        write_text(&mut self.text, key);
        self.text.push_str(if self.has_spaces { ": " } else { ":" });
    }

    pub(crate) fn text(&mut self, key: &str, value: &str) {
        self.key(key);
        write_text(&mut self.text, value);
    }

    /// Writes any printable value as a text.
    pub(crate) fn display(&mut self, key: &str, value: fmt::Arguments<'_>) {
        match value.as_str() {
            Some(text) => self.text(key, text),
            None => self.text(key, &value.to_string()),
        }
    }

    /// Writes a number or a boolean. These print as in JSON.
    pub(crate) fn plain(&mut self, key: &str, value: impl fmt::Display) {
        self.key(key);
        write!(self.text, "{value}").expect("a string takes all");
    }

    /// Writes a number. NaN and infinities, which JSON lacks, become the texts `NaN`, `+Inf` and `-Inf`.
    pub(crate) fn float(&mut self, key: &str, value: f64) {
        if value.is_finite() {
            self.plain(key, value);
        } else if value.is_nan() {
            self.text(key, "NaN");
        } else if value > 0.0 {
            self.text(key, "+Inf");
        } else {
            self.text(key, "-Inf");
        }
    }

    /// Writes a list of texts as a JSON array.
    pub(crate) fn list(&mut self, key: &str, values: &[String]) {
        self.key(key);
        self.text.push('[');
        for (i, value) in values.iter().enumerate() {
            if i > 0 {
                self.text.push_str(if self.has_spaces { ", " } else { "," });
            }
            write_text(&mut self.text, value);
        }
        self.text.push(']');
    }
}

/// Returns a complete line with its line feed.
pub(crate) fn line(format: Format, head: &Head<'_>, fields: &Fields) -> String {
    let mut out = String::with_capacity(96 + head.message.len() + fields.text.len());
    match format {
        Format::Json => write_json(&mut out, head, fields),
        Format::Console => write_console(&mut out, head, fields),
    }
    out.push('\n');
    out
}

/// Appends a line in zap's JSON format, without its line feed.
fn write_json(out: &mut String, head: &Head<'_>, fields: &Fields) {
    out.push_str("{\"level\":\"");
    out.push_str(head.level.as_str());
    out.push_str("\",\"ts\":\"");
    push_rfc3339_micros(out, head.unix_micros);
    out.push_str("\",");
    if let Some(logger) = head.logger {
        out.push_str("\"logger\":");
        write_text(out, logger);
        out.push(',');
    }
    out.push_str("\"caller\":\"");
    head.caller.write(out);
    out.push_str("\",\"msg\":");
    write_text(out, head.message);
    if !fields.text.is_empty() {
        out.push(',');
        out.push_str(&fields.text);
    }
    out.push('}');
}

/// Appends a line in zap's console format, without its line feed.
fn write_console(out: &mut String, head: &Head<'_>, fields: &Fields) {
    push_rfc3339_micros(out, head.unix_micros);
    out.push('\t');
    out.push_str(head.level.as_str());
    out.push('\t');
    if let Some(logger) = head.logger {
        out.push_str(logger);
        out.push('\t');
    }
    head.caller.write(out);
    out.push('\t');
    // A message must not start a new line, which would look like another record.
    write_escaped(out, &without_credentials(truncate(head.message)), |_| None);
    if !fields.text.is_empty() {
        out.push_str("\t{");
        out.push_str(&fields.text);
        out.push('}');
    }
}

/// Returns at most `TEXT_BYTES_MAX` bytes of a text, cut between two characters.
fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// Appends a text as a JSON string, truncated to `TEXT_BYTES_MAX` and without the credentials in its URLs.
fn write_text(out: &mut String, text: &str) {
    out.push('"');
    write_escaped(out, &without_credentials(truncate(text)), |c| match c {
        '"' => Some("\\\""),
        '\\' => Some("\\\\"),
        _ => None,
    });
    out.push('"');
}

/// Appends a text with JSON escapes for control characters, because a terminal would execute them. `extra_escape` returns
/// the escapes of further characters.
fn write_escaped(
    out: &mut String,
    text: &str,
    extra_escape: impl Fn(char) -> Option<&'static str>,
) {
    // Characters that need no escape are copied in runs.
    let mut run_start = 0;
    for (at, c) in text.char_indices() {
        let short_escape = match c {
            '\n' => Some("\\n"),
            '\r' => Some("\\r"),
            '\t' => Some("\\t"),
            _ => extra_escape(c),
        };
        if short_escape.is_none() && !c.is_control() {
            continue;
        }
        out.push_str(&text[run_start..at]);
        run_start = at + c.len_utf8();
        match short_escape {
            Some(escape) => out.push_str(escape),
            None => write!(out, "\\u{:04x}", u32::from(c)).expect("a string takes all"),
        }
    }
    out.push_str(&text[run_start..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(format: Format) -> String {
        let mut fields = Fields::new(format);
        fields.text("error", "a \"quoted\"\nline\u{1}");
        fields.plain("snapshot-catchup-entries", 1000);
        fields.plain("pre-vote", true);
        fields.float("share", 0.5);
        fields.float("bad", f64::NAN);
        fields.list("urls", &["http://u:p@a".to_owned(), "b".to_owned()]);
        fields.list("none", &[]);
        let caller = Caller::new("crates/server/src/main.rs", 12);
        let head = Head {
            level: Level::Warn,
            unix_micros: 1_767_366_245_123_456,
            logger: None,
            caller,
            message: "hé\\",
        };
        line(format, &head, &fields)
    }

    #[test]
    fn json_lines_have_format_of_zap() {
        let expected = concat!(
            r#"{"level":"warn","ts":"2026-01-02T15:04:05.123456Z","caller":"server/main.rs:12","msg":"hé\\","#,
            r#""error":"a \"quoted\"\nline\u0001","snapshot-catchup-entries":1000,"pre-vote":true,"share":0.5,"#,
            r#""bad":"NaN","urls":["http://***@a","b"],"none":[]}"#,
            "\n"
        );
        assert_eq!(sample(Format::Json), expected);
        let parsed: serde_json::Value = serde_json::from_str(expected).unwrap();
        assert_eq!(parsed["error"], "a \"quoted\"\nline\u{1}");
    }

    #[test]
    fn console_lines_have_format_of_zap() {
        let expected = concat!(
            "2026-01-02T15:04:05.123456Z\twarn\tserver/main.rs:12\thé\\\t",
            r#"{"error": "a \"quoted\"\nline\u0001", "snapshot-catchup-entries": 1000, "pre-vote": true, "#,
            r#""share": 0.5, "bad": "NaN", "urls": ["http://***@a", "b"], "none": []}"#,
            "\n"
        );
        assert_eq!(sample(Format::Console), expected);
    }

    #[test]
    fn control_characters_are_escaped_in_console_lines() {
        let mut fields = Fields::new(Format::Console);
        fields.text("key", "\u{1b}[2J\u{7f}\u{9b}1mé");
        let head = Head {
            level: Level::Warn,
            unix_micros: 0,
            logger: None,
            caller: Caller::new("crates/server/src/main.rs", 12),
            message: "\u{1b}c \"quoted\"\r\n",
        };
        let line = line(Format::Console, &head, &fields);
        let expected = r#"	\u001bc "quoted"\r\n	{"key": "\u001b[2J\u007f\u009b1mé"}"#;
        assert!(line.ends_with(&format!("{expected}\n")), "{line}");
    }

    #[test]
    fn long_texts_are_truncated_at_character_boundary() {
        let text = "é".repeat(TEXT_BYTES_MAX);
        let mut fields = Fields::new(Format::Json);
        fields.text("k", &text);
        assert!(fields.text.len() <= TEXT_BYTES_MAX + 10 && fields.text.ends_with("é\""));
    }
}
