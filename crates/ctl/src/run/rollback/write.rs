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
use crate::failure::Outcome;
use crate::run::invocation::{Connected, to_failure};
use crate::terminal::{escape_name, print, show_progress};

/// Largest number of keys in a transaction, and the size from which it gets no further one. Both fit etcd's defaults.
const BATCH_KEYS_MAX: usize = 128;
const BATCH_BYTES: usize = 512 << 10;
const LEASE_NOT_FOUND: &str = "etcdserver: requested lease not found";
/// Parts of the errors after which a smaller transaction may succeed.
const TOO_LARGE: [&str; 3] = [
    "too many operations",
    "request is too large",
    "larger than max",
];

/// Numbers of the keys that were left as they are.
#[derive(Default)]
pub(super) struct Left {
    pub(super) changed_meanwhile: u64,
    pub(super) lease_ended: u64,
}

/// Writes all changes, and lists the keys that it leaves.
pub(super) async fn write_all(s: &Connected, mut changes: Changes) -> Outcome<Left> {
    let (mut left, mut done, total) = (Left::default(), 0, changes.counts.total());
    loop {
        let (mut batch, mut bytes) = (Vec::new(), 0);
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
        write_batch(s, &batch, &mut left).await?;
        done += batch.len();
        show_progress(&format!("writing: {done} of {total} keys"));
    }
}

/// Writes a batch. One that is refused is halved until the keys are found that cause it.
async fn write_batch(s: &Connected, batch: &[Change], left: &mut Left) -> Outcome {
    let mut parts = vec![batch];
    while let Some(part) = parts.pop() {
        let request = TxnRequest {
            compare: part.iter().map(guard).collect(),
            success: part.iter().map(operation).collect(),
            failure: Vec::new(),
        };
        // The guards keep a repeated call from writing twice.
        let call = s.client.call::<_, TxnResponse>(
            "KV/Txn",
            &request,
            s.deadline(),
            RetryPolicy::Repeatable,
        );
        let has_lease = match call.await {
            Ok(response) if response.succeeded => continue,
            Ok(_) => true,
            Err(error) if error.is(LEASE_NOT_FOUND) => false,
            Err(error)
                if part.len() > 1
                    && TOO_LARGE
                        .iter()
                        .any(|text| error.to_string().contains(text)) =>
            {
                true
            }
            Err(error) => return Err(to_failure(error)),
        };
        let (reason, count) = match part {
            [_] if !has_lease => ("its lease has ended", &mut left.lease_ended),
            [change] if is_done(s, change).await? => continue,
            [_] => ("it was changed meanwhile", &mut left.changed_meanwhile),
            _ => {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
                continue;
            }
        };
        *count += 1;
        show_progress("");
        print(
            &[
                b"left   ",
                &*escape_name(&part[0].key),
                b": ",
                reason.as_bytes(),
                b"\n",
            ]
            .concat(),
        );
    }
    Ok(())
}

/// Returns true if a key is as it should be, for example after a call whose response was lost.
async fn is_done(s: &Connected, change: &Change) -> Outcome<bool> {
    let request = RangeRequest {
        key: change.key.clone(),
        ..RangeRequest::default()
    };
    let now = range(s, &request).await.map_err(to_failure)?.kvs.pop();
    Ok(now.map(|kv| (kv.value, kv.lease)) == change.old.clone().map(|kv| (kv.value, kv.lease)))
}

fn guard(change: &Change) -> Compare {
    Compare {
        key: change.key.clone(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(change.seen_revision)),
        ..Compare::default()
    }
}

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
