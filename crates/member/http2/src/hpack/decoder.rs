//! Decoder of header blocks. Source: RFC 7541 sections 3 and 6.
use bytes::Bytes;

use super::huffman;
use super::integer::Prefix;
use super::table::{Table, size_of_field};

/// Size of the dynamic table that the peer may use, in bytes: the default of `SETTINGS_HEADER_TABLE_SIZE`.
const TABLE_MAX_BYTES: usize = 4_096;

/// A header field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Name, in lower case if the peer follows the protocol.
    pub name: Bytes,
    /// Value.
    pub value: Bytes,
}

/// Error for a header block that cannot be decoded. The connection must end, since the tables of both sides now differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// Decoder of a connection's header blocks. It needs all of them, in their order.
#[derive(Debug)]
pub(crate) struct Decoder {
    table: Table,
}

impl Decoder {
    pub(crate) fn new() -> Self {
        Self {
            table: Table::new(TABLE_MAX_BYTES),
        }
    }

    /// Returns the version of the table. While it stays the same, equal blocks decode to equal fields.
    pub(crate) fn table_version(&self) -> u64 {
        self.table.version()
    }

    /// Decodes a header block. Returns its fields up to a size of `list_max_bytes`, and true if further fields were
    /// left out. Those still update the table.
    pub(crate) fn decode(
        &mut self,
        mut block: &[u8],
        list_max_bytes: usize,
    ) -> Result<(Vec<Field>, bool), Malformed> {
        let mut fields = Vec::with_capacity(12);
        let mut remaining_bytes = list_max_bytes;
        let mut is_truncated = false;
        // Updates of the table size are allowed only before the first field.
        let mut may_resize = true;
        while let Some(first) = block.first() {
            if Prefix::TABLE_SIZE_UPDATE.matches(*first) {
                let (size, rest) = Prefix::TABLE_SIZE_UPDATE.decode(block).ok_or(Malformed)?;
                if !may_resize || size > TABLE_MAX_BYTES {
                    return Err(Malformed);
                }
                self.table.resize(size);
                block = rest;
                continue;
            }
            may_resize = false;
            let (field, rest) = self
                .decode_field(*first, block, list_max_bytes)
                .ok_or(Malformed)?;
            block = rest;
            let size = size_of_field(&field);
            is_truncated |= size > remaining_bytes;
            if !is_truncated {
                remaining_bytes -= size;
                fields.push(field);
            }
        }
        Ok((fields, is_truncated))
    }

    /// Decodes the field at the start of `block`, whose first byte is `first`. Returns it with the remaining bytes, or
    /// `None` if it is malformed. Adds the field to the table if it asks for that. `string_max` limits the decoded
    /// length of a Huffman-coded name or value.
    fn decode_field<'a>(
        &mut self,
        first: u8,
        block: &'a [u8],
        string_max: usize,
    ) -> Option<(Field, &'a [u8])> {
        if Prefix::INDEXED_FIELD.matches(first) {
            let (index, rest) = Prefix::INDEXED_FIELD.decode(block)?;
            return Some((self.table.get(index)?, rest));
        }
        let is_added_to_table = Prefix::LITERAL_WITH_INDEXING.matches(first);
        let (name_index, rest) = Prefix::of_literal(is_added_to_table).decode(block)?;
        let (name, rest) = if name_index == 0 {
            decode_string(rest, string_max)?
        } else {
            (self.table.get(name_index)?.name, rest)
        };
        let (value, rest) = decode_string(rest, string_max)?;
        let field = Field { name, value };
        if is_added_to_table {
            self.table.insert(field.clone());
        }
        Some((field, rest))
    }
}

/// Decodes a string literal, and returns it with the remaining bytes. `max` limits only Huffman-coded strings. The
/// result is a copy, so that table entries keep no socket buffer in memory.
fn decode_string(block: &[u8], max: usize) -> Option<(Bytes, &[u8])> {
    let is_huffman = !Prefix::PLAIN_STRING.matches(*block.first()?);
    let (len, rest) = Prefix::PLAIN_STRING.decode(block)?;
    let (raw, rest) = rest.split_at_checked(len)?;
    let text = if is_huffman {
        huffman::decode(raw, max)?.into()
    } else {
        Bytes::copy_from_slice(raw)
    };
    Some((text, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(fields: &[Field]) -> Vec<(String, String)> {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        fields
            .iter()
            .map(|f| (text(&f.name), text(&f.value)))
            .collect()
    }

    #[test]
    fn example_requests_of_rfc_are_decoded() {
        // Source: RFC 7541 appendix C.4: three requests on one connection.
        let blocks: [&[u8]; 3] = [
            &[
                0x82, 0x86, 0x84, 0x41, 0x8c, 0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab,
                0x90, 0xf4, 0xff,
            ],
            &[
                0x82, 0x86, 0x84, 0xbe, 0x58, 0x86, 0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf,
            ],
            &[
                0x82, 0x87, 0x85, 0xbf, 0x40, 0x88, 0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xa9, 0x7d, 0x7f,
                0x89, 0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xb8, 0xe8, 0xb4, 0xbf,
            ],
        ];
        let mut decoder = Decoder::new();
        let mut last = Vec::new();
        for block in blocks {
            let (fields, is_truncated) = decoder.decode(block, 1_000).unwrap();
            assert!(!is_truncated);
            last = texts(&fields);
        }
        let expected = [
            (":method", "GET"),
            (":scheme", "https"),
            (":path", "/index.html"),
            (":authority", "www.example.com"),
            ("custom-key", "custom-value"),
        ];
        assert_eq!(last, expected.map(|(n, v)| (n.to_owned(), v.to_owned())));
    }

    #[test]
    fn malformed_header_blocks_are_rejected() {
        let broken: [&[u8]; 7] = [
            &[0x80],                               // index 0
            &[0xff, 0x80, 0x01],                   // an index beyond both tables
            &[0x40, 0x7f, 0xff, 0xff, 0xff, 0x7f], // a name of 256 MiB
            &[0x41, 0x05, b'a'],                   // a value that is cut
            &[0x3f, 0xe2, 0x1f],                   // a table larger than allowed
            &[0x82, 0x20],                         // a new size after a field
            &[0x41],
        ];
        for block in broken {
            assert_eq!(
                Decoder::new().decode(block, 1_000),
                Err(Malformed),
                "{block:x?}"
            );
        }
    }

    #[test]
    fn truncated_header_list_keeps_dynamic_table_in_sync() {
        let mut decoder = Decoder::new();
        let mut block = vec![0x41, 0x7f, 0x81, 0x02];
        block.extend([b'a'; 0x17f - 0x7f + 0x7f + 1]);
        let value_len = 0x7f + 0x101;
        block.truncate(4 + value_len);
        // The same field a hundred times, by its index.
        block.extend([0xbe; 99]);
        let (fields, is_truncated) = decoder.decode(&block, 1_000).unwrap();
        assert!(is_truncated);
        assert_eq!(fields.len(), 1_000 / (value_len + 42));
        let (fields, _) = decoder.decode(&[0xbe], 1_000).unwrap();
        assert_eq!(fields[0].value.len(), value_len);
    }
}
