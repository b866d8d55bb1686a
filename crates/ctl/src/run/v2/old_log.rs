//! Snapshot and log in a data directory of etcd 3.5 or older.
//!
//! Source: etcd v3.4.16 wal/decoder.go, wal/wal.go `ReadAll`, etcdserver/api/snap/snapshotter.go `Read`.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_proto::{decode, raftpb, snappb, walpb};

const ENTRY_RECORD: i64 = 2;
const CRC_RECORD: i64 = 4;

/// Unit in which a crash leaves a write incomplete, in bytes.
const SECTOR_BYTES: usize = 512;

/// Returns the index and the data of the newest snapshot, if there is one.
pub(super) fn read_snapshot(member: &Path) -> Result<Option<(u64, Bytes)>, String> {
    let Some(path) = files(&member.join("snap"), "snap")?.pop() else {
        return Ok(None);
    };
    let damaged = || format!("{} is damaged, or not a snapshot of etcd", path.display());
    let file: snappb::Snapshot = decode(&read_file(&path)?).map_err(|_| damaged())?;
    let data = file
        .data
        .filter(|data| file.crc == Some(crc32c::crc32c(data)));
    let snapshot: raftpb::Snapshot = decode(&data.ok_or_else(damaged)?).map_err(|_| damaged())?;
    let index = snapshot.metadata.and_then(|metadata| metadata.index);
    index.zip(snapshot.data).ok_or_else(damaged).map(Some)
}

/// Returns the entries after an index, also those that are not known to be committed: the log records a commit only later.
pub(super) fn read_entries(member: &Path, after: u64) -> Result<Vec<raftpb::Entry>, String> {
    let paths = files(&member.join("wal"), "wal")?;
    if paths.is_empty() {
        return Err(format!(
            "{} has no log of etcd",
            member.join("wal").display()
        ));
    }
    let mut entries = Vec::new();
    let mut crc = 0;
    for (at, path) in paths.iter().enumerate() {
        let records = read_records(&read_file(path)?, &mut crc, at + 1 == paths.len());
        let damaged = |offset| {
            format!(
                "{} is damaged at byte {offset}, or not a log of etcd",
                path.display()
            )
        };
        for entry in records.map_err(damaged)? {
            // An entry replaces those from its index on.
            let kept = entry
                .index
                .unwrap_or(0)
                .saturating_sub(after.saturating_add(1));
            let kept = usize::try_from(kept)
                .ok()
                .filter(|kept| *kept <= entries.len());
            entries.truncate(
                kept.ok_or_else(|| format!("entries are missing before {}", path.display()))?,
            );
            entries.extend(Some(entry).filter(|entry| entry.index > Some(after)));
        }
    }
    Ok(entries)
}

/// Returns the entries of one segment, or the offset of a damaged record.
///
/// **Shape** of a frame: 8 bytes, little endian, whose lower 56 bits are the length of the record, and whose next three bits are
/// the length of the padding; the record; the padding. A checksum covers the data of all records so far.
fn read_records(
    segment: &Bytes,
    crc: &mut u32,
    is_last: bool,
) -> Result<Vec<raftpb::Entry>, usize> {
    let (mut entries, mut offset) = (Vec::new(), 0);
    while let Some(head) = segment.get(offset..).and_then(<[u8]>::first_chunk) {
        let head = u64::from_le_bytes(*head);
        if head == 0 {
            break;
        }
        let start = offset + size_of::<u64>();
        let end =
            start.saturating_add(usize::try_from(head & ((1 << 56) - 1)).unwrap_or(usize::MAX));
        let record = (end <= segment.len())
            .then(|| decode::<walpb::Record>(&segment.slice(start..end)).ok());
        let Some(record) = record
            .flatten()
            .filter(|record| continues_checksum(crc, record))
        else {
            let is_torn = is_last && offset > 0 && is_torn(segment, start, end);
            return if is_torn { Ok(entries) } else { Err(offset) };
        };
        if record.r#type == Some(ENTRY_RECORD) {
            entries.push(decode(&record.data.unwrap_or_default()).map_err(|_| offset)?);
        }
        offset = end + usize::from(head.to_be_bytes()[0] & 7);
    }
    Ok(entries)
}

fn continues_checksum(crc: &mut u32, record: &walpb::Record) -> bool {
    if record.r#type == Some(CRC_RECORD) && *crc == 0 {
        *crc = record.crc.unwrap_or(0);
    }
    *crc = crc32c::crc32c_append(*crc, record.data.as_deref().unwrap_or_default());
    record.crc == Some(*crc)
}

/// Returns true if a part of a record that lies in one sector has only zeros.
fn is_torn(segment: &[u8], start: usize, end: usize) -> bool {
    let record = segment.get(start..end).unwrap_or_default();
    let (first, rest) = record.split_at((SECTOR_BYTES - start % SECTOR_BYTES).min(record.len()));
    let is_blank = |part: &[u8]| !part.is_empty() && part.iter().all(|byte| *byte == 0);
    is_blank(first) || rest.chunks(SECTOR_BYTES).any(is_blank)
}

/// Returns the files with an extension, sorted by name.
fn files(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, String> {
    let paths =
        fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> =
        paths.map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
    paths.retain(|path| path.extension().is_some_and(|own| own == extension));
    paths.sort();
    Ok(paths)
}

fn read_file(path: &Path) -> Result<Bytes, String> {
    let bytes =
        fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(bytes.into())
}
