//! A simple model of the backend, and functions that all tests need.

use bytes::Bytes;
use quorate_backend::{
    Applied, Backend, CONSISTENT_INDEX_KEY, Error, Options, ReadTxn, Revision, RevisionRow,
    TERM_KEY, Table,
};
use quorate_disk::{Disk, SimDisk};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

/// Path of the database file.
pub(crate) const PATH: &str = "/data/db";

/// Returns a disk with a durable, empty directory for the file.
pub(crate) fn disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

/// Returns options with small caches, so that pages and values are really read from the disk.
pub(crate) fn small_options() -> Options {
    Options {
        page_cache_bytes: 64 << 10,
        value_cache_bytes: 4 << 10,
        ..Options::default()
    }
}

pub(crate) fn open(disk: &SimDisk) -> Result<Backend, Error> {
    Backend::open(Arc::new(disk.clone()), Path::new(PATH), small_options())
}

pub(crate) fn flush(backend: &Backend) -> Applied {
    backend.freeze().unwrap().run().unwrap()
}

/// Returns an encoded `KeyValue` with a key, a value of `len` bytes that depend on `seed`, and a lease.
pub(crate) fn key_value(seed: u64, len: usize) -> Bytes {
    let mut record = b"\x0a\x03key\x2a".to_vec();
    let mut rest = len;
    while rest >= 0x80 {
        record.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    record.push(rest.to_le_bytes()[0]);
    let period: Vec<u8> = (seed..seed + 251).map(|n| n.to_le_bytes()[0]).collect();
    record.extend_from_slice(&period.repeat(len.div_ceil(period.len()))[..len]);
    record.extend_from_slice(b"\x30\x07");
    record.into()
}

/// Generator of small pseudorandom numbers.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Random {
        Random(seed.wrapping_mul(2).wrapping_add(1))
    }

    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }

    pub(crate) fn size(&mut self, limit: u64) -> usize {
        usize::try_from(self.below(limit)).unwrap()
    }
}

/// Content of a backend as plain maps.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Model {
    pub(crate) applied: Applied,
    pub(crate) tables: BTreeMap<Table, BTreeMap<Bytes, Bytes>>,
}

impl Model {
    pub(crate) fn set(&mut self, table: Table, key: &[u8], value: Option<Bytes>) {
        let rows = self.tables.entry(table).or_default();
        match value {
            Some(value) => {
                rows.insert(Bytes::copy_from_slice(key), value);
            }
            None => {
                rows.remove(key);
            }
        }
        if rows.is_empty() {
            self.tables.remove(&table);
        }
    }

    pub(crate) fn set_applied(&mut self, applied: Applied) {
        self.applied = applied;
        for (key, number) in [
            (CONSISTENT_INDEX_KEY, applied.index),
            (TERM_KEY, applied.term),
        ] {
            let value = Bytes::copy_from_slice(&number.to_be_bytes());
            self.set(Table::Meta, key, (number != 0).then_some(value));
        }
    }

    pub(crate) fn rows(&self, table: Table) -> Vec<(Bytes, Bytes)> {
        let rows = self.tables.get(&table);
        rows.into_iter()
            .flatten()
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    pub(crate) fn revisions(&self) -> Vec<RevisionRow> {
        self.rows(Table::Key)
            .into_iter()
            .map(|(key, record)| {
                let (rev, tombstone) = Revision::from_table_key(&key).unwrap();
                RevisionRow {
                    rev,
                    tombstone,
                    record,
                }
            })
            .collect()
    }
}

/// Reads the whole content of a transaction.
pub(crate) fn read_all(txn: &ReadTxn, step: usize) -> Result<Model, Error> {
    let mut model = Model {
        applied: txn.applied(),
        ..Model::default()
    };
    for table in Table::ALL {
        let mut from = Bound::Unbounded;
        loop {
            let rows = txn.scan(table, from.as_ref().map(Bytes::as_ref), step)?;
            let Some((last, _)) = rows.last() else {
                break;
            };
            let end = rows.len() < step;
            from = Bound::Excluded(last.clone());
            for (key, value) in rows {
                model.set(table, &key, Some(value));
            }
            if end {
                break;
            }
        }
    }
    Ok(model)
}

/// Reads each record of `model` alone, in both directions and without waiting, and then all at once. Each read may fail, but must
/// not return anything else than its record. Returns the number of records that could not be read.
pub(crate) fn check_records(backend: &Backend, model: &Model) -> usize {
    backend.set_cache_capacity(1 << 20);
    let rows = model.revisions();
    let mut failures = 0;
    for row in rows.iter().rev() {
        match backend.value(row.rev) {
            Ok(found) => assert_eq!(found.as_ref(), Some(&row.record), "{:?}", row.rev),
            Err(_) => failures += 1,
        }
    }
    let memory_only = backend.memory_only();
    for row in &rows {
        if let Ok(found) = memory_only.value(row.rev) {
            assert_eq!(found.as_ref(), Some(&row.record), "{:?}", row.rev);
        }
    }
    let revisions = Vec::from_iter(rows.iter().map(|row| row.rev));
    if let Ok(found) = backend.values(&revisions, usize::MAX) {
        let records = rows.into_iter().map(|row| Some(row.record));
        assert!(found.into_iter().eq(records));
    }
    failures
}
