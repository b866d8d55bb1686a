//! Five API servers, with the calls and watches that they have in Kubernetes 1.38.
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_util::future::{try_join, try_join_all};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_benches::{Outcome, Server};
use quorate_integration_tests::requests::{
    compaction_request, operation, put_request, range_request, txn_request,
};
use quorate_integration_tests::{Client, Failure};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::prost::Message;
use tokio::task::{JoinSet, spawn_local};

use super::Size;
use super::objects::{
    EVENTS, LEASES, Objects, PODS, RESOURCE_COUNT, key, object_key, range_of, resource_of, sent_us,
};
use super::watch_cache::WatchCache;

const API_SERVERS: usize = 5;
const LEASE_BYTES: usize = 500;
const EVENT_BYTES: usize = 700;
/// Seconds after which events get a new lease, and its time to live.
const EVENT_LEASE_S: (u64, i64) = (60, 3_600);
/// Source: the default of `--request-timeout` of the API server.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
const PAGE_KEYS: i64 = 500;
/// Puts in a transaction of the fill. etcd keeps thousands of entries in memory and in its log, however large they are.
const FILL_PUTS: u64 = 2;
/// Seconds of history that a compaction removes.
pub(crate) const COMPACTION_S: u64 = 300;

/// Latencies in milliseconds, and the number of calls that failed.
#[derive(Default)]
pub(crate) struct Samples {
    pub(crate) writes_ms: Vec<f64>,
    pub(crate) gets_ms: Vec<f64>,
    pub(crate) events_ms: Vec<f64>,
    pub(crate) failed: u64,
}

/// Kind of a call that comes at a steady rate.
#[derive(Clone, Copy)]
enum Kind {
    Update,
    Renewal,
    Event,
    Get,
    Page,
}

/// The storage of one resource in one API server.
struct Storage {
    resource: usize,
    client: Client,
    cache: WatchCache,
}

pub(crate) struct ControlPlane {
    size: Size,
    objects: Objects,
    /// For each API server, that of each resource.
    storages: Vec<Vec<Storage>>,
    begun: Instant,
    /// Revisions of the keys, as the API servers know them.
    revisions: RefCell<BTreeMap<Vec<u8>, i64>>,
    event_lease: Cell<i64>,
    /// Key at which the next page of a list begins.
    next_page: RefCell<Option<Vec<u8>>>,
    pub(crate) samples: RefCell<Samples>,
}

fn put(key: Vec<u8>, value: Vec<u8>, lease: i64) -> pb::RequestOp {
    let put = pb::PutRequest {
        lease,
        ..put_request(key, value)
    };
    operation(Request::RequestPut(put))
}

fn get(key: &[u8]) -> pb::RangeRequest {
    range_request(key.to_vec())
}

impl Storage {
    async fn call<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        method: &str,
        request: Q,
    ) -> Outcome<A> {
        let response = tokio::time::timeout(CALL_TIMEOUT, self.client.call(method, request));
        Ok(response.await?.map_err(Failure::from)?)
    }
}

impl ControlPlane {
    pub(crate) async fn connect(members: &[Server], size: Size) -> Outcome<Rc<Self>> {
        let mut storages = Vec::new();
        for member in members.iter().cycle().take(API_SERVERS) {
            let tls = member.tls().ok_or("no TLS")?;
            let mut own = Vec::new();
            for resource in 0..RESOURCE_COUNT {
                own.push(Storage {
                    resource,
                    client: Client::connect_tls(&member.endpoint(), tls).await?,
                    cache: WatchCache::default(),
                });
            }
            storages.push(own);
        }
        Ok(Rc::new(Self {
            size,
            objects: Objects::new(size.are_mostly_small),
            storages,
            begun: Instant::now(),
            revisions: RefCell::default(),
            event_lease: Cell::new(0),
            next_page: RefCell::default(),
            samples: RefCell::default(),
        }))
    }

    /// Returns the storage of a resource in the API server that makes the call with this number.
    fn storage(&self, number: u64, resource: usize) -> &Storage {
        let server = usize::try_from(number).unwrap_or(0) % API_SERVERS;
        &self.storages[server][resource]
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(0)
    }

    /// Creates all objects, and then the history of one interval of compactions. Returns the revision.
    pub(crate) async fn fill(&self) -> Outcome<i64> {
        let history = (self.size.updates_per_s * COMPACTION_S).min(self.size.objects);
        let (puts, at_once) = match self.size.are_mostly_small {
            true => (1, 4),
            false => (FILL_PUTS, 128),
        };
        for count in [self.size.objects, history] {
            let batches = (0..count.div_ceil(puts)).map(|at| at * puts..count.min((at + 1) * puts));
            let calls = stream::iter(batches).map(|numbers| self.create(numbers));
            calls.buffer_unordered(at_once).try_collect::<()>().await?;
        }
        Ok(self.revisions.borrow().values().copied().max().unwrap_or(1))
    }

    /// Puts some objects in one transaction, and repeats that if a busy server fails it.
    async fn create(&self, numbers: std::ops::Range<u64>) -> Outcome<()> {
        let value = |number| self.objects.value(number, self.objects.size(number), 0);
        let success = numbers
            .clone()
            .map(|number| put(object_key(number), value(number), 0))
            .collect();
        let txn = txn_request(success);
        let storage = self.storage(numbers.start, resource_of(numbers.start));
        let mut result: Outcome<pb::TxnResponse> = Err("not sent".into());
        for _ in 0..20 {
            result = storage.call("KV/Txn", txn.clone()).await;
            if result.is_ok() {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let revision = result?.header.unwrap_or_default().revision;
        self.revisions
            .borrow_mut()
            .extend(numbers.map(|number| (object_key(number), revision)));
        Ok(())
    }

    /// Runs the watches and the calls until one of the watches fails.
    pub(crate) async fn run(self: &Rc<Self>) -> Outcome<()> {
        let Size {
            updates_per_s,
            renewals_per_s,
            events_per_s,
            gets_per_s,
            page_interval_s,
            ..
        } = self.size;
        let every = |rate: u64| Duration::from_secs(1).div_f64(rate as f64);
        let mut pacers = JoinSet::new();
        for (kind, interval) in [
            (Kind::Update, every(updates_per_s)),
            (Kind::Renewal, every(renewals_per_s)),
            (Kind::Event, every(events_per_s)),
            (Kind::Get, every(gets_per_s)),
            (Kind::Page, Duration::from_secs(page_interval_s)),
        ] {
            pacers.spawn_local(self.clone().pace(kind, interval));
        }
        let watches = self.storages.iter().flatten().map(|storage| {
            let on_event = |kv: &KeyValue| self.note_event(kv);
            storage
                .cache
                .run(&storage.client, storage.resource, on_event)
        });
        try_join(try_join_all(watches), self.grant_leases())
            .await
            .map(drop)
    }

    /// Begins calls at random times within their intervals, whatever happens to the earlier ones.
    async fn pace(self: Rc<Self>, kind: Kind, interval: Duration) {
        let mut random = quorate_integration_tests::Random::new(kind as u64);
        let begun = tokio::time::Instant::now();
        for number in 0u64.. {
            let share = (random.number() % 1_000) as f64 / 1e3;
            tokio::time::sleep_until(begun + interval.mul_f64(number as f64 + share)).await;
            let this = self.clone();
            spawn_local(async move {
                if this.send(kind, number).await.is_err() {
                    this.samples.borrow_mut().failed += 1;
                }
            });
        }
    }

    async fn send(&self, kind: Kind, number: u64) -> Outcome<()> {
        let object = number * 7_919 % self.size.objects;
        match kind {
            Kind::Update => {
                let bytes = self.objects.size(object);
                self.update(number, resource_of(object), object, bytes)
                    .await
            }
            // Each node renews its lease every ten seconds.
            Kind::Renewal => {
                let node = number % (10 * self.size.renewals_per_s);
                self.update(number, LEASES, node, LEASE_BYTES).await
            }
            Kind::Event => self.update(number, EVENTS, number, EVENT_BYTES).await,
            Kind::Get => self.read_from_cache(number, object).await,
            Kind::Page => self.list_page(number).await,
        }
    }

    /// Puts a value if the key has the known revision, and reads it otherwise.
    async fn update(&self, number: u64, resource: usize, object: u64, bytes: usize) -> Outcome<()> {
        let key = key(resource, object);
        let lease = if resource == EVENTS {
            self.event_lease.get()
        } else {
            0
        };
        let known = self.revisions.borrow().get(&key).copied();
        let sent_us = self.now_us();
        let txn = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: key.clone().into(),
                target: CompareTarget::Mod.into(),
                target_union: Some(TargetUnion::ModRevision(known.unwrap_or(0))),
                ..Default::default()
            }],
            success: vec![put(
                key.clone(),
                self.objects.value(number, bytes, sent_us),
                lease,
            )],
            failure: vec![operation(Request::RequestRange(get(&key)))],
        };
        let storage = self.storage(number, resource);
        let response: pb::TxnResponse = storage.call("KV/Txn", txn).await?;
        // A write that timed out can have taken effect. Then the next one reads its revision.
        let revision = match response
            .responses
            .first()
            .and_then(|op| op.response.as_ref())
        {
            Some(Response::ResponseRange(read)) => read.kvs.first().map_or(0, |kv| kv.mod_revision),
            _ => response.header.unwrap_or_default().revision,
        };
        self.revisions.borrow_mut().insert(key, revision);
        self.samples
            .borrow_mut()
            .writes_ms
            .push((self.now_us() - sent_us) as f64 / 1e3);
        Ok(())
    }

    /// Reads the current revision, and waits until the cache that has an object has reached it.
    async fn read_from_cache(&self, number: u64, object: u64) -> Outcome<()> {
        let storage = self.storage(number, resource_of(object));
        let sent_us = self.now_us();
        let (prefix, _) = range_of(storage.resource);
        let current: pb::RangeResponse = storage.call("KV/Range", get(&prefix)).await?;
        storage
            .cache
            .reach(current.header.unwrap_or_default().revision)
            .await?;
        let ms = (self.now_us() - sent_us) as f64 / 1e3;
        self.samples.borrow_mut().gets_ms.push(ms);
        Ok(())
    }

    /// Reads the next page of the pods. After the last one the list begins again.
    async fn list_page(&self, number: u64) -> Outcome<()> {
        let (first, end) = range_of(PODS);
        let from = self.next_page.take().unwrap_or(first);
        let request = pb::RangeRequest {
            range_end: end.into(),
            limit: PAGE_KEYS,
            ..get(&from)
        };
        let page: pb::RangeResponse = self.storage(number, PODS).call("KV/Range", request).await?;
        let last = page.kvs.last().filter(|_| page.more);
        self.next_page
            .replace(last.map(|kv| [&kv.key[..], &[0]].concat()));
        Ok(())
    }

    async fn grant_leases(&self) -> Outcome<()> {
        let (interval_s, ttl) = EVENT_LEASE_S;
        loop {
            let granted = self
                .storage(0, EVENTS)
                .call("Lease/LeaseGrant", pb::LeaseGrantRequest { ttl, id: 0 })
                .await;
            self.event_lease
                .set(granted.map_or(0, |lease: pb::LeaseGrantResponse| lease.id));
            tokio::time::sleep(Duration::from_secs(interval_s)).await;
        }
    }

    fn note_event(&self, kv: &KeyValue) {
        let sent_us = sent_us(&kv.value).filter(|us| *us > 0);
        let ms = sent_us.map(|us| self.now_us().saturating_sub(us) as f64 / 1e3);
        self.samples.borrow_mut().events_ms.extend(ms);
    }

    pub(crate) async fn compact(&self, revision: i64) {
        let request = compaction_request(revision);
        let response: Outcome<pb::CompactionResponse> =
            self.storage(0, PODS).call("KV/Compact", request).await;
        self.samples.borrow_mut().failed += u64::from(response.is_err());
    }
}
