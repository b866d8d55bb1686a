//! Writes under the protocol of etcd's leasing clients.
//!
//! Such a client serves a key from its cache while it owns the *leasing key*: the leasing prefix followed by the key. A write may
//! change the key only while no leasing key exists. A writer that finds one sets its value to `REVOKE`, and the owner deletes it.
//!
//! Source: etcd v3.7.1 client/v3/leasing kv.go `revoke`, txn.go `serverTxn`.
//!
//! Differs from etcd: the proxy owns no leasing keys, so its linearizable reads always go to a member.
use std::time::Duration;

use bytes::Bytes;
use quorate_frontend::{Call, Code, Method, Status};
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::{etcdserverpb as pb, mvccpb::KeyValue};

use super::message::{decode, encode};
use super::namespace::Namespace;
use super::service::{Proxy, visit};

/// Value of a leasing key that asks its owner to delete it.
const REVOKE: &[u8] = b"REVOKE";
/// First and longest wait for the owners. An owner that is gone keeps its keys until its lease expires.
const RETRY_MIN: Duration = Duration::from_millis(2);
const RETRY_MAX: Duration = Duration::from_millis(250);
/// Largest number of leasing keys of one range that are revoked before the next attempt.
const REVOKED_KEYS_MAX: i64 = 1000;

/// Performs a `Put`, `DeleteRange` or `Txn` once no leasing client caches its keys, and asks such clients to release
/// them. `prefix` is the leasing prefix. There is no time limit.
pub(super) async fn write(
    proxy: &Proxy,
    prefix: &Namespace,
    method: Method,
    call: &Call,
    body: &Bytes,
) -> Result<Bytes, Status> {
    let request = match method {
        Method::KvPut => Request::RequestPut(decode(body)?),
        Method::KvDeleteRange => Request::RequestDeleteRange(decode(body)?),
        _ => Request::RequestTxn(decode(body)?),
    };
    let guarded = guard(prefix, request);
    // There is a comparison for each written range, so a request without one only reads.
    if guarded.compare.is_empty() {
        // Send it without the guard, so that it needs no entry in the log.
        let body = proxy.prepare(method, body.clone())?;
        return proxy.forward(method, call, body).await;
    }
    let mut wait = RETRY_MIN;
    loop {
        let response = commit(proxy, call, &guarded).await?;
        if response.succeeded {
            return inner_response(response);
        }
        // The failure branch has returned the leasing keys in the way. Ask their owners to release them, unless already
        // asked.
        for operation in response.responses {
            let Some(Response::ResponseRange(range)) = operation.response else {
                continue;
            };
            for leasing_key in range.kvs.into_iter().filter(|kv| kv.value != REVOKE) {
                commit(proxy, call, &revocation(leasing_key)).await?;
            }
        }
        tokio::time::sleep(wait).await;
        wait = RETRY_MAX.min(wait * 2);
    }
}

/// Sends a transaction to a member through the proxy's namespace and cache invalidation, and decodes the response.
async fn commit(
    proxy: &Proxy,
    call: &Call,
    txn: &pb::TxnRequest,
) -> Result<pb::TxnResponse, Status> {
    let body = proxy.prepare(Method::KvTxn, encode(txn))?;
    decode(&proxy.write(Method::KvTxn, call, body).await?)
}

/// Wraps a request in a transaction that runs it only if no leasing key exists for the keys that it writes. Otherwise
/// the transaction returns these leasing keys.
fn guard(prefix: &Namespace, request: Request) -> pb::TxnRequest {
    let mut txn = pb::TxnRequest {
        success: vec![operation(request)],
        ..Default::default()
    };
    let mut written = Vec::new();
    visit(&mut txn, &mut |request| match request {
        Request::RequestPut(put) => written.push((put.key.clone(), Bytes::new())),
        Request::RequestDeleteRange(delete) => {
            written.push((delete.key.clone(), delete.range_end.clone()));
        }
        _ => {}
    });
    written.sort();
    written.dedup();
    for (mut key, mut range_end) in written {
        prefix.add_range(&mut key, &mut range_end);
        txn.compare.push(pb::Compare {
            range_end: range_end.clone(),
            ..created_at(key.clone(), 0)
        });
        txn.failure
            .push(operation(Request::RequestRange(pb::RangeRequest {
                key,
                range_end,
                limit: REVOKED_KEYS_MAX,
                ..Default::default()
            })));
    }
    txn
}

/// Returns a transaction that sets a leasing key to `REVOKE`, unless its owner has deleted it since it was read.
fn revocation(leasing_key: KeyValue) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: vec![created_at(
            leasing_key.key.clone(),
            leasing_key.create_revision,
        )],
        success: vec![operation(Request::RequestPut(pb::PutRequest {
            key: leasing_key.key,
            value: Bytes::from_static(REVOKE),
            ignore_lease: true,
            ..Default::default()
        }))],
        failure: Vec::new(),
    }
}

/// Returns a comparison that holds if the key has this create revision; 0 means that the key does not exist.
fn created_at(key: Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key,
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
    }
}

fn operation(request: Request) -> pb::RequestOp {
    let request = Some(request);
    pb::RequestOp { request }
}

/// Unwraps the response to a successful transaction from [`guard`]: returns the response to the client's own request,
/// with the header of that transaction.
fn inner_response(mut txn: pb::TxnResponse) -> Result<Bytes, Status> {
    let header = txn.header;
    match txn.responses.pop().and_then(|operation| operation.response) {
        Some(Response::ResponsePut(put)) => Ok(encode(&pb::PutResponse { header, ..put })),
        Some(Response::ResponseDeleteRange(delete)) => {
            Ok(encode(&pb::DeleteRangeResponse { header, ..delete }))
        }
        Some(Response::ResponseTxn(txn)) => Ok(encode(&pb::TxnResponse { header, ..txn })),
        _ => Err(Status::new(
            Code::Internal,
            "the member's response to a transaction lacks the result of its write",
        )),
    }
}
