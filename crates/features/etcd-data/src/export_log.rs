//! Copy of a whole log in etcd's format, for tools that read it, such as `etcd-dump-logs`.
use std::path::Path;
use std::sync::Arc;

use quorate_disk::Disk;
use quorate_wal::{LogReader, StoredRecord};

use crate::directories::{Directories, list};
use crate::error::{Error, io_error};
use crate::log_writer::{LogWriter, segment_name};
use crate::to_etcd::{NewFile, WRITE_BYTES};

/// Converts all records that Quorate's WAL in `dirs` still has to etcd's format, and writes them as one segment to
/// `member/wal` below `target`. Returns the number of entries. The member may be running.
///
/// # Errors
/// There is no log, it is damaged, or the segment exists already or cannot be written.
pub fn export_log(disk: &Arc<dyn Disk>, dirs: &Directories, target: &Path) -> Result<u64, Error> {
    if dirs.segments(&**disk)?.is_empty() {
        return Err(dirs.log_missing());
    }
    let target = Directories::new(target, None);
    if !target.segments(&**disk)?.is_empty() || !list(&**disk, &target.snap)?.is_empty() {
        let error = std::io::Error::other("it already contains a WAL or a database");
        return Err(io_error("write", &target.wal)(error));
    }
    for dir in [&target.wal, &target.snap] {
        disk.create_dir_all(dir).map_err(io_error("create", dir))?;
    }
    let path = target.wal.join(segment_name(0, 0));
    let written = NewFile::create(&**disk, &path).and_then(|file| copy(disk, dirs, file));
    // On failure the file is removed, because a partial segment would look like a complete WAL.
    written.inspect_err(|_| drop(disk.remove_file(&path)))
}

/// Converts the records of the log in `dirs` to etcd's format, writes them to `file` and syncs it. Returns the number of entries.
fn copy(disk: &Arc<dyn Disk>, dirs: &Directories, mut file: NewFile) -> Result<u64, Error> {
    let mut writer = None;
    let mut entry_count = 0;
    // The visitor cannot return an error, so it stores a failed write here and stops.
    let mut write_result = Ok(());
    let mut visit = |record| {
        let Some(writer) = &mut writer else {
            // The header of the first segment has the identity with which the output begins.
            if let StoredRecord::Segment(identity) = record {
                writer = Some(LogWriter::new(identity));
            }
            return true;
        };
        match record {
            StoredRecord::Segment(_) => {}
            StoredRecord::HardState(state) => writer.hard_state(state),
            StoredRecord::Snapshot(mark) => writer.snapshot(mark, None),
            StoredRecord::Entry(entry) => {
                entry_count += 1;
                writer.entry(&entry);
                if writer.output.len() >= WRITE_BYTES {
                    write_result = file.append(&std::mem::take(&mut writer.output));
                }
            }
        }
        write_result.is_ok()
    };
    LogReader::new(disk.clone(), &dirs.wal)
        .visit_records(&mut visit)
        .map_err(Error::Wal)?;
    write_result?;
    let writer = writer.ok_or_else(|| dirs.log_missing())?;
    file.append(&writer.output)?;
    file.sync()?;
    Ok(entry_count)
}
