//! Sizes for quotas and metrics, as a lower bound of etcd's file, so that no quota is reached before etcd would reach it.
//!
//! The size of the real file is no good measure: the file grows in large steps and holds free pages. So the rows are counted.

/// Size of a row without its key and value, in bytes. Source: bbolt 1.5 `internal/common/page.go`, size of a leaf element.
const ROW_OVERHEAD_BYTES: u64 = 16;
/// Page size in bytes. Sizes are rounded up to whole pages.
const PAGE_BYTES: u64 = 4096;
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
    BASE_BYTES + rows_bytes.next_multiple_of(PAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_values_count_less_than_the_file_of_etcd() {
        assert!(database_bytes(470 * row_cost(17, 100_030)) < 48_800_000);
    }

    #[test]
    fn database_size_is_counted_in_whole_pages() {
        assert_eq!(database_bytes(0), 16_384);
        assert_eq!(database_bytes(1), 20_480);
        assert_eq!(database_bytes(PAGE_BYTES), 20_480);
        assert_eq!(database_bytes(PAGE_BYTES + 1), 24_576);
    }
}
