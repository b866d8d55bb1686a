//! The keys of a key file.
use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};

const KEY_BYTES: usize = 32;
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Keys for encryption. The first one encrypts, and all decrypt.
#[derive(Clone)]
pub struct Keys(Vec<Key>);

#[derive(Clone)]
pub(crate) struct Key([u8; KEY_BYTES]);

/// Reason why a text is no key file. It never has a part of the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// The line with this number is no key.
    #[error(
        "line {0} is not a 32-byte key in hexadecimal or base64; generate one with `openssl rand -hex 32`"
    )]
    Line(usize),
    /// There is no key.
    #[error("it contains no key; generate one with `openssl rand -hex 32`")]
    Empty,
}

impl Keys {
    /// Parses a key file: one key on each line. Empty lines, and comments from `#` on, are left out.
    ///
    /// # Errors
    /// See [`KeyFileError`].
    pub fn parse(bytes: &[u8]) -> Result<Self, KeyFileError> {
        let text = String::from_utf8_lossy(bytes);
        let mut keys = Vec::new();
        let text = text.trim_start_matches(BYTE_ORDER_MARK);
        for (line_number, line) in (1..).zip(text.lines()) {
            let without_comment = line.split('#').next().unwrap_or_default().trim();
            if !without_comment.is_empty() {
                let key = Key::parse(without_comment).ok_or(KeyFileError::Line(line_number))?;
                keys.push(key);
            }
        }
        match keys.is_empty() {
            true => Err(KeyFileError::Empty),
            false => Ok(Self(keys)),
        }
    }

    pub(crate) fn first(&self) -> &Key {
        &self.0[0]
    }

    /// Returns the ids of the keys, in order.
    pub fn ids(&self) -> Vec<u64> {
        self.0.iter().map(Key::id).collect()
    }

    pub(crate) fn find(&self, id: u64) -> Option<&Key> {
        self.0.iter().find(|key| key.id() == id)
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

impl Key {
    /// Parses a key in hexadecimal or base64. The length of the text tells them apart.
    fn parse(text: &str) -> Option<Self> {
        let is_hexadecimal = text.len() == 2 * KEY_BYTES;
        if !is_hexadecimal {
            let bytes = STANDARD.decode(text).ok()?;
            return bytes.try_into().ok().map(Self);
        }
        let mut key = [0; KEY_BYTES];
        for (byte, digits) in key.iter_mut().zip(text.as_bytes().chunks(2)) {
            let high = char::from(digits[0]).to_digit(16)?;
            let low = char::from(digits[1]).to_digit(16)?;
            *byte = u8::try_from(high * 16 + low).ok()?;
        }
        Some(Self(key))
    }

    /// Returns the first 8 bytes of the key's SHA-256.
    pub(crate) fn id(&self) -> u64 {
        let hash = Sha256::digest(self.0);
        u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
    }

    /// Derives the key of one object from its header, which has a random salt, and its name.
    pub(crate) fn of_object(&self, header: &[u8], name: &str) -> LessSafeKey {
        let secret = Salt::new(HKDF_SHA256, header).extract(&self.0);
        let info = [name.as_bytes()];
        let key = secret.expand(&info, &AES_256_GCM);
        LessSafeKey::new(UnboundKey::from(key.expect("one key is a short output")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_as_editors_save_them() {
        let hex = "aB".repeat(32);
        let base64 = STANDARD.encode([7; 32]);
        let text = format!("\u{feff}# new\r\n {hex} # since May\r\n\r\n{base64}");
        let keys = Keys::parse(text.as_bytes()).unwrap();
        assert_eq!(keys.first().0, [0xab; 32]);
        assert!(keys.find(Key([7; 32]).id()).is_some());
    }

    #[test]
    fn bad_lines_are_named_by_their_number() {
        let error = |text: &[u8]| Keys::parse(text).unwrap_err();
        assert_eq!(error(b"# none\n"), KeyFileError::Empty);
        for bad in ["secret", &"a".repeat(32), &"+1".repeat(32), &"ä".repeat(32)] {
            assert_eq!(error(format!("\n{bad}").as_bytes()), KeyFileError::Line(2));
        }
        assert_eq!(error(&[0xfe; 32]), KeyFileError::Line(1));
    }
}
