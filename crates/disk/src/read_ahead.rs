//! Brings a real file into the system's page cache, in order and in large reads.

use crate::system;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};

/// Bytes of one step. Other requests to the disk wait for at most as many.
const STEP_BYTES: u64 = 1 << 20;
/// Bytes that Linux reads for one hint on any device, at its default settings. It ignores what exceeds the device's limit.
const HINT_BYTES_MIN: usize = 128 << 10;

/// One pass over a file. It skips holes, and copies nothing, so a cached file costs almost no time.
#[derive(Debug)]
pub struct ReadAhead {
    file: File,
    position: u64,
}

impl ReadAhead {
    /// Begins a pass, and also returns the bytes that the file takes on the disk.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn new(file: File) -> io::Result<(ReadAhead, u64)> {
        let bytes = file.metadata()?.blocks().saturating_mul(512);
        Ok((ReadAhead { file, position: 0 }, bytes))
    }

    /// Loads the next `STEP_BYTES` of the file into the page cache, skipping holes, and returns that size. Returns
    /// `None` at the end, after an error, and if the system does not support read-ahead hints.
    pub fn step(&mut self) -> Option<u64> {
        let start = system::next_data(&self.file, self.position).ok()?;
        self.position = start + STEP_BYTES;
        let parts = (start..self.position).step_by(HINT_BYTES_MIN);
        for part in parts.clone() {
            system::will_need(&self.file, part..self.position).ok()?;
        }
        // Reading a byte waits until its part has arrived.
        for part in parts {
            self.file.read_at(&mut [0], part).ok()?;
        }
        Some(STEP_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_are_skipped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(100 * STEP_BYTES).unwrap();
        for at in [0, 50 * STEP_BYTES] {
            file.as_file().write_all_at(b"data", at).unwrap();
        }
        let (mut pass, _) = ReadAhead::new(file.reopen().unwrap()).unwrap();
        assert_eq!(std::iter::from_fn(|| pass.step()).count(), 2);
    }
}
