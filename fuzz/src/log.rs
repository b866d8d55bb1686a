//! The write-ahead log. The input is a byte of options, and a part for each segment.

use std::path::Path;

use quorate_wal::{LastCommitted, LogReader, Options, Wal};

use crate::input::{disk_with, parts, write};

const DIR: &str = "/wal";
const SEGMENT_HEADER_BYTES: usize = 128;
const RECORD_HEADER_BYTES: usize = 48;
const SECTOR_BYTES: usize = 512;
const SEGMENT_BYTES: u16 = 4_096;

/// Checks that a log which opens has the same entries at its next opening, and for its reader.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let (options, segments) = input.split_first()?;
    let disk = disk_with(&[DIR]);
    let dir = Path::new(DIR);
    let mut previous = (0, 0);
    for segment in parts(segments) {
        let mut bytes = segment.to_vec();
        bytes.resize(bytes.len().max(SEGMENT_HEADER_BYTES), 0);
        if options & 1 != 0 {
            bytes.resize(bytes.len().next_multiple_of(SEGMENT_BYTES.into()), 0);
        }
        previous = seal(&mut bytes, previous, usize::from(options >> 1));
        let [sequence, index] = [32, 40].map(|at| u64::from_le_bytes(field(&bytes, at)));
        write(
            &disk,
            &format!("{DIR}/{sequence:016x}-{index:016x}.wal"),
            bytes,
        );
    }
    let reader = LogReader::new(disk.clone(), dir);
    drop(reader.scrub(3, &mut |_| true));
    drop(reader.visit_records(&mut |_| true));
    let options = Options {
        segment_bytes: SEGMENT_BYTES.into(),
        identity: None,
    };
    let (_, first) = Wal::open(disk.clone(), dir, options.clone()).ok()?;
    let (_, again) = Wal::open(disk.clone(), dir, options).expect("it has opened before");
    assert_eq!(
        (&again.entries, again.hard_state),
        (&first.entries, first.hard_state)
    );
    assert_eq!((again.snapshot, again.torn_tail), (first.snapshot, None));
    let oldest = first.entries.first()?;
    let last = first.entries.last()?;
    let committed = LastCommitted {
        index: last.index,
        term: last.term,
    };
    let read = LogReader::new(disk, dir).read(oldest.index..=last.index, usize::MAX, committed);
    // The reader also follows records that an opening ignores, so forged ones may make it fail.
    let read = read.ok()?;
    assert!(!read.is_empty() && first.entries.starts_with(&read));
    Some(())
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the header is whole")
}

/// Sets the checksums of a segment and of its first `records`, so that changed fields reach the checks behind them. Takes and returns
/// the end of a segment with its last checksum. The shapes are those of `SegmentHeader` and `RecordHeader` in `wal`.
fn seal(bytes: &mut [u8], previous: (u64, u32), records: usize) -> (u64, u32) {
    if previous.0 > 0 {
        bytes[88..96].copy_from_slice(&previous.0.to_le_bytes());
        bytes[96..100].copy_from_slice(&previous.1.to_le_bytes());
    }
    let mut chain = crc32fast::hash(&[&bytes[..12], &bytes[16..SEGMENT_HEADER_BYTES]].concat());
    bytes[12..16].copy_from_slice(&chain.to_le_bytes());
    let seed = crc32fast::hash(&bytes[16..40]);
    let mut end = SEGMENT_HEADER_BYTES;
    for _ in 0..records {
        let crosses_sector = end % SECTOR_BYTES > SECTOR_BYTES - RECORD_HEADER_BYTES;
        let at = end.next_multiple_of(if crosses_sector { SECTOR_BYTES } else { 1 });
        let rest = bytes.get_mut(at..).unwrap_or_default();
        let Some((header @ [.., 0xa5], rest)) = rest.split_first_chunk_mut::<RECORD_HEADER_BYTES>()
        else {
            break;
        };
        let len = u32::from_le_bytes(field(header, 12)) as usize;
        let payload_crc = crc32fast::hash(rest.get(..len).unwrap_or_default());
        header[4..8].copy_from_slice(&chain.to_le_bytes());
        header[8..12].copy_from_slice(&payload_crc.to_le_bytes());
        let mut hasher = crc32fast::Hasher::new_with_initial(seed);
        hasher.update(&[&(at as u64).to_le_bytes(), &header[4..]].concat());
        chain = hasher.finalize();
        header[..4].copy_from_slice(&chain.to_le_bytes());
        end = (at + RECORD_HEADER_BYTES + len + 1).next_multiple_of(8);
    }
    (end as u64, chain)
}
