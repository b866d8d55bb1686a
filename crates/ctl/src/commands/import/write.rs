//! Writes the keys of an import.

use bytes::Bytes;
use prost::Message;
use quorate_client::{CallError, RetryPolicy};
use quorate_insight::text::escape;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::mvccpb::KeyValue;

use super::OVERWRITE;
use crate::cli::invocation::Connected;
use crate::failure::{Failure, Outcome};
use crate::shared::refusal::Refusal;

/// A key with its value.
type Pair = (Bytes, Bytes);

/// Outcome of an import so far.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) written: usize,
    pub(super) equal: usize,
    pub(super) different: usize,
    pub(super) first_different: Option<Bytes>,
}

impl Counts {
    /// Creates the missing keys of a batch in one transaction, then handles the existing ones, and updates the counts.
    ///
    /// If the cluster refuses the batch because of some key, writes one key at a time. A single key that is too large
    /// for a transaction is written with a plain put.
    pub(super) async fn write(&mut self, ctx: &Connected, batch: &[Pair]) -> Outcome {
        let creations = batch.iter().map(|(key, value)| create(key, value));
        let written = match txn(ctx, creations.collect()).await {
            Ok(responses) => self.replace(ctx, batch, responses).await,
            Err(error) => match Refusal::of(&error) {
                Some(_) if batch.len() > 1 => {
                    for single in batch.chunks(1) {
                        Box::pin(self.write(ctx, single)).await?;
                    }
                    Ok(())
                }
                Some(Refusal::TooLargeForClient | Refusal::TooLargeForCluster) => {
                    self.write_without_txn(ctx, &batch[0]).await
                }
                _ => Err(error),
            },
        };
        written.map_err(|error| self.failure(&batch[0], &error))
    }

    /// Counts the keys of `batch` by the `responses` to their `create` operations. With `--overwrite`, replaces the
    /// values of existing keys that differ, in a second transaction.
    async fn replace(
        &mut self,
        ctx: &Connected,
        batch: &[Pair],
        responses: Vec<pb::ResponseOp>,
    ) -> Result<(), CallError> {
        let mut replacements = Vec::new();
        for ((key, value), response) in batch.iter().zip(responses) {
            let Some(kv) = existing(response) else {
                self.written += 1;
                continue;
            };
            let is_kept = self.count_if_kept(ctx, &kv, value);
            if !is_kept {
                replacements.push(op(Request::RequestPut(put(key, value, Some(&kv)))));
            }
        }
        self.written += txn(ctx, replacements).await?.len();
        Ok(())
    }

    /// Writes a key with a separate read and put, for a value so large that the request has no room for a comparison.
    async fn write_without_txn(
        &mut self,
        ctx: &Connected,
        (key, value): &Pair,
    ) -> Result<(), CallError> {
        let response: pb::RangeResponse = call(ctx, "KV/Range", get(key)).await?;
        let existing = response.kvs.first();
        if let Some(kv) = existing
            && self.count_if_kept(ctx, kv, value)
        {
            return Ok(());
        }
        let _: pb::PutResponse = call(ctx, "KV/Put", put(key, value, existing)).await?;
        self.written += 1;
        Ok(())
    }

    /// Returns true if an existing key stays as it is: it already has `value`, or `--overwrite` is not set. Such a key
    /// is counted.
    fn count_if_kept(&mut self, ctx: &Connected, existing: &KeyValue, value: &Bytes) -> bool {
        if existing.value == value {
            self.equal += 1;
        } else if ctx.flags.get(&OVERWRITE) {
            return false;
        } else {
            self.different += 1;
            self.first_different
                .get_or_insert_with(|| existing.key.clone());
        }
        true
    }

    /// Returns the failure of an import that has stopped at this key.
    fn failure(&self, (key, value): &Pair, error: &CallError) -> Failure {
        let cause = match Refusal::of(error) {
            Some(refusal) => refusal.explain(put(key, value, None).encoded_len(), 0),
            None => format!("{error}; run the command again to continue"),
        };
        Failure::error(format!(
            "stopped at {} after writing {} keys: {cause}",
            escape(key),
            self.written
        ))
    }
}

async fn call<A: Message + Default + 'static>(
    ctx: &Connected,
    method: &str,
    request: impl Message + Clone + 'static,
) -> Result<A, CallError> {
    ctx.client
        .call(method, &request, ctx.deadline(), RetryPolicy::NonRepeatable)
        .await
}

/// Runs operations in one transaction, and returns their responses.
async fn txn(
    ctx: &Connected,
    success: Vec<pb::RequestOp>,
) -> Result<Vec<pb::ResponseOp>, CallError> {
    if success.is_empty() {
        return Ok(Vec::new());
    }
    let request = pb::TxnRequest {
        success,
        ..Default::default()
    };
    let response: pb::TxnResponse = call(ctx, "KV/Txn", request).await?;
    Ok(response.responses)
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

/// Returns the request that puts a key. An `existing` one keeps its lease.
fn put(key: &Bytes, value: &Bytes, existing: Option<&KeyValue>) -> pb::PutRequest {
    pb::PutRequest {
        key: key.clone(),
        value: value.clone(),
        ignore_lease: existing.is_some_and(|kv| kv.lease != 0),
        ..Default::default()
    }
}

fn get(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.clone(),
        ..Default::default()
    }
}

/// Returns the operation that creates a key, or reads it if it exists.
fn create(key: &Bytes, value: &Bytes) -> pb::RequestOp {
    let is_missing = pb::Compare {
        key: key.clone(),
        target: pb::compare::CompareTarget::Create.into(),
        target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    op(Request::RequestTxn(pb::TxnRequest {
        compare: vec![is_missing],
        success: vec![op(Request::RequestPut(put(key, value, None)))],
        failure: vec![op(Request::RequestRange(get(key)))],
    }))
}

/// Returns the key that a [`create`] operation has found, or `None` if it has created the key.
fn existing(response: pb::ResponseOp) -> Option<KeyValue> {
    match response.response? {
        Response::ResponseTxn(mut txn) => existing(txn.responses.pop()?),
        Response::ResponseRange(mut range) => range.kvs.pop(),
        Response::ResponsePut(_) | Response::ResponseDeleteRange(_) => None,
    }
}
