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

    /// Builds the transaction that repeats this revision on the copy. Its first event also provides the compare and the read that
    /// guard the transaction.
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
                let previous_revision_read = pb::RangeRequest {
                    key: kv.key.clone(),
                    revision: self.main - 1,
                    count_only: true,
                    ..pb::RangeRequest::default()
                };
                builder
                    .operations
                    .push(Operation::RequestRange(previous_revision_read));
            }
            // Deletions are collected while their keys ascend, so that they can become ranges.
            let ends_run =
                kind == EventType::Put || deleted.last().is_some_and(|last| *last >= kv.key);
            if ends_run {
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
        // The failure branch has the same read, which fails on a copy that is behind. Otherwise such a copy would only
        // fail the compare, and be taken for one with other data.
        let failure = Vec::from_iter(success.first().cloned());
        pb::TxnRequest {
            compare,
            success,
            failure,
        }
    }
}

/// Returns a compare that holds if the key is in the state before this event: at the previous version for a put, and existing for
/// a deletion.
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
    /// Adds a put. If deletions are joined, remembers its key, which no later range may cover.
    fn put(&mut self, kv: KeyValue) {
        if self.copy.is_some() {
            self.put_keys.insert(kv.key.clone());
        }
        self.operations.push(Operation::RequestPut(pb::PutRequest {
            key: kv.key,
            value: kv.value,
            lease: kv.lease,
            ..pb::PutRequest::default()
        }));
    }

    /// Adds the deletion of ascending keys. If deletions are joined, many keys become one range, provided that no other
    /// key of the copy or of an earlier put lies between them; otherwise each half is tried again.
    fn delete(&mut self, keys: &[Bytes]) {
        let delete = |key: &Bytes, range_end| {
            Operation::RequestDeleteRange(pb::DeleteRangeRequest {
                key: key.clone(),
                range_end,
                prev_kv: false,
            })
        };
        let copy = match self.copy {
            Some(copy) if keys.len() >= RANGE_KEYS_MIN => copy,
            _ => {
                let single_deletions = keys.iter().map(|key| delete(key, Bytes::new()));
                return self.operations.extend(single_deletions);
            }
        };
        let last_key = &keys[keys.len() - 1];
        let span = pb::RangeRequest {
            key: keys[0].clone(),
            range_end: [&last_key[..], &[0]].concat().into(),
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let stored = copy.range(&span);
        let has_only_these_keys =
            stored.is_ok_and(|stored| usize::try_from(stored.count) == Ok(keys.len()));
        let mut puts_in_span = self.put_keys.range::<Bytes, _>(&span.key..&span.range_end);
        if has_only_these_keys && puts_in_span.next().is_none() {
            return self
                .operations
                .push(delete(&span.key, span.range_end.clone()));
        }
        let (first, second) = keys.split_at(keys.len() / 2);
        self.delete(first);
        self.delete(second);
    }
}
