//! CRC-32C of pages and records.

use crc_fast::{CrcAlgorithm, Digest};

/// Continues a CRC-32C with further bytes. That of no bytes is 0.
#[must_use]
#[expect(clippy::cast_possible_truncation, reason = "the algorithm has 32 bits")]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

/// Returns the position of the bit in the last `len` bytes of a message whose flip changes the CRC-32C by `difference`, counted from
/// the lowest bit of the first of these bytes. Other damage can have the same effect, so the result needs another proof.
pub(crate) fn find_flipped_bit(difference: u32, len: usize) -> Option<usize> {
    /// The polynomial, with the lowest power in the highest bit.
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    // The effect of a bit does not depend on the content, only on the number of CRC steps that follow it. The effect of the last
    // bit is the polynomial, and each earlier bit has one more step.
    let mut effect = POLYNOMIAL;
    for bit in (0..len * 8).rev() {
        if effect == difference {
            return Some(bit);
        }
        let shifted_out = effect & 1;
        effect = (effect >> 1) ^ (shifted_out * POLYNOMIAL);
    }
    None
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_flipped_bit_is_located() {
        let good = *b"a prefix, and the bytes of a page";
        let sum = |bytes: &[u8]| super::crc32c_append(0, bytes);
        for bit in 0..good.len() * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            let found = super::find_flipped_bit(sum(&good) ^ sum(&bad), good.len() - 8);
            assert_eq!(found, bit.checked_sub(64));
        }
    }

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
