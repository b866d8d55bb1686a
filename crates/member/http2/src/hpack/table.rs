//! Tables of fields, to which header blocks refer by index. Source: RFC 7541 section 2.3 and appendix A.
use std::collections::VecDeque;

use bytes::Bytes;

use super::Field;

/// Size that a field counts in addition to its name and value, in bytes. Source: RFC 7541 section 4.1.
const FIELD_OVERHEAD_BYTES: usize = 32;

/// Static table. Its indexes begin at 1.
#[rustfmt::skip]
pub(super) const STATIC: [(&str, &str); 61] = [
    (":authority", ""), (":method", "GET"), (":method", "POST"), (":path", "/"), (":path", "/index.html"),
    (":scheme", "http"), (":scheme", "https"), (":status", "200"), (":status", "204"), (":status", "206"),
    (":status", "304"), (":status", "400"), (":status", "404"), (":status", "500"), ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"), ("accept-language", ""), ("accept-ranges", ""), ("accept", ""),
    ("access-control-allow-origin", ""), ("age", ""), ("allow", ""), ("authorization", ""), ("cache-control", ""),
    ("content-disposition", ""), ("content-encoding", ""), ("content-language", ""), ("content-length", ""),
    ("content-location", ""), ("content-range", ""), ("content-type", ""), ("cookie", ""), ("date", ""), ("etag", ""),
    ("expect", ""), ("expires", ""), ("from", ""), ("host", ""), ("if-match", ""), ("if-modified-since", ""),
    ("if-none-match", ""), ("if-range", ""), ("if-unmodified-since", ""), ("last-modified", ""), ("link", ""),
    ("location", ""), ("max-forwards", ""), ("proxy-authenticate", ""), ("proxy-authorization", ""), ("range", ""),
    ("referer", ""), ("refresh", ""), ("retry-after", ""), ("server", ""), ("set-cookie", ""),
    ("strict-transport-security", ""), ("transfer-encoding", ""), ("user-agent", ""), ("vary", ""), ("via", ""),
    ("www-authenticate", ""),
];

/// Dynamic table of one direction.
#[derive(Debug)]
pub(super) struct Table {
    /// Fields, newest first.
    fields: VecDeque<Field>,
    size: usize,
    /// **Invariant:** `size <= size_max`.
    size_max: usize,
    /// Incremented by each change of the table.
    version: u64,
}

impl Table {
    pub(super) fn new(size_max: usize) -> Self {
        Self {
            fields: VecDeque::new(),
            size: 0,
            size_max,
            version: 0,
        }
    }

    /// Returns the version of the table. While it stays the same, each index refers to the same field.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Returns the field with this index. The dynamic table follows the static one.
    pub(super) fn get(&self, index: usize) -> Option<Field> {
        let position = index.checked_sub(1)?;
        if let Some((name, value)) = STATIC.get(position) {
            return Some(Field {
                name: Bytes::from_static(name.as_bytes()),
                value: Bytes::from_static(value.as_bytes()),
            });
        }
        self.fields.get(position - STATIC.len()).cloned()
    }

    /// Returns the index of the newest field in the dynamic table with this name and value.
    pub(super) fn find(&self, name: &[u8], value: &[u8]) -> Option<usize> {
        let position = self
            .fields
            .iter()
            .position(|field| field.name == name && field.value == value)?;
        Some(position + STATIC.len() + 1)
    }

    /// Adds a field, and removes the oldest ones to make room. A field that is larger than the table leaves it empty.
    pub(super) fn insert(&mut self, field: Field) {
        self.version += 1;
        let size = size_of_field(&field);
        self.shrink_to(self.size_max.saturating_sub(size));
        if size <= self.size_max {
            self.size += size;
            self.fields.push_front(field);
        }
    }

    /// Changes the largest size of the table, and removes the oldest fields beyond it.
    pub(super) fn resize(&mut self, size_max: usize) {
        self.version += 1;
        self.size_max = size_max;
        self.shrink_to(size_max);
    }

    fn shrink_to(&mut self, size: usize) {
        while self.size > size
            && let Some(oldest) = self.fields.pop_back()
        {
            self.size -= size_of_field(&oldest);
        }
    }
}

/// Returns the size that a field counts in a table and in a header list, in bytes.
pub(super) fn size_of_field(field: &Field) -> usize {
    field.name.len() + field.value.len() + FIELD_OVERHEAD_BYTES
}
