//! Segment files: their names and their creation.
//!
//! Segments are zero-filled in advance unless appends are large. Small writes to unwritten blocks take twice as long, but for large writes,
//! zero-filling only doubles the disk traffic.

use crate::Error;
use crate::fields::{file_len, memory_len};
use crate::io_context::io_context;
use crate::segment_header::{SEGMENT_HEADER_BYTES, SegmentHeader};
use quorate_disk::{Disk, File, OpenMode};
use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

/// Suffix of segment files.
const SEGMENT_SUFFIX: &str = ".wal";
/// Suffix of files that are not segments yet.
const TEMPORARY_SUFFIX: &str = ".tmp";
/// Name prefixes of preallocated files, of files created during an append, and of released segments.
const PREPARED_PREFIX: &str = "prepared-";
const INLINE_PREFIX: &str = "inline-";
const RECYCLED_PREFIX: &str = "spare-";
/// Number of zero bytes per write. It is small, so that writes and syncs of appends never wait long.
const ZERO_WRITE_BYTES: u64 = 1 << 20;
/// Memory alignment of the zero buffer in bytes, so that direct I/O needs no copy.
const ZERO_ALIGNMENT: usize = 4096;

/// Returns `<sequence>-<index of the next entry>.wal`, each number with 16 hexadecimal digits.
pub(crate) fn segment_name(sequence: u64, next_index: u64) -> String {
    format!("{sequence:016x}-{next_index:016x}{SEGMENT_SUFFIX}")
}

/// Returns the name of a released segment that may be reused.
pub(crate) fn recycled_name(sequence: u64) -> String {
    format!("{RECYCLED_PREFIX}{sequence}{TEMPORARY_SUFFIX}")
}

/// Parses the sequence number from the name of a segment.
pub(crate) fn parse_segment_name(name: &OsStr) -> Option<u64> {
    let name = name.to_str()?.strip_suffix(SEGMENT_SUFFIX)?;
    let (sequence, next_index) = name.split_once('-')?;
    let is_hex =
        |part: &str| part.len() == 16 && part.bytes().all(|digit| digit.is_ascii_hexdigit());
    if !is_hex(sequence) || !is_hex(next_index) {
        return None;
    }
    u64::from_str_radix(sequence, 16).ok()
}

/// Returns true if this is the name of a temporary file of the log: a prepared segment, or a released one kept for reuse.
pub(crate) fn is_temporary(name: &OsStr) -> bool {
    name.to_str().is_some_and(|name| {
        name.ends_with(TEMPORARY_SUFFIX)
            && [PREPARED_PREFIX, INLINE_PREFIX, RECYCLED_PREFIX]
                .iter()
                .any(|prefix| name.starts_with(prefix))
    })
}

/// Job that prepares the next segment. The caller runs it on another thread.
///
/// Filling the segment with zeros in advance makes appends cheap. A write into blocks that were written before does not change
/// the file system's metadata. It takes half the time and CPU of a write into blocks that were only reserved. The zeros also let
/// recovery tell a torn write from damage, so reused segments are filled with zeros as well. For large appends the
/// file is only emptied and reserved, which also makes it read as zeros.
pub struct PrepareJob {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    len: u64,
    /// File and the number of bytes filled so far; `None` before the first step.
    begun: Option<(Box<dyn File>, u64)>,
    zeros: Vec<u8>,
    only_reserves: bool,
    liveness: Arc<()>,
}

impl fmt::Debug for PrepareJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrepareJob")
            .field("path", &self.path)
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}

/// Result of one step of a [`PrepareJob`].
#[derive(Debug)]
pub enum PrepareStep {
    /// More steps are needed. Pausing before the next one leaves the disk to appends.
    More(PrepareJob),
    /// The segment is ready.
    Done(PreparedSegment),
}

/// File of zeros that can become a segment.
pub struct PreparedSegment {
    pub(crate) file: Box<dyn File>,
    pub(crate) path: PathBuf,
    pub(crate) len: u64,
    /// Keeps the log from giving the file to another job.
    _liveness: Arc<()>,
}

impl fmt::Debug for PreparedSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreparedSegment")
            .field("path", &self.path)
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}

impl PrepareJob {
    fn new(disk: &Arc<dyn Disk>, path: PathBuf, len: u64) -> PrepareJob {
        PrepareJob {
            disk: Arc::clone(disk),
            path,
            len,
            begun: None,
            zeros: Vec::new(),
            only_reserves: false,
            liveness: Arc::default(),
        }
    }

    /// Creates the job that prepares a segment of `len` bytes in advance. It reuses the file `spare` if there is one;
    /// otherwise `number` makes the name of a new file unique.
    pub(crate) fn plan_preallocation(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        number: u64,
        spare: Option<PathBuf>,
        len: u64,
    ) -> PrepareJob {
        let new = || dir.join(format!("{PREPARED_PREFIX}{number}{TEMPORARY_SUFFIX}"));
        PrepareJob::new(disk, spare.unwrap_or_else(new), len)
    }

    /// Creates the job for a segment of `len` bytes that an append needs immediately.
    pub(crate) fn plan_inline(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        sequence: u64,
        len: u64,
    ) -> PrepareJob {
        let path = dir.join(format!("{INLINE_PREFIX}{sequence}{TEMPORARY_SUFFIX}"));
        PrepareJob::new(disk, path, len)
    }

    /// Sets whether the job only reserves the space, and writes no zeros.
    pub(crate) fn only_reserving(mut self, only_reserves: bool) -> PrepareJob {
        self.only_reserves = only_reserves;
        self
    }

    /// Returns the path of the file, and a reference that lives as long as this job or its segment.
    pub(crate) fn path_and_liveness(&self) -> (PathBuf, Weak<()>) {
        (self.path.clone(), Arc::downgrade(&self.liveness))
    }

    /// Runs all steps: reserves the space, fills it with zeros unless the job only reserves, and syncs it.
    ///
    /// # Errors
    /// Same as [`PrepareJob::step`].
    ///
    /// # Durability
    /// The zeros are durable. The name of the file is not.
    pub fn run(self) -> Result<PreparedSegment, Error> {
        let mut job = self;
        loop {
            job = match job.step()? {
                PrepareStep::More(job) => job,
                PrepareStep::Done(segment) => return Ok(segment),
            };
        }
    }

    /// Runs one step, which takes about a millisecond: reserves the space, writes up to 1 MiB of zeros, or syncs the file.
    ///
    /// # Errors
    /// [`Error::Io`], for example if the disk is full. The log stays usable and creates a smaller segment when it needs one.
    ///
    /// # Durability
    /// Same as [`PrepareJob::run`] after the last step; none before.
    pub fn step(mut self) -> Result<PrepareStep, Error> {
        match self.fill_more() {
            Ok(None) => Ok(PrepareStep::More(self)),
            Ok(Some(file)) => Ok(PrepareStep::Done(PreparedSegment {
                file,
                path: self.path,
                len: self.len,
                _liveness: self.liveness,
            })),
            Err(error) => {
                // Frees the reserved space. If this fails too, the next opening removes the file.
                let _ = self.disk.remove_file(&self.path);
                Err(error)
            }
        }
    }

    /// Opens the file at the first call, writes the next part of the zeros at each further one, and syncs at the last. Returns
    /// the file when it is complete and durable. A job that only reserves skips the zeros. The buffer of zeros is a
    /// little larger than a part, so that an aligned slice of it can be passed to direct I/O.
    fn fill_more(&mut self) -> Result<Option<Box<dyn File>>, Error> {
        let Some((file, position)) = self.begun.take() else {
            let filled = if self.only_reserves { self.len } else { 0 };
            self.begun = Some((self.begin()?, filled));
            return Ok(None);
        };
        if position == self.len {
            file.sync_all().map_err(io_context("sync", &self.path))?;
            return Ok(Some(file));
        }
        let part_bytes = ZERO_WRITE_BYTES.min(self.len);
        if self.zeros.is_empty() {
            self.zeros = vec![0; memory_len(part_bytes) + ZERO_ALIGNMENT];
        }
        let start = self.zeros.as_ptr().align_offset(ZERO_ALIGNMENT);
        let count = part_bytes.min(self.len - position);
        let part = self.zeros.get(start..).unwrap_or(&self.zeros);
        let part = part.get(..memory_len(count)).unwrap_or(part);
        file.write_all_at(part, position)
            .map_err(io_context("fill with zeros", &self.path))?;
        self.begun = Some((file, position + file_len(part.len())));
        Ok(None)
    }

    /// Opens or creates the file, and reserves exactly the segment's length for it.
    fn begin(&self) -> Result<Box<dyn File>, Error> {
        let file = self.open().map_err(io_context("create", &self.path))?;
        // A reused file keeps its blocks, which the zeros overwrite in place: freeing them could stall all writes to
        // the device if the file system discards freed blocks. A job that writes no zeros must empty the file instead,
        // so that it reads as zeros. With such large appends, each release of segments frees as many blocks anyway.
        let kept_len = if self.only_reserves { 0 } else { self.len };
        if file.len().map_err(io_context("size", &self.path))? > kept_len {
            file.set_len(kept_len)
                .map_err(io_context("cut", &self.path))?;
        }
        file.allocate(self.len)
            .map_err(io_context("reserve space for", &self.path))?;
        Ok(file)
    }

    /// Opens or creates the file. A released segment is not reused if it has a hard link, such as that of a backup.
    fn open(&self) -> std::io::Result<Box<dyn File>> {
        let file = self.disk.open_direct(&self.path, OpenMode::CreateOrOpen)?;
        if !file.has_other_names()? {
            return Ok(file);
        }
        drop(file);
        self.disk.remove_file(&self.path)?;
        self.disk.open_direct(&self.path, OpenMode::Create)
    }
}

impl PreparedSegment {
    /// Locks the file, and writes and syncs its header. An error leaves the log unchanged.
    ///
    /// The header is durable before the file gets its name. So a segment without an intact header is damaged, never unfinished.
    pub(crate) fn write_header(self, header: &SegmentHeader) -> Result<UnnamedSegment, Error> {
        let (bytes, header_crc) = header.encode();
        let locked = self
            .file
            .try_lock()
            .map_err(io_context("lock", &self.path))?;
        if !locked {
            return Err(Error::InUse { path: self.path });
        }
        // Pads the header with zeros to whole blocks, so that the write does not have to read a block first.
        let padded_len = file_len(bytes.len()).next_multiple_of(self.file.block_bytes().max(1));
        let zeros = vec![0; memory_len(padded_len.min(self.len)).saturating_sub(bytes.len())];
        self.file
            .write_all_vectored_at(&[&bytes, &zeros], 0)
            .map_err(io_context("write the head of", &self.path))?;
        self.file
            .sync_data()
            .map_err(io_context("sync", &self.path))?;
        Ok(UnnamedSegment {
            prepared: self,
            header_crc,
        })
    }
}

/// Segment with a durable header that still has its temporary name.
pub(crate) struct UnnamedSegment {
    pub(crate) prepared: PreparedSegment,
    pub(crate) header_crc: u32,
}

impl UnnamedSegment {
    /// Renames the file and syncs the directory. After an error the file may have either name.
    pub(crate) fn rename(self, disk: &dyn Disk, path: &Path) -> Result<Box<dyn File>, Error> {
        let temporary = &self.prepared.path;
        disk.rename(temporary, path)
            .map_err(io_context("rename", temporary))?;
        let dir = path.parent().unwrap_or(Path::new("."));
        disk.sync_dir(dir).map_err(io_context("sync", dir))?;
        Ok(self.prepared.file)
    }
}

/// Returns the size of a segment: at least `bytes`, large enough for the segment header and `needed` more bytes, and rounded up
/// to a multiple of 4096.
pub(crate) fn segment_len(bytes: u64, needed: u64) -> u64 {
    bytes
        .max(SEGMENT_HEADER_BYTES + needed)
        .next_multiple_of(4096)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_segment_file_names_are_parsed() {
        let name = segment_name(0x1f, 0xabc);
        assert_eq!(name, "000000000000001f-0000000000000abc.wal");
        assert_eq!(parse_segment_name(OsStr::new(&name)), Some(0x1f));
        for other in [
            "0.tmp",
            "1f-abc.wal",
            "000000000000001f-0000000000000abc.wal.broken",
            "000000000000001f.wal",
            "+00000000000001f-0000000000000abc.wal",
            "é00000000000001f-0000000000000abc.wal",
        ] {
            assert_eq!(parse_segment_name(OsStr::new(other)), None, "{other}");
        }
        assert!(is_temporary(OsStr::new("prepared-1.tmp")));
        assert!(is_temporary(OsStr::new(&recycled_name(7))));
        assert!(!is_temporary(OsStr::new("1.tmp")));
    }
}
