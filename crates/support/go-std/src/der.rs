//! Reader of DER that accepts the same encodings as Go.
//!
//! The parsers of other libraries are stricter in some places and more lenient in others, and each difference is a certificate
//! with another verdict than etcd's. All methods return `None` for malformed input.
//!
//! Source: X.690; golang.org/x/crypto/cryptobyte, as in Go 1.26.

/// Tag of a boolean.
pub const BOOLEAN: u8 = 0x01;
/// Tag of an integer.
pub const INTEGER: u8 = 0x02;
/// Tag of a string of bits.
pub const BIT_STRING: u8 = 0x03;
/// Tag of a string of bytes.
pub const OCTET_STRING: u8 = 0x04;
/// Tag of an object identifier.
pub const OID: u8 = 0x06;
/// Tag of a time whose year has two digits.
pub const UTC_TIME: u8 = 0x17;
/// Tag of a time whose year has four digits.
pub const GENERALIZED_TIME: u8 = 0x18;
/// Tag of a sequence.
pub const SEQUENCE: u8 = 0x30;
/// Tag of a set.
pub const SET: u8 = 0x31;
/// The whole element `NULL`.
pub const NULL: &[u8] = &[0x05, 0];

/// Returns the tag `[number]` of a primitive value.
pub const fn primitive(number: u8) -> u8 {
    0x80 | number
}

/// Returns the tag `[number]` of a value that consists of elements.
pub const fn constructed(number: u8) -> u8 {
    0xa0 | number
}

/// Elements that are not read yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reader<'a>(pub &'a [u8]);

/// An algorithm identifier.
#[derive(Clone, Copy)]
pub struct Algorithm<'a> {
    /// Contents of its object identifier.
    pub oid: &'a [u8],
    /// The whole element; empty if there is none.
    pub parameters: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Returns true if all elements are read.
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if the next element has this tag.
    pub fn is_at(self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// Reads an element, and returns its tag and its contents. Like Go, it rejects multi-byte tags and lengths of more
    /// than four bytes.
    pub fn any(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, len_byte], rest) = self.0.split_first_chunk()?;
        let has_long_tag = tag & 0x1f == 0x1f;
        if has_long_tag {
            return None;
        }
        let (len, rest) = match len_byte {
            0..=0x7f => (usize::from(len_byte), rest),
            // In the long form, the low bits count the bytes of the length.
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(len_byte & 0x7f))?;
                let len = digits
                    .iter()
                    .fold(0, |len, digit| (len << 8) | usize::from(*digit));
                // DER requires the shortest encoding.
                if len < 0x80 || digits.starts_with(&[0]) {
                    return None;
                }
                (len, rest)
            }
            _ => return None,
        };
        let (contents, rest) = rest.split_at_checked(len)?;
        self.0 = rest;
        Some((tag, contents))
    }

    /// Reads an element, and returns it with its tag and its length.
    pub fn whole(&mut self) -> Option<&'a [u8]> {
        let before = self.0;
        self.any()?;
        before.get(..before.len() - self.0.len())
    }

    /// Reads an element with this tag, and returns its contents.
    pub fn read(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (found, contents) = self.any()?;
        (found == tag).then_some(contents)
    }

    /// Reads an element with this tag, and returns a reader of its contents.
    pub fn enter(&mut self, tag: u8) -> Option<Self> {
        self.read(tag).map(Self)
    }

    /// Calls `read` if the next element has this tag. Otherwise returns `default`.
    pub fn optional<T>(
        &mut self,
        tag: u8,
        default: T,
        read: impl FnOnce(&mut Self, u8) -> Option<T>,
    ) -> Option<T> {
        if self.is_at(tag) {
            read(self, tag)
        } else {
            Some(default)
        }
    }

    /// Calls `read` until no element is left. It must read at least one each time.
    pub fn all<T>(mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.is_empty() {
            items.push(read(&mut self)?);
        }
        Some(items)
    }

    /// Reads a boolean that is false if it is missing.
    pub fn flag(&mut self) -> Option<bool> {
        match self.optional(BOOLEAN, &[0][..], Self::read)? {
            [0] => Some(false),
            [0xff] => Some(true),
            _ => None,
        }
    }

    /// Reads an integer of any size, and returns it in two's complement.
    pub fn integer(&mut self, tag: u8) -> Option<&'a [u8]> {
        match self.read(tag)? {
            // DER forbids a first byte that only repeats the sign.
            [] | [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..] => None,
            bytes => Some(bytes),
        }
    }

    /// Reads an integer that is greater than zero, and returns it without a leading zero.
    pub fn positive(&mut self) -> Option<&'a [u8]> {
        match self.integer(INTEGER)? {
            [0] | [0x80..=0xff, ..] => None,
            [0, bytes @ ..] | bytes => Some(bytes),
        }
    }

    /// Reads an integer that fits into 64 bits.
    pub fn i64(&mut self, tag: u8) -> Option<i64> {
        let bytes = self.integer(tag).filter(|bytes| bytes.len() <= 8)?;
        let (first, rest) = bytes.split_first()?;
        // The first byte carries the sign.
        let mut number = i64::from(first.cast_signed());
        for byte in rest {
            number = (number << 8) | i64::from(*byte);
        }
        Some(number)
    }

    /// Reads an object identifier whose numbers have at most 31 bits each.
    pub fn oid(&mut self) -> Option<&'a [u8]> {
        let oid = self.long_oid()?;
        // Each byte has 7 bits, so the first of five may use only 3.
        let is_small = |arc: &[u8]| matches!(arc, [..=0x87, _, _, _, _]) || arc.len() < 5;
        arcs(oid).all(is_small).then_some(oid)
    }

    /// Reads an object identifier with numbers of any size.
    pub fn long_oid(&mut self) -> Option<&'a [u8]> {
        let oid = self.read(OID)?;
        let is_complete = *oid.last()? < 0x80;
        let has_padding = arcs(oid).any(|arc| arc.starts_with(&[0x80]));
        (is_complete && !has_padding).then_some(oid)
    }

    /// Reads a bit string. Returns its bytes, and the number of unused bits in the last one, which are zero.
    pub fn bits(&mut self) -> Option<(&'a [u8], u8)> {
        let (&unused, bytes) = self.read(BIT_STRING)?.split_first()?;
        let zeros = bytes.last().map_or(0, |last| last.trailing_zeros().min(7));
        (u32::from(unused) <= zeros).then_some((bytes, unused))
    }

    /// Reads a bit string as a number: its unused bits move to the front.
    pub fn aligned_bits(&mut self) -> Option<Vec<u8>> {
        let (bytes, unused) = self.bits()?;
        let pairs = std::iter::once(&0).chain(bytes).zip(bytes);
        let shifted = pairs.map(|(high, low)| u16::from_be_bytes([*high, *low]) >> unused);
        Some(shifted.map(|pair| pair.to_be_bytes()[1]).collect())
    }

    /// Reads an algorithm identifier: a sequence of an object identifier and optional parameters.
    pub fn algorithm(&mut self) -> Option<Algorithm<'a>> {
        let mut fields = self.enter(SEQUENCE)?;
        let oid = fields.oid()?;
        let parameters = match fields.0 {
            [] => &[],
            _ => fields.whole()?,
        };
        Some(Algorithm { oid, parameters })
    }
}

/// Returns the number of bits of a number that [`Reader::positive`] has returned.
pub fn bit_len(number: &[u8]) -> usize {
    number.len() * 8
        - number
            .first()
            .map_or(0, |first| first.leading_zeros() as usize)
}

/// Returns the encoded numbers of an object identifier.
fn arcs(oid: &[u8]) -> impl Iterator<Item = &[u8]> {
    oid.split_inclusive(|byte| *byte < 0x80)
}
