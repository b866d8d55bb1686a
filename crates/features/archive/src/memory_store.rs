//! A store in memory, for tests and the simulator.
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read, Write};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_random::SplitMix64;

use crate::{Store, StoreError, Upload};

/// Objects in memory. Its random numbers follow from a seed.
pub struct MemoryStore {
    objects: Mutex<BTreeMap<String, Bytes>>,
    random: Mutex<SplitMix64>,
}

struct MemoryUpload<'a> {
    store: &'a MemoryStore,
    name: String,
    bytes: Vec<u8>,
}

impl MemoryStore {
    /// Creates an empty store.
    pub fn new(seed: u64) -> Self {
        Self {
            objects: Mutex::default(),
            random: Mutex::new(SplitMix64::new(seed)),
        }
    }

    /// Returns the objects by their names.
    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.objects.lock()
    }
}

impl Store for MemoryStore {
    fn create(&self, name: &str, _: u64) -> Result<Box<dyn Upload + '_>, StoreError> {
        Ok(Box::new(MemoryUpload {
            store: self,
            name: name.to_owned(),
            bytes: Vec::new(),
        }))
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, StoreError> {
        let bytes = self.objects().get(name).cloned();
        Ok(Box::new(Cursor::new(bytes.ok_or(StoreError::NotFound)?)))
    }

    fn list(
        &self,
        dir: &str,
        after: &str,
        visit: &mut dyn FnMut(&str, u64),
    ) -> Result<(), StoreError> {
        let prefix = format!("{dir}/");
        // Appending a NUL byte gives the smallest name that sorts after `after`.
        let first = format!("{prefix}{after}\0");
        for (name, bytes) in self.objects().range(first..) {
            match name.strip_prefix(&prefix) {
                Some(name) => visit(name, bytes.len() as u64),
                None => break,
            }
        }
        Ok(())
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>, StoreError> {
        let objects = self.objects();
        let relative_names = objects.keys().filter_map(|name| match dir {
            "" => Some(name.as_str()),
            dir => name.strip_prefix(dir)?.strip_prefix('/'),
        });
        let dirs: BTreeSet<_> = relative_names
            .filter_map(|name| name.split_once('/'))
            .map(|(subdir, _)| subdir)
            .collect();
        Ok(dirs.into_iter().map(str::to_owned).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        for name in names {
            self.objects().remove(name);
        }
        Ok(())
    }

    fn fill_random(&self, bytes: &mut [u8]) -> Result<(), StoreError> {
        bytes.fill_with(|| self.random.lock().byte());
        Ok(())
    }
}

impl Write for MemoryUpload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for MemoryUpload<'_> {
    fn finish(self: Box<Self>) -> Result<(), StoreError> {
        self.store.objects().insert(self.name, self.bytes.into());
        Ok(())
    }
}
