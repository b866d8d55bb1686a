//! CRC-32C of pages and records.

use crc_fast::{CrcAlgorithm, Digest};

/// Continues a CRC-32C with further bytes. That of no bytes is 0.
#[doc(hidden)]
#[must_use]
#[expect(clippy::cast_possible_truncation, reason = "the algorithm has 32 bits")]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    #[test]
    fn another_implementation_agrees_at_each_length_and_alignment() {
        let bytes = Vec::from_iter((0..5_000_u32).map(|n| (n * n).to_le_bytes()[1]));
        for (crc, start) in (0..).zip(0..=bytes.len()) {
            let bytes = &bytes[start..];
            assert_eq!(
                super::crc32c_append(crc, bytes),
                crc32c::crc32c_append(crc, bytes)
            );
        }
    }
}
