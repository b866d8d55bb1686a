//! Character encoding of a configuration file.

/// Decodes a file in UTF-8, or in UTF-16 with a byte order mark, as PowerShell writes it. Removes byte order marks at
/// the beginning of lines, which concatenated files may have.
///
/// Source: go-yaml v2.4.3 readerc.go `yaml_parser_determine_encoding`.
///
/// # Errors
///
/// Returns an error if the bytes do not fit the encoding. For UTF-8 it names the line.
pub(super) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        _ => utf8(bytes),
    }?;
    Ok(text.replace("\n\u{feff}", "\n"))
}

fn utf8(bytes: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let before = &bytes[..error.valid_up_to()];
        let line = 1 + before.iter().filter(|&&byte| byte == b'\n').count();
        format!("line {line}: not UTF-8; save the file as UTF-8")
    })?;
    Ok(text.to_owned())
}

/// Decodes UTF-16. `unit` combines two bytes in the file's byte order.
fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let malformed =
        || "not UTF-16, although the file starts with a UTF-16 byte order mark".to_owned();
    let (pairs, odd_byte) = bytes.as_chunks();
    if !odd_byte.is_empty() {
        return Err(malformed());
    }
    let units: Vec<u16> = pairs.iter().map(|&pair| unit(pair)).collect();
    String::from_utf16(&units).map_err(|_| malformed())
}
