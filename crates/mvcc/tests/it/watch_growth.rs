//! Many events under many watchers of different ranges: memory grows with their sum, and the work is done in steps.

use bytes::Bytes;
use quorate_mvcc::{
    DeferredResponse, Options, ResponsePart, StreamId, WatchCreate, WatchHub, WatchOptions,
    WatchResponse,
};
use quorate_proto::etcdserverpb::request_op::Request;

use crate::allocations::measure;
use crate::harness::{Db, op, put, txn};
use crate::watch_store::decode;

const KEYS: usize = 4000;
const WATCHERS: usize = 400;
/// Memory for a step: two bytes for each pair of a key and a watcher.
const PEAK_BYTES_MAX: usize = 2 * KEYS * WATCHERS;

fn key(number: usize) -> String {
    format!("m/{number:06}")
}

/// Returns the changes that remove all keys in one revision, or put them again.
fn changes() -> [fn(&mut Db); 3] {
    [
        |db| drop(db.delete("m/", "m0")),
        // A lease expires.
        |db| {
            let keys: Vec<Bytes> = (0..KEYS).map(|number| key(number).into()).collect();
            db.apply(|store, txn| store.delete_keys(txn, &keys))
                .unwrap();
        },
        put_all,
    ]
}

/// Puts all keys in one transaction, not in their order.
fn put_all(db: &mut Db) {
    let put = |number| op(Request::RequestPut(put(&key(number * 7 % KEYS), "")));
    db.txn(&txn((0..KEYS).map(put).collect())).unwrap();
}

/// Returns a store with all keys at revision 2, and a hub for it. Its log keeps only the newest revision.
fn filled(response_bytes_max: usize) -> (Db, WatchHub) {
    let mut db = Db::new(Options {
        event_log_bytes_max: 0,
        ..Options::default()
    });
    put_all(&mut db);
    let options = WatchOptions {
        watchers_per_step: 128,
        ..WatchOptions::default()
    };
    let hub = WatchHub::new(db.reader(), options).with_deferred_events(response_bytes_max);
    (db, hub)
}

/// Creates watchers with a stream each. The one with number `n` watches all keys but the first `n`.
fn watch(hub: &mut WatchHub, start_revision: i64) -> Vec<StreamId> {
    let open = |number| {
        let stream = hub.open_stream(0);
        let create = WatchCreate {
            key: key(number).into(),
            range_end: "z".into(),
            start_revision,
            ..WatchCreate::default()
        };
        hub.create(stream, create);
        assert!(hub.take(stream, usize::MAX)[0].created);
        stream
    };
    (0..WATCHERS).map(open).collect()
}

/// Advances the hub until it rests, and checks the memory and that it took several steps.
fn advance_in_steps(hub: &mut WatchHub) {
    let mut steps = 1;
    let usage = measure(|| {
        while hub.advance().unwrap() {
            steps += 1;
        }
    });
    assert!(usage.peak_bytes < PEAK_BYTES_MAX, "{usage:?}");
    assert!(steps > 2, "{steps} steps");
}

/// Takes the responses of a stream, and reads deferred ones.
fn receive(hub: &mut WatchHub, stream: StreamId) -> Vec<WatchResponse> {
    let mut responses = hub.take(stream, usize::MAX);
    if let Some(last) = responses.pop_if(|last| last.events.is_deferred()) {
        let mut deferred = DeferredResponse::new(last, false).unwrap();
        while !deferred.is_done() {
            match hub.read_deferred(&mut deferred).unwrap() {
                ResponsePart::Messages(messages) => responses.extend(messages),
                other => panic!("{other:?}"),
            }
        }
    }
    responses
}

/// Checks that some of the watchers get exactly their events of revision 3, in one response.
fn check_events(hub: &mut WatchHub, streams: &[StreamId]) {
    for number in [0, 1, WATCHERS / 2, WATCHERS - 1] {
        let events = decode(&receive(hub, streams[number])[0]).into_iter();
        let mut keys: Vec<_> = events.map(|event| event.kv.unwrap().key).collect();
        keys.sort();
        assert_eq!(keys, (number..KEYS).map(key).collect::<Vec<_>>());
    }
}

#[test]
fn large_revision_costs_synced_watchers_keys_plus_watchers() {
    for change in changes() {
        let (mut db, mut hub) = filled(100_000);
        let streams = watch(&mut hub, 0);
        change(&mut db);
        advance_in_steps(&mut hub);
        check_events(&mut hub, &streams);
    }
}

#[test]
fn large_revision_costs_unsynced_watchers_keys_plus_watchers() {
    // The revision is read from the log, from the backend as a whole, or from the backend in parts.
    for (is_in_log, response_bytes_max) in [(true, 100_000), (false, 400_000), (false, 100_000)] {
        for change in changes() {
            let (mut db, mut hub) = filled(response_bytes_max);
            change(&mut db);
            if !is_in_log {
                db.put("a", "");
            }
            let streams = watch(&mut hub, 3);
            advance_in_steps(&mut hub);
            check_events(&mut hub, &streams);
        }
    }
}

#[test]
fn catch_up_with_many_small_revisions_is_done_in_steps() {
    let mut db = Db::new(Options::default());
    for number in 0..1000 {
        db.put(&key(WATCHERS + number), "");
    }
    let mut hub = WatchHub::new(db.reader(), WatchOptions::default());
    watch(&mut hub, 2);
    assert!(hub.advance().unwrap());
    assert!(hub.stats().pending_events < WATCHERS * 1000 / 10);
    while hub.advance().unwrap() {}
    assert_eq!(hub.stats().pending_events, WATCHERS * 1000);
}

#[test]
fn progress_that_is_requested_during_a_large_revision_follows_its_events() {
    let mut db = Db::new(Options::default());
    let options = WatchOptions {
        watchers_per_step: 1,
        ..WatchOptions::default()
    };
    let mut hub = WatchHub::new(db.reader(), options);
    let streams = watch(&mut hub, 0);
    put_all(&mut db);
    hub.request_progress(streams[0]);
    assert!(hub.take(streams[0], usize::MAX).is_empty());
    let mut responses = Vec::new();
    while hub.advance().unwrap() {
        responses.extend(hub.take(streams[0], usize::MAX));
        if !responses.is_empty() {
            // The other watchers need no more work.
            streams[1..]
                .iter()
                .for_each(|&other| hub.close_stream(other));
        }
    }
    responses.extend(hub.take(streams[0], usize::MAX));
    let summary = |one: &WatchResponse| (one.watch_id, one.revision, one.events.len());
    let responses: Vec<_> = responses.iter().map(summary).collect();
    assert_eq!(responses, [(0, 2, KEYS), (-1, 2, 0)]);
}
