//! State common to the writer and the readers, and the retry of a read that a compaction overtakes.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64};

use parking_lot::{Mutex, RwLock};
use quorate_backend::Backend;

use crate::hash::StoredHashes;
use crate::index::KeyIndex;
use crate::obsolete_rows::ObsoleteRows;
use crate::view::{ReadError, RecordSource, View};
use crate::visible_revisions::{RevisionPin, VisibleRevisions};
use crate::{Error, EventLog, Options};

/// State that the writer and all readers share.
pub(crate) struct Shared {
    pub(crate) backend: Backend,
    pub(crate) options: Options,
    pub(crate) index: RwLock<KeyIndex>,
    pub(crate) revisions: VisibleRevisions,
    pub(crate) event_log: EventLog,
    pub(crate) hashes: StoredHashes,
    /// Only compactions lock it, and before `index`.
    pub(crate) obsolete_rows: Mutex<ObsoleteRows>,
    /// Revision of the newest finished compaction; -1 if there is none.
    pub(crate) finished_compaction: AtomicI64,
    /// True after the writer was dropped.
    pub(crate) is_closed: AtomicBool,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("revisions", &self.revisions)
            .finish_non_exhaustive()
    }
}

impl Shared {
    /// Calls `read` with a view, the current revision and the compact revision. If a compaction removes that data
    /// meanwhile, calls it again while compactions are blocked.
    pub(crate) fn read<R>(
        &self,
        backend: &Backend,
        read: impl Fn(&View<'_>, i64, i64) -> Result<R, ReadError>,
    ) -> Result<R, Error> {
        let current = self.revisions.current();
        let compact = self.revisions.compact();
        // The first attempt takes no pin, which would need a lock. It is skipped if `compact` is above `current`, which
        // can happen because the two are not read atomically.
        if compact <= current {
            let view = self.view(backend, Some(&self.revisions));
            match read(&view, current, compact) {
                Ok(result) => return Ok(result),
                Err(ReadError::Failed(error)) => return Err(error),
                Err(ReadError::Overtaken) => {}
            }
        }
        self.read_pinned(backend, |view, pin| read(view, pin.current, pin.compact))
    }

    /// Calls `read` while a pin keeps compactions from removing any revision that is readable now.
    pub(crate) fn read_pinned<R>(
        &self,
        backend: &Backend,
        read: impl FnOnce(&View<'_>, &RevisionPin<'_>) -> Result<R, ReadError>,
    ) -> Result<R, Error> {
        let pin = self.revisions.pin();
        let view = self.view(backend, None);
        read(&view, &pin).map_err(ReadError::into_error)
    }

    /// Returns a view without a budget that reads records from `values`. With `overtaken_by`, its reads fail with
    /// `Overtaken` once their revision is compacted; pass `None` if that cannot happen.
    pub(crate) fn view<'a>(
        &'a self,
        values: &'a dyn RecordSource,
        overtaken_by: Option<&'a VisibleRevisions>,
    ) -> View<'a> {
        View {
            index: &self.index,
            record_source: values,
            options: &self.options,
            overtaken_by,
            budget: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::path::Path;
    use std::sync::Arc;

    use quorate_disk::SimDisk;
    use quorate_proto::etcdserverpb::{PutRequest, RangeRequest};

    use super::*;
    use crate::Store;
    use crate::range::{CountMode, RangeResult, read_range};
    use crate::{CompactionJob, CompactionProgress};

    /// A store with the keys `a` and `b`. Each revision from 2 on puts one of them, alternately.
    struct BusyStore {
        store: Store,
        index: u64,
    }

    impl BusyStore {
        fn new() -> BusyStore {
            let disk = Arc::new(SimDisk::new(1));
            let backend = Backend::open(disk, Path::new("db"), Default::default()).unwrap();
            let options = Options {
                index_chunk_keys: 1,
                ..Options::default()
            };
            let (store, _) = Store::restore(&backend, options).unwrap();
            let mut busy = BusyStore { store, index: 0 };
            busy.write(6);
            busy
        }

        fn apply<R>(
            &mut self,
            change: impl FnOnce(&mut Store, &mut quorate_backend::ApplyTxn) -> R,
        ) -> R {
            self.index += 1;
            let mut txn = self
                .store
                .reader()
                .shared
                .backend
                .begin_apply(self.index, 1);
            let result = change(&mut self.store, &mut txn);
            txn.commit(0);
            self.store.publish();
            result
        }

        fn write(&mut self, count: usize) {
            for _ in 0..count {
                let key = if self.store.current_revision() % 2 == 0 {
                    "a"
                } else {
                    "b"
                };
                let value = (self.store.current_revision() + 1).to_string();
                let put = PutRequest {
                    key: key.into(),
                    value: value.into(),
                    ..Default::default()
                };
                self.apply(|store, txn| store.put(txn, &put, |_| false))
                    .unwrap();
            }
        }

        fn compact(&mut self) -> CompactionJob {
            let current = self.store.current_revision();
            let job = self
                .apply(|store, txn| store.compact(txn, current))
                .unwrap();
            if let Some(flush) = self.store.reader().shared.backend.freeze() {
                flush.run().unwrap();
            }
            job
        }

        /// Writes a few revisions and compacts everything before them.
        fn overtake(&mut self) {
            self.write(4);
            assert!(matches!(
                self.compact().run().unwrap(),
                CompactionProgress::Done(_)
            ));
        }
    }

    fn all(revision: i64) -> RangeRequest {
        RangeRequest {
            key: "a".into(),
            range_end: "z".into(),
            revision,
            ..Default::default()
        }
    }

    fn revisions(result: &RangeResult) -> Vec<i64> {
        let parse = |kv| crate::record::Record::parse(kv).unwrap().mod_revision;
        result.kvs.iter().map(|kv| parse(kv)).collect()
    }

    #[test]
    fn current_read_overtaken_by_compaction_is_retried_with_pin() {
        let busy = RefCell::new(BusyStore::new());
        let shared = busy.borrow().store.reader().shared;
        let attempts = Cell::new(0);
        let result = shared.read(&shared.backend, |view, current, compact| {
            if attempts.replace(attempts.get() + 1) == 0 {
                busy.borrow_mut().overtake();
            }
            read_range(view, &all(0), current, compact, CountMode::All)
        });
        let result = result.unwrap();
        assert_eq!(attempts.get(), 2);
        assert_eq!((result.revision, revisions(&result)), (11, vec![11, 10]));
    }

    #[test]
    fn past_read_overtaken_by_compaction_returns_compacted_error() {
        let busy = RefCell::new(BusyStore::new());
        let shared = busy.borrow().store.reader().shared;
        let first = Cell::new(true);
        let result = shared.read(&shared.backend, |view, current, compact| {
            if first.replace(false) {
                busy.borrow_mut().overtake();
            }
            read_range(view, &all(5), current, compact, CountMode::All)
        });
        assert!(matches!(result, Err(Error::Compacted)));
    }

    #[test]
    fn read_is_retried_if_compaction_removed_its_record() {
        let busy = RefCell::new(BusyStore::new());
        let shared = busy.borrow().store.reader().shared;
        let attempts = Cell::new(0);
        let revision = shared.read(&shared.backend, |view, current, _| {
            let version = view.get(b"a", current)?.unwrap();
            if attempts.replace(attempts.get() + 1) == 0 {
                busy.borrow_mut().overtake();
            }
            // The value cache may still have the record. Otherwise the second attempt reads the new one.
            view.record(version.revision).map(|_| version.revision.main)
        });
        assert!(matches!(
            (attempts.get(), revision.unwrap()),
            (1, 7) | (2, 11)
        ));
    }

    #[test]
    fn compaction_of_a_dropped_store_does_not_wait_for_a_flush() {
        let mut busy = BusyStore::new();
        let mut job = busy.apply(|store, txn| store.compact(txn, 5)).unwrap();
        assert_eq!(job.run().unwrap(), CompactionProgress::Blocked);
        drop(busy);
        let CompactionProgress::Done(summary) = job.run().unwrap() else {
            panic!("the job still waits");
        };
        assert_eq!((summary.deleted_rows, summary.hash), (0, None));
    }

    #[test]
    fn pinned_read_blocks_compaction_and_finds_all_revisions() {
        let busy = RefCell::new(BusyStore::new());
        let shared = busy.borrow().store.reader().shared;
        let job = RefCell::new(None);
        let result = shared.read_pinned(&shared.backend, |view, pin| {
            busy.borrow_mut().write(4);
            let mut started = busy.borrow_mut().compact();
            assert_eq!(started.run().unwrap(), CompactionProgress::Blocked);
            *job.borrow_mut() = Some(started);
            let past = read_range(view, &all(4), pin.current, pin.compact, CountMode::All)?;
            assert_eq!(revisions(&past), [3, 4]);
            read_range(view, &all(0), pin.current, pin.compact, CountMode::All)
        });
        let result = result.unwrap();
        assert_eq!((result.revision, revisions(&result)), (7, vec![7, 6]));
        let mut job = job.into_inner().unwrap();
        assert!(matches!(job.run().unwrap(), CompactionProgress::Done(_)));
    }
}
