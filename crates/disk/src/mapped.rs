//! Content of a memory-mapped file.

use crate::system;
use std::io;
use std::ops::Deref;
use std::os::unix::fs::FileExt;

/// Size of the reads that look for an unreadable block, in bytes.
const CHECK_BYTES: usize = 64 << 10;

/// Content of a whole file: a memory map, or a copy if the disk is simulated.
#[derive(Debug)]
pub struct Mapped(Source);

#[derive(Debug)]
enum Source {
    Map(memmap2::Mmap),
    Copy(Vec<u8>),
}

impl Mapped {
    /// Maps a real file, or copies it if its file system does not support maps. An empty file gives no bytes.
    ///
    /// All of the file is read first, because an access to an unreadable page of a map ends the process with `SIGBUS`.
    pub(crate) fn map(file: &std::fs::File) -> io::Result<Mapped> {
        let len = file.metadata()?.len();
        if len == 0 {
            return Ok(Mapped::from_bytes(Vec::new()));
        }
        // The map of a handle that may not read the file would work only as long as its pages are cached.
        if let Err(error) = file.read_at(&mut [0], 0)
            && error.kind() == io::ErrorKind::PermissionDenied
        {
            return Err(error);
        }
        match map_file(file) {
            Ok(map) => {
                // Populating the map fails if a block is unreadable, but also on any Linux before 5.14. Plain reads
                // show which is the case.
                if system::populate(&map).is_err() {
                    check_readable(file, len)?;
                }
                Ok(Mapped(Source::Map(map)))
            }
            // A copy would need even more memory.
            Err(error) if error.kind() == io::ErrorKind::OutOfMemory => Err(error),
            Err(_) => Self::read(file, len),
        }
    }

    /// Reads a whole real file.
    fn read(file: &std::fs::File, len: u64) -> io::Result<Mapped> {
        let len = usize::try_from(len).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let mut bytes = vec![0; len];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(Mapped::from_bytes(bytes))
    }

    /// Wraps bytes that were copied.
    #[must_use]
    pub fn from_bytes(bytes: Vec<u8>) -> Mapped {
        Mapped(Source::Copy(bytes))
    }
}

impl Deref for Mapped {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Source::Map(map) => map,
            Source::Copy(bytes) => bytes,
        }
    }
}

/// Reads the first `len` bytes of a file into the page cache. An error names the position of the first unreadable byte.
fn check_readable(file: &std::fs::File, len: u64) -> io::Result<()> {
    let mut piece = vec![0; CHECK_BYTES];
    let mut offset = 0;
    while offset < len {
        match file.read_at(&mut piece, offset) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => offset += count as u64,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                let text = format!("at byte {offset}: {error}");
                return Err(io::Error::new(error.kind(), text));
            }
        }
    }
    Ok(())
}

#[expect(unsafe_code, reason = "mapping a file has no safe form")]
fn map_file(file: &std::fs::File) -> io::Result<memmap2::Mmap> {
    // SAFETY: the map is read-only. Only files of Quorate's own data directory are mapped, which one process at a time holds
    // locked, and `File::map` demands that the file is neither truncated nor written while the map lives.
    unsafe { memmap2::Mmap::map(file) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    /// The pages after the new end cannot be read, like those of a bad sector.
    #[test]
    fn page_that_would_cause_a_bus_error_is_found() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        let map = map_file(&file).unwrap();
        check_readable(&file, 1 << 20).unwrap();
        file.set_len(1).unwrap();
        assert!(system::populate(&map).is_err());
        assert!(check_readable(&file, 1 << 20).is_err());
    }

    #[test]
    fn mapped_and_read_files_have_same_content() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"content").unwrap();
        assert_eq!(&*Mapped::read(&file, 7).unwrap(), b"content");
        assert_eq!(&*Mapped::map(&file).unwrap(), b"content");
    }
}
