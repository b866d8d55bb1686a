//! One line of the audit log, and the bounds of its size.
use std::borrow::Cow;

use serde::Serialize;

/// Most keys in a line.
pub const KEYS_MAX: usize = 128;
/// Most bytes of each, before it is escaped.
pub const KEY_BYTES_MAX: usize = 1_024;
const METHOD_BYTES_MAX: usize = 32;

/// One line. It has no place for a value, a password or a token. All texts are [escaped](crate::text::escape).
#[derive(Debug, Default)]
pub struct Line<'a> {
    /// User, or else the common name of the certificate.
    pub user: &'a str,
    /// Address of the client; empty for the server's own actions.
    pub address: &'a str,
    /// Name of the method.
    pub method: &'a str,
    /// The first keys and ranges.
    pub keys: &'a [String],
    /// Number of the others.
    pub more_keys: usize,
    /// Other things that the call names, such as a user, a member or a lease.
    pub target: &'a str,
    /// `ok`, or the error.
    pub result: &'a str,
    /// Revision that the call has made. No other line has the same.
    pub revision: Option<i64>,
    /// Revision in the response of a call that has made none.
    pub header_revision: Option<i64>,
    /// True if the line is made from the log alone.
    pub is_recovered: bool,
    /// Number of deleted keys.
    pub deleted: Option<u64>,
    /// Outcome of a transaction's compares.
    pub succeeded: Option<bool>,
}

/// Most bytes that the texts of a line have in the file.
pub(super) struct Sizes {
    pub(super) user: usize,
    keys: usize,
    target: usize,
    result: usize,
}

impl Sizes {
    pub(super) const FULL: Self = Self {
        user: 256,
        keys: 6 << 10,
        target: 1 << 10,
        result: 256,
    };
    pub(super) const SHORT: Self = Self {
        user: 128,
        keys: 192,
        target: 128,
        result: 128,
    };
}

/// A line as the file has it.
#[derive(Serialize)]
struct Written<'a> {
    user: Cow<'a, str>,
    address: &'a str,
    method: Cow<'a, str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more_keys: Option<usize>,
    #[serde(skip_serializing_if = "str::is_empty")]
    target: Cow<'a, str>,
    result: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    header_revision: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    succeeded: Option<bool>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    recovered: bool,
}

/// Returns the last revision that a complete line of a file claims.
#[must_use]
pub fn last_revision(lines: &str) -> Option<i64> {
    let (complete_lines, _) = lines.rsplit_once('\n')?;
    // This cannot match within a text, where a quotation mark is escaped.
    let (_, after_name) = complete_lines.rsplit_once(",\"revision\":")?;
    after_name.split([',', '}']).next()?.parse().ok()
}

impl Line<'_> {
    /// Returns the line for serialization, with its texts truncated to `sizes`. Keys that do not fit are left out and
    /// counted in `more_keys`, except that the first key is always kept, and truncated if needed.
    pub(super) fn within(&self, sizes: &Sizes) -> impl Serialize {
        let mut keys = Vec::new();
        let mut keys_bytes = 0;
        for key in self.keys {
            // Each key has two quotation marks and a comma.
            keys_bytes += key.chars().map(json_len).sum::<usize>() + 3;
            if keys_bytes > sizes.keys && !keys.is_empty() {
                break;
            }
            keys.push(cut(key, sizes.keys));
        }
        let omitted_keys = self.more_keys + self.keys.len() - keys.len();
        Written {
            user: cut(self.user, sizes.user),
            address: self.address,
            method: cut(self.method, METHOD_BYTES_MAX),
            more_keys: (omitted_keys > 0).then_some(omitted_keys),
            keys,
            target: cut(self.target, sizes.target),
            result: cut(self.result, sizes.result),
            revision: self.revision,
            header_revision: self.header_revision,
            recovered: self.is_recovered,
            deleted: self.deleted,
            succeeded: self.succeeded,
        }
    }
}

/// Returns the most bytes that a character has in a string of JSON.
fn json_len(c: char) -> usize {
    match c {
        '"' | '\\' => 2,
        ..' ' => 6,
        _ => c.len_utf8(),
    }
}

/// Returns the start of a text that has at most `bytes_max` in JSON, and marks a cut with `…`.
pub(super) fn cut(text: &str, bytes_max: usize) -> Cow<'_, str> {
    let mut bytes = 0;
    for (at, c) in text.char_indices() {
        bytes += json_len(c);
        if bytes > bytes_max {
            return format!("{}…", &text[..at]).into();
        }
    }
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_revision_is_in_no_key_and_no_torn_line() {
        let lines = "{\"a\":1,\"revision\":7}\n{\"keys\":[\",\\\"revision\\\":8\"],\"header_revision\":9}\n{\"a\":1,\"revision\":1";
        assert_eq!((last_revision(lines), last_revision("")), (Some(7), None));
    }

    #[test]
    fn no_text_makes_a_line_longer_than_its_bound() {
        for (text, key) in [("\\", "\\".repeat(9_000)), ("\0", "k".repeat(60))] {
            let text = text.repeat(9_000);
            let line = Line {
                user: &text,
                address: "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535",
                method: &text,
                keys: &vec![key; KEYS_MAX],
                more_keys: 1 << 30,
                target: &text,
                result: &text,
                revision: None,
                header_revision: Some(i64::MAX),
                is_recovered: true,
                deleted: Some(u64::MAX),
                succeeded: Some(false),
            };
            let time = r#""time":"2026-12-28T04:04:38.174000Z","#;
            let len = |sizes| time.len() + serde_json::to_vec(&line.within(sizes)).unwrap().len();
            assert!(len(&Sizes::FULL) < 8 << 10 && len(&Sizes::SHORT) < 1 << 10);
        }
    }
}
