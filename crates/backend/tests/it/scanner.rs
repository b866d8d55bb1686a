//! Tests of reading a damaged file without redb.

use crate::damage::{filled, put_and_flush, revision};
use crate::support::{PATH, disk, flush, key_value, open};
use quorate_backend::{Error, Revision, RevisionRow, Scanned, Scanner, fuzz};
use quorate_disk::{Disk, OpenMode, SimDisk};
use std::io::ErrorKind;
use std::path::Path;

/// Returns the rows whose records are readable, and the ranges of the gaps.
fn scan(scanner: &mut Scanner) -> (Vec<RevisionRow>, Vec<[Option<Revision>; 2]>) {
    let mut rows = Vec::new();
    let mut gaps = Vec::new();
    scanner.visit_keys(|scanned| match scanned {
        Scanned::Row {
            revision,
            tombstone,
            key,
        } => {
            assert_eq!(key, "key");
            rows.push((revision, tombstone));
        }
        Scanned::Gap { after, before } => gaps.push([after, before]),
    });
    let rows = rows.into_iter().filter_map(|(rev, tombstone)| {
        Some(RevisionRow {
            rev,
            tombstone,
            record: scanner.record(rev)?,
        })
    });
    (rows.collect(), gaps)
}

/// Calls `check` with a scanner for each page that is not empty, while `damage` has changed it. Returns the pages without a scanner.
fn for_each_damage(
    disk: &SimDisk,
    damage: impl Fn(usize, &mut [u8]),
    mut check: impl FnMut(usize, Scanner),
) -> usize {
    let good = disk.peek(Path::new(PATH)).unwrap();
    let mut failures = 0;
    let pages = good.chunks(4096).enumerate();
    for (page, _) in pages.filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0)) {
        let mut bad = good.clone();
        damage(page, &mut bad[page * 4096..][..4096]);
        disk.poke(Path::new(PATH), bad).unwrap();
        match Scanner::open(disk, Path::new(PATH)) {
            Ok(scanner) => check(page, scanner),
            Err(_) => failures += 1,
        }
    }
    failures
}

#[test]
fn flipped_bit_in_any_page_is_reported_and_costs_nothing() {
    let (disk, model) = filled(1);
    let mut reported = 0;
    let flip = |page: usize, bytes: &mut [u8]| bytes[page * 397 % 2000] ^= 1 << (page % 8);
    let failures = for_each_damage(&disk, flip, |page, mut scanner| {
        assert!(scanner.is_complete() && scanner.applied() == model.applied);
        assert_eq!(scan(&mut scanner).0, model.revisions(), "page {page}");
        scanner.other_rows().unwrap();
        reported += usize::from(!scanner.findings().is_empty());
    });
    assert!(failures == 0 && reported > 10, "{failures}, {reported}");
}

#[test]
fn overwritten_page_costs_only_its_rows() {
    let (disk, model) = filled(1);
    let mut small_gaps = 0;
    let all = model.revisions();
    let overwrite = |_, bytes: &mut [u8]| bytes.fill(7);
    let failures = for_each_damage(&disk, overwrite, |page, mut scanner| {
        let (rows, gaps) = scan(&mut scanner);
        assert!(rows.iter().all(|row| all.contains(row)), "page {page}");
        let lost = Vec::from_iter(all.iter().filter(|row| !rows.contains(row)));
        assert!(lost.len() <= 20 || gaps == [[None, None]], "page {page}");
        if let [[after, before]] = gaps[..] {
            let is_in_gap = |rev| Some(rev) > after && before.is_none_or(|before| rev < before);
            let in_gap = all.iter().filter(|row| is_in_gap(row.rev));
            assert_eq!(Vec::from_iter(in_gap), lost, "page {page}");
            small_gaps += 1;
        }
    });
    // Only the list of tables and the state row are indispensable.
    assert!(
        failures == 2 && small_gaps >= 10,
        "{failures}, {small_gaps}"
    );
}

#[test]
fn overwritten_page_of_a_chunk_costs_only_the_values_on_it() {
    let disk = disk(1);
    let backend = open(&disk).unwrap();
    let mut txn = backend.begin_apply(1, 1);
    for main in 1..=100 {
        txn.put_revision(revision(main), false, key_value(main as u64, 1_000));
    }
    txn.commit(0);
    flush(&backend);
    drop(backend);
    let overwrite = |_, bytes: &mut [u8]| bytes.fill(7);
    let mut pages = 0;
    for_each_damage(&disk, overwrite, |page, mut scanner| {
        let (rows, gaps) = scan(&mut scanner);
        let is_right =
            |row: &RevisionRow| row.record == key_value(row.rev.main.unsigned_abs(), 1_000);
        assert!(rows.iter().all(is_right), "page {page}");
        // Without the branch above the chunks, all values are lost.
        if gaps.is_empty() && (1..100).contains(&rows.len()) {
            assert!(rows.len() >= 94, "page {page}: {}", rows.len());
            pages += 1;
        }
    });
    assert!(pages >= 24, "{pages}");
}

#[test]
fn cut_off_file_is_reported_and_keeps_the_rows_before_its_end() {
    let disk = disk(1);
    let path = Path::new(PATH);
    put_and_flush(&open(&disk).unwrap(), 1, 100);
    let mut bytes = disk.peek(path).unwrap();
    bytes.pop();
    disk.poke(path, bytes).unwrap();
    let mut scanner = Scanner::open(&disk, path).unwrap();
    assert!(scanner.findings()[0].is_fatal);
    assert_eq!(scanner.record(revision(1)).unwrap(), key_value(1, 100));
}

#[test]
fn open_file_names_the_keys_of_a_damaged_page_but_not_of_an_unused_one() {
    let disk = disk(1);
    let path = Path::new(PATH);
    let backend = open(&disk).unwrap();
    put_and_flush(&backend, 1, 1_000);
    let keys_after_flip = |at: usize| {
        let flipped = disk.peek(path).unwrap()[at] ^ 1;
        let file = disk.open(path, OpenMode::ReadWrite).unwrap();
        file.write_all_at(&[flipped], at as u64).unwrap();
        let findings = backend.find_damage(&disk).unwrap().unwrap();
        Vec::from_iter(findings.into_iter().map(|finding| finding.keys))
    };
    let bytes = disk.peek(path).unwrap();
    let value = key_value(1, 1_000);
    // The page that redb reserves for its header is never used.
    assert!(keys_after_flip(3 * 4096).is_empty());
    let at = bytes.windows(600).position(|part| part == &value[200..800]);
    assert_eq!(keys_after_flip(at.unwrap()), [["key"]]);
}

#[test]
fn spliced_files_are_read_correctly_or_rejected() {
    for seed in 0..test_size::pick(1, 12) {
        fuzz::spliced_file(seed);
    }
}

#[test]
fn refused_read_is_an_error_and_no_damage() {
    let disk = disk(1);
    let backend = open(&disk).unwrap();
    for number in 1..=20 {
        put_and_flush(&backend, number, 20_000);
    }
    drop(backend);
    let backend = open(&disk).unwrap();
    let is_refusal = |error: Error| match error {
        Error::Io { source, .. } => source.kind() == ErrorKind::PermissionDenied,
        _ => false,
    };
    for reads in [0, 1, 3] {
        disk.refuse_reads_after(Some(reads));
        assert!(is_refusal(backend.scrub_step(&disk, 0).unwrap_err()));
        disk.refuse_reads_after(Some(reads));
        assert!(is_refusal(backend.find_damage(&disk).unwrap_err()));
    }
    let read_value = || backend.read().unwrap().value(revision(3));
    assert!(is_refusal(read_value().unwrap_err()));
    disk.refuse_reads_after(None);
    assert!(!backend.has_damage());
    read_value().unwrap();
}
