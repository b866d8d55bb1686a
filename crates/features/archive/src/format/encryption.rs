//! Authenticated encryption of an object, in pieces.
//!
//! **Shape**, with numbers in little-endian order:
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 8 | magic `QUORENCR` |
//! | 8 | 4 | version, 1 |
//! | 12 | 8 | id of the key |
//! | 20 | 32 | random salt |
//! | 52 | | pieces: 65,536 bytes in AES-256-GCM, each followed by its tag of 16 bytes. The last piece is shorter, and may be empty |
//!
//! The key of the object is derived from these 52 bytes and its name. The nonce of a piece is its number, then 1 for the last
//! piece and 0 for others, in 8 and 4 bytes. So name, order and end are authenticated.
use std::io::{self, Read, Write};

use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce};
use bytes::{Buf as _, BufMut as _};

use super::Keys;
use crate::Fault;

pub(crate) const SALT_BYTES: usize = 32;
const MAGIC: &[u8; 8] = b"QUORENCR";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 20 + SALT_BYTES;
const PIECE_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// Encrypts the bytes that are written to it.
pub(crate) struct Encryptor<W> {
    output: W,
    key: LessSafeKey,
    pieces: u64,
    /// **Invariant:** shorter than a piece between two calls.
    piece: Vec<u8>,
}

/// Decrypts an object. It returns no byte before its piece is authenticated.
pub(crate) struct Decryptor<R> {
    input: R,
    key: LessSafeKey,
    pieces: u64,
    piece: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<W: Write> Encryptor<W> {
    /// Writes the encryption header to `output`, and derives the key of the object `name` from the first of `keys`.
    pub(crate) fn new(mut output: W, keys: &Keys, name: &str, salt: &[u8]) -> io::Result<Self> {
        let mut header = MAGIC.to_vec();
        header.put_u32_le(VERSION);
        header.put_u64_le(keys.first().id());
        header.put_slice(salt);
        output.write_all(&header)?;
        Ok(Self {
            output,
            key: keys.first().of_object(&header, name),
            pieces: 0,
            piece: Vec::with_capacity(PIECE_BYTES + TAG_BYTES),
        })
    }

    /// Writes the last piece.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.write_piece(true)
    }

    /// Encrypts and writes the buffered piece. `is_last` goes into the nonce, so that a reader detects truncation.
    fn write_piece(&mut self, is_last: bool) -> io::Result<()> {
        let nonce = nonce(self.pieces, is_last);
        self.key
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut self.piece)
            .map_err(|_| io::Error::other("cannot encrypt"))?;
        self.pieces += 1;
        self.output.write_all(&self.piece)?;
        self.piece.clear();
        Ok(())
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PIECE_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..count]);
        if self.piece.len() == PIECE_BYTES {
            self.write_piece(false)?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<R: Read> Decryptor<R> {
    /// Reads the encryption header, and derives the key of the object `name` from the key that the header names.
    pub(crate) fn new(mut input: R, keys: &Keys, name: &str) -> io::Result<Self> {
        let (header, id) = read_header(&mut input)?;
        let key = keys.find(id).ok_or(Fault::UnknownKey(id))?;
        Ok(Self {
            input,
            key: key.of_object(&header, name),
            pieces: 0,
            piece: io::Cursor::default(),
            has_ended: false,
        })
    }

    /// Reads, authenticates and decrypts the next piece.
    fn read_piece(&mut self) -> io::Result<()> {
        let mut piece = std::mem::take(&mut self.piece).into_inner();
        piece.clear();
        let full_len = PIECE_BYTES + TAG_BYTES;
        let len = (&mut self.input)
            .take(full_len as u64)
            .read_to_end(&mut piece)?;
        if len < TAG_BYTES {
            return Err(Fault::Cut.into());
        }
        // The last piece is always shorter than a full one, and may consist of its tag alone.
        let is_last = len < full_len;
        let nonce = nonce(self.pieces, is_last);
        let decrypted = self.key.open_in_place(nonce, Aad::empty(), &mut piece);
        if decrypted.is_err() {
            return Err(Fault::changed("it was modified, truncated or swapped").into());
        }
        piece.truncate(len - TAG_BYTES);
        self.piece = io::Cursor::new(piece);
        self.pieces += 1;
        self.has_ended = is_last;
        Ok(())
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.piece.has_remaining() && !self.has_ended {
            self.read_piece()?;
        }
        self.piece.read(buffer)
    }
}

/// Reads the header of an object, and returns it with the id of the key.
pub(crate) fn read_header(input: &mut impl Read) -> io::Result<([u8; HEADER_BYTES], u64)> {
    let mut header = [0; HEADER_BYTES];
    input.read_exact(&mut header)?;
    let Some(mut fields) = header.strip_prefix(MAGIC) else {
        return Err(Fault::changed("its encryption header is invalid").into());
    };
    let version = fields.get_u32_le();
    if version != VERSION {
        return Err(Fault::Newer(version).into());
    }
    let key_id = fields.get_u64_le();
    Ok((header, key_id))
}

fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&number.to_le_bytes());
    nonce[8] = is_last.into();
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decrypt(bytes: &[u8], keys: &Keys, name: &str) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        Decryptor::new(bytes, keys, name)?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn name_order_and_end_of_the_pieces_are_authenticated() {
        let keys = Keys::parse(&[b'1'; 64]).unwrap();
        let whole = PIECE_BYTES + TAG_BYTES;
        for len in [2 * PIECE_BYTES, 2 * PIECE_BYTES + 1] {
            let plain = vec![7; len];
            let mut bytes = Vec::new();
            let mut encryptor = Encryptor::new(&mut bytes, &keys, "a", &[0; SALT_BYTES]).unwrap();
            encryptor.write_all(&plain).unwrap();
            encryptor.finish().unwrap();
            assert_eq!(decrypt(&bytes, &keys, "a").unwrap(), plain);
            assert!(decrypt(&bytes, &keys, "b").is_err());
            for pieces in 0..=2 {
                assert!(decrypt(&bytes[..HEADER_BYTES + pieces * whole], &keys, "a").is_err());
            }
            bytes[HEADER_BYTES..][..2 * whole].rotate_left(whole);
            assert!(decrypt(&bytes, &keys, "a").is_err());
        }
    }
}
