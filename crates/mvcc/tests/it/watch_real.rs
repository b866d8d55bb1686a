//! Tests of the hub with the real store, because the test store may differ in history, previous key-values and compaction.

use bytes::Bytes;
use prost::Message as _;
use quorate_disk::CrashPolicy;
use quorate_mvcc::WorkMeter;
use quorate_mvcc::{
    CompactionJob, CompactionProgress, DeferredResponse, Error, FileRead, Options, Reader,
    ResponsePart, StreamId, WatchCreate, WatchHub, WatchOptions, WatchResponse,
};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{self as pb, DeleteRangeRequest, PutRequest};
use quorate_random::SplitMix64;

use crate::harness::{Db, op, small_options, txn};
use crate::watch_model::{KEYS, draw_options};
use crate::watch_store::{Client, TestStore, Write, decode};

/// The real store, and a test store that keeps its full history.
struct Pair {
    db: Db,
    mirror: TestStore,
    hub: WatchHub<Reader>,
    streams: Vec<(StreamId, Client)>,
    jobs: Vec<CompactionJob>,
    deferred_count: usize,
    options: WatchOptions,
    /// File reads that wait to be run, and those that wait to be finished. `None` if the hub reads the file itself.
    reads: Option<[Vec<FileRead>; 2]>,
    read_count: usize,
}

fn reader_of(db: &Db, is_memory_only: bool) -> Reader {
    match is_memory_only {
        true => db.reader().memory_only(),
        false => db.reader(),
    }
}

impl Pair {
    fn new(random: &mut SplitMix64) -> Pair {
        let db = Db::new(small_options());
        let options = draw_options(random);
        let reads = random.one_in(2).then(Default::default);
        let mut hub = WatchHub::new(reader_of(&db, reads.is_some()), options.clone())
            .with_backlog_bytes(*random.pick(&[0, 0, 3000]));
        if random.one_in(2) {
            hub = hub.with_deferred_events(*random.pick(&[80, 300]));
        }
        let streams = (0..3)
            .map(|_| (hub.open_stream(0), Client::default()))
            .collect();
        Pair {
            db,
            mirror: TestStore::new(0),
            hub,
            streams,
            jobs: Vec::new(),
            deferred_count: 0,
            options,
            reads,
            read_count: 0,
        }
    }

    fn write(&mut self, random: &mut SplitMix64) {
        let mut writes = Vec::new();
        let mut ops = Vec::new();
        for key in KEYS {
            if !random.one_in(4) {
                continue;
            }
            let key = Bytes::from_static(key.as_bytes());
            if random.one_in(3) {
                ops.push(op(Request::RequestDeleteRange(DeleteRangeRequest {
                    key: key.clone(),
                    ..Default::default()
                })));
                writes.push(Write::Delete(key));
            } else {
                let value: Bytes = vec![b'v'; random.index(60)].into();
                let put = PutRequest {
                    key: key.clone(),
                    value: value.clone(),
                    ..Default::default()
                };
                ops.push(op(Request::RequestPut(put)));
                writes.push(Write::Put(key, value));
            }
        }
        let revision = self.db.txn(&txn(ops)).unwrap().revision;
        assert_eq!(self.mirror.commit(writes), revision);
    }

    fn create(&mut self, random: &mut SplitMix64) {
        let current = usize::try_from(self.mirror.revision()).unwrap();
        let request = WatchCreate {
            key: random.pick(&KEYS).as_bytes().into(),
            range_end: random.pick(&["", "\0", "b", "c"]).as_bytes().into(),
            start_revision: i64::try_from(random.index(current + 3)).unwrap(),
            prev_kv: random.one_in(2),
            fragment: random.one_in(2),
            no_put: random.one_in(6),
            ..WatchCreate::default()
        };
        let (id, client) = &mut self.streams[random.index(3)];
        client.pending_creates.push_back(request.clone());
        self.hub.create(*id, request);
    }

    fn compact(&mut self, random: &mut SplitMix64) {
        let low = self.mirror.compacted().max(0);
        let current = self.mirror.revision();
        if low < current {
            let above =
                i64::try_from(random.index(usize::try_from(current - low).unwrap())).unwrap();
            self.jobs.push(self.db.compact(low + 1 + above).unwrap());
            self.mirror.compact(low + 1 + above);
        }
    }

    /// Runs one step of the oldest compaction.
    fn compact_further(&mut self) {
        self.db.flush();
        if let Some(job) = self.jobs.first_mut()
            && matches!(job.step().unwrap(), CompactionProgress::Done(_))
        {
            self.jobs.remove(0);
        }
    }

    /// Replaces the store by a copy, as if a snapshot was installed.
    fn restore(&mut self) {
        self.jobs.clear();
        self.db.flush();
        self.db = Db::open(self.db.disk.crash(&CrashPolicy::KeepNone), small_options());
        self.hub
            .replace_source(reader_of(&self.db, self.reads.is_some()));
    }

    /// Finishes one file read and runs another, in any order. Returns true if there was one.
    fn read_file(&mut self, random: &mut SplitMix64) -> bool {
        let Some([due, done]) = &mut self.reads else {
            return false;
        };
        due.extend(self.hub.take_reads());
        let has_reads = due.len() + done.len() > 0;
        if !done.is_empty() {
            self.hub
                .finish_read(done.swap_remove(random.index(done.len())));
            self.read_count += 1;
        }
        if !due.is_empty() {
            done.push(due.swap_remove(random.index(due.len())).run());
        }
        has_reads
    }

    /// Cancels a watcher or replaces its stream, so that numbers pass to others while reads are running.
    fn remove(&mut self, random: &mut SplitMix64) {
        let stream = &mut self.streams[random.index(3)];
        if random.one_in(4) {
            self.hub.close_stream(stream.0);
            *stream = (self.hub.open_stream(0), Client::default());
        } else {
            self.hub.cancel(stream.0, random.below(8).cast_signed());
        }
    }

    /// Passes responses of a stream to its client.
    fn receive(&mut self, stream: usize, bytes_max: usize) {
        let (id, client) = &mut self.streams[stream];
        let mut responses = self.hub.take(*id, bytes_max);
        if let Some(last) = responses.pop_if(|last| last.events.is_deferred()) {
            self.deferred_count += 1;
            let mut deferred = DeferredResponse::new(last, false).unwrap();
            while !deferred.is_done() {
                let mut part = self.hub.read_deferred(&mut deferred);
                if part.as_ref().is_err_and(Error::would_block) {
                    let loaded = deferred.load(&self.db.reader(), &self.options);
                    part = loaded.and_then(|()| self.hub.read_deferred(&mut deferred));
                }
                match part {
                    Ok(ResponsePart::Messages(messages)) => responses.extend(messages),
                    Err(Error::Compacted) => {
                        responses.push(self.hub.cancel_deferred(*id, &mut deferred).unwrap());
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        for response in &responses {
            client.receive(&self.mirror, response);
        }
    }

    /// Runs a quiet phase, without writes or requests. Only the streams that the hub reports are read.
    fn drain_and_check(&mut self, random: &mut SplitMix64) {
        for round in 0.. {
            assert!(round < 100_000, "the hub does not come to rest");
            let has_more = self.hub.advance().unwrap();
            for id in self.hub.take_ready() {
                let stream = self.streams.iter().position(|stream| stream.0 == id);
                self.receive(stream.unwrap(), 1 << 20);
            }
            let is_drained = self.hub.stats().pending_bytes == 0;
            if !self.read_file(random) && !has_more && !self.hub.has_work() && is_drained {
                break;
            }
        }
        assert_eq!(self.hub.stats().slow_watchers, 0);
        for (_, client) in &mut self.streams {
            client.check_complete(&self.mirror);
        }
    }
}

#[test]
fn watchers_of_real_store_lose_repeat_or_reorder_no_events() {
    let mut compacted = 0;
    let mut deferred = 0;
    let mut reads = 0;
    for seed in 0..test_size::pick(30, 300) {
        let mut random = SplitMix64::new(seed);
        let mut pair = Pair::new(&mut random);
        for _ in 0..250 {
            match random.index(20) {
                0..6 => pair.write(&mut random),
                6..9 => {
                    pair.hub.advance().unwrap();
                }
                9 | 10 => pair.create(&mut random),
                11 | 12 => {
                    let stream = random.index(3);
                    pair.receive(stream, 500);
                    pair.hub.request_progress(pair.streams[stream].0);
                }
                13 if random.one_in(4) => pair.compact(&mut random),
                14 => pair.compact_further(),
                15 if random.one_in(10) => pair.drain_and_check(&mut random),
                15 if random.one_in(10) => pair.restore(),
                16 | 17 => drop(pair.read_file(&mut random)),
                18 if random.one_in(2) => pair.remove(&mut random),
                19 => pair
                    .db
                    .backend
                    .set_cache_capacity(*random.pick(&[0, 0, 1 << 20])),
                _ => {}
            }
        }
        pair.drain_and_check(&mut random);
        deferred += pair.deferred_count;
        reads += pair.read_count;
        let watchers = pair
            .streams
            .iter()
            .flat_map(|(_, client)| client.watchers.values());
        compacted += watchers.filter(|seen| seen.compacted).count();
    }
    assert!(
        compacted > test_size::pick(0, 20),
        "{compacted} compacted watchers"
    );
    assert!(
        deferred > test_size::pick(10, 200),
        "{deferred} deferred responses"
    );
    assert!(reads > test_size::pick(100, 2000), "{reads} file reads");
}

const DELETED_KEYS: usize = 300;
const RESPONSE_BYTES_MAX: usize = 2000;

/// Deletes many keys in revision 3, and returns the deferred response of a watcher that was created before or after that.
fn large_deletion(is_history: bool, fragment: bool) -> (Db, WatchHub, StreamId, DeferredResponse) {
    let mut db = Db::new(Options {
        event_log_bytes_max: 0,
        ..Options::default()
    });
    let put = |number: usize| {
        op(Request::RequestPut(PutRequest {
            key: format!("k{number:03}").into(),
            value: vec![b'v'; 100].into(),
            ..Default::default()
        }))
    };
    db.txn(&txn((0..DELETED_KEYS).map(put).collect())).unwrap();
    let options = WatchOptions {
        stretch_rows: 10,
        stretch_bytes: 500,
        fragment_bytes: RESPONSE_BYTES_MAX,
        ..WatchOptions::default()
    };
    let mut hub = WatchHub::new(db.reader(), options).with_deferred_events(RESPONSE_BYTES_MAX);
    let stream = hub.open_stream(0);
    let create = WatchCreate {
        key: "k".into(),
        range_end: "l".into(),
        start_revision: 3,
        prev_kv: true,
        fragment,
        ..WatchCreate::default()
    };
    hub.create(stream, create);
    let delete = op(Request::RequestDeleteRange(DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..Default::default()
    }));
    db.txn(&txn(vec![delete])).unwrap();
    if is_history {
        // The log keeps only its newest revision.
        db.txn(&txn(vec![put(0)])).unwrap();
    }
    while hub.advance().unwrap() {}
    assert!(hub.stats().pending_bytes < RESPONSE_BYTES_MAX);
    let last = hub.take(stream, usize::MAX).pop().unwrap();
    (db, hub, stream, DeferredResponse::new(last, true).unwrap())
}

fn read_all(
    hub: &mut WatchHub,
    deferred: &mut DeferredResponse,
) -> Result<Vec<ResponsePart>, Error> {
    let mut parts = Vec::new();
    while !deferred.is_done() {
        parts.push(hub.read_deferred(deferred)?);
    }
    parts.retain(|part| *part != ResponsePart::Messages(Vec::new()));
    Ok(parts)
}

fn check_deletions(events: &[quorate_proto::mvccpb::Event]) {
    assert_eq!(events.len(), DELETED_KEYS);
    for (number, event) in events.iter().enumerate() {
        let kv = event.kv.as_ref().unwrap();
        let prev_kv = event.prev_kv.as_ref().unwrap();
        assert_eq!(kv.key, format!("k{number:03}"));
        assert_eq!((kv.mod_revision, prev_kv.value.len()), (3, 100));
    }
}

#[test]
fn large_revision_is_one_message_in_small_parts() {
    for is_history in [false, true] {
        let (_db, mut hub, _, mut deferred) = large_deletion(is_history, false);
        let parts = read_all(&mut hub, &mut deferred).unwrap();
        let mut body = Vec::new();
        for part in &parts[1..] {
            let ResponsePart::Events(events) = part else {
                panic!("{part:?}");
            };
            assert!(events.bytes().len() < RESPONSE_BYTES_MAX);
            body.extend_from_slice(events.bytes());
        }
        let ResponsePart::Begin {
            response,
            events_bytes,
        } = &parts[0]
        else {
            panic!("{:?}", parts[0]);
        };
        assert_eq!((*events_bytes, response.fragment), (body.len(), false));
        check_deletions(&pb::WatchResponse::decode(&body[..]).unwrap().events);
        assert_eq!(hub.stats().events_sent, DELETED_KEYS as u64);
    }
}

#[test]
fn large_revision_is_read_fragment_by_fragment() {
    for is_history in [false, true] {
        let (_db, mut hub, _, mut deferred) = large_deletion(is_history, true);
        let mut fragments: Vec<WatchResponse> = Vec::new();
        for part in read_all(&mut hub, &mut deferred).unwrap() {
            match part {
                ResponsePart::Messages(messages) if messages.len() <= 2 => {
                    fragments.extend(messages)
                }
                other => panic!("{other:?}"),
            }
        }
        for (at, fragment) in fragments.iter().enumerate() {
            assert!(fragment.events.bytes().len() < RESPONSE_BYTES_MAX);
            assert_eq!(fragment.fragment, at + 1 < fragments.len());
        }
        check_deletions(&fragments.iter().flat_map(decode).collect::<Vec<_>>());
    }
}

#[test]
fn message_in_parts_fails_if_compaction_removes_previous_values_or_events() {
    for compact_revision in [3, 4] {
        let (mut db, mut hub, stream, mut deferred) = large_deletion(true, false);
        while !matches!(
            hub.read_deferred(&mut deferred).unwrap(),
            ResponsePart::Begin { .. }
        ) {}
        db.compact(compact_revision).unwrap();
        let rest = read_all(&mut hub, &mut deferred);
        assert!(matches!(rest, Err(Error::Compacted)), "{rest:?}");
        assert_eq!(hub.cancel_deferred(stream, &mut deferred), None);
    }
}

/// Puts a key and queues its events. Returns its revision.
fn put_and_advance(db: &mut Db, hub: &mut WatchHub, key: &str) -> i64 {
    let revision = db.put(key, "v").revision;
    while hub.advance().unwrap() {}
    revision
}

fn watch_key(key: &'static str, watch_id: i64) -> WatchCreate {
    WatchCreate {
        key: key.into(),
        watch_id,
        ..WatchCreate::default()
    }
}

/// Takes all responses. Returns the watch id and the number of events of each.
fn take_counts(hub: &mut WatchHub, stream: StreamId) -> Vec<(i64, usize)> {
    let responses = hub.take(stream, usize::MAX);
    let count = |response: &WatchResponse| (response.watch_id, response.events.len());
    responses.iter().map(count).collect()
}

#[test]
fn compaction_between_messages_cancels_only_the_watcher_of_the_deferred_response() {
    // After ten reads, the message is being measured, or its first fragments are sent.
    for (fragment, reads) in [(false, 0), (false, 10), (true, 10)] {
        let (mut db, mut hub, stream, mut deferred) = large_deletion(false, fragment);
        for _ in 0..reads {
            hub.read_deferred(&mut deferred).unwrap();
        }
        hub.create(stream, watch_key("k1", 7));
        let revision = put_and_advance(&mut db, &mut hub, "k1");
        hub.request_progress(stream);
        db.compact(revision).unwrap();
        let part = hub.read_deferred(&mut deferred);
        assert!(matches!(part, Err(Error::Compacted)), "{part:?}");
        let cancellation = WatchResponse {
            canceled: true,
            compact_revision: revision,
            ..WatchResponse::default()
        };
        assert_eq!(
            hub.cancel_deferred(stream, &mut deferred),
            Some(cancellation)
        );
        assert!(deferred.is_done());
        put_and_advance(&mut db, &mut hub, "k1");
        assert_eq!(take_counts(&mut hub, stream), [(7, 0), (7, 1), (7, 1)]);
        let stats = hub.stats();
        assert_eq!((stats.pending_bytes, stats.pending_events), (0, 0));
    }
}

#[test]
fn overtaken_response_does_not_cancel_a_new_watcher_with_the_same_id() {
    let mut db = Db::new(Options::default());
    let mut hub = WatchHub::new(db.reader(), WatchOptions::default()).with_deferred_events(100);
    let stream = hub.open_stream(0);
    let create = WatchCreate {
        prev_kv: true,
        ..watch_key("a", 7)
    };
    hub.create(stream, create);
    db.put("a", &"v".repeat(200));
    while hub.advance().unwrap() {}
    let last = hub.take(stream, usize::MAX).pop().unwrap();
    let mut deferred = DeferredResponse::new(last, true).unwrap();
    put_and_advance(&mut db, &mut hub, "a");
    hub.cancel(stream, 7);
    hub.create(stream, watch_key("b", 7));
    let revision = put_and_advance(&mut db, &mut hub, "b");
    db.compact(revision).unwrap();
    assert!(hub.read_deferred(&mut deferred).is_err());
    assert!(hub.cancel_deferred(stream, &mut deferred).is_some());
    put_and_advance(&mut db, &mut hub, "b");
    // The responses to the two requests are followed by the events of the new watcher.
    assert_eq!(
        take_counts(&mut hub, stream),
        [(7, 0), (7, 0), (7, 1), (7, 1)]
    );
}

#[test]
fn deferred_response_is_read_from_the_log_after_a_compaction() {
    for reads in [0, 3, 40] {
        let mut db = Db::new(Options::default());
        let options = WatchOptions {
            stretch_rows: 10,
            stretch_bytes: 500,
            ..WatchOptions::default()
        };
        let mut hub = WatchHub::new(db.reader(), options).with_deferred_events(100);
        let stream = hub.open_stream(0);
        let keys = (0..DELETED_KEYS).map(|number| format!("k{number:03}"));
        let put = |key: String| op(Request::RequestPut(crate::harness::put(&key, "")));
        db.txn(&txn(keys.clone().map(put).collect())).unwrap();
        let create = WatchCreate {
            range_end: "l".into(),
            ..watch_key("k", 0)
        };
        hub.create(stream, create);
        db.delete("k", "l");
        let revision = put_and_advance(&mut db, &mut hub, "other");
        let last = hub.take(stream, usize::MAX).pop().unwrap();
        let mut deferred = DeferredResponse::new(last, true).unwrap();
        let read = |_| hub.read_deferred(&mut deferred).unwrap();
        let mut parts: Vec<ResponsePart> = (0..reads).map(read).collect();
        db.compact_fully(revision);
        db.reader().event_log().forget_before(revision, 0);
        parts.extend(read_all(&mut hub, &mut deferred).unwrap());
        let mut body = Vec::new();
        for part in parts {
            if let ResponsePart::Events(events) = part {
                body.extend_from_slice(events.bytes());
            }
        }
        let events = pb::WatchResponse::decode(&body[..]).unwrap().events;
        let deleted: Vec<Bytes> = events.into_iter().map(|one| one.kv.unwrap().key).collect();
        assert_eq!(deleted, keys.collect::<Vec<_>>());
    }
}

#[test]
fn watch_hub_can_be_sent_to_another_thread() {
    fn is_send<T: Send>() {}
    is_send::<WatchHub>();
}

/// Returns a store whose value of `big` at revision 2 is damaged, and a hub for it that defers above `bytes_max`.
fn with_damaged_value(bytes_max: usize) -> (Db, WatchHub) {
    let mut db = Db::new(Options::default());
    let put = |key: &str, value: String| op(Request::RequestPut(crate::harness::put(key, &value)));
    let mut puts: Vec<_> = (0..10).map(|n| put(&format!("a{n}"), "v".into())).collect();
    puts.push(put("big", format!("{0}MARK{0}", " ".repeat(50_000))));
    db.txn(&txn(puts)).unwrap();
    let db = db.reopen(None);
    let path = std::path::Path::new("/data/db");
    let mut bytes = db.disk.peek(path).unwrap();
    let at = bytes.windows(4).position(|found| found == b"MARK").unwrap();
    bytes[at] ^= 1;
    db.disk.poke(path, bytes).unwrap();
    let options = WatchOptions {
        stretch_rows: 2,
        ..WatchOptions::default()
    };
    let hub = WatchHub::new(db.reader(), options).with_deferred_events(bytes_max);
    (db, hub)
}

#[test]
fn damaged_previous_value_is_left_out_of_its_event() {
    let (mut db, mut hub) = with_damaged_value(1 << 20);
    let stream = hub.open_stream(0);
    let create = WatchCreate {
        prev_kv: true,
        ..watch_key("big", 0)
    };
    hub.create(stream, create);
    let put = crate::harness::put("big", "new");
    db.apply(|store, txn| store.put_metered(txn, &WorkMeter::unlimited(), &put, |_| false, None))
        .unwrap();
    while hub.advance().unwrap() {}
    assert_eq!(decode(&hub.take(stream, usize::MAX)[1])[0].prev_kv, None);
}

#[test]
fn watchers_of_history_with_a_damaged_value_are_cancelled_as_compacted() {
    // The damage is met by a catch-up, by the reader of a deferred response, or by a search for many watchers.
    for (bytes_max, watchers) in [(1 << 20, 1), (100, 1), (100, 6)] {
        let (_db, mut hub) = with_damaged_value(bytes_max);
        let stream = hub.open_stream(0);
        for _ in 0..watchers {
            let create = WatchCreate {
                start_revision: 2,
                ..watch_key("big", 0)
            };
            hub.create(stream, create);
        }
        while hub.advance().unwrap() {}
        let mut responses = hub.take(stream, usize::MAX).split_off(watchers);
        if let Some(last) = responses.pop_if(|last| last.events.is_deferred()) {
            let mut deferred = DeferredResponse::new(last, true).unwrap();
            let parts = read_all(&mut hub, &mut deferred);
            assert!(matches!(parts, Err(Error::Compacted)), "{parts:?}");
            responses.extend(hub.cancel_deferred(stream, &mut deferred));
        }
        let compacted: Vec<i64> = responses.iter().map(|one| one.compact_revision).collect();
        assert_eq!(compacted, vec![3; watchers]);
    }
}
