//! Description of the program or of a shared library.
use std::ops::Range;

/// The program or a shared library.
pub(crate) struct Module {
    pub(crate) path: String,
    /// Addresses of its code.
    pub(crate) code: Range<u64>,
    /// Position of the code in the file.
    pub(crate) file_offset: u64,
    pub(crate) unwind_tables: Option<UnwindTables>,
}

/// Copy of the segment with `.eh_frame_hdr` and `.eh_frame`. A library may be unloaded while the copy is in use.
pub(crate) struct UnwindTables {
    /// Address of the segment.
    pub(crate) start: u64,
    pub(crate) bytes: Vec<u8>,
    /// Address of `.eh_frame_hdr`.
    pub(crate) header: u64,
}
