//! Sizes that select a code path or end a step.

/// Sizes that select a code path or end a step. They never change a result. Tests lower them to reach each path with little data.
///
/// **Invariant:** all are above 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// Smallest value that is stored apart from its key. Smaller rows fill their pages well, and need one read less.
    pub large_value_bytes: usize,
    /// Rows per chunk of a memtable, which thus grows without moving its rows.
    pub memtable_chunk_rows: usize,
    /// Size up to which consecutive wanted rows share a block of the value cache.
    pub block_run_bytes: usize,
    /// Most bytes that a miss of the value cache reads on each side of the wanted row.
    pub around_bytes_max: u64,
    /// Divisor of the value cache's free space. The quotient also limits these bytes.
    pub around_divisor: u64,
    /// Most bytes of such rows that are read without hits among them.
    pub around_credit_bytes: u64,
    /// Number of trims after which an unused block is dropped.
    pub unused_trims_max: u32,
    /// Number of trims between two searches for unused blocks.
    pub trims_per_search: u32,
    /// Most blocks that such a search examines while it holds the lock.
    pub search_step_blocks: usize,
    /// Most rows that a scan reads from the file, and from each memtable, before it merges them.
    pub scan_step_rows: usize,
    /// Unused bytes in chunks that never cause a relocation.
    pub unused_bytes_min: u64,
    /// Bytes of values after which a relocation commits. Each commit also writes redb's map of free pages.
    pub relocation_step_bytes: usize,
    /// Number of emptied chunks after which it commits. Each may need a read from the disk.
    pub relocation_step_chunks: usize,
    /// Number of pages that one step of a scrub reads. A power of two, at most the number in a checksum group.
    pub scrub_step_pages: u64,
    /// Most rows that may change between two steps of a defragmentation. If more change, it fails, so this is not drawn.
    pub changed_rows_max: usize,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            large_value_bytes: 512,
            memtable_chunk_rows: 1024,
            block_run_bytes: 8 << 10,
            around_bytes_max: 4096,
            around_divisor: 1024,
            around_credit_bytes: 16 << 20,
            unused_trims_max: 120,
            trims_per_search: 12,
            search_step_blocks: 256,
            scan_step_rows: 1024,
            unused_bytes_min: 1 << 20,
            relocation_step_bytes: 4 << 20,
            relocation_step_chunks: 512,
            scrub_step_pages: 64,
            changed_rows_max: 1 << 20,
        }
    }
}

impl Thresholds {
    /// Returns thresholds for a test, each small or the default. `below` draws a number below its argument.
    pub fn draw(mut below: impl FnMut(usize) -> usize) -> Self {
        let usual = Self::default();
        Self {
            large_value_bytes: [1, 16, usual.large_value_bytes][below(3)],
            memtable_chunk_rows: [1, 3, usual.memtable_chunk_rows][below(3)],
            block_run_bytes: [1, 300, usual.block_run_bytes][below(3)],
            around_bytes_max: [100, 500, usual.around_bytes_max][below(3)],
            around_divisor: [1, 16, usual.around_divisor][below(3)],
            around_credit_bytes: [1, 2_000, usual.around_credit_bytes][below(3)],
            unused_trims_max: [1, 3, usual.unused_trims_max][below(3)],
            trims_per_search: [1, 2, usual.trims_per_search][below(3)],
            search_step_blocks: [1, 3, usual.search_step_blocks][below(3)],
            scan_step_rows: [2, 7, usual.scan_step_rows][below(3)],
            unused_bytes_min: [1, 40 << 10, usual.unused_bytes_min][below(3)],
            relocation_step_bytes: [2 << 10, 20 << 10, usual.relocation_step_bytes][below(3)],
            relocation_step_chunks: [2, 9, usual.relocation_step_chunks][below(3)],
            scrub_step_pages: [1, 4, usual.scrub_step_pages][below(3)],
            changed_rows_max: usual.changed_rows_max,
        }
    }
}
