//! Files of text that people have saved, perhaps on Windows.
use std::path::Path;
use std::{fs, io};

/// Decodes text in UTF-8, or in UTF-16 with a byte order mark, as PowerShell writes it. Removes the mark.
///
/// # Errors
///
/// The bytes are not such text. The error names the line.
pub fn decode_text(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-32, and UTF-16 without the mark, decode to text with zero bytes.
    let is_wrong = |c| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER);
    let Some((before, _)) = text.split_once(is_wrong) else {
        return Ok(text.into_owned());
    };
    let line = before.split('\n').count();
    let name = encoding.name();
    let message = format!("line {line}: not {name} text; save the file as UTF-8");
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}

/// Reads a file with [`decode_text`].
///
/// # Errors
///
/// The file cannot be read, or is not text.
pub fn read_text_file(path: &Path) -> io::Result<String> {
    decode_text(&fs::read(path)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_text_is_decoded_or_refused_with_its_line() {
        for bytes in [
            &b"\xc3\xa9"[..],
            b"\xef\xbb\xbf\xc3\xa9",
            b"\xff\xfe\xe9\0",
            b"\xfe\xff\0\xe9",
        ] {
            assert_eq!(decode_text(bytes).unwrap(), "é", "{bytes:?}");
        }
        for (bytes, start) in [
            (&b"a\n\xe9"[..], "line 2: not UTF-8"),
            (b"a\0b\0", "line 1: not UTF-8"),
            (b"\xff\xfe\xe9", "line 1: not UTF-16LE"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1: not UTF-16LE"),
        ] {
            let error = decode_text(bytes).unwrap_err().to_string();
            assert!(error.starts_with(start), "{error}");
        }
    }
}
