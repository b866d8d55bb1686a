//! Tests of the reuse of dead space, and of shrinking a file in place.

use crate::crash::POLICIES;
use crate::large_values::{delete, write, written_bytes};
use crate::support::{Model, PATH, Random, check_records, disk, key_value, open, read_all};
use quorate_backend::{Backend, DefragmentOptions, Error, Revision, Thresholds};
use quorate_disk::{CrashPolicy, Disk, Fault, OperationKind, SimDisk};
use std::path::Path;

/// Opens a backend whose steps suit a small file.
fn open_scaled(disk: &SimDisk, step_bytes: usize) -> Result<Backend, Error> {
    let backend = open(disk)?;
    backend.set_thresholds(Thresholds {
        unused_bytes_min: 1,
        relocation_step_bytes: step_bytes,
        ..Thresholds::default()
    });
    Ok(backend)
}

fn relocate(backend: &Backend) -> Result<(), Error> {
    let mut job = backend.relocate();
    while job.step()? {}
    Ok(())
}

fn content(backend: &Backend) -> Model {
    let model = read_all(&backend.read().unwrap(), 1_000).unwrap();
    assert_eq!(check_records(backend, &model), 0);
    model
}

/// Values of several kinds, each with its own size and lifetime.
struct Churn {
    random: Random,
    /// Smallest size, and longest life in rounds.
    kinds: [(u64, u64); 4],
    /// Revision, size and last round of each value.
    live: Vec<(Revision, usize, u64)>,
}

impl Churn {
    fn new(seed: u64) -> Churn {
        let mut random = Random::new(seed);
        let mut lives = [100, 2, 6, 20];
        lives.rotate_left(usize::try_from(seed / 2 % 4).unwrap());
        let sizes = [520, 2_000, 9_000, 60].map(|size| size + random.below(size));
        Churn {
            random,
            kinds: std::array::from_fn(|at| (sizes[at], lives[at])),
            live: Vec::new(),
        }
    }

    /// Writes new values, and returns their size.
    fn add(&mut self, backend: &Backend, round: u64) -> usize {
        let drawn = Vec::from_iter((0..60).map(|_| {
            let (size, life) = self.kinds[self.random.size(4)];
            (
                usize::try_from(size).unwrap() + self.random.size(size),
                round + self.random.below(life),
            )
        }));
        let records = Vec::from_iter(drawn.iter().map(|(len, end)| key_value(*end, *len)));
        let added = write(backend, &records).into_iter().zip(drawn);
        self.live
            .extend(added.map(|(rev, (len, end))| (rev, len, end)));
        records.iter().map(|record| record.len()).sum()
    }

    fn expire(&mut self, backend: &Backend, round: u64) {
        let ended = self.live.extract_if(.., |(_, _, end)| *end <= round);
        delete(backend, &Vec::from_iter(ended.map(|(rev, ..)| rev)));
    }

    /// Returns the bound of the file's size, without its constant part.
    fn bound_bytes(&self, backend: &Backend) -> usize {
        let in_rows: usize = self
            .live
            .iter()
            .map(|(_, len, _)| 50 + if *len < 512 { *len } else { 0 })
            .sum();
        usize::try_from(backend.sizes().in_use_bytes).unwrap() * 5 / 4 + 2 * in_rows
    }
}

#[test]
fn file_stays_within_its_bound_under_churn() {
    const STEP_BYTES: usize = 128 << 10;
    for seed in 0..test_size::pick(2, 8) {
        let disk = disk(seed);
        let mut churn = Churn::new(seed);
        let has_slow_reader = seed % 2 == 1;
        let backend = open_scaled(&disk, STEP_BYTES).unwrap();
        let mut bound = 0;
        let mut reader = None;
        let mut pinned_bytes = 0;
        for round in 0..test_size::pick(15, 100) {
            let added_bytes = churn.add(&backend, round);
            // A reader keeps all pages that are written while it is open. Each new byte may move about two others.
            pinned_bytes += if reader.is_some() { 3 * added_bytes } else { 0 };
            bound = bound.max(churn.bound_bytes(&backend) + pinned_bytes);
            churn.expire(&backend, round);
            relocate(&backend).unwrap();
            if has_slow_reader && round % 20 == 10 {
                reader = Some((backend.read().unwrap(), content(&backend)));
            } else if let Some((txn, expected)) = reader.take_if(|_| round % 20 == 13) {
                assert!(read_all(&txn, 1_000).unwrap() == expected, "seed {seed}");
                pinned_bytes = 0;
            }
        }
        let found = written_bytes(&disk);
        let bound = bound + 4 * STEP_BYTES;
        println!("seed {seed}: {found} of {bound} bytes");
        assert!(found <= bound, "seed {seed}: {found} > {bound}");
        assert_eq!(content(&backend).revisions().len(), churn.live.len());
        for (rev, len, end) in churn.live {
            assert!(
                backend.value(rev).unwrap() == Some(key_value(end, len)),
                "seed {seed}"
            );
        }
    }
}

/// Returns a closed file in which each of `count` small values pins a chunk, and its content.
fn bloated(count: u64) -> (SimDisk, Model) {
    let disk = disk(1);
    let backend = open(&disk).unwrap();
    let records =
        Vec::from_iter((0..count).flat_map(|n| [key_value(n, 13_000), key_value(n, 2_500)]));
    let large = Vec::from_iter(write(&backend, &records).into_iter().step_by(2));
    delete(&backend, &large);
    (disk, content(&backend))
}

/// Cuts the power at each operation of `work`. The file must keep its content, and `work` must succeed afterwards. If only the
/// process is killed, a scrub must find nothing.
fn check_power_losses(work: impl Fn(&SimDisk, Backend) -> Result<(), Error>) {
    let (original, expected) = bloated(12);
    let run = |disk: &SimDisk| work(disk, open_scaled(disk, 10_000)?);
    let sound = original.crash(&CrashPolicy::KeepAll);
    let before = sound.operations();
    run(&sound).unwrap();
    assert!(sound.operations() > before + 100);
    for at in test_size::sample(47, before..sound.operations()) {
        let disk = original.crash(&CrashPolicy::KeepAll);
        disk.power_off_at(at);
        let _ended = run(&disk);
        let killed = disk.crash(&CrashPolicy::KeepAll);
        let backend = open(&killed).unwrap();
        let mut next = Some(0);
        backend.set_thresholds(Thresholds {
            scrub_step_pages: 1 << (at % 7),
            ..Thresholds::default()
        });
        while let Some(from) = next {
            let step = backend.scrub_step(&killed, from).unwrap();
            assert!(step.suspects.is_empty(), "operation {at}: {step:?}");
            next = step.next;
        }
        for policy in &POLICIES {
            let crashed = disk.crash(policy);
            run(&crashed).unwrap_or_else(|error| panic!("operation {at}, {policy:?}: {error}"));
            assert!(
                content(&open(&crashed).unwrap()) == expected,
                "operation {at}, {policy:?}"
            );
        }
    }
}

#[test]
fn power_loss_during_relocation_loses_nothing() {
    check_power_losses(|_, backend| relocate(&backend));
}

#[test]
fn power_loss_during_shrink_loses_nothing() {
    check_power_losses(|disk, backend| {
        // This makes it discard the free pages first.
        disk.inject_next(OperationKind::Write, Fault::NoSpace);
        backend.shrink()
    });
}

#[test]
fn bloated_file_shrinks_after_a_flush_has_filled_the_disk() {
    for (count, left_kib) in test_size::sample(4, [(600, 256), (520, 40), (700, 3_000), (790, 600)])
    {
        let (disk, expected) = bloated(count);
        let used_bytes = || {
            disk.set_capacity(Some(1 << 30));
            (1 << 30) - disk.free_space(Path::new(PATH)).unwrap().unwrap().bytes
        };
        let before = used_bytes();
        disk.set_capacity(Some(before + (left_kib << 10)));
        let backend = open(&disk).unwrap();
        let mut txn = backend.begin_apply(2, 1);
        txn.put_revision(Revision::new(9_000, 0), false, key_value(1, 5 << 20));
        txn.commit(0);
        backend.freeze().unwrap().run().unwrap_err();
        drop(backend);
        open(&disk)
            .unwrap()
            .shrink()
            .unwrap_or_else(|error| panic!("{count}: {error}"));
        assert!(used_bytes() < before / 3, "{} of {before}", used_bytes());
        let backend = open(&disk).unwrap();
        assert!(content(&backend) == expected && !backend.was_shrink_interrupted());
    }
}

#[test]
fn relocation_with_a_slow_reader_does_not_fill_the_disk() {
    // The simulated disk shows growth only when the length doubles, which this file is about to do.
    let (disk, _) = bloated(1_020);
    let backend = open(&disk).unwrap();
    let _reader = backend.read().unwrap();
    disk.set_capacity(Some(written_bytes(&disk) as u64 + (2 << 20)));
    relocate(&backend).unwrap();
    write(&backend, &[key_value(1, 100_000)]);
}

#[test]
fn damaged_value_ends_relocation_and_shrink_without_further_loss() {
    let (disk, expected) = bloated(100);
    let mut file = disk.peek(Path::new(PATH)).unwrap();
    let marker = &key_value(50, 2_500)[5..40];
    let at = file
        .windows(marker.len())
        .position(|bytes| bytes == marker)
        .unwrap();
    file[at] ^= 1;
    disk.poke(Path::new(PATH), file).unwrap();
    relocate(&open(&disk).unwrap()).unwrap();
    assert!(matches!(
        open(&disk).unwrap().shrink(),
        Err(Error::Corrupt { .. })
    ));
    let backend = open(&disk).unwrap();
    let lost = expected
        .revisions()
        .into_iter()
        .filter(|row| backend.value(row.rev).ok().flatten().as_ref() != Some(&row.record));
    assert!((1..=2).contains(&lost.count()));
}

#[test]
fn relocation_and_defragmentation_may_overlap() {
    let (disk, expected) = bloated(200);
    let backend = open_scaled(&disk, 10_000).unwrap();
    let mut relocation = backend.relocate();
    let options = DefragmentOptions {
        step_bytes: 50_000,
        gain_bytes_min: 0,
    };
    let mut copy = backend.defragment(options).unwrap();
    while let quorate_backend::DefragmentStep::More(more) = copy.step().unwrap() {
        assert_eq!(relocation.step().unwrap(), more.is_copying());
        copy = more;
    }
    assert!(!relocation.step().unwrap() && content(&backend) == expected);
}
