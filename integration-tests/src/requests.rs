//! Short forms of the most frequent requests.

use bytes::Bytes;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, PutResponse, RangeRequest, RequestOp,
    TxnRequest, WatchCreateRequest, WatchRequest,
};
use tonic::Status;

use crate::client::Client;
use crate::cluster::{Cluster, Place};

/// Returns a put without options.
pub fn put_request(key: impl Into<Bytes>, value: impl Into<Bytes>) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: value.into(),
        ..PutRequest::default()
    }
}

/// Returns a linearizable read of one key.
pub fn range_request(key: impl Into<Bytes>) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        ..RangeRequest::default()
    }
}

/// Returns a linearizable read of the keys from `key` up to `range_end`.
pub fn range_between(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> RangeRequest {
    RangeRequest {
        range_end: range_end.into(),
        ..range_request(key)
    }
}

/// Returns a deletion of the keys from `key` up to `range_end`.
pub fn delete_between(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        prev_kv: false,
    }
}

/// Returns a compaction whose response does not wait for the removal of old revisions.
pub fn compaction_request(revision: i64) -> CompactionRequest {
    CompactionRequest {
        revision,
        physical: false,
    }
}

/// Returns a compaction whose response waits for the removal of old revisions.
pub fn physical_compaction(revision: i64) -> CompactionRequest {
    CompactionRequest {
        revision,
        physical: true,
    }
}

/// Returns a request as an operation of a transaction.
pub fn operation(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

/// Returns a put as an operation of a transaction.
pub fn put_op(key: impl Into<Bytes>, value: impl Into<Bytes>) -> RequestOp {
    operation(Request::RequestPut(put_request(key, value)))
}

/// Returns a transaction without conditions.
pub fn txn_request(success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest {
        success,
        ..TxnRequest::default()
    }
}

/// Returns the settings of a watcher of one key.
pub fn key_watcher(key: impl Into<Bytes>) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.into(),
        ..WatchCreateRequest::default()
    }
}

/// Returns the settings of a watcher of the keys from `key` up to `range_end`.
pub fn watcher_between(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> WatchCreateRequest {
    WatchCreateRequest {
        range_end: range_end.into(),
        ..key_watcher(key)
    }
}

/// Returns the request that creates a watcher.
pub fn watch_request(create: WatchCreateRequest) -> WatchRequest {
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }
}

impl Client {
    /// Puts a key.
    ///
    /// # Errors
    /// As [`Client::call`].
    ///
    /// # Cancel safety
    /// A cancelled put may take effect.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<PutResponse, Status> {
        self.call("KV/Put", put_request(key, value)).await
    }
}

impl Cluster {
    /// Puts a key through a member.
    ///
    /// # Errors
    /// As [`Cluster::call`].
    pub fn put(
        &self,
        place: Place,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<PutResponse, Status> {
        self.call(place, "KV/Put", put_request(key, value))
    }
}
