//! Tests of the revisions that share a response, of its header, and of the events that stay for a client that pauses.

use std::ops::RangeInclusive;

use quorate_mvcc::{Options, StreamId, WatchCreate, WatchHub, WatchOptions};

use crate::harness::{Db, lease_exists, put};
use crate::watch_store::decode;

/// Revision of a response's header, and the revisions of its events.
type Response = (i64, Vec<i64>);

/// A store, and a hub with one stream.
struct Watched {
    db: Db,
    hub: WatchHub,
    stream: StreamId,
}

impl Watched {
    fn new(db: Db) -> Watched {
        let mut hub =
            WatchHub::new(db.reader(), WatchOptions::default()).with_deferred_events(4 << 20);
        let stream = hub.open_stream(0);
        Watched { db, hub, stream }
    }

    /// Returns an empty store with watchers of the key `k`.
    fn by(watchers: usize) -> Watched {
        let mut watched = Watched::new(Db::new(Options::default()));
        (0..watchers).for_each(|_| watched.watch(0));
        watched
    }

    /// Restarts the store, which empties its event log.
    fn restarted(self) -> Watched {
        drop(self.hub);
        Watched::new(self.db.reopen(None))
    }

    fn watch(&mut self, start_revision: i64) {
        let create = WatchCreate {
            key: "k".into(),
            start_revision,
            ..WatchCreate::default()
        };
        self.hub.create(self.stream, create);
        assert!(self.hub.take(self.stream, usize::MAX)[0].created);
    }

    /// Puts the key `k` several times, and publishes these revisions together.
    fn put(&mut self, count: usize, value_bytes: usize) {
        let request = put("k", &"v".repeat(value_bytes));
        self.db.apply(|store, txn| {
            (0..count).for_each(|_| drop(store.put(txn, &request, lease_exists).unwrap()));
        });
    }

    /// Advances the hub while the client does not read.
    fn pause(&mut self) {
        while self.hub.advance().unwrap() {}
    }

    /// Reads all responses, after each step of the hub.
    fn read(&mut self) -> Vec<Response> {
        let mut all = Vec::new();
        loop {
            let has_more = self.hub.advance().unwrap();
            let responses = self.hub.take(self.stream, usize::MAX);
            if !has_more && responses.is_empty() {
                return all;
            }
            for response in responses {
                let events = decode(&response).into_iter();
                let revisions = events.map(|event| event.kv.unwrap().mod_revision);
                all.push((response.revision, revisions.collect()));
            }
        }
    }
}

fn one_each(revisions: RangeInclusive<i64>) -> Vec<Response> {
    revisions.map(|main| (main, vec![main])).collect()
}

/// Checks that responses have these revisions, and that each header has that of its last event.
fn check_headers(responses: &[Response], revisions: RangeInclusive<i64>) {
    let events = responses.iter().flat_map(|(_, events)| events.clone());
    assert!(events.eq(revisions));
    for (header, events) in responses {
        assert_eq!(Some(header), events.last());
    }
}

#[test]
fn revisions_of_one_batch_have_a_response_each() {
    let mut watched = Watched::by(1);
    watched.put(2000, 10);
    assert_eq!(watched.read(), one_each(2..=2001));
}

#[test]
fn revisions_are_not_merged_while_etcd_would_queue_them() {
    for value_bytes in [1000, 10_000] {
        let mut watched = Watched::by(1);
        watched.put(130, value_bytes);
        watched.pause();
        assert_eq!(watched.hub.stats().slow_watchers, 1);
        assert_eq!(watched.read(), one_each(2..=131));
    }
}

#[test]
fn stream_that_is_far_behind_gets_merged_revisions() {
    let mut watched = Watched::by(1);
    watched.put(3000, 10);
    watched.pause();
    let responses = watched.read();
    check_headers(&responses, 2..=3001);
    assert!(responses.len() < 600, "{} responses", responses.len());
}

#[test]
fn backlog_of_a_stream_is_that_of_all_its_watchers() {
    let mut watched = Watched::by(50);
    // The first revision fills the stream.
    watched.put(1, 49_000);
    watched.put(50, 10);
    watched.pause();
    let responses = watched.read();
    let events: usize = responses.iter().map(|(_, events)| events.len()).sum();
    assert_eq!(events, 50 * 51);
    assert!(responses.len() < 500, "{} responses", responses.len());
}

#[test]
fn header_of_a_catch_up_is_not_ahead_of_the_events() {
    for is_in_log in [true, false] {
        let mut watched = Watched::by(0);
        watched.put(200, 2000);
        if !is_in_log {
            watched = watched.restarted();
        }
        watched.watch(2);
        check_headers(&watched.read(), 2..=201);
    }
}

#[test]
fn short_catch_up_is_one_response_with_the_revision_of_the_store() {
    for is_in_log in [true, false] {
        let mut watched = Watched::by(0);
        watched.put(3, 10);
        watched.db.put("other", "");
        if !is_in_log {
            watched = watched.restarted();
        }
        watched.watch(2);
        assert_eq!(watched.read(), [(5, vec![2, 3, 4])]);
    }
}

#[test]
fn revisions_after_the_creation_do_not_join_a_catch_up() {
    let mut watched = Watched::by(0);
    watched.put(2, 10);
    watched.watch(2);
    watched.put(2, 10);
    assert_eq!(
        watched.read(),
        [(3, vec![2, 3]), (4, vec![4]), (5, vec![5])]
    );
}

#[test]
fn idle_log_keeps_its_events_as_long_as_a_watcher_waits() {
    let mut watched = Watched::by(1);
    watched.put(100, 30_000);
    watched.pause();
    watched.db.compact_fully(101);
    let reader = watched.db.reader();
    reader.event_log().forget_before(101, 0);
    assert_eq!(watched.read(), one_each(2..=101));
    reader.event_log().forget_before(101, 0);
    assert_eq!(reader.event_log().first_revision(), 101);
}
