//! Strings in JSON. Go also escapes the characters that are special in HTML.
//!
//! Source: Go 1.26 encoding/json/encode.go `appendString`.

/// Characters that Go escapes, and other encoders do not. In JSON they occur only in strings.
const HTML: [(char, &str); 5] = [
    ('&', "\\u0026"),
    ('<', "\\u003c"),
    ('>', "\\u003e"),
    ('\u{2028}', "\\u2028"),
    ('\u{2029}', "\\u2029"),
];

/// Escapes `&`, `<`, `>`, U+2028 and U+2029 in the JSON of another encoder, as Go does.
#[must_use]
pub fn escape_html(json: String) -> String {
    HTML.iter().fold(json, |json, (character, escape)| {
        if json.contains(*character) {
            json.replace(*character, escape)
        } else {
            json
        }
    })
}

/// Appends `bytes` as a JSON string with Go's escapes. Bytes that are not UTF-8 become replacement characters.
pub fn push_string(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            let short = match c {
                '"' => &b"\\\""[..],
                '\\' => b"\\\\",
                '\n' => b"\\n",
                '\r' => b"\\r",
                '\t' => b"\\t",
                '\u{8}' => b"\\b",
                '\u{c}' => b"\\f",
                _ => b"",
            };
            let code = u32::from(c);
            if !short.is_empty() {
                out.extend_from_slice(short);
            } else if code < 0x20 || matches!(c, '<' | '>' | '&' | '\u{2028}' | '\u{2029}') {
                out.extend_from_slice(format!("\\u{code:04x}").as_bytes());
            } else {
                out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        for _ in chunk.invalid() {
            out.extend_from_slice(b"\\ufffd");
        }
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes are those of Go 1.26.
    #[test]
    fn strings_are_escaped_as_by_go() {
        let mut out = Vec::new();
        push_string(
            &mut out,
            "a&b<c>\u{2028}\u{2029}\"\\\n\t\r\u{8}\u{c}\u{1}\u{7f}\u{fc}/".as_bytes(),
        );
        let expected =
            "\"a\\u0026b\\u003cc\\u003e\\u2028\\u2029\\\"\\\\\\n\\t\\r\\b\\f\\u0001\u{7f}\u{fc}/\"";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
        assert_eq!(
            escape_html("\"a&b<c>\"".to_owned()),
            r#""a\u0026b\u003cc\u003e""#
        );
        let mut out = Vec::new();
        push_string(&mut out, b"\xff");
        assert_eq!(out, br#""\ufffd""#);
    }
}
