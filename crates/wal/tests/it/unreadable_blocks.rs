//! Tests of segments with a block that the disk cannot read, and of segments that are readable but not durable.

use crate::harness::{create, dir, entries_batch, entry, filler, open, options, segments};
use quorate_disk::{CrashPolicy, Disk, OpenMode, SECTOR_BYTES, SimDisk};
use quorate_wal::{Error, SalvagedLog, Wal};
use std::ops::RangeInclusive;

const SEGMENT_BYTES: u64 = 32 << 10;
const BLOCK_BYTES: usize = 4096;

fn append(wal: &mut Wal, indexes: RangeInclusive<u64>) {
    for index in indexes {
        let batch = entries_batch(index, vec![entry(1, index, filler(index, 900))]);
        let _ = wal.append(&[batch]).unwrap();
    }
}

/// Returns a log of 40 entries in several segments.
fn log() -> SimDisk {
    let disk = SimDisk::new(1);
    append(&mut create(&disk, &options(SEGMENT_BYTES)).unwrap(), 1..=40);
    disk
}

fn count(disk: &SimDisk) -> usize {
    open(disk, &options(SEGMENT_BYTES)).unwrap().1.entries.len()
}

#[test]
fn unreadable_block_is_harmless_after_the_end_and_is_reported_before_it() {
    let good = log();
    let mut harmless = 0;
    for path in segments(&good) {
        let bytes = good.peek(&path).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        for at in (0..bytes.len()).step_by(BLOCK_BYTES) {
            let disk = good.crash(&CrashPolicy::KeepAll);
            disk.make_sector_unreadable(&path, at / SECTOR_BYTES)
                .unwrap();
            match open(&disk, &options(SEGMENT_BYTES)) {
                Err(Error::Corrupt(found)) => {
                    assert!(at <= used, "{found}");
                    assert_eq!((&found.path, found.offset), (&path, at as u64));
                }
                opened => {
                    let (mut wal, recovered) = opened.unwrap();
                    assert!(at > used && recovered.entries.len() == 40);
                    let salvaged = SalvagedLog::read(&disk, dir(), None).unwrap();
                    assert!(salvaged.last_index == 40 && !salvaged.has_unknown_end());
                    append(&mut wal, 41..=80);
                    drop(wal);
                    assert_eq!(count(&disk), 80);
                    harmless += 1;
                }
            }
        }
    }
    assert!(harmless > 0);
}

#[test]
fn opening_makes_a_fresh_copy_durable() {
    let original = log();
    assert!(segments(&original).len() > 1);
    let disk = SimDisk::new(2);
    quorate_disk::create_dir_durable(&disk, dir()).unwrap();
    for path in segments(&original) {
        let copy = disk.open(&path, OpenMode::Create).unwrap();
        copy.write_all_at(&original.peek(&path).unwrap(), 0)
            .unwrap();
    }
    assert_eq!(count(&disk), 40);
    assert_eq!(count(&disk.crash(&CrashPolicy::KeepNone)), 40);
}
