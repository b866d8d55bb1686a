//! Requests whose work or memory must not grow with more than their job.

use quorate_mvcc::{Options, RangeResult, ReadLimit};
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use quorate_random::SplitMix64;

use crate::allocations::measure;
use crate::harness::{Db, decode, delete, op, put, range, small_options, txn};

fn sorted(target: SortTarget, order: SortOrder) -> RangeRequest {
    RangeRequest {
        limit: 1,
        sort_target: target.into(),
        sort_order: order.into(),
        ..range("q/", "q0")
    }
}

fn youngest_up_to(max_create_revision: i64) -> RangeRequest {
    RangeRequest {
        max_create_revision,
        ..sorted(SortTarget::Create, SortOrder::Descend)
    }
}

#[test]
fn waiter_finds_its_place_without_visiting_the_queue() {
    let mut db = Db::new(Options::default());
    let limit = ReadLimit {
        keys_max: 100,
        ..ReadLimit::NONE
    };
    for number in 0..1000 {
        let revision = db.put(&format!("q/{}", number * 7919 % 1000), "").revision;
        let created = |request| {
            let result = db.reader().range_within(&request, limit).unwrap();
            assert_eq!(result.count, number + 1);
            result.kvs.first().map(|kv| decode(kv).create_revision)
        };
        assert_eq!(
            created(sorted(SortTarget::Create, SortOrder::Ascend)),
            Some(2)
        );
        let older = (number > 0).then_some(revision - 1);
        assert_eq!(created(youngest_up_to(revision - 1)), older);
    }
}

/// Checks that a request with a limit returns the beginning of what it returns without one.
fn check_limit(db: &Db, request: &RangeRequest) {
    let unlimited = RangeRequest {
        limit: 0,
        ..request.clone()
    };
    let mut all = db.reader().range(&unlimited).unwrap();
    let limit = usize::try_from(request.limit).unwrap();
    let more = all.kvs.len() > limit;
    all.kvs.truncate(limit);
    let expected = RangeResult { more, ..all };
    assert_eq!(db.reader().range(request).unwrap(), expected, "{request:?}");
}

#[test]
fn ends_of_a_changing_queue_are_those_of_the_sorted_range() {
    let mut random = SplitMix64::new(1);
    for recent_births_max in [6, 100] {
        let mut db = Db::new(Options {
            recent_births_max,
            ..small_options()
        });
        for _ in 0..500 {
            let change = |_| {
                let key = format!("{}/{}", random.pick(&["p", "q", "q"]), random.index(12));
                op(match random.one_in(3) {
                    true => Request::RequestDeleteRange(delete(&key, "")),
                    false => Request::RequestPut(put(&key, "")),
                })
            };
            let current = db.txn(&txn((0..3).map(change).collect())).unwrap().revision;
            let mut recent = || (current - i64::try_from(random.index(8)).unwrap()).max(0);
            let oldest = sorted(SortTarget::Create, SortOrder::Ascend);
            for request in [oldest, youngest_up_to(0), youngest_up_to(recent())] {
                for revision in [0, recent()] {
                    let request = RangeRequest {
                        revision,
                        keys_only: current % 2 == 0,
                        ..request.clone()
                    };
                    check_limit(&db, &request);
                }
            }
        }
    }
}

#[test]
fn sorted_range_keeps_in_memory_little_more_than_its_limit() {
    let mut db = Db::new(Options::default());
    for number in 0..3000 {
        db.put(&format!("q/{}", number * 7919 % 2000), "");
    }
    let limit = ReadLimit {
        bytes_max: 2000,
        ..ReadLimit::NONE
    };
    for target in [SortTarget::Key, SortTarget::Version, SortTarget::Mod] {
        for (order, keys_only) in [(SortOrder::Ascend, false), (SortOrder::Descend, true)] {
            let request = RangeRequest {
                limit: 3,
                keys_only,
                ..sorted(target, order)
            };
            db.reader().range_within(&request, limit).unwrap();
            check_limit(&db, &request);
        }
    }
}

#[test]
fn sort_by_value_keeps_in_memory_only_the_values_of_its_result() {
    let mut db = Db::new(Options::default());
    for number in 0..20 {
        db.put(&format!("q/{number}"), &format!("{number:010000}"));
    }
    let limit = ReadLimit {
        bytes_max: 20_000,
        ..ReadLimit::NONE
    };
    let highest = sorted(SortTarget::Value, SortOrder::Descend);
    let all_keys = RangeRequest {
        limit: 0,
        keys_only: true,
        ..highest.clone()
    };
    for request in [highest, all_keys] {
        let result = db.reader().range_within(&request, limit).unwrap();
        assert_eq!(decode(&result.kvs[0]).key, "q/19");
    }
}

#[test]
fn large_deletion_allocates_little_for_each_key() {
    const KEYS: usize = 17_000;
    let mut db = Db::new(Options::default());
    let put = |number| op(Request::RequestPut(put(&format!("q/{number}"), "")));
    db.txn(&txn((0..KEYS).map(put).collect())).unwrap();
    let request = DeleteRangeRequest {
        prev_kv: false,
        ..delete("q/", "q0")
    };
    let usage = measure(|| drop(db.apply(|store, txn| store.delete_range(txn, &request))));
    assert_eq!(db.reader().keys_total(), 0);
    // The index needs two allocations for the history of each key.
    assert!(usage.count < KEYS * 5 / 2, "{usage:?}");
    assert!(usage.peak_bytes < KEYS * 450, "{usage:?}");
}
