//! Decoding of little-endian fields, and helpers for zeros and lengths.

/// Reads fields one after another.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl Fields<'_> {
    /// Consumes the next `N` bytes. Returns `None` if fewer are left.
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*field)
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.take().map(u8::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }
}

/// Returns true if all bytes are zero.
pub(crate) fn all_zero(bytes: &[u8]) -> bool {
    // Compares 64 bytes at a time, because the rest of a segment can have megabytes of zeros.
    let (words, rest) = bytes.as_chunks::<64>();
    words.iter().all(|word| *word == [0; 64]) && rest.iter().all(|byte| *byte == 0)
}

/// Returns the length up to and including the last byte that is not zero.
pub(crate) fn used_len(bytes: &[u8]) -> usize {
    // Trailing zeros are skipped 64 bytes at a time, and then one at a time.
    let (_, words) = bytes.as_rchunks::<64>();
    let zero_words = words.iter().rev().take_while(|word| **word == [0; 64]);
    let mut len = bytes.len() - zero_words.count() * 64;
    while len > 0 && bytes.get(len - 1) == Some(&0) {
        len -= 1;
    }
    len
}

/// Converts a length in memory to a length in a file.
pub(crate) fn file_len(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

/// Converts an offset in a file to an offset in memory. An offset that does not fit becomes `usize::MAX`, which is outside every
/// slice.
pub(crate) fn memory_len(len: u64) -> usize {
    usize::try_from(len).unwrap_or(usize::MAX)
}
