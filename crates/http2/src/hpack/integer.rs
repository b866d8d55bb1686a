//! Integers that share their first byte with other bits. Source: RFC 7541 section 5.1.

/// Most bytes after the first one. No table size, index or length needs more.
const CONTINUATION_BYTES_MAX: u32 = 4;

/// Decodes an integer that begins in the lower `prefix_bits` of the first byte. Returns it with the remaining bytes, or
/// `None` if it is incomplete or too long.
pub(super) fn decode(bytes: &[u8], prefix_bits: u32) -> Option<(usize, &[u8])> {
    let (first, mut rest) = bytes.split_first()?;
    let mask = (1_usize << prefix_bits) - 1;
    let mut value = usize::from(*first) & mask;
    if value < mask {
        return Some((value, rest));
    }
    for i in 0..CONTINUATION_BYTES_MAX {
        let (byte, tail) = rest.split_first()?;
        rest = tail;
        value += usize::from(byte & 0x7f) << (7 * i);
        if byte & 0x80 == 0 {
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
    while rest >= 0x80 {
        out.push(low_byte(rest) | 0x80);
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
