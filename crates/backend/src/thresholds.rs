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
    /// Most rows that a scan reads from the file, and from each memtable, before it merges them.
    pub scan_step_rows: usize,
    /// Unused bytes in chunks that never cause a relocation.
    pub unused_bytes_min: u64,
    /// Bytes of values after which a relocation commits. A large file raises it, and the next one.
    pub relocation_step_bytes: usize,
    /// Number of emptied chunks after which it commits. Each may need a read from the disk.
    pub relocation_step_chunks: usize,
    /// Number of pages that one step of a scrub reads. A power of two, at most the number in a checksum group.
    pub scrub_step_pages: u64,
    /// Bytes of appended rows after which redb finishes their pages. Its write buffer should hold several times as much.
    pub append_part_bytes: u64,
    /// Most rows that may change between two steps of a defragmentation. If more change, it fails, so this is not drawn.
    pub changed_rows_max: usize,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            large_value_bytes: 512,
            memtable_chunk_rows: 1024,
            scan_step_rows: 1024,
            unused_bytes_min: 1 << 20,
            relocation_step_bytes: 4 << 20,
            relocation_step_chunks: 512,
            scrub_step_pages: 64,
            append_part_bytes: 512 << 10,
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
            scan_step_rows: [2, 7, usual.scan_step_rows][below(3)],
            unused_bytes_min: [1, 40 << 10, usual.unused_bytes_min][below(3)],
            relocation_step_bytes: [2 << 10, 20 << 10, usual.relocation_step_bytes][below(3)],
            relocation_step_chunks: [2, 9, usual.relocation_step_chunks][below(3)],
            scrub_step_pages: [1, 4, usual.scrub_step_pages][below(3)],
            append_part_bytes: [300, 20 << 10, usual.append_part_bytes][below(3)],
            changed_rows_max: usual.changed_rows_max,
        }
    }
}
