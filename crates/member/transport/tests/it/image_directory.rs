//! Store of received images for the test members.
use std::io::{self, Write as _};
use std::path::PathBuf;

use quorate_transport::{SnapshotFile, SnapshotStore};
use tempfile::NamedTempFile;

/// Stores images in a directory as `INDEX.snap.db`, with 16 hexadecimal digits.
pub(crate) struct ImageDirectory(pub(crate) PathBuf);

impl SnapshotStore for ImageDirectory {
    fn create(&self) -> io::Result<Box<dyn SnapshotFile>> {
        Ok(Box::new(IncomingImage(NamedTempFile::new_in(&self.0)?)))
    }
}

struct IncomingImage(NamedTempFile);

impl SnapshotFile for IncomingImage {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }

    fn keep(self: Box<Self>, index: u64) -> io::Result<PathBuf> {
        let path = self
            .0
            .path()
            .with_file_name(format!("{index:016x}.snap.db"));
        self.0.persist(&path)?;
        Ok(path)
    }
}
