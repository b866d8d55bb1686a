//! Copy of a whole log in etcd's format, for tools that read it, such as `etcd-dump-logs`.
use std::path::Path;
use std::sync::Arc;

use quorate_disk::Disk;
use quorate_wal::{LogReader, StoredRecord};

use crate::directories::{Directories, list};
use crate::error::{Error, io_error};
use crate::log_writer::{LogWriter, segment_name};
use crate::to_etcd::{NewFile, WRITE_BYTES};

/// Writes all records that the log still has to `member/wal` below `target`, as one segment. Returns the number of entries.
/// The member may be running.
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
    // A part of a log would look like a whole one.
    written.inspect_err(|_| drop(disk.remove_file(&path)))
}

fn copy(disk: &Arc<dyn Disk>, dirs: &Directories, mut file: NewFile) -> Result<u64, Error> {
    let mut writer = None;
    let mut entries = 0;
    let mut written = Ok(());
    let mut visit = |record| {
        match (record, &mut writer) {
            (StoredRecord::Segment(identity), None) => writer = Some(LogWriter::new(identity)),
            (StoredRecord::Segment(_), _) | (_, None) => {}
            (StoredRecord::HardState(state), Some(writer)) => writer.hard_state(state),
            (StoredRecord::Snapshot(mark), Some(writer)) => writer.snapshot(mark, None),
            (StoredRecord::Entry(entry), Some(writer)) => {
                entries += 1;
                writer.entry(&entry);
                if writer.output.len() >= WRITE_BYTES {
                    written = file.append(&std::mem::take(&mut writer.output));
                }
            }
        }
        written.is_ok()
    };
    LogReader::new(disk.clone(), &dirs.wal)
        .visit_records(&mut visit)
        .map_err(Error::Wal)?;
    written?;
    file.append(&writer.ok_or_else(|| dirs.log_missing())?.output)?;
    file.sync().map(|()| entries)
}
