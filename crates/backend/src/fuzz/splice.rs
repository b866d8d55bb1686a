//! Reads a file that is spliced from two ages of one database, as a slow copy of a running member's file is.

use super::{Contents, PAGE, PATH, Random, contents, open, read};
use crate::{Backend, Error, Revision, Scanned, Scanner, Table};
use bytes::Bytes;
use quorate_disk::{CrashPolicy, SimDisk};
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

/// Number of times that rows are added and old ones deleted.
const ROUNDS: usize = 8;
/// Number of splices of one database.
const SPLICES: usize = 12;

/// The file after a commit, and its rows.
struct Age {
    bytes: Vec<u8>,
    contents: Contents,
}

/// Splices files in ways that derive from the seed, and reads, scans and writes each.
///
/// # Panics
/// The rows are of no single age, a loss is not reported, or any code panicked. In each case the target has found a bug.
pub fn spliced_file(seed: u64) {
    let mut random = Random(seed.wrapping_mul(2).wrapping_add(1));
    let ages = grow(&SimDisk::new(seed), &mut random).expect("a sound disk");
    for _ in 0..SPLICES {
        let first = random.below(ages.len() - 1);
        let second = first + 1 + random.below((ages.len() - first - 1).min(6));
        let pair = [&ages[first], &ages[second]];
        let disk = SimDisk::new(seed);
        let spliced = splice(pair.map(|age| &age.bytes[..]), &mut random);
        disk.poke(Path::new(PATH), spliced)
            .expect("the directory exists");
        if let Ok(mut scanner) = Scanner::open(&disk, Path::new(PATH)) {
            let is_of_one_age = match scan(&mut scanner) {
                Some(scan) => pair.iter().any(|age| scan.is_part_of(&age.contents)),
                None => !scanner.is_complete(),
            };
            assert!(is_of_one_age, "seed {seed}: a scan has wrong rows");
        }
        check_records(&disk, pair, seed);
        if let Ok(found) = read(&disk) {
            let is_of_one_age = pair.iter().any(|age| age.contents == found);
            assert!(is_of_one_age, "seed {seed}: a read has wrong rows");
        }
        // This may fail, but must end without a panic.
        let _ = open(&disk).and_then(|backend| add_rows(&backend, &mut random));
    }
}

/// Reads each record of both ages from a copy of the disk, in two orders. The record of a revision is the same at any age.
fn check_records(disk: &SimDisk, ages: [&Age; 2], seed: u64) {
    let Ok(backend) = open(&disk.crash(&CrashPolicy::KeepAll)) else {
        return;
    };
    backend.set_cache_capacity(1 << 20);
    let rows = ages[0].contents.iter().rev().chain(&ages[1].contents);
    for (_, key, record) in rows.filter(|(table, ..)| *table == Table::Key) {
        let (revision, _) = Revision::from_table_key(key).expect("it was written as a revision");
        if let Ok(Some(found)) = backend.value(revision) {
            assert!(
                found == record,
                "seed {seed}: {revision:?} has a wrong record"
            );
        }
    }
}

/// Writes and compacts a database, so that its pages are reused. Returns its state after each commit.
fn grow(disk: &SimDisk, random: &mut Random) -> Result<Vec<Age>, Error> {
    let backend = open(disk)?;
    let mut ages = Vec::new();
    let mut stored = VecDeque::new();
    let age = || -> Result<Age, Error> {
        Ok(Age {
            bytes: disk.peek(Path::new(PATH)).expect("the file exists"),
            contents: contents(&backend)?,
        })
    };
    for _ in 0..ROUNDS {
        stored.extend(add_rows(&backend, random)?);
        ages.push(age()?);
        let mut txn = backend.maintenance()?;
        for revision in stored.drain(..random.below(stored.len() / 2)) {
            txn.delete_revision(revision, false);
        }
        txn.commit()?;
        ages.push(age()?);
    }
    Ok(ages)
}

/// Flushes rows with small and large values. Returns their revisions.
fn add_rows(backend: &Backend, random: &mut Random) -> Result<Vec<Revision>, Error> {
    let index = backend.applied().index + 1;
    let first = backend.flushed_revision().map_or(2, |last| last.main + 1);
    let revisions = (first..).map(|main| Revision::new(main, 0));
    let revisions = Vec::from_iter(revisions.take(20 + random.below(60)));
    let mut txn = backend.begin_apply(index, 1);
    for revision in &revisions {
        // A `KeyValue` whose value has 256 or 896 bytes.
        let blocks: u8 = [2, 7][random.below(2)];
        let value = revision.main.to_le_bytes().repeat(usize::from(blocks) * 16);
        let record = [&b"\x0a\x01k\x2a\x80"[..], &[blocks], &value].concat();
        txn.put_revision(*revision, false, record.into());
    }
    txn.put(Table::Auth, b"who", Bytes::from(index.to_string()));
    txn.commit(index);
    backend.freeze().map(|job| job.run()).transpose()?;
    Ok(revisions)
}

/// Returns one of two files, mostly the first, in which some runs of pages are those of the other.
fn splice(files: [&[u8]; 2], random: &mut Random) -> Vec<u8> {
    let first = usize::from(random.below(4) == 0);
    let mut bytes = files[first].to_vec();
    let other = files[1 - first];
    let len = bytes.len().min(other.len());
    let used = bytes[..len].iter().rposition(|byte| *byte != 0);
    let pages = used.unwrap_or(0) / PAGE + 1;
    let checksums = 2 * PAGE..3 * PAGE;
    let has_valid_pages = random.below(3) > 0;
    for _ in 0..=random.below(3) {
        let start = 3 + random.below(pages - 3);
        let end = pages.min([pages, start + 1 + random.below(8)][random.below(2)]);
        let span = start * PAGE..end * PAGE;
        bytes[span.clone()].copy_from_slice(&other[span]);
        // In a larger file, each group of pages has its own checksums, which are then of its age.
        if has_valid_pages {
            let entry = |page: usize| checksums.end.min(checksums.start + (page - 3) * 4);
            let span = entry(start)..entry(end);
            bytes[span.clone()].copy_from_slice(&other[span]);
        }
    }
    bytes
}

/// All that a scanner has returned.
struct Scan {
    other_rows: Contents,
    /// `None` for a lost value.
    records: BTreeMap<Revision, Option<Bytes>>,
    gaps: Vec<(Option<Revision>, Option<Revision>)>,
}

/// Returns `None` if a table other than [`Table::Key`] is damaged.
fn scan(scanner: &mut Scanner) -> Option<Scan> {
    let mut revisions = Vec::new();
    let mut gaps = Vec::new();
    scanner.visit_keys(|scanned| match scanned {
        Scanned::Row { revision, .. } => revisions.push(revision),
        Scanned::Gap { after, before } => gaps.push((after, before)),
    });
    let records = BTreeMap::from_iter(revisions.iter().map(|rev| (*rev, scanner.record(*rev))));
    let other_rows = scanner.other_rows().ok()?;
    let is_complete = gaps.is_empty() && records.values().all(Option::is_some);
    assert_eq!(scanner.is_complete(), is_complete);
    Some(Scan {
        other_rows,
        records,
        gaps,
    })
}

impl Scan {
    /// Returns true if it has only rows of `contents`, and reports each other one as lost.
    fn is_part_of(&self, contents: &Contents) -> bool {
        let mut rest = self.records.clone();
        let is_covered = contents.iter().all(|row @ (table, key, record)| {
            let revision = Revision::from_table_key(key).filter(|_| *table == Table::Key);
            let Some((revision, _)) = revision else {
                return self.other_rows.contains(row);
            };
            match rest.remove(&revision) {
                Some(found) => found.is_none_or(|found| found == record),
                None => self.gaps.iter().any(|(after, before)| {
                    *after < Some(revision) && before.is_none_or(|before| revision < before)
                }),
            }
        });
        is_covered && rest.is_empty()
    }
}
