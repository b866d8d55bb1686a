//! Charges the memory of a decoded request before a service decodes it. A list of empty messages takes a hundred times its size.
use std::rc::Rc;

use bytes::Bytes;
use quorate_proto::decoded_txn_bytes;

use crate::call::Call;
use crate::method::Method;
use crate::request_budget::RequestQuota;
use crate::service_api::{Service, UnaryResponse};

/// Decoded size up to which a request counts only as an open call, in bytes.
const FREE_BYTES: usize = 4 << 10;

/// Most memory for each byte of a list of strings. An empty one has two bytes, and the list may have twice the room that it needs.
const STRING_LIST_FACTOR: usize = size_of::<String>();

/// Memory of a request until its response, as a multiple of its decoded form. A put also has its row, its event and its result.
const WORK_FACTOR: usize = 4;

/// Passes a unary request to the service. If its decoded form may exceed `FREE_BYTES`, the call first waits for that
/// memory from `quota`, and holds it until the response is ready.
pub(crate) fn call<S: Service>(
    service: &Rc<S>,
    quota: &Rc<RequestQuota>,
    method: Method,
    call: Call,
    request: Bytes,
) -> UnaryResponse {
    // No other request has a list of messages or strings.
    let decoded_bytes = match method {
        Method::KvTxn => decoded_txn_bytes(&request),
        Method::ClusterMemberAdd | Method::ClusterMemberUpdate => {
            request.len().saturating_mul(STRING_LIST_FACTOR)
        }
        _ => 0,
    };
    if decoded_bytes <= FREE_BYTES {
        return service.unary(method, call, request);
    }
    let service = service.clone();
    let quota = quota.clone();
    UnaryResponse::later(async move {
        let _memory = quota.take_decoded(decoded_bytes * WORK_FACTOR).await?;
        service.unary(method, call, request).wait().await
    })
}
