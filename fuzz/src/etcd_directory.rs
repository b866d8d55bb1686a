//! A data directory of etcd. The input is a byte of options, and parts whose first byte says what they are:
//!
//! | byte | rest of the part |
//! |---|---|
//! | `L` | the type of a record of the log, and its data. It gets its frame and its checksum |
//! | `X` | bytes of the log as they are |
//! | `C` | the index in the name of the next segment, in one byte |
//! | `S` | a snapshot of raft. It gets its name and its checksum |
//! | `R` | the number of a table, the length of a key, the key and the value of a row in the database |

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::Table;
use quorate_disk::{Disk, SimDisk};
use quorate_etcd_data::{Directories, Options, inspect, read_v2_store, take_over};
use quorate_proto::{raftpb, snappb, walpb};
use quorate_snap::{ImageWriter, Layout};
use quorate_wal::Wal;

use crate::input::{disk_with, parts, short_field, write};

const WAL: &str = "/data/member/wal";
const SNAP: &str = "/data/member/snap";

/// Values by the name of their table and their key.
type Rows<'a> = BTreeMap<(&'static str, &'a [u8]), &'a [u8]>;

/// Checks that a directory which is taken over has a log that opens.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let (flags, rest) = input.split_first()?;
    let simulated = disk_with(&[WAL, SNAP]);
    write_directory(&simulated, &parts(rest))?;
    let disk: Arc<dyn Disk> = simulated;
    let dirs = Directories::new(Path::new("/data"), None);
    drop(inspect(&disk, &dirs));
    drop(read_v2_store(&*disk, &dirs).map(|store| store.to_dump()));
    let mut options = Options::default();
    options.wal.segment_bytes = 16 << 10;
    options.drop_v2_keys = flags & 1 != 0;
    options.v2_prefix = (flags & 2 != 0).then(|| "/v2".to_owned());
    options.now_ns = Some(1 << 60);
    take_over(&disk, &dirs, &options, &mut |_| {}, &|_, _| Ok(())).ok()?;
    let opened = Wal::open(disk, Path::new(WAL), options.wal);
    opened.expect("a log that was taken over opens");
    Some(())
}

fn write_directory(disk: &SimDisk, parts: &[&[u8]]) -> Option<()> {
    let mut segments = vec![(0, Vec::new())];
    let mut crc = 0;
    let mut rows = Rows::new();
    for part in parts {
        let (_, log) = segments.last_mut()?;
        match part {
            [b'L', kind, data @ ..] => append_record(log, &mut crc, *kind, data),
            [b'X', bytes @ ..] => log.extend_from_slice(bytes),
            [b'C', index] => segments.push((*index, Vec::new())),
            [b'S', snapshot @ ..] => write_snapshot(disk, snapshot)?,
            [b'R', table, row @ ..] => {
                let (key, value) = short_field(row).filter(|(key, _)| !key.is_empty())?;
                rows.insert((Table::ALL.get(usize::from(*table))?.name(), key), value);
            }
            _ => return None,
        }
    }
    for (sequence, (index, log)) in segments.into_iter().enumerate() {
        write(
            disk,
            &format!("{WAL}/{sequence:016x}-{index:016x}.wal"),
            log,
        );
    }
    let (_, layout) = fill(ImageWriter::measure(), &rows)?;
    let (image, _) = fill(ImageWriter::new(Vec::new(), layout).ok()?, &rows)?;
    write(disk, &format!("{SNAP}/db"), image);
    Some(())
}

/// Source: etcd v3.7.1 server/storage/wal/encoder.go.
fn append_record(log: &mut Vec<u8>, crc: &mut u32, kind: u8, data: &[u8]) {
    *crc = crc32c::crc32c_append(*crc, data);
    let record = walpb::Record {
        r#type: Some(kind.into()),
        crc: Some(*crc),
        data: (!data.is_empty()).then(|| Bytes::copy_from_slice(data)),
    };
    let bytes = record.encode_to_vec();
    let padding = bytes.len().wrapping_neg() % 8;
    let flags = if padding == 0 { 0 } else { 0x80 | padding };
    log.extend((bytes.len() as u64 | (flags as u64) << 56).to_le_bytes());
    log.extend(bytes);
    log.resize(log.len() + padding, 0);
}

fn write_snapshot(disk: &SimDisk, snapshot: &[u8]) -> Option<()> {
    let metadata = raftpb::Snapshot::decode(snapshot).ok()?.metadata?;
    let file = snappb::Snapshot {
        crc: Some(crc32c::crc32c(snapshot)),
        data: Some(Bytes::copy_from_slice(snapshot)),
    };
    let term = metadata.term();
    let index = metadata.index();
    write(
        disk,
        &format!("{SNAP}/{term:016x}-{index:016x}.snap"),
        file.encode_to_vec(),
    );
    Some(())
}

fn fill<W: Write>(mut image: ImageWriter<W>, rows: &Rows<'_>) -> Option<(W, Layout)> {
    for table in Table::ALL {
        image.bucket(table.name().as_bytes()).ok()?;
        for ((_, key), value) in rows.iter().filter(|((name, _), _)| *name == table.name()) {
            image.row(key, value).ok()?;
        }
    }
    image.finish().ok()
}
