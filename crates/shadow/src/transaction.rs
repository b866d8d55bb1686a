//! The transaction that repeats one revision of the source.
//!
//! Several are proposed at once, and any of them may be refused. So each begins with a read at the revision before its own, which
//! fails while the copy has not reached that. It also compares the version of its first key, and writes nothing if that differs.
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_mvcc::Reader;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::mvccpb::event::EventType;

use crate::queue::{Revision, decode};

/// Least number of deletions that become a range.
const RANGE_KEYS_MIN: usize = 16;
/// Most events of a revision that is written without a look at the copy.
const PLAIN_EVENTS_MAX: usize = 128;

impl Revision {
    /// Returns true if the copy must be at the revision before this one when its transaction is made.
    pub(crate) fn needs_copy(&self) -> bool {
        self.events.len() > PLAIN_EVENTS_MAX
    }

    pub(crate) fn into_txn(self, copy: &Reader) -> pb::TxnRequest {
        let mut builder = Builder {
            copy: self.needs_copy().then_some(copy),
            operations: Vec::new(),
            put_keys: BTreeSet::new(),
        };
        let mut compare = Vec::new();
        let mut deleted = Vec::<Bytes>::new();
        for (kind, kv) in self.events.iter().filter_map(decode) {
            if compare.is_empty() {
                compare.push(version_before(kind, &kv));
                builder
                    .operations
                    .push(Operation::RequestRange(pb::RangeRequest {
                        key: kv.key.clone(),
                        revision: self.main - 1,
                        count_only: true,
                        ..pb::RangeRequest::default()
                    }));
            }
            if kind == EventType::Put || deleted.last().is_some_and(|last| *last >= kv.key) {
                builder.delete(&std::mem::take(&mut deleted));
            }
            match kind {
                EventType::Put => builder.put(kv),
                EventType::Delete => deleted.push(kv.key),
            }
        }
        builder.delete(&deleted);
        let wrap = |request| pb::RequestOp {
            request: Some(request),
        };
        let success = Vec::from_iter(builder.operations.into_iter().map(wrap));
        // With the same read in both branches, a copy that is behind is not taken for one that differs.
        let failure = Vec::from_iter(success.first().cloned());
        pb::TxnRequest {
            compare,
            success,
            failure,
        }
    }
}

/// Returns the compare that a key has the version from which this event leads on.
fn version_before(kind: EventType, kv: &KeyValue) -> pb::Compare {
    let (result, version) = match kind {
        EventType::Put => (CompareResult::Equal, kv.version.saturating_sub(1)),
        EventType::Delete => (CompareResult::Greater, 0),
    };
    pb::Compare {
        result: result.into(),
        target: CompareTarget::Version.into(),
        key: kv.key.clone(),
        target_union: Some(TargetUnion::Version(version)),
        ..pb::Compare::default()
    }
}

struct Builder<'a> {
    /// The copy before this revision, if deletions are joined.
    copy: Option<&'a Reader>,
    operations: Vec<Operation>,
    put_keys: BTreeSet<Bytes>,
}

impl Builder<'_> {
    fn put(&mut self, kv: KeyValue) {
        self.put_keys.extend(self.copy.map(|_| kv.key.clone()));
        self.operations.push(Operation::RequestPut(pb::PutRequest {
            key: kv.key,
            value: kv.value,
            lease: kv.lease,
            ..pb::PutRequest::default()
        }));
    }

    /// Deletes ascending keys, as ranges where no other key lies between them.
    fn delete(&mut self, keys: &[Bytes]) {
        let delete = |key: &Bytes, range_end| {
            Operation::RequestDeleteRange(pb::DeleteRangeRequest {
                key: key.clone(),
                range_end,
                prev_kv: false,
            })
        };
        let Some(copy) = self.copy.filter(|_| keys.len() >= RANGE_KEYS_MIN) else {
            return self
                .operations
                .extend(keys.iter().map(|key| delete(key, Bytes::new())));
        };
        let all = pb::RangeRequest {
            key: keys[0].clone(),
            range_end: [&keys[keys.len() - 1][..], &[0]].concat().into(),
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let count = copy
            .range(&all)
            .ok()
            .and_then(|found| usize::try_from(found.count).ok());
        let mut puts = self.put_keys.range::<Bytes, _>(&all.key..&all.range_end);
        if count == Some(keys.len()) && puts.next().is_none() {
            return self
                .operations
                .push(delete(&all.key, all.range_end.clone()));
        }
        let (first, second) = keys.split_at(keys.len() / 2);
        self.delete(first);
        self.delete(second);
    }
}
