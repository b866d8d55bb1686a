//! Counted work on aged data: keys that were written in no order and in transactions, read after a restart.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use quorate_backend::Backend;
use quorate_mvcc::{Options, ReadLimit, Store, WatchCreate, WatchHub, WatchOptions, WorkMeter};
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use quorate_proto::etcdserverpb::range_request::SortTarget;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
};

use crate::harness::{Db, bytes, delete, op, put, range, txn};
use crate::hooked_disk::HookedDisk;

const PAGE_BYTES: usize = 4096;
/// Upper bound for the bytes of a row in the file besides its value.
const ROW_BYTES: usize = 80;
const LARGE_CACHE: u64 = 1 << 30;
/// Cache that holds little more than the branches of a tree.
const BRANCH_CACHE: u64 = 512 << 10;

fn key(number: usize) -> String {
    format!("k{number:06}")
}

/// Puts each of `keys` keys `versions` times, 50 in a revision.
fn aged(keys: usize, versions: usize, value_bytes: usize) -> Db {
    let mut db = Db::new(Options::default());
    for first in (0..keys * versions).step_by(50) {
        let request = |n| put(&key(n * 7_919 % keys), &format!("{n:<value_bytes$}"));
        db.txn(&txn((first..first + 50)
            .map(|n| op(Request::RequestPut(request(n))))
            .collect()))
            .unwrap();
    }
    db.flush();
    db
}

/// Restarts the store with empty caches, and returns the bytes that `work` reads from its file.
fn bytes_read(db: &Db, value_cache_bytes: u64, work: impl FnOnce(&mut Store, &Backend)) -> usize {
    let read = Arc::<AtomicUsize>::default();
    let disk = quorate_disk::SimDisk::new(1);
    let path = Path::new("db");
    quorate_disk::Disk::open(&disk, path, quorate_disk::OpenMode::Create).unwrap();
    disk.poke(path, db.disk.peek(Path::new("/data/db")).unwrap())
        .unwrap();
    let options = quorate_backend::Options {
        page_cache_bytes: 1 << 20,
        value_cache_bytes,
        ..Default::default()
    };
    let backend = Backend::open(
        Arc::new(HookedDisk(disk.clone(), Arc::default(), read.clone())),
        path,
        options,
    )
    .unwrap();
    let (mut store, _) = Store::restore(&backend, Options::default()).unwrap();
    disk.drop_page_cache();
    read.store(0, Relaxed);
    work(&mut store, &backend);
    read.load(Relaxed)
}

/// A way to read all values. It returns their number.
type Read = fn(&mut Store, &Backend) -> usize;

const READS: [(&str, Read); 6] = [
    ("range", |store, _| {
        store.reader().range(&range("k", "l")).unwrap().kvs.len()
    }),
    ("stream", |store, _| {
        let mut stream = store
            .reader()
            .range_stream(&range("k", "l"), Default::default())
            .unwrap();
        std::iter::from_fn(|| stream.next_chunk().unwrap())
            .map(|chunk| chunk.kvs.len())
            .sum()
    }),
    ("cursor", |store, _| {
        let read = store
            .reader()
            .pin_range(&range("k", "l"), ReadLimit::NONE)
            .unwrap();
        let mut cursor = read.cursors().remove(0);
        std::iter::from_fn(|| {
            cursor
                .summary()
                .is_none()
                .then(|| cursor.next_kvs(1 << 19).unwrap().len())
        })
        .sum()
    }),
    ("sort", |store, _| {
        let request = RangeRequest {
            sort_target: SortTarget::Value.into(),
            ..range("k", "l")
        };
        store.reader().range(&request).unwrap().kvs.len()
    }),
    ("compare", |store, backend| {
        let compare = vec![Compare {
            key: bytes("k"),
            range_end: bytes("l"),
            target: CompareTarget::Value.into(),
            result: CompareResult::NotEqual.into(),
            target_union: None,
        }];
        let request = TxnRequest {
            compare,
            ..Default::default()
        };
        assert!(
            store
                .txn(&mut backend.begin_apply(u64::MAX, 1), &request, |_| false)
                .unwrap()
                .succeeded
        );
        store.reader().keys_total()
    }),
    ("previous values", |store, backend| {
        store
            .delete_range(&mut backend.begin_apply(u64::MAX, 1), &delete("k", "l"))
            .unwrap()
            .prevs
            .len()
    }),
];

#[test]
fn reads_cost_a_small_multiple_of_their_result_at_any_size() {
    for (keys, value_bytes) in test_size::sample(
        2,
        [
            (3_000, 100),
            (30_000, 100),
            (1_000, 1_000),
            (10_000, 1_000),
            (200, 6_000),
            (2_000, 6_000),
        ],
    ) {
        let db = aged(keys, 1, value_bytes);
        for (name, read) in READS {
            let bytes = bytes_read(&db, LARGE_CACHE, |store, backend| {
                assert_eq!(read(store, backend), keys)
            });
            let rows_per_row = bytes / keys / (value_bytes + ROW_BYTES);
            assert!(
                rows_per_row < 8,
                "{name} of {keys} x {value_bytes} B reads {rows_per_row} rows for each"
            );
        }
    }
}

#[test]
fn long_lists_read_each_chunk_once_and_then_only_the_pages_of_a_value() {
    let db = aged(5_000, 1, 3_000);
    for (name, read) in READS
        .into_iter()
        .filter(|(name, _)| ["stream", "cursor"].contains(name))
    {
        let bytes = bytes_read(&db, LARGE_CACHE, |store, backend| {
            assert_eq!(read(store, backend), 5_000)
        });
        // A value has 1.7 pages on average, and the first of the 5.4 in a chunk reads all four.
        assert!(
            bytes < 5_000 * PAGE_BYTES * 23 / 10,
            "{name} reads {bytes} bytes"
        );
    }
}

#[test]
fn data_beyond_the_cache_costs_about_a_page_for_each_row() {
    for keys in test_size::sample(2, [2_000, 20_000]) {
        let db = aged(keys, 1, 100);
        for (name, read) in READS {
            let bytes = bytes_read(&db, 64 << 10, |store, backend| {
                assert_eq!(read(store, backend), keys)
            });
            assert!(
                bytes / keys < 2 * PAGE_BYTES,
                "{name} of {keys} reads {bytes} bytes"
            );
        }
    }
}

#[test]
fn second_list_and_the_size_of_a_list_read_nothing() {
    let db = aged(20_000, 1, 100);
    let lists = |count| {
        bytes_read(&db, LARGE_CACHE, |store, backend| {
            (0..count).for_each(|_| _ = READS[0].1(store, backend))
        })
    };
    assert_eq!(lists(1), lists(2));
    let measure = |store: &mut Store, _: &Backend| {
        let read = store
            .reader()
            .pin_range(&range("k", "l"), ReadLimit::NONE)
            .unwrap();
        assert!(!read.cursors()[0].next_lens().unwrap().is_empty());
    };
    assert_eq!(bytes_read(&db, LARGE_CACHE, measure), 0);
}

/// Resumes a watcher for each range of key numbers from the first revision, one after each step of the hub. Returns the number of
/// their events.
fn resume(store: &Store, mut ranges: impl Iterator<Item = (usize, usize)>) -> usize {
    let options = WatchOptions {
        stretches_kept: 0,
        ..WatchOptions::default()
    };
    let mut hub = WatchHub::new(store.reader(), options).with_backlog_bytes(4 << 20);
    let mut events = 0;
    let mut has_work = true;
    while has_work {
        has_work = ranges.next().is_some_and(|(first, end)| {
            let range_end = bytes(&key(end));
            let key = bytes(&key(first));
            let stream = hub.open_stream(0);
            hub.create(
                stream,
                WatchCreate {
                    key,
                    range_end,
                    start_revision: 1,
                    ..Default::default()
                },
            );
            true
        });
        hub.advance().unwrap();
        for stream in hub.take_ready() {
            events += hub
                .take(stream, usize::MAX)
                .iter()
                .map(|response| response.events.len())
                .sum::<usize>();
        }
        has_work |= hub.stats().slow_watchers > 0;
    }
    events
}

#[test]
fn narrow_watchers_read_only_the_pages_of_their_events() {
    for keys in [5_000, 50_000] {
        let ranges = (0..20).map(|n| (n * 100, n * 100 + 2));
        let bytes = bytes_read(&aged(keys, 1, 100), LARGE_CACHE, |store, _| {
            assert_eq!(resume(store, ranges), 40)
        });
        assert!(
            bytes < 40 * 5 * PAGE_BYTES,
            "{bytes} bytes among {keys} keys"
        );
    }
}

#[test]
fn narrow_watcher_gets_more_changes_than_one_list_holds() {
    bytes_read(&aged(100, 800, 1), LARGE_CACHE, |store, _| {
        assert_eq!(resume(store, [(0, 90)].into_iter()), 72_000)
    });
}

#[test]
fn wide_watchers_that_resume_one_after_another_share_two_scans() {
    let db = aged(40_000, 1, 100);
    let scans = |watchers| {
        let ranges = (0..watchers).map(|n| (n, n + 17_000));
        bytes_read(&db, 0, |store, _| {
            assert_eq!(resume(store, ranges), watchers * 17_000)
        })
    };
    let one = scans(1);
    let many = scans(30);
    assert!(many < 3 * one, "{many} against {one} bytes");
}

/// The second history has too many changes for the key index, so some of its watchers share the scan.
#[test]
fn many_watchers_of_one_slow_stream_read_little_in_vain() {
    for (versions, pages_per_event) in test_size::sample(2, [(2, 2.0), (20, 1.5)]) {
        let bytes = bytes_read(&aged(10_000, versions, 100), BRANCH_CACHE, |store, _| {
            let options = WatchOptions {
                outbox_bytes_max: 256 << 10,
                stretch_rows: 100,
                ..WatchOptions::default()
            };
            let mut hub = WatchHub::new(store.reader(), options);
            let stream = hub.open_stream(0);
            for n in 0..100 {
                let range_end = bytes(&key(n * 100 + 100));
                let key = bytes(&key(n * 100));
                hub.create(
                    stream,
                    WatchCreate {
                        key,
                        range_end,
                        start_revision: 1,
                        ..Default::default()
                    },
                );
            }
            loop {
                while hub.advance().unwrap() {}
                if hub.take(stream, 64 << 10).is_empty() {
                    break;
                }
            }
            assert_eq!(hub.stats().events_sent, 10_000 * versions as u64);
        });
        let pages = bytes as f64 / (PAGE_BYTES * 10_000 * versions) as f64;
        assert!(pages < pages_per_event, "{pages} pages for each event");
    }
}

#[test]
fn write_from_memory_never_reads_the_file_and_finds_what_was_read_ahead() {
    let db = aged(100, 1, 2_100);
    let k = key(7);
    let compare = |target: CompareTarget| {
        let compare = vec![Compare {
            key: bytes(&k),
            target: target.into(),
            ..Compare::default()
        }];
        Request::RequestTxn(TxnRequest {
            compare,
            ..TxnRequest::default()
        })
    };
    for request in [
        Request::RequestPut(PutRequest {
            prev_kv: true,
            ..put(&k, "")
        }),
        Request::RequestPut(PutRequest {
            ignore_value: true,
            ..put(&k, "")
        }),
        Request::RequestPut(PutRequest {
            ignore_lease: true,
            ..put(&k, "")
        }),
        Request::RequestDeleteRange(DeleteRangeRequest {
            prev_kv: true,
            ..delete("k", "l")
        }),
        Request::RequestRange(range("k", "l")),
        compare(CompareTarget::Value),
        compare(CompareTarget::Lease),
    ] {
        for reads_ahead in [false, true] {
            let read = bytes_read(&db, LARGE_CACHE, |store, backend| {
                let mut batch = backend.begin_apply(db.index + 1, 1);
                if reads_ahead {
                    store
                        .read_ahead(&batch, &WorkMeter::unlimited(), &request, true)
                        .unwrap();
                }
                let meter = WorkMeter::in_memory(usize::MAX);
                let limit = Some(ReadLimit::NONE);
                let request = txn(vec![op(request.clone())]);
                let result =
                    store.txn_metered(&mut batch, &meter, &request, |_| true, limit, &mut None);
                assert_eq!(result.is_ok(), reads_ahead, "{request:?}");
                assert_eq!(meter.needed_file(), !reads_ahead);
            });
            assert_eq!(read > 0, reads_ahead, "{request:?}");
        }
    }
}

#[test]
fn interrupted_read_does_not_use_up_the_limit_of_the_response() {
    let mut db = Db::new(Options::default());
    for number in 0..10 {
        db.put(&key(number), &"v".repeat(1_000));
    }
    let limit = Some(ReadLimit {
        bytes_max: 13_000,
        ..ReadLimit::NONE
    });
    let request = txn(vec![op(Request::RequestRange(range("k", "l")))]);
    let mut partial = None;
    let written = db.apply(|store, batch| {
        (0..1_000).map(WorkMeter::in_memory).find_map(|meter| {
            store
                .txn_metered(batch, &meter, &request, |_| true, limit, &mut partial)
                .ok()
        })
    });
    assert!(!written.unwrap().is_answer_too_large);
}

#[test]
fn scattered_reads_cost_little_more_than_the_pages_of_their_values() {
    let bytes = bytes_read(&aged(5_000, 1, 2_100), LARGE_CACHE, |store, _| {
        for number in 0..5_000 {
            assert_eq!(
                store
                    .reader()
                    .range(&range(&key(number), ""))
                    .unwrap()
                    .count,
                1
            );
        }
    });
    assert!(bytes < 4 * 5_000 * 2_100, "{bytes} bytes");
}

/// The client reads 700 responses in the time of 1,000 events.
#[test]
fn all_watchers_of_a_slow_stream_keep_up_through_merged_responses() {
    let mut db = Db::new(Options::default());
    let mut hub = WatchHub::new(db.store.reader(), WatchOptions::default());
    let stream = hub.open_stream(0);
    for number in 0..1_000 {
        hub.create(
            stream,
            WatchCreate {
                key: bytes(&key(number % 10)),
                ..Default::default()
            },
        );
    }
    hub.take(stream, usize::MAX);
    let mut events = [0; 1_000];
    for number in 0..1_000 {
        db.txn(&txn(vec![op(Request::RequestPut(put(
            &key(number % 10),
            "v",
        )))]))
        .unwrap();
        while hub.advance().unwrap() {}
        for response in (0..70).flat_map(|_| hub.take(stream, 1)) {
            events[usize::try_from(response.watch_id).unwrap()] += response.events.len();
        }
    }
    assert!(events.iter().all(|count| *count >= 90), "{events:?}");
}

#[test]
fn narrow_watcher_reads_only_what_fits_into_its_stream() {
    let db = aged(100, 10, 600);
    let read_for = |outbox_bytes_per_watcher| {
        let options = WatchOptions {
            outbox_bytes_per_watcher,
            ..WatchOptions::default()
        };
        bytes_read(&db, 0, |store, _| {
            let mut hub = WatchHub::new(store.reader(), options);
            let key = bytes("k");
            let range_end = bytes("l");
            let stream = hub.open_stream(0);
            hub.create(
                stream,
                WatchCreate {
                    key,
                    range_end,
                    start_revision: 1,
                    ..Default::default()
                },
            );
            while hub.advance().unwrap() {}
            assert!(hub.stats().pending_events > 0);
        })
    };
    let little = read_for(64 << 10);
    let all = read_for(4 << 20);
    assert!(little < all / 4, "{little} against {all} bytes");
}
