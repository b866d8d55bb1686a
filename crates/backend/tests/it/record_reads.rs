//! Reads of single records: their cost, and their results while the file changes under the cache.

use crate::large_values::{delete, write};
use crate::support::{PATH, check_records, disk, key_value, read_all};
use bytes::Bytes;
use quorate_backend::{Backend, Error, Options, Revision};
use quorate_disk::{OperationKind, SimDisk};
use std::path::Path;
use std::sync::Arc;

const PAGE: usize = 4096;

fn open(disk: &SimDisk) -> Backend {
    Backend::open(Arc::new(disk.clone()), Path::new(PATH), Options::default()).unwrap()
}

/// Returns a database with values of `len` bytes, and its records.
fn filled(disk: &SimDisk, count: u64, len: usize) -> (Backend, Vec<(Revision, Bytes)>) {
    let backend = open(disk);
    let records = Vec::from_iter((0..count).map(|seed| key_value(seed, len)));
    let revisions = write(&backend, &records);
    (backend, revisions.into_iter().zip(records).collect())
}

fn reads_of(disk: &SimDisk, work: impl FnOnce()) -> usize {
    disk.start_trace();
    work();
    let trace = disk.take_trace().into_iter();
    trace
        .filter(|done| done.kind == OperationKind::Read)
        .count()
}

#[test]
fn large_values_enter_the_cache_at_their_second_read() {
    let disk = disk(1);
    let (backend, rows) = filled(&disk, 1_000, 3_000);
    let read_each = || {
        for (revision, record) in &rows {
            assert_eq!(backend.value(*revision).unwrap().as_ref(), Some(record));
        }
    };
    read_each();
    assert!(backend.cache_bytes() < 150_000, "{}", backend.cache_bytes());
    // A value that spans two chunks takes two reads.
    let chunks = 3_000_000 / (4 * PAGE) + 10;
    assert!((1_000..=1_000 + chunks).contains(&reads_of(&disk, read_each)));
    assert_eq!(reads_of(&disk, read_each), 0);
}

#[test]
fn values_of_consecutive_revisions_share_their_reads() {
    let disk = disk(1);
    let (backend, rows) = filled(&disk, 1_000, 3_000);
    let revisions = Vec::from_iter(rows.iter().map(|(revision, _)| *revision));
    let read_all = || drop(backend.values(&revisions, usize::MAX).unwrap());
    read_all();
    let chunks = 3_000_000 / (4 * PAGE) + 10;
    let reads = reads_of(&disk, read_all);
    assert!(reads <= chunks + 10, "{reads} reads");
}

#[test]
fn memory_only_handle_reads_a_large_value_while_the_page_cache_has_it() {
    let disk = disk(1);
    let (backend, rows) = filled(&disk, 20, 10_000);
    let handle = backend.memory_only();
    let (revision, record) = &rows[7];
    assert!(matches!(handle.value(*revision), Err(Error::WouldBlock)));
    backend.value(*revision).unwrap();
    assert_eq!(handle.value(*revision).unwrap().as_ref(), Some(record));
    assert!(matches!(handle.value(rows[15].0), Err(Error::WouldBlock)));
}

#[test]
fn bit_that_flips_after_the_first_read_fails_only_values_in_its_chunk() {
    for page in 0..test_size::pick(8, 16) {
        let disk = disk(1);
        let (backend, rows) = filled(&disk, 20, 3_000);
        // A scan would leave the chunks in redb's cache.
        drop(backend);
        let backend = open(&disk);
        for (revision, _) in &rows {
            backend.value(*revision).unwrap();
        }
        let mut file = disk.peek(Path::new(PATH)).unwrap();
        let is_of_values = |page: &[u8]| page[100..400].windows(2).all(|w| w[0] != w[1]);
        let mut pages = file
            .chunks_mut(PAGE)
            .skip(3)
            .filter(|page| is_of_values(page));
        let Some(damaged) = pages.nth(page) else {
            assert!(page > 12);
            continue;
        };
        damaged[200] ^= 4;
        disk.poke(Path::new(PATH), file).unwrap();
        let mut failures = 0;
        for (revision, record) in &rows {
            match backend.value(*revision) {
                Ok(found) => assert_eq!(found.as_ref(), Some(record)),
                Err(Error::Corrupt { .. }) => failures += 1,
                Err(other) => panic!("{other}"),
            }
        }
        // A chunk has parts of up to seven values.
        assert!((1..=7).contains(&failures), "page {page}: {failures}");
        assert_eq!(backend.damaged_values().len(), failures);
    }
}

#[test]
fn chunk_of_another_commit_with_its_checksums_is_never_served() {
    let files = [0, 100].map(|first_seed| {
        let disk = disk(1);
        let backend = open(&disk);
        let records =
            Vec::from_iter((first_seed..first_seed + 20).map(|seed| key_value(seed, 3_000)));
        write(&backend, &records);
        let model = read_all(&backend.read().unwrap(), 100).unwrap();
        drop(backend);
        (disk.peek(Path::new(PATH)).unwrap(), model)
    });
    let [(good, model), (other, _)] = &files;
    let mut detected = 0;
    for page in 3..good.len() / PAGE {
        let content = page * PAGE..(page + 1) * PAGE;
        if good[content.clone()] == other[content.clone()] {
            continue;
        }
        let checksum = 2 * PAGE + (page - 3) * 4;
        let mut spliced = good.clone();
        for span in [content, checksum..checksum + 4] {
            spliced[span.clone()].copy_from_slice(&other[span]);
        }
        let disk = disk(1);
        disk.poke(Path::new(PATH), spliced).unwrap();
        if let Ok(backend) = Backend::open(Arc::new(disk), Path::new(PATH), Options::default()) {
            detected += usize::from(check_records(&backend, model) > 0);
        }
    }
    assert!(detected >= 14, "{detected} pages");
}

#[test]
fn cache_never_answers_for_reused_pages_and_chunk_numbers() {
    let disk = disk(1);
    let backend = open(&disk);
    for round in 0..8 {
        let records = Vec::from_iter((0..30).map(|n| key_value(round * 30 + n, 2_000)));
        let revisions = write(&backend, &records);
        let model = read_all(&backend.read().unwrap(), 100).unwrap();
        assert_eq!(check_records(&backend, &model), 0);
        delete(&backend, &revisions);
        assert_eq!(backend.value(revisions[0]).unwrap(), None);
    }
}

#[test]
fn large_flush_reads_few_of_its_pages_back() {
    let disk = disk(1);
    let backend = open(&disk);
    let records = vec![key_value(1, 10 << 10); 800];
    let reads = reads_of(&disk, || drop(write(&backend, &records)));
    let chunks = 500;
    assert!(reads < chunks / 8, "{reads} reads for {chunks} chunks");
}
