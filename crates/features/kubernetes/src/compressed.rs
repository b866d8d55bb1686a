//! The storage frame of Kubernetes 1.38.
//!
//! **Shape**: [`MAGIC`], an algorithm byte and a CRC-32C, which is not checked. With algorithm 0 the value follows. With algorithm 1 its
//! length follows as a varint, and then raw DEFLATE data.

use std::borrow::Cow;
use std::io::Read as _;

pub(crate) const MAGIC: &[u8] = b"\0k8s";
/// Size of the algorithm byte and the CRC.
const HEADER_BYTES: usize = 5;
/// Largest value that is decompressed. The API server takes no larger request.
const VALUE_BYTES_MAX: u64 = 3 << 20;

/// Returns a stored value without its frame, if it has one. Returns `None` if that is malformed or too large.
pub(crate) fn plain(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    match value.strip_prefix(MAGIC) {
        Some(frame) => unwrap(frame).map(Cow::Owned),
        None => Some(Cow::Borrowed(value)),
    }
}

/// Returns the value in a frame that begins after the magic. Returns `None` if it is malformed or too large.
pub(crate) fn unwrap(frame: &[u8]) -> Option<Vec<u8>> {
    let (&[algorithm, ..], payload) = frame.split_first_chunk::<HEADER_BYTES>()?;
    match algorithm {
        0 => Some(payload.to_vec()),
        1 => inflate(payload),
        _ => None,
    }
}

/// Decompresses a varint length followed by DEFLATE data. Returns `None` unless the data has exactly that length.
fn inflate(payload: &[u8]) -> Option<Vec<u8>> {
    // Four bytes of a varint hold any allowed length. The last one lacks the high bit.
    let last = payload.iter().take(4).position(|byte| *byte < 0x80)?;
    let (varint, data) = payload.split_at(last + 1);
    let mut len = 0;
    for byte in varint.iter().rev() {
        len = (len << 7) | u64::from(byte & 0x7f);
    }
    if len > VALUE_BYTES_MAX {
        return None;
    }
    // Reading one more byte reveals data that is too long.
    let mut decoder = flate2::bufread::DeflateDecoder::new(data).take(len + 1);
    let mut value = Vec::new();
    decoder.read_to_end(&mut value).ok()?;
    (value.len() as u64 == len).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Secrets, decode};

    const SECRET: &[u8] = br#"{"apiVersion":"v1","kind":"Secret","data":{"p":"aHVudGVyMg=="}}"#;

    fn deflated(len: &[u8], value: &[u8]) -> Vec<u8> {
        let mut frame = [b"\0k8s\x01....", len].concat();
        flate2::bufread::DeflateEncoder::new(value, flate2::Compression::fast())
            .read_to_end(&mut frame)
            .unwrap();
        frame
    }

    #[test]
    fn frame_is_decoded_like_its_value() {
        for frame in [[b"\0k8s\0....", SECRET].concat(), deflated(&[63], SECRET)] {
            for secrets in [Secrets::Hide, Secrets::Show] {
                assert_eq!(decode(&frame, secrets), decode(SECRET, secrets));
            }
        }
    }

    #[test]
    fn unknown_or_oversized_frame_is_hidden() {
        let mut large = SECRET.to_vec();
        large.resize(4 << 20, b' ');
        for frame in [
            [b"\0k8s\x09....", SECRET].concat(),
            deflated(&[62], SECRET),
            deflated(b"\x80\x80\x80\x02", &large),
        ] {
            let decoded = decode(&frame, Secrets::Hide).unwrap();
            assert!(
                decoded.kind == "malformed" && decoded.has_hidden_data,
                "{decoded:?}"
            );
        }
    }
}
