//! Writes the changes in transactions that succeed only if none of their keys has changed since it was read.

use prost::Message as _;
use quorate_client::RetryPolicy;
use quorate_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};

use super::changes::{Change, Changes};
use super::pages::range;
use super::report::Report;
use crate::failure::{Failure, Outcome};
use crate::run::invocation::{Connected, to_failure};
use crate::run::refusal::Refusal;
use crate::terminal::show_progress;

/// Largest number of keys in a transaction, and the size from which it gets no further one. Both fit etcd's defaults.
const BATCH_KEYS_MAX: usize = 128;
const BATCH_BYTES: usize = 512 << 10;

/// Numbers of the keys that were left as they are, except those whose lease has ended.
#[derive(Default)]
pub(super) struct Left {
    changed_meanwhile: u64,
    refused: u64,
}

impl Left {
    /// Fails if any key was refused or was changed by another client, with advice for each case.
    pub(super) fn into_outcome(self) -> Outcome {
        let changed = self.changed_meanwhile;
        if self.refused > 0 {
            return Err(Failure::error(format!(
                "keys that could not be written: {}; see the lines that start with `left` for the reasons",
                self.refused + changed
            )));
        }
        if changed > 0 {
            return Err(Failure::error(format!(
                "keys skipped because another client changed them: {changed}; rerun the command to overwrite those changes too"
            )));
        }
        Ok(())
    }
}

/// Writes all changes in batches. Keys that cannot be written are listed in `report`, and counted in the result.
pub(super) async fn write_all(
    ctx: &Connected,
    mut changes: Changes,
    report: &mut Report,
) -> Outcome<Left> {
    let mut left = Left::default();
    let mut done = 0;
    let total = changes.counts.total();
    loop {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_KEYS_MAX
            && bytes < BATCH_BYTES
            && let Some(change) = changes.take_next()?
        {
            bytes += change.encoded_len();
            batch.push(change);
        }
        if batch.is_empty() {
            show_progress("");
            return Ok(left);
        }
        write_batch(ctx, &batch, &mut left, report).await?;
        done += batch.len();
        show_progress(&format!("writing: {done} of {total} keys"));
    }
}

/// Writes a batch in one transaction. If that is refused, it is halved repeatedly, so that all keys are written except
/// those that cause the refusal. These are counted in `left` and listed in `report`.
async fn write_batch(
    ctx: &Connected,
    batch: &[Change],
    left: &mut Left,
    report: &mut Report,
) -> Outcome {
    let mut parts = vec![batch];
    while let Some(part) = parts.pop() {
        let request = TxnRequest {
            compare: part.iter().map(guard).collect(),
            success: part.iter().map(operation).collect(),
            failure: Vec::new(),
        };
        let Some(refusal) = send_txn(ctx, &request, part).await? else {
            report.written += part.len() as u64;
            continue;
        };
        let [change] = part else {
            let (first, second) = part.split_at(part.len() / 2);
            parts.extend([second, first]);
            continue;
        };
        match refusal {
            // The key would have been deleted with its lease, so this is not a failure of the command.
            Refusal::LeaseEnded => {}
            Refusal::ChangedMeanwhile => left.changed_meanwhile += 1,
            _ => left.refused += 1,
        }
        let lease = change.old.as_ref().map_or(0, |old| old.lease);
        report.list_left(&change.key, refusal.explain(request.encoded_len(), lease));
    }
    Ok(())
}

/// Sends the transaction that writes `changes`. Returns the reason if it is refused because of its keys, and `None` if
/// they are written.
async fn send_txn(
    ctx: &Connected,
    request: &TxnRequest,
    changes: &[Change],
) -> Outcome<Option<Refusal>> {
    // The transaction is safe to retry, because its comparisons fail once it has been applied.
    let call = ctx
        .client
        .call("KV/Txn", request, ctx.deadline(), RetryPolicy::Repeatable);
    let response: TxnResponse = match call.await {
        Ok(response) => response,
        Err(error) => {
            return Refusal::of(&error)
                .map(Some)
                .ok_or_else(|| to_failure(error));
        }
    };
    if response.succeeded {
        return Ok(None);
    }
    // The comparison also fails if an earlier attempt has written the key. That is checked only for a single key,
    // because the caller splits a larger batch and sends its parts again.
    if let [change] = changes
        && is_done(ctx, change).await?
    {
        return Ok(None);
    }
    Ok(Some(Refusal::ChangedMeanwhile))
}

/// Returns true if a key is as it should be, for example after a call whose response was lost.
async fn is_done(ctx: &Connected, change: &Change) -> Outcome<bool> {
    let request = RangeRequest {
        key: change.key.clone(),
        ..RangeRequest::default()
    };
    let now = range(ctx, &request).await.map_err(to_failure)?.kvs.pop();
    Ok(now.map(|kv| (kv.value, kv.lease)) == change.old.clone().map(|kv| (kv.value, kv.lease)))
}

/// Returns the comparison that holds if the key has not been modified since the difference was computed.
fn guard(change: &Change) -> Compare {
    Compare {
        key: change.key.clone(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(change.seen_revision)),
        ..Compare::default()
    }
}

/// Returns the request that puts the old value back, or deletes a key that did not exist then.
fn operation(change: &Change) -> RequestOp {
    let key = change.key.clone();
    let request = match &change.old {
        Some(old) => Request::RequestPut(PutRequest {
            key,
            value: old.value.clone(),
            lease: old.lease,
            ..PutRequest::default()
        }),
        None => Request::RequestDeleteRange(DeleteRangeRequest {
            key,
            ..DeleteRangeRequest::default()
        }),
    };
    RequestOp {
        request: Some(request),
    }
}
