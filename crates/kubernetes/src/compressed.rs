//! The storage frame of Kubernetes 1.38.
//!
//! **Shape**: [`MAGIC`], an algorithm byte and a CRC-32C, which is not checked. With algorithm 0 the value follows. With algorithm 1 its
//! length follows as a varint, and then raw DEFLATE data.

use std::io::Read as _;

pub(crate) const MAGIC: &[u8] = b"\0k8s";
/// Largest value that is decompressed. The API server takes no larger request.
const VALUE_BYTES_MAX: u64 = 3 << 20;

/// Returns the value in a frame that begins after the magic. Returns `None` if it is malformed or too large.
pub(crate) fn unwrap(frame: &[u8]) -> Option<Vec<u8>> {
    match frame {
        [0, _, _, _, _, value @ ..] => Some(value.to_vec()),
        [1, _, _, _, _, rest @ ..] => {
            let (varint, data) =
                rest.split_at(rest.iter().take(4).position(|byte| *byte < 0x80)? + 1);
            let len = varint
                .iter()
                .rev()
                .fold(0, |len, byte| len << 7 | u64::from(byte & 0x7f));
            let mut value = Vec::new();
            let mut decoder = flate2::bufread::DeflateDecoder::new(data).take(len + 1);
            (len <= VALUE_BYTES_MAX && decoder.read_to_end(&mut value).ok()? as u64 == len)
                .then_some(value)
        }
        _ => None,
    }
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
