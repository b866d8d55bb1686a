//! Sizes for quotas and metrics, estimated as etcd's file would measure.
//!
//! The size of the real file is no good measure: the file grows in large steps and holds free pages. So the rows are counted.

/// Size of a row without its key and value, in bytes. Source: bbolt 1.5 `internal/common/page.go`, size of a leaf element.
const ROW_OVERHEAD_BYTES: u64 = 16;
/// Page size in bytes. Sizes are rounded up to whole pages.
const PAGE_BYTES: u64 = 4096;
/// Bytes of rows that fit in one page. Source: etcd 3.7.1 fills the pages of bucket `key` to 90 %.
const PAGE_PAYLOAD_BYTES: u64 = PAGE_BYTES / 10 * 9;
/// Size of a database without rows, in bytes. Source: bbolt 1.5, two meta pages, a free list and a root.
const BASE_BYTES: u64 = 4 * PAGE_BYTES;

/// Sizes of a database, as [`Backend::sizes`](crate::Backend::sizes) returns them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sizes {
    /// Size that quotas use, in bytes: the largest `in_use_bytes` since the last defragmentation.
    pub total_bytes: u64,
    /// Size of all rows in bytes. **Invariant:** at most `total_bytes`.
    pub in_use_bytes: u64,
    /// Length of the real file in bytes.
    pub file_bytes: u64,
}

/// Returns the size of a row in bytes.
pub(crate) fn row_cost(key_bytes: usize, value_bytes: usize) -> u64 {
    key_bytes as u64 + value_bytes as u64 + ROW_OVERHEAD_BYTES
}

/// Returns the size of a database whose rows have this size, in bytes.
pub(crate) fn database_bytes(rows_bytes: u64) -> u64 {
    BASE_BYTES + rows_bytes.div_ceil(PAGE_PAYLOAD_BYTES) * PAGE_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_size_is_counted_in_whole_pages() {
        assert_eq!(database_bytes(0), 16_384);
        assert_eq!(database_bytes(1), 20_480);
        assert_eq!(database_bytes(PAGE_PAYLOAD_BYTES), 20_480);
        assert_eq!(database_bytes(PAGE_PAYLOAD_BYTES + 1), 24_576);
    }
}
