//! Huffman code of header strings. Source: RFC 7541 section 5.2 and appendix B.

/// Length of each byte's code, in bits. The code is canonical: among codes of the same length, a lower byte has a lower
/// code.
#[rustfmt::skip]
const LENGTHS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
    6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6,
    5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
    13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
    15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
    6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];

const LENGTH_MIN: usize = 5;
const LENGTH_MAX: usize = 30;

/// Size of the decoder's window on its input, in bits.
const WINDOW_BITS: usize = u64::BITS as usize;

/// Codes of one length, which are consecutive numbers.
#[derive(Clone, Copy)]
struct CodeRange {
    first: u32,
    count: u32,
    /// Index of their first byte in [`Code::bytes`].
    offset: usize,
}

struct Code {
    by_length: [CodeRange; LENGTH_MAX + 1],
    /// All bytes, in the order of their codes.
    bytes: [u8; 256],
}

static CODE: Code = build();

/// Builds the decoding tables of the canonical code from `LENGTHS`.
const fn build() -> Code {
    let empty = CodeRange {
        first: 0,
        count: 0,
        offset: 0,
    };
    let mut code = Code {
        by_length: [empty; LENGTH_MAX + 1],
        bytes: [0; 256],
    };
    let mut next_code = 0_u32;
    let mut filled = 0;
    let mut length = 1;
    while length <= LENGTH_MAX {
        // The first code of a length is the next unused code of the length before, with a zero appended.
        next_code <<= 1;
        code.by_length[length] = CodeRange {
            first: next_code,
            count: 0,
            offset: filled,
        };
        // The bytes with this length get consecutive codes. A `const fn` cannot use `for`.
        let mut byte = 0_u8;
        loop {
            if LENGTHS[byte as usize] as usize == length {
                code.bytes[filled] = byte;
                code.by_length[length].count += 1;
                filled += 1;
                next_code += 1;
            }
            if byte == u8::MAX {
                break;
            }
            byte += 1;
        }
        length += 1;
    }
    code
}

/// Decodes a string, or returns `None` if it is malformed or longer than `max` bytes.
pub(super) fn decode(encoded: &[u8], max: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity((encoded.len() * 8 / LENGTH_MIN).min(max));
    // `window` has the next bits of the input, beginning at its highest bit.
    let mut window = 0_u64;
    let mut window_bits = 0;
    let mut input = encoded.iter();
    loop {
        while window_bits + 8 <= WINDOW_BITS
            && let Some(byte) = input.next()
        {
            window_bits += 8;
            window |= u64::from(*byte) << (WINDOW_BITS - window_bits);
        }
        match next_byte(window) {
            Some((byte, length)) if length <= window_bits => {
                if out.len() == max {
                    return None;
                }
                out.push(byte);
                window <<= length;
                window_bits -= length;
            }
            _ => break,
        }
    }
    // The end is padded with fewer than eight ones.
    if window_bits >= 8 {
        return None;
    }
    let padding = !(u64::MAX >> window_bits);
    (window == padding).then_some(out)
}

/// Returns the byte whose code is in the highest bits of `window`, and the length of that code in bits. Returns `None` for
/// the end-of-string code.
fn next_byte(window: u64) -> Option<(u8, usize)> {
    for length in LENGTH_MIN..=LENGTH_MAX {
        let codes = &CODE.by_length[length];
        let prefix = u32::try_from(window >> (WINDOW_BITS - length)).ok()?;
        if let Some(index) = prefix.checked_sub(codes.first)
            && index < codes.count
        {
            let byte = CODE.bytes[codes.offset + usize::try_from(index).ok()?];
            return Some((byte, length));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(text: &[u8]) -> Vec<u8> {
        let mut bits = Vec::new();
        for byte in text {
            let length = usize::from(LENGTHS[usize::from(*byte)]);
            let codes = &CODE.by_length[length];
            let place = CODE.bytes[codes.offset..].iter().position(|b| b == byte);
            let code = codes.first + u32::try_from(place.unwrap()).unwrap();
            bits.extend((0..length).rev().map(|i| code >> i & 1 == 1));
        }
        while !bits.len().is_multiple_of(8) {
            bits.push(true);
        }
        let pack = |bits: &[bool]| bits.iter().fold(0, |byte, bit| byte << 1 | u8::from(*bit));
        bits.chunks(8).map(pack).collect()
    }

    #[test]
    fn examples_of_rfc_are_encoded_and_decoded() {
        // Source: RFC 7541 appendix C.4.
        let cases: [(&[u8], &str); 3] = [
            (
                &[
                    0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff,
                ],
                "www.example.com",
            ),
            (&[0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf], "no-cache"),
            (
                &[0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xb8, 0xe8, 0xb4, 0xbf],
                "custom-value",
            ),
        ];
        for (encoded, text) in cases {
            assert_eq!(decode(encoded, 100).as_deref(), Some(text.as_bytes()));
            assert_eq!(encode(text.as_bytes()), encoded);
        }
    }

    #[test]
    fn all_byte_values_round_trip() {
        let all: Vec<u8> = (0..=255).chain((0..=255).rev()).collect();
        assert_eq!(decode(&encode(&all), 512), Some(all.clone()));
        assert_eq!(decode(&encode(&all), 511), None, "one too long");
        assert_eq!(decode(&[], 0), Some(Vec::new()));
    }

    #[test]
    fn invalid_padding_is_rejected() {
        assert_eq!(decode(&[0b0001_1111], 9), Some(vec![b'a']));
        assert_eq!(decode(&[0b0001_1110], 9), None, "a zero");
        assert_eq!(decode(&[0b0001_1111, 0xff], 9), None, "eight ones too many");
        assert_eq!(decode(&[0xff; 4], 9), None, "the end of string");
    }
}
