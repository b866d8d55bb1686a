//! A write signals only the hubs that watch its keys. The others skip it, and lose nothing by that.

use bytes::Bytes;
use quorate_mvcc::{
    EventSignal, History as _, StreamId, WatchCreate, WatchHub, WatchOptions, WatchResponse,
};

use crate::harness::bytes;
use crate::watch_store::{TestStore, Write};

/// A hub with one stream, as a connection thread has it.
struct Thread {
    hub: WatchHub<TestStore>,
    signal: EventSignal,
    stream: StreamId,
}

impl Thread {
    /// Creates a hub at rest, with one watcher.
    fn watching(store: &TestStore, create: WatchCreate) -> Thread {
        let signal = EventSignal::default();
        let hub = WatchHub::new(store.clone(), WatchOptions::default());
        let mut hub = hub.with_signal(signal.clone());
        let stream = hub.open_stream(0);
        hub.create(stream, create);
        let mut thread = Thread {
            hub,
            signal,
            stream,
        };
        assert!(thread.responses()[0].created);
        thread
    }

    fn responses(&mut self) -> Vec<WatchResponse> {
        while self.hub.advance().unwrap() {}
        self.hub.take(self.stream, usize::MAX)
    }

    /// Returns the revision and the number of events of each new response. None may cancel the watcher.
    fn revisions(&mut self) -> Vec<(i64, usize)> {
        let responses = self.responses();
        assert!(responses.iter().all(|one| !one.canceled), "{responses:?}");
        Vec::from_iter(responses.iter().map(|one| (one.revision, one.events.len())))
    }
}

fn range(key: &str, range_end: &str) -> WatchCreate {
    WatchCreate {
        key: bytes(key),
        range_end: bytes(range_end),
        ..WatchCreate::default()
    }
}

/// Makes some writes that nobody watches, compacts them, and returns the revision.
fn write_and_compact(store: &TestStore) -> i64 {
    for _ in 0..10 {
        store.put("other", "v");
    }
    store.compact(store.revision());
    store.remove_compacted_rows();
    store.revision()
}

#[test]
fn write_signals_only_the_hubs_that_watch_its_key() {
    let store = TestStore::new(1 << 20);
    let ranges = [
        range("a", ""),
        range("a", "c"),
        range("a", "c"),
        range("d", "\0"),
    ];
    let mut threads = ranges.map(|create| Thread::watching(&store, create));
    for (key, expected) in [
        ("a", [true, true, true, false]),
        ("b", [false, true, true, false]),
        ("c", [false, false, false, false]),
        ("z", [false, false, false, true]),
    ] {
        let revision = store.put(key, "v");
        for (thread, is_concerned) in threads.iter_mut().zip(expected) {
            assert_eq!(thread.signal.take(), is_concerned, "{key}");
            if is_concerned {
                assert_eq!(thread.revisions(), [(revision, 1)]);
            }
        }
    }
}

#[test]
fn range_ends_for_one_hub_with_its_last_watcher_or_with_the_hub() {
    let store = TestStore::new(1 << 20);
    let [mut canceled, dropped, staying] =
        [(); 3].map(|()| Thread::watching(&store, range("a", "c")));
    canceled.hub.cancel(canceled.stream, 0);
    drop(dropped.hub);
    store.put("b", "v");
    assert!(!canceled.signal.take());
    assert!(!dropped.signal.take());
    assert!(staying.signal.take());
}

#[test]
fn sleeping_hub_holds_no_events_and_is_not_behind_a_compaction() {
    let store = TestStore::new(0);
    let mut thread = Thread::watching(&store, range("a", ""));
    let compacted = write_and_compact(&store);
    assert_eq!(store.event_log().first_revision(), compacted);
    assert!(!thread.signal.take());
    let revision = store.put("a", "v");
    assert_eq!(thread.revisions(), [(revision, 1)]);
}

#[test]
fn sleeping_hub_answers_a_progress_request_at_once() {
    let store = TestStore::new(0);
    let mut thread = Thread::watching(&store, range("a", ""));
    let revision = write_and_compact(&store);
    thread.hub.request_progress(thread.stream);
    let responses = thread.hub.take(thread.stream, usize::MAX);
    assert_eq!(responses.len(), 1);
    assert_eq!(responses[0].revision, revision);
    assert_eq!(store.rows_read(), 0);
}

#[test]
fn future_watcher_survives_a_compaction_of_the_skipped_revisions() {
    let store = TestStore::new(0);
    let create = WatchCreate {
        start_revision: store.revision() + 5,
        ..range("a", "")
    };
    let mut thread = Thread::watching(&store, create);
    write_and_compact(&store);
    let revision = store.put("a", "v");
    assert_eq!(thread.revisions(), [(revision, 1)]);
}

#[test]
fn new_watcher_gets_past_events_that_its_hub_has_slept_through() {
    let store = TestStore::new(1 << 20);
    let mut thread = Thread::watching(&store, range("a", ""));
    let start_revision = store.put("b", "v");
    let create = WatchCreate {
        start_revision,
        ..range("b", "")
    };
    thread.hub.create(thread.stream, create);
    assert_eq!(
        thread.revisions(),
        [(start_revision, 0), (start_revision, 1)]
    );
}

#[test]
fn ranges_and_skipped_revisions_carry_over_to_a_snapshot() {
    let store = TestStore::new(0);
    let mut thread = Thread::watching(&store, range("a", ""));
    write_and_compact(&store);
    let store = store.snapshot(Vec::new(), 0);
    thread.hub.replace_source(store.clone());
    assert_eq!(thread.revisions(), []);
    let revision = store.put("a", "v");
    assert!(thread.signal.take());
    assert_eq!(thread.revisions(), [(revision, 1)]);
}

#[test]
fn revision_too_large_to_match_signals_each_hub_with_a_watcher() {
    let store = TestStore::new(1 << 20);
    let mut thread = Thread::watching(&store, range("last", ""));
    let keys = (0..5000).map(|number| format!("k{number}"));
    let keys = keys.chain(["last".to_owned()]);
    let revision = store.commit(
        keys.map(|key| Write::Put(key.into(), Bytes::new()))
            .collect(),
    );
    assert!(thread.signal.take());
    assert_eq!(thread.revisions(), [(revision, 1)]);
}
