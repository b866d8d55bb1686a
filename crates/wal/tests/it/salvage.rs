//! Tests of reading a damaged log.

use crate::harness::{
    IDENTITY, Script, create, dir, entries_batch, entry, filler, options, segments, sim_disk,
};
use quorate_disk::{Disk, SimDisk};
use quorate_wal::{Entry, HardState, SalvagedLog};

fn read(disk: &SimDisk) -> SalvagedLog {
    SalvagedLog::read(disk, dir(), Some(IDENTITY)).unwrap()
}

/// Returns a disk with a log to which each entry was appended alone.
fn log_of(entries: &[Entry]) -> SimDisk {
    let disk = sim_disk(0);
    let mut wal = create(&disk, &options(4096)).unwrap();
    for entry in entries {
        let mut batch = entries_batch(0, vec![entry.clone()]);
        batch.hard_state = Some(HardState {
            term: entry.term,
            ..HardState::default()
        });
        let _synced = wal.append(&[batch]).unwrap();
    }
    disk
}

/// Calls `check` for each `step`th byte of each segment, while `damage` has changed the bytes from there on.
fn for_each_damage(disk: &SimDisk, step: usize, damage: fn(&mut [u8]), check: impl Fn(String)) {
    for path in segments(disk) {
        let good = disk.peek(&path).unwrap();
        for at in (0..good.len()).step_by(step) {
            let mut bad = good.clone();
            damage(&mut bad[at..]);
            disk.poke(&path, bad).unwrap();
            check(format!("byte {at} of {}", path.display()));
        }
        disk.poke(&path, good).unwrap();
    }
}

fn sixty_entries() -> Vec<Entry> {
    Vec::from_iter((1..=60).map(|index| entry(1, index, filler(index, 100))))
}

#[test]
fn intact_log_has_what_opening_returns() {
    for seed in 0..100 {
        let disk = sim_disk(seed);
        let script = Script::draw(seed, 40, 4096, 600);
        script.run(&disk).1.unwrap();
        let log = read(&disk);
        let model = script.states.last().unwrap();
        let mark = model.snapshot.unwrap_or_default();
        assert_eq!((log.snapshot, log.hard_state), (mark, model.hard_state));
        assert_eq!(log.entries_after(mark.index), model.entries, "seed {seed}");
        assert_eq!(log.last_index, model.last_index(), "seed {seed}");
        assert!(!log.has_unknown_end(), "seed {seed}");
    }
}

#[test]
fn zeros_in_the_last_record_leave_the_end_unknown() {
    let entries = [entry(1, 1, filler(1, 100)), entry(1, 2, vec![7; 2_000])];
    let disk = log_of(&entries);
    let path = segments(&disk).pop().unwrap();
    let mut bytes = disk.peek(&path).unwrap();
    bytes[1024..1536].fill(0);
    disk.poke(&path, bytes).unwrap();
    let log = read(&disk);
    assert_eq!(log.entries, entries[..1]);
    assert!(log.has_unknown_end());
}

#[test]
fn flipped_bit_costs_nothing() {
    let entries = sixty_entries();
    let disk = log_of(&entries);
    let flip = |bytes: &mut [u8]| bytes[0] ^= 1 << (bytes.len() % 8);
    for_each_damage(&disk, 11, flip, |place| {
        let log = read(&disk);
        assert_eq!(log.entries, entries, "{place}");
        assert!(!log.has_unknown_end(), "{place}");
    });
}

#[test]
fn overwritten_bytes_cost_only_their_records_and_never_hide_the_end() {
    let entries = sixty_entries();
    let disk = log_of(&entries);
    let overwrite = |bytes: &mut [u8]| bytes.iter_mut().take(16).for_each(|byte| *byte ^= 0x5a);
    for_each_damage(&disk, 13, overwrite, |place| {
        let log = read(&disk);
        assert!(log.entries.iter().all(|e| entries.contains(e)), "{place}");
        assert!(log.entries.len() >= entries.len() - 2, "{place}");
        assert!(log.last_index == 60 || log.has_unknown_end(), "{place}");
    });
}

#[test]
fn missing_segment_costs_only_its_entries() {
    let entries = sixty_entries();
    let disk = log_of(&entries);
    disk.remove_file(&segments(&disk)[1]).unwrap();
    let log = read(&disk);
    let before = log.entries_after(0).len();
    assert!(before > 0 && log.entries.len() < entries.len());
    assert!(entries.starts_with(&log.entries[..before]));
    assert!(log.entries.len() > before && entries.ends_with(&log.entries[before..]));
}

#[test]
fn entry_that_a_lost_record_has_replaced_is_not_returned() {
    let replacement = filler(9, 100);
    let stale = entry(1, 1, "stale");
    let last = entry(2, 2, "last");
    let disk = log_of(&[stale, entry(2, 1, replacement.clone()), last.clone()]);
    let path = &segments(&disk)[0];
    let mut bytes = disk.peek(path).unwrap();
    let at = bytes.windows(100).position(|part| part == replacement);
    bytes[at.unwrap() - 48..][..48].fill(7);
    disk.poke(path, bytes).unwrap();
    assert_eq!(read(&disk).entries, [last]);
}
