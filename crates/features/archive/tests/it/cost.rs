//! Tests of the number of requests, which stores charge for.
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_archive::{Archive, MemoryStore, Store, StoreError, Upload, Writer};

use crate::member::{DAY_MS, Member, OPTIONS};

/// Number of names in one response or deletion of S3.
const PAGE_NAMES: usize = 1_000;

/// Counts the requests that S3 would get.
struct CountingStore {
    inner: Arc<MemoryStore>,
    requests: AtomicU64,
}

impl CountingStore {
    fn count(&self, names: usize) {
        let pages = names.div_ceil(PAGE_NAMES).max(1);
        self.requests.fetch_add(pages as u64, Relaxed);
    }
}

impl Store for CountingStore {
    fn create(&self, name: &str, bytes: u64) -> Result<Box<dyn Upload + '_>, StoreError> {
        self.count(1);
        self.inner.create(name, bytes)
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, StoreError> {
        self.count(1);
        self.inner.open(name)
    }

    fn list(
        &self,
        dir: &str,
        after: &str,
        visit: &mut dyn FnMut(&str, u64),
    ) -> Result<(), StoreError> {
        let mut names = 0;
        let listed = self.inner.list(dir, after, &mut |name, bytes| {
            names += 1;
            visit(name, bytes);
        });
        self.count(names);
        listed
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>, StoreError> {
        self.count(1);
        self.inner.dirs(dir)
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        self.count(names.len());
        self.inner.delete(names)
    }

    fn fill_random(&self, bytes: &mut [u8]) -> Result<(), StoreError> {
        self.inner.fill_random(bytes)
    }
}

/// Returns the requests of a day at the default interval, with or without a write in each.
fn requests_of_a_day(writes: bool) -> u64 {
    let mut member = Member::start("", "a");
    let store = Arc::new(CountingStore {
        inner: member.store.clone(),
        requests: AtomicU64::new(0),
    });
    member.writer = Writer::new(Archive::new(store.clone(), None), OPTIONS);
    // A short run extrapolates the writes from one hour.
    let parts = if writes { test_size::pick(24, 1) } else { 1 };
    for _ in 0..DAY_MS / parts / OPTIONS.interval_ms {
        if writes {
            member.put_value("value");
        }
        member.run(OPTIONS.interval_ms);
    }
    assert_eq!(member.archived().end.revision, member.revision());
    store.requests.load(Relaxed) * parts
}

#[test]
fn day_of_writes_takes_at_most_25_000_requests() {
    let requests = requests_of_a_day(true);
    assert!(requests <= 25_000, "{requests}");
}

#[test]
fn idle_day_takes_at_most_1_500_requests() {
    let requests = requests_of_a_day(false);
    assert!(requests <= 1_500, "{requests}");
}
