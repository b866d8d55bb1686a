//! The reader of committed entries, beside a writer.

use crate::harness::{
    IDENTITY, Model, Script, Step, create, dir, entries_batch, entry, filler, open, options,
    segments, sim_disk,
};
use quorate_disk::{Disk, RealDisk, SimDisk};
use quorate_wal::{Batch, Entry, Error, HardState, LastCommitted, LogReader, SnapshotMark, Wal};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, mpsc};

fn reader(disk: &SimDisk) -> LogReader {
    LogReader::new(Arc::new(disk.clone()), dir())
}

fn entries(term: u64, indexes: RangeInclusive<u64>) -> Vec<Entry> {
    let data = |index| filler(term << 32 | index, 700);
    indexes.map(|i| entry(term, i, data(i))).collect()
}

/// Appends each entry by itself.
fn append(wal: &mut Wal, term: u64, indexes: RangeInclusive<u64>) {
    for entry in entries(term, indexes) {
        let _synced = wal.append(&[entries_batch(0, vec![entry])]).unwrap();
    }
}

fn mark(wal: &mut Wal, index: u64, term: u64) {
    let batch = Batch {
        snapshot: Some(SnapshotMark { index, term }),
        ..Batch::default()
    };
    let _synced = wal.append(&[batch]).unwrap();
}

/// Reads the entries from `first` up to the committed one at `index`.
fn read_all(
    reader: &mut LogReader,
    first: u64,
    index: u64,
    term: u64,
) -> Result<Vec<Entry>, Error> {
    let mut all: Vec<Entry> = Vec::new();
    loop {
        let next = all.last().map_or(first, |entry| entry.index + 1);
        let read = reader.read(next..=u64::MAX, 1_000, LastCommitted { index, term })?;
        if read.is_empty() {
            return Ok(all);
        }
        all.extend(read);
    }
}

/// Returns a log of many segments, in which each entry commits the one before it.
fn long_log(disk: &SimDisk) -> Wal {
    let mut wal = create(disk, &options(4096)).unwrap();
    for entry in entries(1, 1..=200) {
        let hard_state = HardState {
            term: 1,
            vote: 0,
            commit: entry.index - 1,
        };
        let batch = Batch {
            hard_state: Some(hard_state),
            ..entries_batch(0, vec![entry])
        };
        let _synced = wal.append(&[batch]).unwrap();
    }
    wal
}

/// Destroys the records of the segment in the middle of the log.
fn damage_middle(disk: &SimDisk) {
    let paths = segments(disk);
    let path = &paths[paths.len() / 2];
    let mut bytes = disk.peek(path).unwrap();
    bytes[128..].fill(7);
    disk.poke(path, bytes).unwrap();
}

#[test]
fn search_ends_at_the_first_segment_that_names_the_entry_as_committed() {
    let disk = sim_disk(1);
    let _wal = long_log(&disk);
    assert_eq!(
        read_all(&mut reader(&disk), 1, 200, 1).unwrap(),
        entries(1, 1..=200)
    );
    damage_middle(&disk);
    let committed = LastCommitted {
        index: 200,
        term: 1,
    };
    let read = reader(&disk).read(3..=3, 1, committed);
    assert_eq!(read.unwrap(), entries(1, 3..=3));
    assert!(matches!(
        read_all(&mut reader(&disk), 1, 200, 1),
        Err(Error::Corrupt(_))
    ));
}

#[test]
fn opening_passes_over_the_records_that_a_snapshot_covers_and_keeps_them() {
    let disk = sim_disk(1);
    let mut wal = long_log(&disk);
    mark(&mut wal, 190, 1);
    append(&mut wal, 1, 201..=220);
    drop(wal);
    damage_middle(&disk);
    let (mut wal, recovered) = open(&disk, &options(4096)).unwrap();
    assert_eq!(recovered.entries, entries(1, 191..=220));
    wal.release_to(50).unwrap();
    let committed = LastCommitted {
        index: 220,
        term: 1,
    };
    let read = |index| reader(&disk).read(index..=index, 1, committed);
    assert_eq!(read(51).unwrap(), entries(1, 51..=51));
    assert!(matches!(read(40), Err(Error::MissingEntries { .. })));
}

#[test]
fn only_the_last_version_of_a_committed_entry_is_read() {
    let disk = sim_disk(1);
    let mut wal = create(&disk, &options(4096)).unwrap();
    append(&mut wal, 1, 1..=20);
    append(&mut wal, 2, 8..=12);
    append(&mut wal, 3, 11..=30);
    let committed = [entries(1, 1..=7), entries(2, 8..=10), entries(3, 11..=25)].concat();
    let files = |disk: &SimDisk| {
        segments(disk)
            .iter()
            .map(|path| disk.peek(path).unwrap())
            .collect::<Vec<_>>()
    };
    let before = files(&disk);
    for first in 1..=26 {
        let read = read_all(&mut reader(&disk), first as u64, 25, 3).unwrap();
        assert_eq!(read, committed[first - 1..]);
    }
    assert!(before.len() > 5 && before == files(&disk));
    // An entry that was overwritten does not prove anything.
    let result = read_all(&mut reader(&disk), 1, 15, 1);
    assert!(matches!(result, Err(Error::Corrupt(_))), "{result:?}");
}

#[test]
fn entries_before_a_received_snapshot_are_not_read() {
    for snapshot in [8, 10, 15] {
        let disk = sim_disk(snapshot);
        let mut wal = create(&disk, &options(4096)).unwrap();
        append(&mut wal, 1, 1..=10);
        mark(&mut wal, snapshot, 2);
        append(&mut wal, 2, snapshot + 1..=20);
        for first in 1..=snapshot {
            let result = read_all(&mut reader(&disk), first, 20, 2);
            assert!(
                matches!(result, Err(Error::MissingEntries { .. })),
                "{result:?}"
            );
        }
        let read = read_all(&mut reader(&disk), snapshot + 1, 20, 2);
        assert_eq!(read.unwrap(), entries(2, snapshot + 1..=20));
    }
}

#[test]
fn a_segment_that_is_released_and_reused_during_a_read_is_missing() {
    let disk = sim_disk(2);
    let mut wal = create(&disk, &options(4096)).unwrap();
    append(&mut wal, 1, 1..=20);
    mark(&mut wal, 12, 1);
    let mut early = reader(&disk);
    let committed = LastCommitted { index: 20, term: 1 };
    assert_eq!(early.read(1..=1, 0, committed).unwrap(), entries(1, 1..=1));
    wal.release_to(12).unwrap();
    let reused = wal.take_prepare_job().unwrap().run().unwrap();
    wal.accept_prepared(reused);
    append(&mut wal, 1, 21..=30);
    for reader in [&mut early, &mut reader(&disk)] {
        let result = reader.read(2..=20, 0, committed);
        assert!(
            matches!(result, Err(Error::MissingEntries { first_index: 2, .. })),
            "{result:?}"
        );
        assert_eq!(read_all(reader, 13, 30, 1).unwrap(), entries(1, 13..=30));
    }
}

#[test]
fn a_flipped_bit_never_yields_another_entry() {
    let disk = sim_disk(0);
    let mut wal = create(&disk, &options(4096)).unwrap();
    append(&mut wal, 1, 1..=4);
    append(&mut wal, 2, 3..=8);
    let committed = [entries(1, 1..=2), entries(2, 3..=8)].concat();
    let mut errors = 0;
    for path in segments(&disk) {
        let intact = disk.peek(&path).unwrap();
        for offset in (0..intact.len()).step_by(23) {
            let mut damaged = intact.clone();
            damaged[offset] ^= 0x10;
            disk.poke(&path, damaged).unwrap();
            match read_all(&mut reader(&disk), 1, 8, 2) {
                Ok(read) => assert_eq!(read, committed),
                Err(_) => errors += 1,
            }
        }
        disk.poke(&path, intact).unwrap();
    }
    assert!(errors > 8 * 700 / 23);
}

#[test]
fn a_reader_that_follows_random_scripts_gets_the_committed_entries() {
    let mut count = 0;
    for seed in 0..40 {
        let disk = sim_disk(seed);
        let script = Script::draw(seed, 60, 4096, 900);
        let mut wal = create(&disk, &script.options).unwrap();
        let mut model = Model::default();
        let mut written = BTreeMap::new();
        let mut reader = reader(&disk);
        let mut next = 1;
        for step in &script.steps {
            match step {
                Step::Append(batches) => {
                    let _synced = wal.append(batches).unwrap();
                    batches.iter().for_each(|batch| model.apply(batch));
                    let entries = batches.iter().flat_map(|batch| &batch.entries);
                    written.extend(entries.map(|entry| (entry.index, entry.clone())));
                }
                Step::Release(index) => wal.release_to(*index).unwrap(),
                Step::Prepare => {}
                Step::Reopen => {
                    drop(wal);
                    wal = open(&disk, &script.options).unwrap().0;
                }
            }
            let commit = model.hard_state.commit;
            let Some(last) = model.entries.iter().find(|entry| entry.index == commit) else {
                continue;
            };
            match read_all(&mut reader, next, commit, last.term) {
                Ok(read) => {
                    assert!(
                        read.iter()
                            .eq((next..=commit).map(|index| &written[&index]))
                    );
                    count += read.len();
                }
                Err(Error::MissingEntries { .. }) => assert!(next <= model.snapshot.unwrap().index),
                Err(error) => panic!("seed {seed}: {error}"),
            }
            next = commit + 1;
        }
    }
    assert!(count > 1_000, "{count}");
}

#[test]
fn real_files_are_read_while_another_thread_appends() {
    let folder = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let mut wal = Wal::create(disk.clone(), folder.path(), IDENTITY, options(1 << 16)).unwrap();
    let mut reader = LogReader::new(disk, folder.path());
    let (commits, committed) = mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for index in 1..=100 {
                append(&mut wal, index, index..=index + 1);
                commits.send(index).unwrap();
            }
        });
        for index in committed {
            let read = read_all(&mut reader, index, index, index).unwrap();
            assert_eq!(read, entries(index, index..=index));
        }
    });
}

#[test]
fn scrub_reads_the_open_segment_up_to_the_synced_entry() {
    let disk = sim_disk(1);
    let mut wal = create(&disk, &options(1 << 20)).unwrap();
    append(&mut wal, 1, 1..=3);
    let damage = |synced| reader(&disk).scrub(synced, &mut |_| true).unwrap().len();
    assert_eq!(damage(3), 0);

    let path = &segments(&disk)[0];
    let second = &entries(1, 2..=2)[0].data[..32];
    let mut bytes = disk.peek(path).unwrap();
    let at = bytes.windows(32).position(|part| part == second).unwrap();
    bytes[at] ^= 1;
    disk.poke(path, bytes).unwrap();
    assert_eq!([damage(1), damage(2), damage(3)], [0, 1, 1]);
}
