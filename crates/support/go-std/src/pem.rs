//! Reader of PEM files.
//!
//! It accepts text around the blocks, headers inside them, any line ends, indentation, byte order marks at the start of any line,
//! and files that were joined without a line end.
//!
//! Source: RFC 7468; Go 1.26 encoding/pem `Decode`. Differs from Go, which skips a damaged block. Then half a file looks like a
//! whole one, and a revocation or an authority is lost without a word.
use std::fmt;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, PAD};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// Base64 as Go reads it: the unused bits of the last letter may have any value.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// Contents of a PEM file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct File {
    /// Blocks in the order of the file.
    pub blocks: Vec<Block>,
    /// Lines in which other text precedes a `BEGIN`, as in a block that is commented out. They begin no block.
    pub quoted_lines: Vec<usize>,
}

/// A PEM block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// Type of the contents, such as `CERTIFICATE`.
    pub label: String,
    /// Line of its `BEGIN`, from 1.
    pub line: usize,
    /// True if the label or the headers say that the contents are encrypted.
    pub is_encrypted: bool,
    /// Decoded contents.
    pub der: Vec<u8>,
}

impl Block {
    /// Returns true if the label is that of a private key of any format.
    #[must_use]
    pub fn is_private_key(&self) -> bool {
        self.label == "PRIVATE KEY" || self.label.ends_with(" PRIVATE KEY")
    }

    /// Returns true if the label is that of a certificate of any format.
    #[must_use]
    pub fn is_certificate(&self) -> bool {
        self.label.ends_with("CERTIFICATE")
    }

    /// Returns true for parameters, such as those that OpenSSL writes before an EC key.
    #[must_use]
    pub fn is_parameters(&self) -> bool {
        self.label.ends_with(" PARAMETERS")
    }
}

/// Damage in a PEM file. Its text has the reason, the line and a remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Error {
    line: usize,
    damage: Damage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    NoEnd,
    NoBegin,
    Marker,
    Labels,
    Base64,
    Binary,
    Utf16,
}

impl Damage {
    fn at(self, line: usize) -> Error {
        Error { line, damage: self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const REWRITE: &str = "write the whole file again";
        let (reason, remedy) = match self.damage {
            Damage::NoEnd => ("a PEM block has no end", REWRITE),
            Damage::NoBegin => (
                "a PEM block has an end and no begin",
                "write the whole file again, with each BEGIN at the start of a line",
            ),
            Damage::Marker => ("the BEGIN or END of a PEM block is incomplete", REWRITE),
            Damage::Labels => (
                "a PEM block has different types at its begin and its end",
                REWRITE,
            ),
            Damage::Base64 => ("a PEM block has invalid Base64", REWRITE),
            Damage::Binary => (
                "binary data, such as DER, is mixed with PEM blocks",
                "convert each part to PEM before you join them",
            ),
            Damage::Utf16 => ("a PEM block is in UTF-16", "save it as ASCII or UTF-8"),
        };
        write!(f, "{reason} (line {}); {remedy}", self.line)
    }
}

impl std::error::Error for Error {}

/// Reads all blocks of a file. A file without any `BEGIN` or `END` has no blocks, whatever else it contains.
///
/// # Errors
/// If a block is damaged or incomplete, or if there is data beside the blocks that is no text.
pub fn read(bytes: &[u8]) -> Result<File, Error> {
    let mut reader = Reader::default();
    let text = String::from_utf8_lossy(bytes);
    let lines = text.lines().flat_map(|line| line.split('\r'));
    for (number, line) in (1..).zip(lines) {
        let mut rest = trim_start(line);
        while !rest.is_empty() {
            rest = trim_start(reader.read_part(rest, number)?);
        }
    }
    if let Some(block) = reader.open {
        return Err(Damage::NoEnd.at(block.line));
    }
    if let Some(line) = reader.binary_line
        && !reader.file.blocks.is_empty()
    {
        return Err(Damage::Binary.at(line));
    }
    Ok(reader.file)
}

#[derive(Default)]
struct Reader {
    file: File,
    /// Block whose `END` has not come yet. Its `der` is still Base64.
    open: Option<Block>,
    /// First line outside the blocks that is no text.
    binary_line: Option<usize>,
}

impl Reader {
    /// Consumes the next part of `text`, the unread rest of the line with the number `line`. Within a block, that is
    /// its `END` marker, a header, or Base64 up to a marker. Returns what remains of the line, which is always shorter.
    fn read_part<'a>(&mut self, text: &'a str, line: usize) -> Result<&'a str, Error> {
        let Some(mut block) = self.open.take() else {
            return self.read_outside(text, line);
        };
        if let Some(marker) = text.strip_prefix(END) {
            let (label, rest) = split_marker(marker).ok_or(Damage::NoEnd.at(block.line))?;
            if label != block.label {
                return Err(Damage::Labels.at(line));
            }
            block.der = BASE64
                .decode(&block.der)
                .map_err(|_| Damage::Base64.at(block.line))?;
            self.file.blocks.push(block);
            return Ok(rest);
        }
        let (data, mut rest) = text.split_at(text.find(DASHES).unwrap_or(text.len()));
        // Dashes that begin no `END` marker, such as the next `BEGIN`, mean that this block is incomplete.
        if data.is_empty() {
            return Err(Damage::NoEnd.at(block.line));
        } else if data.contains(':') && block.der.is_empty() {
            // This is a header line, which only comes before the Base64.
            block.is_encrypted |= data.starts_with("Proc-Type:") && data.contains("ENCRYPTED");
            rest = "";
        } else {
            let letters = data.bytes().filter(|byte| !byte.is_ascii_whitespace());
            block.der.extend(letters);
        }
        self.open = Some(block);
        Ok(rest)
    }

    /// Consumes a `BEGIN` marker, which opens a block, or else a whole line of the text around the blocks. Returns what
    /// remains of the line. Fails for a stray `END`, a truncated `BEGIN` or UTF-16, and records binary data and
    /// `BEGIN`s in the middle of a line.
    fn read_outside<'a>(&mut self, text: &'a str, line: usize) -> Result<&'a str, Error> {
        if let Some(marker) = text.strip_prefix(BEGIN) {
            let (label, rest) = split_marker(marker).ok_or(Damage::Marker.at(line))?;
            self.open = Some(Block {
                label: label.to_owned(),
                line,
                is_encrypted: label == "ENCRYPTED PRIVATE KEY",
                der: Vec::new(),
            });
            return Ok(rest);
        }
        // A line of dashes, or one such as "-----END OF NOTES", is text.
        if text.strip_prefix(END).and_then(split_marker).is_some() {
            return Err(Damage::NoBegin.at(line));
        } else if text.len() > DASHES.len() && BEGIN.starts_with(text) {
            return Err(Damage::Marker.at(line));
        } else if text.contains("-\0B\0E\0G\0I\0N") {
            return Err(Damage::Utf16.at(line));
        }
        // These control bytes are DER tags, some of which occur in every certificate, key and revocation list. Zeros are
        // allowed as padding.
        if text.contains(|letter| ('\x01'..='\x06').contains(&letter)) {
            self.binary_line.get_or_insert(line);
        }
        if text.contains(BEGIN) {
            self.file.quoted_lines.push(line);
        }
        Ok("")
    }
}

/// Removes white space, byte order marks, and the bytes with which C and DOS end a text.
fn trim_start(text: &str) -> &str {
    text.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\0' | '\x1a'))
}

/// Splits the text after `-----BEGIN ` or `-----END ` into the label and the text after the closing dashes.
fn split_marker(text: &str) -> Option<(&str, &str)> {
    text.split_once(DASHES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "-----BEGIN A-----\nAQID\n-----END A-----\n";
    const B: &str = "-----BEGIN B-----\nBAUG\n-----END B-----\n";

    fn contents(text: impl AsRef<[u8]>) -> Vec<u8> {
        let blocks = read(text.as_ref()).unwrap().blocks;
        blocks.into_iter().flat_map(|block| block.der).collect()
    }

    #[test]
    fn every_block_of_joined_files_is_read() {
        let indented: String = B.lines().map(|line| format!(" \t{line} \n")).collect();
        for text in [
            format!("\u{feff}{A}\u{feff}{B}"),
            format!("{}{B}", A.trim_end()),
            format!("{}\u{feff}{B}", A.trim_end()),
            format!("{}Bag Attributes\n  localKeyID: 01\n{B}", A.trim_end()),
            format!("{A}{indented}"),
            format!("{A}{B}").replace('\n', "\r\n"),
            format!("{A}{B}").replace('\n', "\r"),
            format!("{A}{B}").replace('\n', " "),
            format!("Certificate:\n  Data: 1\n{A}-----\n----------\n-----END\n{B}bye"),
            format!("{A}\0{B}\x1a"),
        ] {
            assert_eq!(contents(&text), [1, 2, 3, 4, 5, 6], "{text:?}");
        }
        assert_eq!(contents([b"J\xfcrgen\n", A.as_bytes()].concat()), [1, 2, 3]);
    }

    #[test]
    fn block_that_is_commented_out_is_reported_and_not_read() {
        let comment: String = B.lines().map(|line| format!("# {line}\n")).collect();
        let file = read(format!("{A}{comment}").as_bytes()).unwrap();
        assert_eq!((file.blocks.len(), file.quoted_lines), (1, vec![4]));
    }

    #[test]
    fn headers_tell_that_a_key_is_encrypted() {
        let text = A.replace("AQID", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES,00\n\nAQID");
        assert!(read(text.as_bytes()).unwrap().blocks[0].is_encrypted);
    }

    #[test]
    fn block_that_is_cut_anywhere_is_an_error() {
        for cut in "-----B".len()..A.trim_end().len() {
            let head = &A[..cut];
            for text in [
                format!("{B}{head}"),
                format!("{head}{B}"),
                format!("{head}\n{B}"),
            ] {
                assert!(read(text.as_bytes()).is_err(), "{text:?}");
            }
        }
        for cut in 1..=A.find(END).unwrap() {
            let text = format!("{B}{}", &A[cut..]);
            assert!(read(text.as_bytes()).is_err(), "{text:?}");
        }
    }

    #[test]
    fn errors_have_the_reason_and_the_line() {
        let utf16: String = B.chars().flat_map(|letter| [letter, '\0']).collect();
        for (tail, reason) in [
            ("-----BEGIN A-----\nAQID", "no end (line 4)"),
            ("AQID\n-----END A-----", "no begin (line 5)"),
            ("-----BEGIN A-----\nA*\n-----END A-----", "Base64 (line 4)"),
            ("-----BEGIN A-----\n-----END B-----", "its end (line 5)"),
            ("0\x03\x02\x01\x01", "mixed with PEM blocks (line 4)"),
            (&utf16, "UTF-16 (line 4)"),
        ] {
            let error = read(format!("{A}{tail}").as_bytes()).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
        assert_eq!(contents("0\x03\x02\x01\x01"), []);
    }
}
