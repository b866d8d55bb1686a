//! The span of one request inside a call.
//!
//! Source: etcd v3.7.1 server/etcdserver/v3_server.go, and tracing.go for the attributes of a transaction.
use bytes::Bytes;
use quorate_proto::decode;
use quorate_proto::etcdserverpb::{self as pb, request_op::Request};
use quorate_trace::Span;

use crate::message::Message;
use crate::message_reader::PREFIX_BYTES;
use crate::method::Method;
use crate::status::{Code, Status};

/// Instrumentation scope of the spans inside a call.
pub(super) const SCOPE: &str = "go.etcd.io/etcd";

/// Span of a request of the services KV and Lease.
#[derive(Debug)]
pub(super) struct RequestSpan {
    span: Span,
    method: Method,
    /// True if the request goes through the log.
    is_write: bool,
    /// True if the request has passed the checks that need no waiting.
    is_accepted: bool,
}

impl RequestSpan {
    /// Starts the span of a request as a child of `call`. Returns `None` if the message cannot be decoded, or if the
    /// method is neither of the service KV nor a grant, revocation or renewal of a lease.
    pub(super) fn start(call: &Span, method: Method, body: &Bytes) -> Option<Self> {
        let (span, is_write) = match method {
            Method::KvRange => (range(call, &decode(body).ok()?, false), false),
            Method::KvRangeStream => (range(call, &decode(body).ok()?, true), false),
            Method::KvPut => (put(call, &decode(body).ok()?), true),
            Method::KvDeleteRange => (delete_range(call, &decode(body).ok()?), true),
            Method::KvTxn => {
                let request = decode(body).ok()?;
                let is_read_only = has_only_ranges(&request);
                (txn(call, &request, is_read_only), !is_read_only)
            }
            Method::KvCompact => (compact(call, &decode(body).ok()?), true),
            Method::LeaseGrant => {
                let request: pb::LeaseGrantRequest = decode(body).ok()?;
                let mut span = lease(call, "lease_grant", request.id);
                span.set_int("ttl", request.ttl);
                (span, true)
            }
            Method::LeaseRevoke => {
                let request: pb::LeaseRevokeRequest = decode(body).ok()?;
                (lease(call, "lease_revoke", request.id), true)
            }
            Method::LeaseKeepAlive => {
                let request: pb::LeaseKeepAliveRequest = decode(body).ok()?;
                (lease(call, "lease_renew", request.id), false)
            }
            _ => return None,
        };
        Some(Self {
            span,
            method,
            is_write,
            is_accepted: false,
        })
    }

    /// Records that the service has accepted the request and responds later. For a write, adds the event "Send raft proposal".
    pub(super) fn mark_accepted(&mut self) {
        self.is_accepted = true;
        if self.is_write {
            self.span.add_event("Send raft proposal");
        }
    }

    /// Ends the span with the result of the request. The span of an invalid request is discarded.
    ///
    /// A write that was not applied records its error. A write that was applied gets the event "Receive raft result"
    /// instead, even if applying it has failed. A read records neither.
    pub(super) fn finish(mut self, result: &Result<Message, Status>) {
        let is_proposed = self.is_write && self.is_accepted;
        if let Err(status) = result {
            // etcd validates a request before its span begins.
            if !self.is_accepted && status.code() == Code::InvalidArgument {
                return self.span.discard();
            }
            let was_applied = is_proposed && is_result_of_apply(status);
            if self.is_write && !was_applied {
                return self.span.record_error(status.message());
            }
        }
        if !is_proposed {
            return;
        }
        self.span.add_event("Receive raft result");
        // The member chooses the lease id if the request has none, so the id is taken from the response.
        if self.method == Method::LeaseGrant
            && let Ok(response) = result
        {
            let body = response.to_wire().slice(PREFIX_BYTES..);
            if let Ok(granted) = decode::<pb::LeaseGrantResponse>(&body) {
                self.span.set_int("id", granted.id);
            }
        }
    }
}

/// Returns true if both branches of a transaction only read, so that it does not go through the log.
fn has_only_ranges(txn: &pb::TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

/// Returns true if the error comes from applying a proposal, judged by its code. Returns false if the proposal was not
/// applied, or its result has not arrived.
fn is_result_of_apply(status: &Status) -> bool {
    use Code::{Canceled, DeadlineExceeded, Unauthenticated, Unavailable, Unknown};
    let has_no_result = matches!(
        status.code(),
        Canceled | DeadlineExceeded | Unauthenticated | Unavailable | Unknown
    );
    let is_refused =
        [Status::REQUEST_TOO_LARGE, Status::REQUEST_TOO_MANY_REQUESTS].contains(status);
    !has_no_result && !is_refused
}

/// Starts the span of a range as a child of `call`. `is_stream` is true for `RangeStream`.
fn range(call: &Span, request: &pb::RangeRequest, is_stream: bool) -> Span {
    let name = if is_stream {
        "range_streaming"
    } else {
        "range"
    };
    let mut span = call.child(SCOPE, name);
    span.set_text("range_begin", &request.key);
    span.set_text("range_end", &request.range_end);
    span.set_int("rev", request.revision);
    span.set_int("limit", request.limit);
    span.set_bool("count_only", request.count_only);
    if !is_stream {
        span.set_bool("keys_only", request.keys_only);
    }
    span
}

fn put(call: &Span, request: &pb::PutRequest) -> Span {
    let mut span = call.child(SCOPE, "put");
    span.set_text("key", &request.key);
    span
}

fn delete_range(call: &Span, request: &pb::DeleteRangeRequest) -> Span {
    let mut span = call.child(SCOPE, "delete_range");
    span.set_text("range_begin", &request.key);
    span.set_text("range_end", &request.range_end);
    span
}

/// Starts the span of a transaction as a child of `call`, with its first keys and its numbers of comparisons and operations.
fn txn(call: &Span, request: &pb::TxnRequest, is_read_only: bool) -> Span {
    let operations = || request.success.iter().filter_map(|op| op.request.as_ref());
    let first_lease = operations().find_map(|operation| match operation {
        Request::RequestPut(put) => Some(put.lease),
        _ => None,
    });
    let mut compare_keys = request.compare.iter().map(|compare| &compare.key[..]);
    let compare_key = compare_keys.find(|key| !key.is_empty());
    let first_key = operations().map(key_of).find(|key| !key.is_empty());
    let first_type = operations().next().map_or("", type_of);
    let mut span = call.child(SCOPE, "txn");
    span.set_text("compare_first_key", compare_key.unwrap_or_default());
    span.set_text("success_first_key", first_key.unwrap_or_default());
    span.set_text("success_first_type", first_type.as_bytes());
    span.set_int("success_first_lease", first_lease.unwrap_or(-1));
    for (key, len) in [
        ("compare_len", request.compare.len()),
        ("success_len", request.success.len()),
        ("failure_len", request.failure.len()),
    ] {
        span.set_int(key, i64::try_from(len).unwrap_or(i64::MAX));
    }
    span.set_bool("read_only", is_read_only);
    span
}

/// Returns the name of an operation's type in a span.
fn type_of(operation: &Request) -> &'static str {
    match operation {
        Request::RequestRange(_) => "range",
        Request::RequestPut(_) => "put",
        Request::RequestDeleteRange(_) => "delete_range",
        Request::RequestTxn(_) => "txn",
    }
}

/// Returns the key of an operation; empty for a nested transaction.
fn key_of(operation: &Request) -> &[u8] {
    match operation {
        Request::RequestRange(range) => &range.key,
        Request::RequestPut(put) => &put.key,
        Request::RequestDeleteRange(delete) => &delete.key,
        Request::RequestTxn(_) => &[],
    }
}

fn compact(call: &Span, request: &pb::CompactionRequest) -> Span {
    let mut span = call.child(SCOPE, "compact");
    span.set_bool("is_physical", request.physical);
    span.set_int("rev", request.revision);
    span
}

/// Starts the span `name` for a request about the lease `id`, as a child of `call`.
fn lease(call: &Span, name: &str, id: i64) -> Span {
    let mut span = call.child(SCOPE, name);
    span.set_int("id", id);
    span
}
