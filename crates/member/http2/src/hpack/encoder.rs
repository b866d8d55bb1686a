//! Encoder of header blocks.
use bytes::Bytes;

use super::Field;
use super::integer::Prefix;
use super::table::{STATIC, Table};

/// Largest size of the encoder's table, in bytes, even if the peer allows more. Responses have few different fields.
const TABLE_MAX_BYTES: usize = 1_024;

/// Longest value that is stored in the table, in bytes.
const INDEXED_VALUE_MAX: usize = 64;

/// Encoder of a connection's header blocks, which must be sent in the order of encoding.
#[derive(Debug)]
pub(crate) struct Encoder {
    table: Table,
    size_max: usize,
    /// Smallest table size since the last block, if the size has changed. The next block announces it, and then the current
    /// one. Source: RFC 7541 section 4.2.
    pending_size_update: Option<usize>,
}

impl Encoder {
    pub(crate) fn new() -> Self {
        Self {
            table: Table::new(TABLE_MAX_BYTES),
            size_max: TABLE_MAX_BYTES,
            // The peer's decoder starts with a size of 4096.
            pending_size_update: Some(TABLE_MAX_BYTES),
        }
    }

    /// Sets the largest table size that the peer's decoder allows.
    pub(crate) fn set_table_size_max(&mut self, size_max: usize) {
        let size_max = size_max.min(TABLE_MAX_BYTES);
        if size_max != self.size_max {
            self.size_max = size_max;
            self.table.resize(size_max);
            let smallest = self.pending_size_update.get_or_insert(size_max);
            *smallest = size_max.min(*smallest);
        }
    }

    /// Appends a header block with these fields, after announcing a pending change of the table size. Long values are
    /// not stored in the table, since they rarely repeat.
    pub(crate) fn encode<'n, 'v>(
        &mut self,
        fields: impl Iterator<Item = (&'n str, &'v [u8])>,
        out: &mut Vec<u8>,
    ) {
        if let Some(smallest) = self.pending_size_update.take() {
            Prefix::TABLE_SIZE_UPDATE.encode(smallest, out);
            if smallest < self.size_max {
                Prefix::TABLE_SIZE_UPDATE.encode(self.size_max, out);
            }
        }
        for (name, value) in fields {
            self.encode_field(name, value, out);
        }
    }

    /// Appends a field as an index if a table has it. Otherwise appends it as a literal, and adds it to the dynamic table if
    /// its value is short.
    fn encode_field(&mut self, name: &str, value: &[u8], out: &mut Vec<u8>) {
        // The dynamic table is searched first. It is shorter than the static one, and has most fields.
        let index = self.table.find(name.as_bytes(), value);
        if let Some(index) = index.or_else(|| static_field_index(name, value)) {
            return Prefix::INDEXED_FIELD.encode(index, out);
        }
        let is_added_to_table = value.len() <= INDEXED_VALUE_MAX;
        let literal = Prefix::of_literal(is_added_to_table);
        match static_name_index(name) {
            Some(index) => literal.encode(index, out),
            None => {
                // The index 0 means that the name follows.
                literal.encode(0, out);
                encode_string(name.as_bytes(), out);
            }
        }
        encode_string(value, out);
        if is_added_to_table {
            self.table.insert(Field {
                name: Bytes::copy_from_slice(name.as_bytes()),
                value: Bytes::copy_from_slice(value),
            });
        }
    }
}

/// Returns the index of a field in the static table.
fn static_field_index(name: &str, value: &[u8]) -> Option<usize> {
    let position = STATIC.iter().position(|(known_name, known_value)| {
        *known_name == name && known_value.as_bytes() == value
    })?;
    Some(position + 1)
}

/// Returns the index of the first field with this name in the static table.
fn static_name_index(name: &str) -> Option<usize> {
    let position = STATIC.iter().position(|(known, _)| *known == name)?;
    Some(position + 1)
}

/// Appends a string literal without Huffman coding.
fn encode_string(text: &[u8], out: &mut Vec<u8>) {
    Prefix::PLAIN_STRING.encode(text.len(), out);
    out.extend_from_slice(text);
}

#[cfg(test)]
mod tests {
    use super::super::Decoder;
    use super::*;

    #[test]
    fn table_that_shrinks_and_grows_between_blocks_announces_both_sizes() {
        let mut encoder = Encoder::new();
        let mut block = Vec::new();
        encoder.set_table_size_max(0);
        encoder.set_table_size_max(30);
        encoder.encode(std::iter::empty(), &mut block);
        assert_eq!(block, [0x20, 0x20 | 0x1e]);
    }

    #[test]
    fn encoded_responses_shrink_to_one_byte_per_field() {
        let mut encoder = Encoder::new();
        let mut decoder = Decoder::new();
        let long = [b'x'; 300];
        let response: [(&str, &[u8]); 5] = [
            (":status", b"200"),
            ("content-type", b"application/grpc"),
            ("grpc-status", b"0"),
            ("grpc-message", b"what happened"),
            ("x-long", &long),
        ];
        for round in 0..50 {
            if round == 20 {
                encoder.set_table_size_max(0);
            }
            if round == 30 {
                encoder.set_table_size_max(50_000);
            }
            let mut block = Vec::new();
            encoder.encode(response.into_iter(), &mut block);
            let (fields, _) = decoder.decode(&block, 10_000).unwrap();
            let same = fields.iter().map(|f| (&f.name[..], &f.value[..]));
            assert!(
                same.eq(response.iter().map(|(n, v)| (n.as_bytes(), *v))),
                "{round}"
            );
        }
        let mut block = Vec::new();
        encoder.encode(response.into_iter().take(3), &mut block);
        assert_eq!(block.len(), 3);
    }
}
