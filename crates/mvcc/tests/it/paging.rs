//! Listings in pages at a past revision. The keys that a page examines must not grow with the keys after it.

use bytes::Bytes;
use quorate_mvcc::{Options, ReadLimit};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::request_op::Request;

use crate::harness::{Db, decode, op, put, range, txn};

const KEYS: usize = 2000;
const PAGE_KEYS: usize = 20;

/// Limit for each page but the first: a few times its own keys.
const PAGE_LIMIT: ReadLimit = ReadLimit {
    keys_max: 8 * PAGE_KEYS,
    ..ReadLimit::NONE
};

/// A client that lists the keys of a range at one revision.
struct Pager {
    request: RangeRequest,
    /// The keys that it has yet to get.
    left: Vec<Bytes>,
    limit: ReadLimit,
}

impl Pager {
    /// Begins a listing at the current revision.
    fn new(db: &Db, range_end: &str, keys_only: bool) -> Pager {
        let all = db.reader().range(&range("k", range_end)).unwrap();
        Pager {
            request: RangeRequest {
                revision: all.revision,
                limit: PAGE_KEYS.try_into().unwrap(),
                keys_only,
                ..range("k", range_end)
            },
            left: all.kvs.iter().map(|kv| decode(kv).key).collect(),
            limit: ReadLimit::NONE,
        }
    }

    /// Reads the next page in each way, and checks it. Returns true if more follow.
    fn next_page(&mut self, db: &Db) -> bool {
        let reader = db.reader();
        let count = i64::try_from(self.left.len()).unwrap();
        let page = reader.range_within(&self.request, self.limit).unwrap();
        let count_only = RangeRequest {
            count_only: true,
            ..self.request.clone()
        };
        let counted = reader.range_within(&count_only, self.limit).unwrap();
        let pinned = reader.pin_range(&count_only, self.limit).unwrap();
        let summary = pinned.cursors()[0].summary().unwrap();
        assert_eq!([page.count, counted.count, summary.count], [count; 3]);
        let keys: Vec<Bytes> = self.left.drain(..PAGE_KEYS.min(self.left.len())).collect();
        assert!(page.kvs.iter().map(|kv| decode(kv).key).eq(keys.clone()));
        assert_eq!(page.more, !self.left.is_empty());
        self.request.key = [&keys[keys.len() - 1][..], b"\0"].concat().into();
        self.limit = PAGE_LIMIT;
        page.more
    }
}

/// Puts `KEYS` keys with a suffix in one revision.
fn put_all(db: &mut Db, suffix: &str) {
    let put = |number| {
        op(Request::RequestPut(put(
            &format!("k{number:04}{suffix}"),
            "v",
        )))
    };
    db.txn(&txn((0..KEYS).map(put).collect())).unwrap();
}

fn filled() -> Db {
    let mut db = Db::new(Options {
        recent_births_max: 64,
        ..Options::default()
    });
    put_all(&mut db, "");
    db
}

#[test]
fn page_examines_few_keys_whatever_has_changed_since_its_revision() {
    let changes: [fn(Db) -> Db; 3] = [
        |mut db| {
            put_all(&mut db, "");
            db.reopen(None)
        },
        |mut db| {
            db.delete("k", "l");
            db
        },
        |mut db| {
            put_all(&mut db, "/new");
            db
        },
    ];
    for change in changes {
        for (range_end, keys_only) in [("k1990", false), ("\0", true)] {
            let db = filled();
            let mut pager = Pager::new(&db, range_end, keys_only);
            let db = change(db);
            while pager.next_page(&db) {}
        }
    }
}

#[test]
fn concurrent_listings_examine_few_keys_while_keys_come_and_go() {
    let mut db = filled();
    let mut pagers = Vec::new();
    for number in 0..12 {
        // Two listings have the same revision and end, and a third has another end.
        pagers.extend(["l", "l", "k1500"].map(|end| Pager::new(&db, end, false)));
        db.delete(&format!("k{number:02}00"), &format!("k{number:02}70"));
    }
    for round in 0.. {
        let mut turn = round;
        pagers.retain_mut(|pager| {
            turn += 1;
            turn % 5 == 0 || pager.next_page(&db)
        });
        if pagers.is_empty() {
            break;
        }
        db.put(&format!("k{:04}/new", round * 7919 % KEYS), "");
        db.delete(&format!("k{:04}", round * 31 % KEYS), "");
    }
}
