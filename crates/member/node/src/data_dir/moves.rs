//! Copies and moves of files. `member`, `member/snap` and the WAL may each be on their own file system.
use std::io;
use std::path::Path;

use quorate_disk::{Disk, OpenMode, read_exact_at};

/// Size of the pieces in which a file is copied, in bytes.
const COPY_BYTES: u64 = 1 << 20;

/// Copies a file, and overwrites an existing one.
///
/// # Durability
/// The content is durable when this returns. The name is durable after a sync of its directory.
pub(crate) fn copy_file(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let source = disk.open(from, OpenMode::Read)?;
    let target = disk.open(to, OpenMode::CreateOrOpen)?;
    let len = source.len()?;
    target.set_len(0)?;
    target.set_len(len)?;
    for piece_number in 0..len.div_ceil(COPY_BYTES) {
        let offset = piece_number * COPY_BYTES;
        let piece_len = COPY_BYTES.min(len - offset);
        let mut piece = vec![0; usize::try_from(piece_len).unwrap_or(0)];
        read_exact_at(&*source, &mut piece, offset)?;
        // Zeros are skipped, so that the unused end of a WAL segment takes no disk space.
        if piece.iter().any(|byte| *byte != 0) {
            target.write_all_at(&piece, offset)?;
        }
    }
    target.sync_all()
}

/// Moves a file to another directory, by a copy if that is on another file system.
///
/// # Durability
/// The new name is durable when this returns, and never leads to a part of the file. After a crash the old name may exist too.
pub(crate) fn move_file(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let new_dir = to.with_file_name("");
    match disk.rename(from, to) {
        Ok(()) => disk.sync_dir(&new_dir)?,
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            let copy = to.with_added_extension("tmp");
            copy_file(disk, from, &copy)?;
            disk.rename(&copy, to)?;
            disk.sync_dir(&new_dir)?;
            disk.remove_file(from)?;
        }
        Err(error) => return Err(error),
    }
    disk.sync_dir(&from.with_file_name(""))
}
