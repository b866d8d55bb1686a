//! The cluster as the store of an undo.

use std::time::Duration;

use prost::Message as _;
use quorate_client::RetryPolicy;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse, TxnRequest,
    TxnResponse,
};
use quorate_undo::{FileError, Sent, Store};

use super::pages;
use crate::cli::invocation::Connected;
use crate::failure::{Failure, Outcome};
use crate::shared::refusal::Refusal;
use crate::spool;

pub(super) struct Cluster<'a>(pub(super) &'a Connected);

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        spool::failed(error.0)
    }
}

impl Store for Cluster<'_> {
    type Error = Failure;

    async fn range(&self, request: &RangeRequest) -> Outcome<Option<RangeResponse>> {
        match pages::range(self.0, request).await {
            Ok(response) => Ok(Some(response)),
            Err(error) if Refusal::of(&error) == Some(Refusal::PermissionDenied) => Ok(None),
            Err(error) => Err(Failure::from(error)),
        }
    }

    async fn txn(&self, request: &TxnRequest) -> Outcome<Sent> {
        let ctx = self.0;
        // The transaction is safe to retry, because its comparisons fail once it has been applied.
        let call = ctx
            .client
            .call("KV/Txn", request, ctx.deadline(), RetryPolicy::Repeatable);
        let error = match call.await {
            Ok(TxnResponse {
                succeeded: false, ..
            }) => return Ok(Sent::Conflict),
            Ok(TxnResponse { header, .. }) => {
                return Ok(Sent::Written(header.unwrap_or_default().revision));
            }
            Err(error) => error,
        };
        match Refusal::of(&error) {
            Some(Refusal::LeaseEnded) => Ok(Sent::LeaseEnded),
            Some(refusal) => Ok(Sent::Refused(
                refusal.explain(request.encoded_len(), first_lease(request)),
            )),
            None => Err(Failure::from(error)),
        }
    }

    async fn has_lease(&self, id: i64) -> Outcome<bool> {
        let ctx = self.0;
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let call = ctx.read("Lease/LeaseTimeToLive", request, ctx.deadline());
        let lease: LeaseTimeToLiveResponse = call.await?;
        Ok(lease.ttl >= 0)
    }

    async fn pause(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

/// Returns the lease with which a transaction writes its first key.
fn first_lease(request: &TxnRequest) -> i64 {
    match request.success.first().and_then(|op| op.request.as_ref()) {
        Some(Request::RequestPut(put)) => put.lease,
        _ => 0,
    }
}
