//! Keys and ranges as text.
use std::fmt::Write as _;

/// Returns true for the bytes that end a segment of a key.
#[must_use]
pub fn is_separator(byte: u8) -> bool {
    matches!(byte, b'/' | b':')
}

/// Returns true for a character that cannot be seen, looks like a blank, or moves other text.
///
/// Source: Unicode 16, the category `Cc` and the properties `White_Space` and `Default_Ignorable_Code_Point`.
#[must_use]
pub fn is_invisible(c: char) -> bool {
    c.is_control()
        || c.is_whitespace() && c != ' '
        || matches!(
            u32::from(c),
            0xad | 0x34f | 0x61c | 0x115f | 0x1160 | 0x17b4 | 0x17b5 | 0x180b..=0x180f | 0x200b..=0x200f | 0x202a..=0x202e
                | 0x2060..=0x206f | 0x3164 | 0xfe00..=0xfe0f | 0xfeff | 0xffa0 | 0xfff0..=0xfffb | 0x1_bca0..=0x1_bca3
                | 0x1_d173..=0x1_d17a | 0xe_0000..=0xe_0fff
        )
}

/// Returns a key as text without loss: a backslash is doubled, and each byte of an [invisible](is_invisible) character or of
/// invalid UTF-8 is `\xNN`.
#[must_use]
pub fn escape(key: &[u8]) -> String {
    fn push_hex(text: &mut String, bytes: &[u8]) {
        for byte in bytes {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && *byte != b'\\';
    if key.iter().all(is_plain)
        && let Ok(plain) = str::from_utf8(key)
    {
        return plain.to_owned();
    }
    let mut text = String::with_capacity(key.len());
    for chunk in key.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => text.push_str("\\\\"),
                c if is_invisible(c) => push_hex(&mut text, c.encode_utf8(&mut [0; 4]).as_bytes()),
                c => text.push(c),
            }
        }
        push_hex(&mut text, chunk.invalid());
    }
    text
}

/// Works like [`escape`] on at most `bytes_max` of a key, and marks a cut with `…`.
#[must_use]
pub fn escape_start(key: &[u8], bytes_max: usize) -> String {
    if key.len() > bytes_max {
        escape(&key[..bytes_max]) + "…"
    } else {
        escape(key)
    }
}

/// Returns the beginning of a member's name, or its id if it has no name yet.
#[must_use]
pub fn member_name(id: u64, name: &str) -> String {
    const NAME_BYTES_MAX: usize = 64;
    match name {
        "" => format!("{id:x}"),
        name => escape_start(name.as_bytes(), NAME_BYTES_MAX),
    }
}

/// Reverses [`escape`]. Any other backslash stands for itself.
#[must_use]
pub fn unescape(text: &str) -> Vec<u8> {
    let mut key = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        key.extend(before.bytes());
        let digits = after.strip_prefix('x').and_then(|digits| digits.get(..2));
        if let Some(digits) = digits
            && let Ok(byte) = u8::from_str_radix(digits, 16)
        {
            key.push(byte);
            rest = &after["xNN".len()..];
        } else {
            key.push(b'\\');
            rest = after.strip_prefix('\\').unwrap_or(after);
        }
    }
    key.extend(rest.bytes());
    key
}

/// Returns the end of the range with all keys that have a prefix, as a request has it.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![0],
    }
}

/// Returns the longest prefix that all keys in the range of a request have.
#[must_use]
pub fn common_prefix<'a>(key: &'a [u8], end: &[u8]) -> &'a [u8] {
    match end {
        // A single key.
        [] => return key,
        // All keys from `key` on.
        [0] => return &[],
        _ => {}
    }
    let shared_len = key.iter().zip(end).take_while(|(a, b)| a == b).count();
    // `end` is excluded from the range. If it is the prefix end of `key` cut one byte later, all keys share that byte
    // too: every key in `ab .. ac` begins with `ab`.
    match key.get(..=shared_len) {
        Some(longer) if prefix_end(longer) == end => longer,
        _ => &key[..shared_len],
    }
}

/// Describes the range of a request in at most about twice `bytes_max`: `KEY`, `PREFIX*` or `FROM .. TO`.
#[must_use]
pub fn range_text(key: &[u8], end: &[u8], bytes_max: usize) -> String {
    let text = |key| escape_start(key, bytes_max);
    match (key, end) {
        (_, []) => text(key),
        ([] | [0], [0]) => "*".to_owned(),
        (_, [0]) => format!("{} ..", text(key)),
        _ if is_prefix(key, end) => format!("{}*", text(key)),
        _ => format!("{} .. {}", text(key), text(end)),
    }
}

/// Returns true if a range has exactly the keys that begin with its common prefix.
fn is_prefix(key: &[u8], end: &[u8]) -> bool {
    matches!((key, end), ([] | [0], [0]))
        || common_prefix(key, end) == key && prefix_end(key) == end
}

/// Returns a key or a prefix as an argument of `undo`. It is given in hexadecimal if it has any character that JSON would escape or
/// that a terminal or a shell would change, or if it looks like a flag.
#[must_use]
pub fn key_argument(key: &[u8]) -> String {
    let text = escape(key);
    let is_plain = |c: char| c.is_alphanumeric() || "/_.:,+-=@ ".contains(c);
    match text.chars().all(is_plain) && !text.starts_with('-') {
        true => format!("'{text}'"),
        false => {
            let digits = String::from_iter(key.iter().map(|byte| format!("{byte:02x}")));
            format!("--prefix-hex {digits}")
        }
    }
}

/// Quotes a word for a POSIX shell.
#[must_use]
pub fn quote_word(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_comes_back_from_its_text() {
        for key in [
            &b"/a/\xff\x00"[..],
            b"\\x41\\",
            "größe\u{9b}\n".as_bytes(),
            b"",
        ] {
            assert!(!escape(key).contains(char::is_control));
            assert_eq!(unescape(&escape(key)), key);
        }
        assert_eq!(unescape("a\\b\\xé"), "a\\b\\xé".as_bytes());
    }

    #[test]
    fn ranges_are_described_and_covered_by_their_common_prefix() {
        for (key, end, text, prefix) in [
            ("/a", "", "/a", "/a"),
            ("/a/", "/a0", "/a/*", "/a/"),
            ("/a/k", "/a0", "/a/k .. /a0", "/a/"),
            ("/ab", "/ax", "/ab .. /ax", "/a"),
            ("\0", "\0", "*", ""),
            ("/a", "\0", "/a ..", ""),
        ] {
            let key = key.as_bytes();
            let end = end.as_bytes();
            assert_eq!(
                (&*range_text(key, end, 9), common_prefix(key, end)),
                (text, prefix.as_bytes())
            );
        }
    }

    #[test]
    fn characters_that_hide_or_reorder_text_are_escaped() {
        for (key, text) in [
            ("\u{202e}gnp.exe", r"\xe2\x80\xaegnp.exe"),
            ("ad\u{200b}min", r"ad\xe2\x80\x8bmin"),
            ("a\u{a0}b c", r"a\xc2\xa0b c"),
            ("größe/鍵", "größe/鍵"),
        ] {
            assert_eq!(escape(key.as_bytes()), text);
        }
    }

    #[test]
    fn prefix_of_a_command_is_plain_or_hexadecimal() {
        for (prefix, words) in [
            (&b"/a-1/"[..], "'/a-1/'"),
            (b"", "''"),
            ("/配置/a b".as_bytes(), "'/配置/a b'"),
            ("\u{3164}".as_bytes(), "--prefix-hex e385a4"),
            (b"-x", "--prefix-hex 2d78"),
            (b"'\xff\n", "--prefix-hex 27ff0a"),
        ] {
            assert_eq!(key_argument(prefix), words);
        }
    }
}
