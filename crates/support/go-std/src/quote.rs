//! Quoting of texts.

use std::fmt::Write as _;

/// Quotes `bytes` like Go's `strconv.Quote`: printable text stays, and everything else is escaped.
#[must_use]
pub fn quote(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() + 2);
    out.push('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            quote_char(&mut out, c);
        }
        for byte in chunk.invalid() {
            let _ = write!(out, "\\x{byte:02x}");
        }
    }
    out.push('"');
    out
}

/// Appends a character, or Go's escape for it.
fn quote_char(out: &mut String, c: char) {
    let code = u32::from(c);
    let _ = match c {
        '"' => out.write_str("\\\""),
        '\\' => out.write_str("\\\\"),
        '\u{7}' => out.write_str("\\a"),
        '\u{8}' => out.write_str("\\b"),
        '\u{c}' => out.write_str("\\f"),
        '\n' => out.write_str("\\n"),
        '\r' => out.write_str("\\r"),
        '\t' => out.write_str("\\t"),
        '\u{b}' => out.write_str("\\v"),
        _ if c.is_ascii_control() => write!(out, "\\x{code:02x}"),
        _ if is_printable(c) => out.write_char(c),
        ..='\u{ffff}' => write!(out, "\\u{code:04x}"),
        _ => write!(out, "\\U{code:08x}"),
    };
}

/// Returns true for the characters of Go's `unicode.IsPrint`: letters, marks, numbers, punctuation, symbols and the
/// plain space.
fn is_printable(c: char) -> bool {
    // `escape_debug` escapes combining marks only at the start of a text, so a letter stands before them.
    let mut pair = String::from("a");
    pair.push(c);
    let mut escaped = pair.escape_debug().skip(1);
    let is_unescaped = escaped.next() == Some(c) && escaped.next().is_none();
    // Rust escapes the single quote, but it is printable.
    is_unescaped || c == '\''
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_quoted_as_in_go() {
        for (bytes, want) in [
            (&b"plain"[..], r#""plain""#),
            (b"", r#""""#),
            (b"a\"b\\c", r#""a\"b\\c""#),
            (b"it's", r#""it's""#),
            (b"\x07\x08\x0c\n\r\t\x0b", r#""\a\b\f\n\r\t\v""#),
            (b"\0\x1b\x7f", r#""\x00\x1b\x7f""#),
            (b"\xff\xfe", r#""\xff\xfe""#),
            (b"caf\xc3\xa9", "\"caf\u{e9}\""),
            ("e\u{301}".as_bytes(), "\"e\u{301}\""),
            ("\u{301}".as_bytes(), "\"\u{301}\""),
            (
                "\u{a0}\u{200b}\u{feff}".as_bytes(),
                r#""\u00a0\u200b\ufeff""#,
            ),
            ("\u{80}".as_bytes(), r#""\u0080""#),
            ("\u{1f600}\u{e0001}".as_bytes(), "\"\u{1f600}\\U000e0001\""),
            (b"\xe2\x82", r#""\xe2\x82""#),
        ] {
            assert_eq!(quote(bytes), want);
        }
    }
}
