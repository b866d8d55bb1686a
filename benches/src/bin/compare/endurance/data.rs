//! The data sets, and their updates.
use std::ops::Range;

use quorate_benches::requests::{self, Requests};
use quorate_benches::scaled;
use quorate_integration_tests::Random;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

/// A prime above the number of keys. Its multiples visit them in a scattered order.
const STRIDE: u64 = 2_654_435_761;

/// Keys of one kind: prefix, number, sizes of the values, and percentage of the updates.
type Kind = (&'static str, u64, Range<u64>, u64);

pub(super) struct Case {
    pub(super) name: &'static str,
    kinds: &'static [Kind],
    /// Updates between two compactions.
    updates: u64,
    puts_per_txn: u64,
    pub(super) clients: u64,
}

pub(super) static CASES: [Case; 3] = [
    Case {
        name: "kubernetes",
        kinds: &[
            ("pods/", 30_000, 3_000..7_000, 20),
            ("events/", 60_000, 400..900, 20),
            ("leases/", 600, 450..500, 50),
            ("nodes/", 600, 8_000..12_000, 10),
            ("secrets/", 4_800, 5_000..15_000, 0),
            ("replicasets/", 18_000, 1_000..4_000, 0),
        ],
        updates: 10_000,
        puts_per_txn: 2,
        clients: 64,
    },
    Case {
        name: "single-writer",
        kinds: &[
            ("objects/", 2_000, 2_000..13_000, 35),
            ("leases/", 100, 300..400, 45),
            ("events/", 2_000, 400..900, 20),
        ],
        updates: 2_000,
        puts_per_txn: 1,
        clients: 1,
    },
    Case {
        name: "small-values",
        kinds: &[("items/", 200_000, 100..400, 100)],
        updates: 10_000,
        puts_per_txn: 20,
        clients: 16,
    },
];

impl Case {
    pub(super) fn keys(&self, scale: f64) -> u64 {
        self.kinds.iter().map(|kind| scaled(kind.1, scale)).sum()
    }

    /// Returns the transactions that write each key, and their number.
    pub(super) fn fill(&'static self, scale: f64) -> (Requests, u64) {
        let keys = self.keys(scale);
        self.transactions(keys, move |number| {
            let (kind, key) = self.kind_at(number * STRIDE % keys, |kind| scaled(kind.1, scale));
            put(kind, key, &mut Random::new(number))
        })
    }

    /// Returns the transactions of one round, and their number.
    pub(super) fn round(&'static self, round: u64, scale: f64) -> (Requests, u64) {
        self.transactions(scaled(self.updates, scale), move |number| {
            let random = &mut Random::new(round << 32 | number);
            let (kind, _) = self.kind_at(random.below(100), |kind| kind.3);
            put(kind, random.below(scaled(kind.1, scale)), random)
        })
    }

    /// Returns the kind at a position below the sum of all weights, and the position within it.
    fn kind_at(&self, mut position: u64, weight: impl Fn(&Kind) -> u64) -> (&Kind, u64) {
        let mut at = 0;
        while let Some(rest) = position.checked_sub(weight(&self.kinds[at])) {
            (position, at) = (rest, at + 1);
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
            TxnRequest {
                success: puts.into_iter().map(operation).collect(),
                ..TxnRequest::default()
            }
        };
        (Requests::new("KV/Txn", txn), puts.div_ceil(each))
    }
}

fn put((prefix, _, sizes, _): &Kind, key: u64, random: &mut Random) -> PutRequest {
    let bytes = sizes.start + random.below(sizes.end - sizes.start);
    PutRequest {
        key: requests::key(prefix, key).into(),
        value: requests::value(random.below(1 << 20), usize::try_from(bytes).unwrap_or(0)).into(),
        ..PutRequest::default()
    }
}
