//! The data sets, their updates, and reads of them.
use std::ops::Range;

use quorate_benches::requests::{self, Requests};
use quorate_benches::{Outcome, Server, scaled};
use quorate_integration_tests::Random;
use quorate_integration_tests::requests::{put_request, range_between, range_request, txn_request};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, RangeResponse, RequestOp};

use crate::scale::client::{Client, complete};

/// Prefix of the keys that another client writes.
pub(super) const OTHER_PREFIX: &str = "other/";
const PAGE_KEYS: i64 = 10_000;
/// A prime above the number of keys. Its multiples visit them in a scattered order.
const STRIDE: u64 = 2_654_435_761;

/// Keys of one kind.
struct Kind {
    prefix: &'static str,
    keys: u64,
    value_bytes: Range<u64>,
    update_percent: u64,
}

impl Kind {
    const fn new(
        prefix: &'static str,
        keys: u64,
        value_bytes: Range<u64>,
        update_percent: u64,
    ) -> Kind {
        Kind {
            prefix,
            keys,
            value_bytes,
            update_percent,
        }
    }
}

pub(crate) struct Case {
    pub(super) name: &'static str,
    kinds: &'static [Kind],
    /// Updates between two compactions.
    updates: u64,
    puts_per_txn: u64,
    clients: u64,
}

pub(crate) static KUBERNETES: Case = Case {
    name: "kubernetes",
    kinds: &[
        Kind::new("pods/", 30_000, 3_000..7_000, 20),
        Kind::new("events/", 60_000, 400..900, 20),
        Kind::new("leases/", 600, 450..500, 50),
        Kind::new("nodes/", 600, 8_000..12_000, 10),
        Kind::new("secrets/", 4_800, 5_000..15_000, 0),
        Kind::new("replicasets/", 18_000, 1_000..4_000, 0),
    ],
    updates: 10_000,
    puts_per_txn: 2,
    clients: 64,
};

pub(super) static CASES: [&Case; 3] = [
    &KUBERNETES,
    &Case {
        name: "single-writer",
        kinds: &[
            Kind::new("objects/", 2_000, 2_000..13_000, 35),
            Kind::new("leases/", 100, 300..400, 45),
            Kind::new("events/", 2_000, 400..900, 20),
        ],
        updates: 2_000,
        puts_per_txn: 1,
        clients: 1,
    },
    &Case {
        name: "small-values",
        kinds: &[Kind::new("items/", 200_000, 100..400, 100)],
        updates: 10_000,
        puts_per_txn: 20,
        clients: 16,
    },
];

impl Case {
    fn keys(&self, scale: f64) -> u64 {
        self.kinds.iter().map(|kind| scaled(kind.keys, scale)).sum()
    }

    /// Returns the kind and the number of a key. Consecutive numbers give keys that lie far apart.
    fn scattered(&self, number: u64, scale: f64) -> (&Kind, u64) {
        self.kind_at(number * STRIDE % self.keys(scale), |kind| {
            scaled(kind.keys, scale)
        })
    }

    /// Writes each key.
    pub(crate) fn fill(&'static self, server: &Server, scale: f64) -> Outcome<()> {
        let (requests, count) = self.transactions(self.keys(scale), move |number| {
            let (kind, key) = self.scattered(number, scale);
            put(kind, key, &mut Random::new(number))
        });
        complete(server, requests, count, 64).map(drop)
    }

    /// Makes the updates of some rounds. Like Kubernetes, it compacts after each, and keeps the history of one round.
    pub(crate) fn age(
        &'static self,
        server: &Server,
        rounds: Range<u64>,
        scale: f64,
    ) -> Outcome<()> {
        let client = Client::connect(server)?;
        for round in rounds {
            let revision = client.status()?.header.unwrap_or_default().revision;
            let (requests, count) = self.round(round, scale);
            complete(server, requests, count, self.clients)?;
            client.compact(revision)?;
        }
        Ok(())
    }

    /// Returns reads of random keys.
    pub(crate) fn gets(&'static self, scale: f64) -> Requests {
        Requests::new("KV/Range", move |number| {
            let any = Random::new(number).below(self.keys(scale));
            let (kind, key) = self.scattered(any, scale);
            range_request(requests::key(kind.prefix, key))
        })
    }

    /// Reads all keys in pages, and fails if some are missing.
    pub(crate) fn list(&self, server: &Server, scale: f64) -> Outcome<()> {
        let client = Client::connect(server)?;
        let mut from = Some(vec![0]);
        let mut keys = 0;
        while let Some(key) = from.take() {
            let request = RangeRequest {
                limit: PAGE_KEYS,
                ..range_between(key, "\0")
            };
            client.call("KV/Range", request, |page: RangeResponse| {
                let own = page
                    .kvs
                    .iter()
                    .filter(|kv| !kv.key.starts_with(OTHER_PREFIX.as_bytes()));
                keys += own.count() as u64;
                let last = page.kvs.last().filter(|_| page.more);
                from = last.map(|last| [&last.key[..], &[0]].concat());
            })?;
        }
        match self.keys(scale) {
            expected if expected == keys => Ok(()),
            expected => Err(format!("the list has {keys} of {expected} keys").into()),
        }
    }

    /// Returns the transactions of one round, and their number.
    fn round(&'static self, round: u64, scale: f64) -> (Requests, u64) {
        self.transactions(scaled(self.updates, scale), move |number| {
            let random = &mut Random::new(round << 32 | number);
            let (kind, _) = self.kind_at(random.below(100), |kind| kind.update_percent);
            put(kind, random.below(scaled(kind.keys, scale)), random)
        })
    }

    /// Returns the kind at a position below the sum of all weights, and the position within it.
    fn kind_at(&self, mut position: u64, weight: impl Fn(&Kind) -> u64) -> (&Kind, u64) {
        let mut at = 0;
        while let Some(rest) = position.checked_sub(weight(&self.kinds[at])) {
            position = rest;
            at += 1;
        }
        (&self.kinds[at], position)
    }

    fn transactions(
        &self,
        puts: u64,
        put: impl Fn(u64) -> PutRequest + Send + 'static,
    ) -> (Requests, u64) {
        let each = self.puts_per_txn;
        let txn = move |number: u64| {
            let mut puts = Vec::from_iter((number * each..(number + 1) * each).map(&put));
            puts.sort_by(|a, b| a.key.cmp(&b.key));
            puts.dedup_by(|a, b| a.key == b.key);
            let operation = |put| RequestOp {
                request: Some(Request::RequestPut(put)),
            };
            txn_request(puts.into_iter().map(operation).collect())
        };
        (Requests::new("KV/Txn", txn), puts.div_ceil(each))
    }
}

fn put(kind: &Kind, key: u64, random: &mut Random) -> PutRequest {
    let sizes = &kind.value_bytes;
    let bytes = sizes.start + random.below(sizes.end - sizes.start);
    put_request(
        requests::key(kind.prefix, key),
        requests::value(random.below(1 << 20), usize::try_from(bytes).unwrap_or(0)),
    )
}
