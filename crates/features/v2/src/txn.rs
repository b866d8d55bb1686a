//! Parts of v3 transactions.
use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp,
};

/// Returns a comparison of a key or a range with `value`, whose variant selects the compared field.
pub(crate) fn compare(
    key: Bytes,
    range_end: Bytes,
    result: CompareResult,
    value: TargetUnion,
) -> Compare {
    let target = match value {
        TargetUnion::Version(_) => CompareTarget::Version,
        TargetUnion::CreateRevision(_) => CompareTarget::Create,
        TargetUnion::ModRevision(_) => CompareTarget::Mod,
        TargetUnion::Value(_) => CompareTarget::Value,
        TargetUnion::Lease(_) => CompareTarget::Lease,
    };
    Compare {
        result: result.into(),
        target: target.into(),
        key,
        range_end,
        target_union: Some(value),
    }
}

/// Returns a comparison that holds if the key has this mod revision; 0 means that the key is absent.
pub(crate) fn modified_at(key: Bytes, revision: i64) -> Compare {
    let revision = TargetUnion::ModRevision(revision);
    compare(key, Bytes::new(), CompareResult::Equal, revision)
}

pub(crate) fn absent(key: Bytes) -> Compare {
    modified_at(key, 0)
}

pub(crate) fn present(key: Bytes) -> Compare {
    let never = TargetUnion::ModRevision(0);
    compare(key, Bytes::new(), CompareResult::Greater, never)
}

/// Returns a comparison that holds if the range has no keys.
pub(crate) fn empty(range: (Bytes, Bytes)) -> Compare {
    let (key, range_end) = range;
    compare(
        key,
        range_end,
        CompareResult::Equal,
        TargetUnion::ModRevision(0),
    )
}

pub(crate) fn has_value(key: Bytes, value: Bytes) -> Compare {
    compare(
        key,
        Bytes::new(),
        CompareResult::Equal,
        TargetUnion::Value(value),
    )
}

pub(crate) fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

pub(crate) fn is_put(op: &RequestOp) -> bool {
    matches!(op.request, Some(Request::RequestPut(_)))
}

pub(crate) fn get(key: Bytes) -> RequestOp {
    op(Request::RequestRange(RangeRequest {
        key,
        ..RangeRequest::default()
    }))
}

pub(crate) fn put(key: Bytes, value: impl Into<Bytes>) -> RequestOp {
    op(Request::RequestPut(PutRequest {
        key,
        value: value.into(),
        ..PutRequest::default()
    }))
}

/// Returns a put that also yields the key's previous record. With `None` the value stays.
pub(crate) fn replace(key: Bytes, value: Option<Bytes>) -> RequestOp {
    op(Request::RequestPut(PutRequest {
        key,
        ignore_value: value.is_none(),
        value: value.unwrap_or_default(),
        prev_kv: true,
        ..PutRequest::default()
    }))
}

/// Returns a deletion of one key that also yields its previous record.
pub(crate) fn take(key: Bytes) -> RequestOp {
    op(Request::RequestDeleteRange(DeleteRangeRequest {
        key,
        range_end: Bytes::new(),
        prev_kv: true,
    }))
}

pub(crate) fn delete_range(key: Bytes, range_end: Bytes) -> RequestOp {
    op(Request::RequestDeleteRange(DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    }))
}
