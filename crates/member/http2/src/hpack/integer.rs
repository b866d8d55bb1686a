//! Integers that share their first byte with other bits. Source: RFC 7541 section 5.1.

/// Most bytes after the first one. No table size, index or length needs more.
const CONTINUATION_BYTES_MAX: u32 = 4;

/// Bit that marks a byte after the first one as not the last. Its other seven bits belong to the integer, the lowest first.
const CONTINUES: u8 = 0x80;

/// Layout of an integer's first byte: the high bits say what the integer means, and it begins in the low `bits`.
///
/// Source: RFC 7541 sections 5.2 and 6.
#[derive(Clone, Copy)]
pub(super) struct Prefix {
    pattern: u8,
    bits: u32,
}

impl Prefix {
    pub(super) const INDEXED_FIELD: Self = Self::new(0b1000_0000, 7);
    pub(super) const LITERAL_WITH_INDEXING: Self = Self::new(0b0100_0000, 6);
    pub(super) const TABLE_SIZE_UPDATE: Self = Self::new(0b0010_0000, 5);
    const LITERAL_WITHOUT_INDEXING: Self = Self::new(0, 4);
    /// Length of a string. If the high bit is set instead, the string is Huffman-coded.
    pub(super) const PLAIN_STRING: Self = Self::new(0, 7);

    const fn new(pattern: u8, bits: u32) -> Self {
        Self { pattern, bits }
    }

    /// Returns the prefix for the name index of a literal field.
    pub(super) fn of_literal(is_added_to_table: bool) -> Self {
        if is_added_to_table {
            Self::LITERAL_WITH_INDEXING
        } else {
            Self::LITERAL_WITHOUT_INDEXING
        }
    }

    /// Returns true if the high bits of `first` have this pattern.
    pub(super) fn matches(self, first: u8) -> bool {
        first >> self.bits == self.pattern >> self.bits
    }

    /// Decodes an integer as [`decode`] does, whatever the high bits of its first byte are.
    pub(super) fn decode(self, bytes: &[u8]) -> Option<(usize, &[u8])> {
        decode(bytes, self.bits)
    }

    pub(super) fn encode(self, value: usize, out: &mut Vec<u8>) {
        encode(value, self.bits, self.pattern, out);
    }
}

/// Decodes an integer that begins in the lower `prefix_bits` of the first byte. Returns it with the remaining bytes, or
/// `None` if it is incomplete or too long.
pub(super) fn decode(bytes: &[u8], prefix_bits: u32) -> Option<(usize, &[u8])> {
    let (first, mut rest) = bytes.split_first()?;
    let mask = (1_usize << prefix_bits) - 1;
    let mut value = usize::from(*first) & mask;
    if value < mask {
        return Some((value, rest));
    }
    // A prefix of only ones means that further bytes follow.
    for position in 0..CONTINUATION_BYTES_MAX {
        let (byte, tail) = rest.split_first()?;
        rest = tail;
        value += usize::from(byte & !CONTINUES) << (7 * position);
        if byte & CONTINUES == 0 {
            return Some((value, rest));
        }
    }
    None
}

/// Appends an integer that begins in the lower `prefix_bits` of a byte. `first` has the upper bits of that byte.
pub(super) fn encode(value: usize, prefix_bits: u32, first: u8, out: &mut Vec<u8>) {
    let mask = (1_usize << prefix_bits) - 1;
    if value < mask {
        out.push(first | low_byte(value));
        return;
    }
    out.push(first | low_byte(mask));
    let mut rest = value - mask;
    while rest >= usize::from(CONTINUES) {
        out.push(low_byte(rest) | CONTINUES);
        rest >>= 7;
    }
    out.push(low_byte(rest));
}

fn low_byte(value: usize) -> u8 {
    let [low, ..] = value.to_le_bytes();
    low
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_round_trip_and_too_large_ones_are_rejected() {
        for prefix in [4, 5, 6, 7] {
            for value in [
                0,
                1,
                14,
                15,
                30,
                31,
                62,
                63,
                126,
                127,
                128,
                1337,
                65_536,
                1 << 27,
            ] {
                let mut out = Vec::new();
                encode(value, prefix, 0, &mut out);
                out.push(0xee);
                assert_eq!(decode(&out, prefix), Some((value, &[0xee][..])));
                assert_eq!(decode(&out[..out.len() - 2], prefix), None);
            }
        }
        assert_eq!(decode(&[0x7f, 0xff, 0xff, 0xff, 0xff, 0x01], 7), None);
    }
}
