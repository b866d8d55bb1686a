//! Reader of PEM blocks.
//!
//! It accepts text around the blocks, headers inside them, any line ends, and a byte order mark.
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// A PEM block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    /// Type of the contents, such as `CERTIFICATE`.
    pub(crate) label: String,
    /// True if the headers say that the contents are encrypted.
    pub(crate) is_encrypted: bool,
    pub(crate) der: Vec<u8>,
}

/// Returns all blocks of a text.
///
/// Differs from Go: a block without its end, or with other letters than those of Base64, is an error. Go skips it, and then the
/// first half of a file that is being written looks like a whole one.
pub(crate) fn read_blocks(text: &[u8]) -> Result<Vec<Block>, &'static str> {
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    let mut blocks = Vec::new();
    let mut open: Option<(String, bool, Vec<u8>)> = None;
    for line in text.split(|byte| matches!(byte, b'\n' | b'\r')) {
        let line = line.trim_ascii();
        if let Some(label) = marker(line, b"-----BEGIN ") {
            open = Some((label, false, Vec::new()));
        } else if let Some(end) = marker(line, b"-----END ") {
            let Some((label, is_encrypted, base64)) = open.take() else {
                continue;
            };
            if label != end {
                return Err("a PEM block has different types at its begin and its end");
            }
            let is_encrypted = is_encrypted || label == "ENCRYPTED PRIVATE KEY";
            let der = STANDARD.decode(base64);
            let der = der.map_err(|_| "a PEM block has invalid Base64")?;
            blocks.push(Block {
                label,
                is_encrypted,
                der,
            });
        } else if let Some((_, is_encrypted, base64)) = &mut open {
            if line.contains(&b':') {
                *is_encrypted |= line.starts_with(b"Proc-Type:") && line.ends_with(b"ENCRYPTED");
            } else {
                base64.extend(line.iter().filter(|byte| !byte.is_ascii_whitespace()));
            }
        }
    }
    match open {
        None => Ok(blocks),
        Some(_) => Err("a PEM block has no end"),
    }
}

/// Returns the label of a `BEGIN` or `END` line, such as `CERTIFICATE`, if the line starts with `prefix`.
fn marker(line: &[u8], prefix: &[u8]) -> Option<String> {
    let label = line.strip_prefix(prefix)?.strip_suffix(b"-----")?;
    Some(String::from_utf8_lossy(label).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_around_blocks_and_windows_line_ends_are_accepted() {
        let text = "\u{feff}Certificate:\r\n  Data: 1\r\n-----BEGIN A-----\r\nAQ\r\n ID \r\n-----END A-----\r\nbye";
        let blocks = read_blocks(text.as_bytes()).unwrap();
        assert_eq!(blocks.len(), 1);
        assert_eq!(blocks[0].label, "A");
        assert_eq!(blocks[0].der, [1, 2, 3]);
    }

    #[test]
    fn headers_tell_that_a_key_is_encrypted() {
        let text = b"-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAQID\n-----END RSA PRIVATE KEY-----";
        assert!(read_blocks(text).unwrap()[0].is_encrypted);
    }

    #[test]
    fn half_written_blocks_are_errors() {
        let error = |text: &str| read_blocks(text.as_bytes()).unwrap_err();
        assert!(error("-----BEGIN A-----\nAQID").contains("no end"));
        assert!(error("-----BEGIN A-----\nA*\n-----END A-----").contains("Base64"));
        assert!(error("-----BEGIN A-----\n-----END B-----").contains("types"));
    }
}
