//! Delivery continues for every watcher, whatever the others need.

use quorate_mvcc::WorkMeter;
use quorate_mvcc::{History, Options, StreamId, WatchCreate, WatchHub, WatchOptions};

use crate::harness::{Db, bytes};
use crate::watch_store::{TestStore, decode};

fn from(key: &str, start_revision: i64) -> WatchCreate {
    WatchCreate {
        key: bytes(key),
        start_revision,
        ..WatchCreate::default()
    }
}

/// Opens a stream with one watcher, and takes the response to its creation.
fn open(hub: &mut WatchHub<impl History>, create: WatchCreate) -> StreamId {
    let stream = hub.open_stream(0);
    hub.create(stream, create);
    assert!(hub.take(stream, 1)[0].created);
    stream
}

fn take_events(hub: &mut WatchHub<impl History>, stream: StreamId) -> usize {
    let responses = hub.take(stream, usize::MAX);
    responses.iter().map(|one| one.events.len()).sum()
}

/// Reads the streams that the hub reports until it is idle. Returns the number of their events.
fn settle(hub: &mut WatchHub<impl History>) -> usize {
    let mut events = 0;
    loop {
        while hub.advance().unwrap() {}
        let ready = hub.take_ready();
        if ready.is_empty() {
            return events;
        }
        for stream in ready {
            events += take_events(hub, stream);
        }
    }
}

#[test]
fn quiet_watchers_of_a_stream_that_was_full_become_current() {
    let store = TestStore::new(0);
    let mut hub = WatchHub::new(store.clone(), WatchOptions::default());
    store.put("busy", &"v".repeat(4 << 20));
    store.put("other", "");
    let stream = open(&mut hub, from("busy", 2));
    (0..5000).for_each(|number| hub.create(stream, from(&format!("quiet{number}"), 2)));
    assert_eq!((settle(&mut hub), hub.stats().slow_watchers), (1, 0));
    store.put("quiet4999", "");
    assert_eq!(settle(&mut hub), 1);
}

#[test]
fn watcher_behind_a_scan_is_served_while_writes_keep_the_scan_going() {
    let store = TestStore::new(0);
    let options = WatchOptions {
        stretch_rows: 300,
        stretches_kept: 0,
        ..WatchOptions::default()
    };
    let mut hub = WatchHub::new(store.clone(), options);
    let write = |count| (0..count).for_each(|_| _ = store.put("a", ""));
    write(6000);
    let mut streams = vec![open(&mut hub, from("a", 3000))];
    hub.advance().unwrap();
    streams.push(open(&mut hub, from("a", 2)));
    for _ in 0..5 {
        let mut events = [0; 2];
        for _ in 0..4 {
            write(300);
            hub.advance().unwrap();
            (0..2).for_each(|at| events[at] += take_events(&mut hub, streams[at]));
        }
        assert!(!events.contains(&0), "{events:?}");
    }
}

#[test]
fn stream_with_one_watcher_does_not_wait_for_the_thousands_of_another() {
    let mut db = Db::new(Options::default());
    db.put("z", "");
    let mut hub = WatchHub::new(db.reader(), WatchOptions::default());
    let crowded = hub.open_stream(0);
    (0..5000).for_each(|number| hub.create(crowded, from(&format!("k{number}"), 2)));
    let lone = open(&mut hub, from("z", 2));
    hub.advance().unwrap();
    assert_eq!(take_events(&mut hub, lone), 1);
}

#[test]
fn large_response_is_not_starved_by_new_events_of_its_stream() {
    let store = TestStore::new(1 << 20);
    let mut hub = WatchHub::new(store.clone(), WatchOptions::default());
    store.put("large", &"v".repeat(200_000));
    let stream = open(&mut hub, from("small", 0));
    hub.create(stream, from("large", 2));
    let mut events = 0;
    for _ in 0..10 {
        store.put("small", "");
        hub.advance().unwrap();
        events += take_events(&mut hub, stream);
    }
    assert_eq!(events, 11);
}

#[test]
fn progress_is_not_behind_the_revision_at_its_request() {
    let store = TestStore::new(1 << 20);
    let options = WatchOptions {
        live_revisions_per_step: 1,
        ..WatchOptions::default()
    };
    let mut hub = WatchHub::new(store.clone(), options);
    let stream = open(&mut hub, from("a", 0));
    (0..100).for_each(|_| _ = store.put("a", ""));
    hub.request_progress(stream);
    while hub.advance().unwrap() {}
    let responses = hub.take(stream, usize::MAX);
    let progress = responses.iter().filter(|one| one.watch_id == -1);
    assert_eq!(Vec::from_iter(progress.map(|one| one.revision)), [101]);
}

#[test]
fn file_reads_hold_up_only_the_streams_that_need_them() {
    let mut db = Db::new(Options::default());
    db.put("a", "old");
    let mut db = db.reopen(None);
    db.disk.drop_page_cache();
    let mut hub = WatchHub::new(db.reader().memory_only(), WatchOptions::default());
    let with_prev = WatchCreate {
        prev_kv: true,
        ..from("a", 0)
    };
    let creates = [with_prev.clone(), with_prev, from("a", 2), from("a", 0)];
    let streams = creates.map(|create| open(&mut hub, create));
    let put = crate::harness::put("a", "new");
    db.apply(|store, txn| store.put_metered(txn, &WorkMeter::unlimited(), &put, |_| false, None))
        .unwrap();
    hub.advance().unwrap();
    hub.request_progress(streams[0]);
    assert_eq!(
        streams.map(|one| hub.take(one, usize::MAX).len()),
        [0, 0, 0, 1]
    );
    // One read is for the history, and one for the previous value of both watchers.
    let reads = hub.take_reads();
    assert_eq!((reads.len(), settle(&mut hub)), (2, 0));
    reads
        .into_iter()
        .for_each(|read| hub.finish_read(read.run()));
    while hub.advance().unwrap() {}
    let responses = hub.take(streams[0], usize::MAX);
    assert_eq!(
        decode(&responses[0])[0].prev_kv.as_ref().unwrap().value,
        "old"
    );
    assert_eq!((responses[1].watch_id, responses[1].revision), (-1, 3));
    assert_eq!(settle(&mut hub), 1 + 2);
}

#[test]
fn idle_watcher_survives_a_large_revision_that_is_compacted_before_the_hub_runs() {
    let store = TestStore::new(10_000);
    let mut hub = WatchHub::new(store.clone(), WatchOptions::default());
    open(&mut hub, from("idle", 0));
    store.put("other", "");
    store.put("other", &"v".repeat(1 << 20));
    store.compact(store.put("other", ""));
    store.put("idle", "");
    assert_eq!(settle(&mut hub), 1);
}
