//! Requests whose sizes lie on both sides of the server's thresholds: of a page, a chunk, a batch of events and a long write.

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::{self as pb, request_op::Request};

use crate::Random;
use crate::requests::operation;

/// Most operations in a transaction.
pub(in crate::cluster::twin) const TXN_OPS_MAX: u64 = 4_096;
/// Most bytes of the values in one request.
const REQUEST_BYTES_MAX: u64 = 1_400_000;
pub(super) const LEASES: [i64; 4] = [1, 2, -3, 1 << 62];
/// Key of the last watcher of each stream. It lies in no area.
pub(super) const LAST_WATCHED_KEY: &str = "contents/last";
/// Watchers with a higher id than this never get an event.
const ACTIVE_WATCHERS_MAX: i64 = 1_100;
/// Numbers of keys in a range.
const SPANS: [u64; 19] = [
    1, 2, 10, 63, 64, 65, 200, 511, 512, 513, 999, 1_000, 1_001, 1_025, 2_000, 4_097, 16_383,
    16_385, 40_000,
];

/// Keys with one prefix, whose values have one of some sizes.
#[derive(Clone, Copy)]
pub(super) struct Area {
    name: char,
    pub(super) keys: u64,
    /// In ascending order.
    sizes: &'static [u64],
}

pub(super) const AREAS: [Area; 5] = [
    Area::new('a', 40_000, &[0, 1, 20, 100]),
    Area::new('b', 3_000, &[300, 470, 490, 512, 1_000, 2_000, 4_096]),
    Area::new('c', 150, &[8_192, 16_300, 16_384, 33_000, 49_152, 65_536]),
    Area::new('d', 10, &[262_144, 600_000, 1_300_000]),
    Area::new('e', 30, &[5, 700]),
];

/// Source of requests.
pub(super) struct Requests {
    pub(super) random: Random,
    /// Bytes of which each value is a part.
    noise: Bytes,
    /// Revision of the last compaction.
    pub(super) compacted: i64,
    /// Current revision.
    pub(super) revision: i64,
}

impl Area {
    const fn new(name: char, keys: u64, sizes: &'static [u64]) -> Area {
        Area { name, keys, sizes }
    }

    fn key(self, number: u64) -> Bytes {
        format!("contents/{}/{number:05}", self.name).into()
    }

    /// Returns the number of its keys that always fit in one transaction.
    pub(super) fn keys_per_txn(self) -> u64 {
        let largest = self.sizes[self.sizes.len() - 1];
        (REQUEST_BYTES_MAX / (largest + 64)).min(self.keys.min(TXN_OPS_MAX / 2))
    }

    /// Returns true if two of its values are almost never equal.
    fn has_distinct_values(self) -> bool {
        self.sizes[0] > 100
    }
}

impl Requests {
    pub(super) fn new(seed: u64, revision: i64) -> Requests {
        let mut random = Random::new(seed);
        let words = (0..REQUEST_BYTES_MAX).map(|_| random.number().to_le_bytes());
        Requests {
            noise: words.flatten().collect(),
            random,
            compacted: revision,
            revision,
        }
    }

    pub(super) fn area(&mut self) -> Area {
        self.random.pick(&AREAS)
    }

    /// Returns a revision after the last compaction, often the first or the last one.
    pub(super) fn kept_revision(&mut self) -> i64 {
        let kept = (self.revision - self.compacted).unsigned_abs();
        let any = self.compacted + 1 + self.random.below(kept.max(1)).cast_signed();
        self.random
            .pick(&[self.compacted + 1, self.revision, any, any])
    }

    /// Returns the first key and the end of a range.
    fn span(&mut self, area: Area) -> (Bytes, Bytes) {
        let length = self.random.pick(&SPANS).min(area.keys);
        let length = match length == area.keys && !self.random.one_in(4) {
            true => 1 + self.random.below(area.keys.min(64)),
            false => length,
        };
        let first = self.random.below(area.keys - length + 1);
        let end = (length > 1).then(|| area.key(first + length));
        (area.key(first), end.unwrap_or_default())
    }

    fn value(&mut self, bytes: u64) -> Bytes {
        let start = self.random.below(self.noise.len() as u64 - bytes);
        let position = |at| usize::try_from(at).expect("it lies within the noise");
        self.noise.slice(position(start)..position(start + bytes))
    }

    pub(super) fn put(&mut self, area: Area, number: u64) -> pb::PutRequest {
        let bytes = self.random.pick(area.sizes);
        pb::PutRequest {
            key: area.key(number % area.keys),
            value: self.value(bytes),
            prev_kv: self.random.one_in(3),
            ..Default::default()
        }
    }

    /// Returns puts of neighbouring keys, in any order.
    pub(super) fn puts(&mut self, area: Area, first: u64, count: u64) -> Vec<pb::RequestOp> {
        let leased = self.random.pick(&LEASES);
        let lease = self.random.pick(&[0, 0, leased]);
        let numbers = self.random.shuffled((first..first + count).collect());
        let put = |number| {
            operation(Request::RequestPut(pb::PutRequest {
                lease,
                ..self.put(area, number)
            }))
        };
        numbers.into_iter().map(put).collect()
    }

    /// Returns puts of a part of what fits in one request.
    pub(super) fn some_puts(&mut self, area: Area, parts: u64) -> Vec<pb::RequestOp> {
        let first = self.random.below(area.keys);
        let count = self.random.pick(&SPANS);
        self.puts(area, first, count.min(area.keys_per_txn() / parts))
    }

    /// Returns a range in the order of the keys.
    pub(super) fn plain_range(&mut self, area: Area) -> pb::RangeRequest {
        let (key, range_end) = self.span(area);
        let kept = self.kept_revision();
        let limit = self.random.pick(&SPANS).cast_signed();
        let gone = self.compacted - 1;
        let future = self.revision + 1;
        let at_edge = self.random.pick(&[gone, self.compacted, future]);
        pb::RangeRequest {
            key,
            range_end,
            limit: self.random.pick(&[0, 0, limit]),
            revision: self
                .random
                .pick(&[0, 0, 0, 0, 0, 0, kept, kept, kept, at_edge]),
            keys_only: self.random.one_in(6),
            count_only: self.random.one_in(8),
            serializable: self.random.one_in(4),
            ..Default::default()
        }
    }

    pub(super) fn range(&mut self) -> pb::RangeRequest {
        let area = self.area();
        let mut range = self.plain_range(area);
        let bound = self.kept_revision();
        match self.random.below(14) {
            0 => range.sort_order = SortOrder::Descend.into(),
            // etcd's order of equal values is arbitrary.
            1 if area.has_distinct_values() => {
                range.sort_target = SortTarget::Value.into();
                range.sort_order = self
                    .random
                    .pick(&[SortOrder::Ascend, SortOrder::Descend])
                    .into();
            }
            2 => range.min_mod_revision = bound,
            3 => range.max_mod_revision = bound,
            4 => range.min_create_revision = bound,
            5 => range.max_create_revision = bound,
            _ => {}
        }
        range
    }

    pub(super) fn delete(&mut self, area: Area) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.span(area);
        pb::DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.random.one_in(2),
        }
    }

    /// Returns a transaction. Each level of it writes another one of the `areas`, so that no key is written twice.
    pub(super) fn txn(&mut self, areas: &[Area]) -> pb::TxnRequest {
        pb::TxnRequest {
            compare: (0..self.random.below(3)).map(|_| self.compare()).collect(),
            success: self.branch(areas),
            failure: self.branch(areas),
        }
    }

    fn branch(&mut self, areas: &[Area]) -> Vec<pb::RequestOp> {
        let area = areas[0];
        let mut operations = match self.random.below(5) {
            0 => vec![operation(Request::RequestDeleteRange(self.delete(area)))],
            1 => vec![operation(Request::RequestPut(pb::PutRequest {
                key: area.key(self.random.below(area.keys)),
                lease: self.random.pick(&LEASES),
                ignore_value: true,
                prev_kv: true,
                ..Default::default()
            }))],
            2 | 3 => self.some_puts(area, 8),
            _ => Vec::new(),
        };
        for _ in 0..self.random.below(3) {
            operations.push(operation(Request::RequestRange(self.range())));
        }
        if areas.len() > 3 && self.random.one_in(3) {
            operations.push(operation(Request::RequestTxn(self.txn(&areas[1..]))));
        }
        self.random.shuffled(operations)
    }

    fn compare(&mut self) -> pb::Compare {
        let area = self.area();
        let small = self.random.pick(&[0, 1, 2]);
        let (target, operand) = match self.random.below(4) {
            0 => (CompareTarget::Value, TargetUnion::Value(self.value(1))),
            1 => (CompareTarget::Version, TargetUnion::Version(small)),
            2 => (CompareTarget::Lease, TargetUnion::Lease(small)),
            _ => (
                CompareTarget::Mod,
                TargetUnion::ModRevision(self.kept_revision()),
            ),
        };
        let (key, range_end) = self.span(area);
        pb::Compare {
            key,
            range_end,
            result: self.random.pick(&[0, 1, 2, 3]),
            target: target.into(),
            target_union: Some(operand),
        }
    }

    /// Returns the watchers of one stream, whose ids count from 1. Only the first few have wide ranges. The last one watches
    /// [`LAST_WATCHED_KEY`].
    pub(super) fn watchers(&mut self) -> Vec<pb::WatchCreateRequest> {
        let count = self.random.pick(&[1, 1, 3, 6, 40, 300, 1_100, 5_000]);
        let shared = self.kept_revision();
        let watcher = |watch_id| {
            let area = self
                .random
                .pick(&AREAS[..if watch_id <= 6 { 5 } else { 2 }]);
            let first = self.random.below(area.keys);
            let (key, range_end) = match watch_id {
                ..=6 => self.span(area),
                7..=ACTIVE_WATCHERS_MAX => {
                    (area.key(first), area.key(first + self.random.pick(&[1, 5])))
                }
                _ => (format!("contents/quiet/{watch_id}").into(), Bytes::new()),
            };
            let own = self.kept_revision();
            let filter = self.random.pick(&[0, 1]);
            pb::WatchCreateRequest {
                key,
                range_end,
                watch_id,
                start_revision: self.random.pick(&[0, shared, shared, own]),
                prev_kv: self.random.one_in(2),
                // etcd needs minutes to split a response with many events.
                fragment: self.random.one_in(2) && area.keys < 1_000,
                filters: Vec::from_iter(self.random.one_in(4).then_some(filter)),
                progress_notify: false,
            }
        };
        let last = pb::WatchCreateRequest {
            key: LAST_WATCHED_KEY.into(),
            watch_id: count + 1,
            start_revision: shared,
            ..Default::default()
        };
        (1..=count).map(watcher).chain([last]).collect()
    }
}
