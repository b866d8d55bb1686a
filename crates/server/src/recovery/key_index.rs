//! Builds the key index of a large database on several threads. The calling thread reads the rows, and the others insert them.
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use quorate_backend::Backend;
use quorate_mvcc::{Error, KeyIndexBuilder, Options, RangeBatch, RangeIndexes, RangeScan};

/// Fewest rows for each thread. Fewer are inserted in the time that the choice of the ranges takes.
const ROWS_PER_THREAD_MIN: u64 = 100_000;
/// Most threads. One reader cannot feed more.
const THREADS_MAX: usize = 8;
/// Most batches that wait for all threads together. A batch has about 100 kB.
const QUEUED_BATCHES_MAX: usize = 64;

/// Returns the index of all rows; `None` if the calling thread should build it alone.
pub(super) fn build(
    backend: &Backend,
    options: &Options,
) -> Result<Option<KeyIndexBuilder>, Error> {
    let worthwhile = backend.stored_revisions()? / ROWS_PER_THREAD_MIN;
    let worthwhile = usize::try_from(worthwhile).unwrap_or(usize::MAX);
    match options.restore_processors.min(worthwhile).min(THREADS_MAX) {
        0 | 1 => Ok(None),
        threads => build_on(threads, backend, options),
    }
}

/// Builds the index on as many of `threads` as the system grants. Returns `None` if it grants none.
fn build_on(
    threads: usize,
    backend: &Backend,
    options: &Options,
) -> Result<Option<KeyIndexBuilder>, Error> {
    let mut scan = RangeScan::new(backend, options)?;
    thread::scope(|scope| {
        let start_thread = |_| {
            let (sender, batches) = sync_channel(QUEUED_BATCHES_MAX / threads);
            let builder = thread::Builder::new().name("key-index".to_owned());
            let thread = builder.spawn_scoped(scope, move || insert_all(&batches));
            thread.ok().map(|thread| (sender, thread))
        };
        let (senders, inserters): (Vec<_>, Vec<_>) = (0..threads).map_while(start_thread).unzip();
        if senders.is_empty() {
            return Ok(None);
        }
        let scanned = scan.run(|batch| {
            // A thread that has ended returns the reason below.
            let _ = senders[batch.range % senders.len()].send(batch);
        });
        drop(senders);
        let mut indexes = Vec::new();
        for thread in inserters {
            let inserted = thread.join();
            indexes.push(inserted.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        scanned?;
        Ok(Some(scan.finish(indexes)))
    })
}

fn insert_all(batches: &Receiver<RangeBatch>) -> Result<RangeIndexes, Error> {
    let mut indexes = RangeIndexes::default();
    for batch in batches {
        indexes.insert(batch)?;
    }
    Ok(indexes)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use quorate_disk::SimDisk;
    use quorate_mvcc::Store;
    use quorate_proto::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn threads_build_the_same_index_as_one() {
        let disk = Arc::new(SimDisk::new(1));
        let backend =
            Backend::open(disk, Path::new("db"), quorate_backend::Options::default()).unwrap();
        let options = Options {
            scan_batch_rows: 16,
            ..Options::default()
        };
        let (mut store, _) = Store::restore(&backend, options.clone()).unwrap();
        let mut txn = backend.begin_apply(1, 1);
        for number in 0..9_000_i64 {
            let put = PutRequest {
                key: format!("k{}", number * 7_919 % 4_001).into(),
                lease: number % 3,
                ..PutRequest::default()
            };
            store.put(&mut txn, &put, |_| true).unwrap();
            if number % 5 == 0 {
                store.delete_keys(&mut txn, &[put.key]).unwrap();
            }
        }
        txn.commit(0);
        backend.freeze().unwrap().run().unwrap();
        let state = |index| {
            let (store, leases) =
                Store::restore_with_index(&backend, options.clone(), index).unwrap();
            let all = |revision| quorate_proto::etcdserverpb::RangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                revision,
                ..Default::default()
            };
            let ranges = [0, 5_000].map(|revision| store.reader().range(&all(revision)).unwrap());
            (ranges, leases)
        };
        let index = build_on(3, &backend, &options).unwrap();
        assert!(index.is_some());
        assert_eq!(state(index), state(None));
    }
}
