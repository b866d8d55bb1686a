//! A store that refuses calls, loses responses, performs puts late, and loses objects while they are read.
use std::io::{self, Read, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_archive::{MemoryStore, Store, StoreError, Upload};

use crate::Random;

pub(super) struct FaultyStore {
    pub(super) inner: MemoryStore,
    faults: Mutex<Faults>,
}

pub(super) struct Faults {
    random: Random,
    /// One call in so many fails; none for 0.
    pub(super) one_in: u64,
    /// One read in so many is preceded by the deletion of any object; none for 0.
    pub(super) deletes_one_in: u64,
    /// Puts that have failed for their caller, and are still on their way.
    late: Vec<(String, Vec<u8>)>,
    /// True if a note was lost that has marked a base as suspect. No reader can make up for that, until a writer puts it back.
    pub(super) has_lost_warning: bool,
    /// True if a note was lost that relates timelines to each other.
    pub(super) has_lost_relation: bool,
    pub(super) count: u64,
}

struct FaultyUpload<'a> {
    store: &'a FaultyStore,
    name: String,
    bytes: Vec<u8>,
}

impl FaultyStore {
    pub(super) fn new(seed: u64) -> Self {
        let faults = Faults {
            random: Random::for_purpose(seed, "store"),
            one_in: 0,
            deletes_one_in: 0,
            late: Vec::new(),
            has_lost_warning: false,
            has_lost_relation: false,
            count: 0,
        };
        Self {
            inner: MemoryStore::new(seed),
            faults: Mutex::new(faults),
        }
    }

    pub(super) fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `read` while no call fails and no object is lost. The later faults stay the same.
    pub(super) fn without_faults<T>(&self, read: impl FnOnce() -> T) -> T {
        let before = {
            let faults = &mut *self.faults();
            let one_in = std::mem::take(&mut faults.one_in);
            (
                faults.random.clone(),
                one_in,
                std::mem::take(&mut faults.deletes_one_in),
            )
        };
        let result = read();
        let faults = &mut *self.faults();
        (faults.random, faults.one_in, faults.deletes_one_in) = before;
        result
    }

    /// Performs a late put. Returns false if there is none.
    pub(super) fn deliver_late_put(&self) -> bool {
        let late = self.faults().late.pop();
        late.map(|(name, bytes)| self.inner.objects().insert(name, bytes.into()))
            .is_some()
    }

    /// Deletes any objects, at most `count`.
    pub(super) fn lose_objects(&self, count: u64) {
        let mut names = Vec::from_iter(self.inner.objects().keys().cloned());
        for _ in 0..count.min(names.len() as u64) {
            let at = self.faults().random.below(names.len() as u64);
            let name = names.swap_remove(usize::try_from(at).unwrap_or(0));
            let lost = self.inner.objects().remove(&name).unwrap_or_default();
            if lost.len() > 1 && self.faults().random.one_in(3) {
                // Only its end is lost.
                self.inner
                    .objects()
                    .insert(name.clone(), lost.slice(..lost.len() - 1));
            }
            self.faults().has_lost_warning |= name.ends_with(".suspect");
            let relations = [".descent", ".covers", ".seen", ".stopped", ".written"];
            self.faults().has_lost_relation |= relations.iter().any(|kind| name.ends_with(kind));
        }
    }

    fn call(&self) -> Result<(), StoreError> {
        let faults = &mut *self.faults();
        if faults.random.one_in(faults.one_in) {
            faults.count += 1;
            return Err(StoreError::Failed("injected".to_owned()));
        }
        Ok(())
    }
}

impl Store for FaultyStore {
    fn create(&self, name: &str, _: u64) -> Result<Box<dyn Upload + '_>, StoreError> {
        Ok(Box::new(FaultyUpload {
            store: self,
            name: name.to_owned(),
            bytes: Vec::new(),
        }))
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, StoreError> {
        self.call()?;
        let one_in = self.faults().deletes_one_in;
        if self.faults().random.one_in(one_in) {
            self.lose_objects(1);
        }
        self.inner.open(name)
    }

    fn list(
        &self,
        dir: &str,
        after: &str,
        visit: &mut dyn FnMut(&str, u64),
    ) -> Result<(), StoreError> {
        self.call()
            .and_then(|()| self.inner.list(dir, after, visit))
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>, StoreError> {
        self.call().and_then(|()| self.inner.dirs(dir))
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let delete = |names| self.call().and_then(|()| self.inner.delete(names));
        names.chunks(3).try_for_each(delete)
    }

    fn fill_random(&self, bytes: &mut [u8]) -> Result<(), StoreError> {
        self.inner.fill_random(bytes)
    }
}

impl Write for FaultyUpload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for FaultyUpload<'_> {
    fn finish(self: Box<Self>) -> Result<(), StoreError> {
        let result = self.store.call();
        let mut faults = self.store.faults();
        match faults.random.below(3) {
            0 if result.is_err() => {}
            1 if result.is_err() => faults.late.insert(0, (self.name, self.bytes)),
            // With an error, the response is lost.
            _ => drop(
                self.store
                    .inner
                    .objects()
                    .insert(self.name, self.bytes.into()),
            ),
        }
        result
    }
}
