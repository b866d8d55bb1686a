//! Quoting of byte strings like Go's `%q`, and reading of quoted strings.

pub(crate) use quorate_go_std::quote;

/// Quotes each of `words` and joins them like Go prints a slice with `%q`.
pub(crate) fn quote_list(words: &[Vec<u8>]) -> String {
    let quoted: Vec<String> = words.iter().map(|w| quote(w)).collect();
    format!("[{}]", quoted.join(" "))
}

/// Reads a quoted string at the start of `text` like Go's `fmt.Sscanf("%q")`. Returns the string and the remaining
/// text.
///
/// # Errors
/// Go's text for the problem.
pub(crate) fn scan(text: &[u8]) -> Result<(Vec<u8>, &[u8]), &'static str> {
    let text = text.trim_ascii_start();
    match text {
        [] => Err("unexpected EOF"),
        [b'`', raw @ ..] => {
            let end = raw.iter().position(|b| *b == b'`');
            let end = end.ok_or("unexpected EOF")?;
            Ok((raw[..end].to_vec(), &raw[end + 1..]))
        }
        [b'"', escaped @ ..] => scan_double(escaped),
        _ => Err("expected quoted string"),
    }
}

/// Reads a double-quoted string after its opening quote. Returns the decoded string and the text after its closing
/// quote.
fn scan_double(mut text: &[u8]) -> Result<(Vec<u8>, &[u8]), &'static str> {
    let mut out = Vec::new();
    loop {
        match text {
            [] => return Err("unexpected EOF"),
            [b'"', rest @ ..] => return Ok((out, rest)),
            [b'\n', ..] => return Err("invalid syntax"),
            [b'\\', rest @ ..] => text = unescape(rest, &mut out)?,
            [byte, rest @ ..] => {
                out.push(*byte);
                text = rest;
            }
        }
    }
}

/// Decodes the escape after a backslash into `out`, and returns the remaining text.
fn unescape<'a>(text: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8], &'static str> {
    let (&letter, rest) = text.split_first().ok_or("unexpected EOF")?;
    let plain = match letter {
        b'a' => 0x07, // Bell.
        b'b' => 0x08, // Backspace.
        b'f' => 0x0c, // Form feed.
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b, // Vertical tab.
        b'\\' | b'"' => letter,
        b'x' | b'u' | b'U' => {
            let width = match letter {
                b'x' => 2,
                b'u' => 4,
                _ => 8,
            };
            let code = parse_escape_digits(rest.get(..width), 16)?;
            if letter == b'x' {
                out.push(u8::try_from(code).map_err(|_| "invalid syntax")?);
            } else {
                let c = char::from_u32(code).ok_or("invalid syntax")?;
                out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
            return Ok(&rest[width..]);
        }
        b'0'..=b'7' => {
            let code = parse_escape_digits(text.get(..3), 8)?;
            out.push(u8::try_from(code).map_err(|_| "invalid syntax")?);
            return Ok(&text[3..]);
        }
        _ => return Err("invalid syntax"),
    };
    out.push(plain);
    Ok(rest)
}

/// Returns the value of the digits of an escape. `None` means that the text ended too early, and is an error.
fn parse_escape_digits(digits: Option<&[u8]>, base: u32) -> Result<u32, &'static str> {
    let mut value = 0;
    for &byte in digits.ok_or("invalid syntax")? {
        let digit = char::from(byte).to_digit(base).ok_or("invalid syntax")?;
        value = value * base + digit;
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_print_as_go_slices() {
        assert_eq!(
            quote_list(&[b"a".to_vec(), b"b c".to_vec()]),
            r#"["a" "b c"]"#
        );
        assert_eq!(quote_list(&[]), "[]");
    }

    #[test]
    fn quoted_text_scans_to_original_bytes() {
        for bytes in [
            &b"plain"[..],
            b"",
            b"\0\xff\"\\\n",
            "\u{1f600}\u{a0}".as_bytes(),
        ] {
            let text = format!("  {} rest", quote(bytes));
            assert_eq!(scan(text.as_bytes()), Ok((bytes.to_vec(), &b" rest"[..])));
        }
        assert_eq!(scan(b"`raw\\n` x"), Ok((b"raw\\n".to_vec(), &b" x"[..])));
        assert_eq!(
            scan(br#""\101\x41\u0041\U00000041""#),
            Ok((b"AAAA".to_vec(), &b""[..]))
        );
    }

    #[test]
    fn invalid_quoting_is_rejected() {
        for text in [
            &b""[..],
            b"abc",
            b"\"open",
            b"\"\\",
            b"`open",
            br#""\q""#,
            br#""\x4""#,
            br#""\400""#,
            br#""\ud800""#,
        ] {
            assert!(scan(text).is_err(), "{text:?}");
        }
    }
}
