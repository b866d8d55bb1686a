//! Random operations on a hub, compared with the full history. No event may be lost, repeated or out of order, and all progress
//! must be correct.

use bytes::Bytes;
use quorate_mvcc::{EventSignal, StreamId, WatchCreate, WatchHub, WatchOptions};
use quorate_random::SplitMix64;

use crate::watch_store::{Client, TestStore, Write};

pub(crate) const KEYS: [&str; 7] = ["a", "a\0", "aa", "ab", "b", "ba", "c"];
const ENDS: [&str; 8] = ["", "", "", "\0", "ab", "b", "c", "d"];

struct Run {
    random: SplitMix64,
    store: TestStore,
    hub: WatchHub<TestStore>,
    signal: EventSignal,
    streams: Vec<(StreamId, Client)>,
    now_ms: u64,
    log_bytes_max: usize,
    checks: usize,
    compacted: usize,
}

/// Draws each limit of a hub, mostly small.
pub(crate) fn draw_options(random: &mut SplitMix64) -> WatchOptions {
    WatchOptions {
        fragment_bytes: *random.pick(&[1, 200, 400, 1 << 20]),
        progress_interval_ms: 1000,
        seed: random.below(1000),
        outbox_bytes_per_watcher: *random.pick(&[0, 300, 2000, 1 << 20]),
        outbox_bytes_max: *random.pick(&[300, 5000, 1 << 20]),
        live_revisions_per_step: *random.pick(&[1, 3, 256]),
        live_batch_bytes: *random.pick(&[0, 500, 1 << 20]),
        stretch_rows: *random.pick(&[1, 5, 1000]),
        stretch_bytes: *random.pick(&[1, 300, 1 << 20]),
        stretches_kept: *random.pick(&[0, 1, 8]),
        watchers_per_step: *random.pick(&[1, 2, 5, 4096]),
        batch_revisions_max: *random.pick(&[1, 2, 1000]),
        batch_bytes: *random.pick(&[1, 200, 1 << 20]),
    }
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut random = SplitMix64::new(seed);
        let log_bytes_max = *random.pick(&[0, 600, 3000, 1 << 20]);
        let options = draw_options(&mut random);
        let store = TestStore::new(log_bytes_max);
        let signal = EventSignal::default();
        let hub = WatchHub::new(store.clone(), options).with_signal(signal.clone());
        Run {
            random,
            store,
            hub,
            signal,
            streams: Vec::new(),
            now_ms: 0,
            log_bytes_max,
            checks: 0,
            compacted: 0,
        }
    }

    fn writes(&mut self) -> Vec<Write> {
        let mut writes = Vec::new();
        for key in KEYS {
            if self.random.one_in(4) {
                let value = vec![b'v'; self.random.index(60)];
                let key = Bytes::from_static(key.as_bytes());
                writes.push(if self.random.one_in(3) {
                    Write::Delete(key)
                } else {
                    Write::Put(key, value.into())
                });
            }
        }
        writes
    }

    fn create(&mut self) -> WatchCreate {
        let current = self.store.revision();
        let start_revision = match self.random.index(8) {
            0..3 => 0,
            3 => -1,
            4 => current + 1 + i64::try_from(self.random.index(4)).unwrap(),
            _ => 1 + i64::try_from(self.random.index(usize::try_from(current).unwrap())).unwrap(),
        };
        WatchCreate {
            key: if self.random.one_in(10) {
                Bytes::new()
            } else {
                self.random.pick(&KEYS).as_bytes().into()
            },
            range_end: self.random.pick(&ENDS).as_bytes().into(),
            start_revision,
            progress_notify: self.random.one_in(3),
            no_put: self.random.one_in(6),
            no_delete: self.random.one_in(6),
            prev_kv: self.random.one_in(2),
            watch_id: if self.random.one_in(4) {
                i64::try_from(self.random.index(5)).unwrap() - 1
            } else {
                0
            },
            fragment: self.random.one_in(2),
        }
    }

    fn step(&mut self) {
        let stream = self.random.index(self.streams.len());
        match self.random.index(20) {
            0..5 => {
                let writes = self.writes();
                self.store.commit(writes);
            }
            5..9 => {
                self.hub.advance().unwrap();
            }
            9..12 => self.take(stream),
            12 | 13 if !self.streams.is_empty() => {
                let request = self.create();
                self.streams[stream]
                    .1
                    .pending_creates
                    .push_back(request.clone());
                self.hub.create(self.streams[stream].0, request);
            }
            14 if !self.streams.is_empty() => {
                self.hub.cancel(
                    self.streams[stream].0,
                    i64::try_from(self.random.index(6)).unwrap() - 1,
                );
            }
            15 if !self.streams.is_empty() => self.hub.request_progress(self.streams[stream].0),
            16 => {
                self.now_ms += u64::try_from(self.random.index(500)).unwrap();
                self.hub.tick(self.now_ms);
            }
            17 if self.random.one_in(2) => self.compact(),
            18 => self.open_or_close(stream),
            19 if self.random.one_in(8) => {
                self.drain_and_check();
                self.write_and_check_signal();
            }
            19 if self.random.one_in(12) => {
                let further = (0..self.random.index(4)).map(|_| self.writes()).collect();
                self.store = self.store.snapshot(further, self.log_bytes_max);
                self.hub.replace_source(self.store.clone());
            }
            _ => {}
        }
    }

    fn compact(&mut self) {
        let low = self.store.compacted().max(0);
        let current = self.store.revision();
        if low < current {
            let above =
                i64::try_from(self.random.index(usize::try_from(current - low).unwrap())).unwrap();
            if self.random.one_in(4) {
                self.store.compact_in_next_read(low + 1 + above);
                self.hub.advance().unwrap();
                // If the hub did not read the backend, the compaction happens now.
                self.store.run_pending_compaction();
            } else {
                self.store.compact(low + 1 + above);
            }
        }
        if self.random.one_in(2) {
            self.store.remove_compacted_rows();
        }
    }

    fn open_or_close(&mut self, stream: usize) {
        if self.streams.len() < 3 {
            self.streams
                .push((self.hub.open_stream(self.now_ms), Client::default()));
        } else if self.random.one_in(5) {
            let (id, _) = self.streams.swap_remove(stream);
            self.hub.close_stream(id);
        }
    }

    fn take(&mut self, stream: usize) {
        if let Some((id, client)) = self.streams.get_mut(stream) {
            for response in self.hub.take(*id, self.random.index(1000)) {
                client.receive(&self.store, &response);
            }
        }
    }

    /// Commits a write while the hub is at rest. If that raises no signal, no watcher may lack an event.
    fn write_and_check_signal(&mut self) {
        self.signal.take();
        let writes = self.writes();
        self.store.commit(writes);
        if !self.signal.take() {
            for (_, client) in &mut self.streams {
                client.check_complete(&self.store);
            }
        }
    }

    /// Delivers all responses, and checks that every watcher got all of its events.
    fn drain_and_check(&mut self) {
        for round in 0.. {
            assert!(round < 20_000, "the hub does not come to rest");
            let has_more = self.hub.advance().unwrap();
            let ready = self.hub.take_ready();
            for (id, client) in &mut self.streams {
                // Reading a stream that the hub has not reported could hide a lost wake-up.
                if !ready.contains(id) {
                    continue;
                }
                let responses = self.hub.take(*id, 1 << 20);
                for response in &responses {
                    client.receive(&self.store, response);
                }
            }
            if !has_more && ready.is_empty() {
                break;
            }
        }
        for (id, client) in &mut self.streams {
            assert!(self.hub.take(*id, usize::MAX).is_empty());
            client.check_complete(&self.store);
            self.compacted += client
                .watchers
                .values()
                .filter(|seen| seen.compacted)
                .count();
        }
        let stats = self.hub.stats();
        assert_eq!(
            (
                stats.pending_events,
                stats.pending_bytes,
                stats.slow_watchers
            ),
            (0, 0, 0)
        );
        assert_eq!(stats.streams, self.streams.len());
        assert_eq!(
            stats.watchers,
            self.streams
                .iter()
                .map(|(_, client)| client.watchers.len())
                .sum::<usize>()
        );
        self.checks += 1;
    }
}

/// Runs one random test. Returns the number of checked states, and the number of compacted watchers in them.
fn run(seed: u64, steps: usize) -> (usize, usize) {
    let mut random_run = Run::new(seed);
    for _ in 0..steps {
        random_run.step();
    }
    random_run.drain_and_check();
    (random_run.checks, random_run.compacted)
}

#[test]
fn random_runs_lose_repeat_or_reorder_no_events() {
    let mut rounds = 0;
    let mut compacted = 0;
    for seed in 0..test_size::pick(60, 600) {
        let lived = run(seed, 400);
        rounds += lived.0;
        compacted += lived.1;
    }
    assert!(
        rounds > test_size::pick(100, 1500) && compacted > test_size::pick(15, 300),
        "{rounds} settled states, {compacted} compacted watchers"
    );
}

#[test]
fn equal_seeds_give_equal_runs() {
    let told = |seed| {
        let mut life = Run::new(seed);
        let mut told = Vec::new();
        for _ in 0..300 {
            life.step();
            if let Some((id, client)) = life.streams.first_mut() {
                for response in life.hub.take(*id, 1 << 20) {
                    client.receive(&life.store, &response);
                    told.push(response);
                }
            }
        }
        told
    };
    let first = told(5);
    assert!(first.len() > 20);
    assert_eq!(first, told(5));
}
