//! Writes a plan, in transactions that succeed only if none of their keys has changed since the plan was made.
//!
//! Each object of Kubernetes gets a revision of its own. Its clients resume a watch after the revision of the last event that they
//! have seen, and would miss the other events of that revision.
use std::time::Duration;

use prost::Message as _;
use quorate_kubernetes::{Identity, Origin, is_terminating};
use quorate_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};

use crate::change_file::Change;
use crate::difference::contents;
use crate::plan::{Object, order};
use crate::store::{Lookup, look_up};
use crate::{Decision, Plan, Reason, Sent, Store};

/// Largest number of keys in a transaction, and the size from which it gets no further one. Both fit etcd's defaults.
const BATCH_KEYS_MAX: usize = 128;
const BATCH_BYTES: usize = 512 << 10;
/// Time in which the controllers of Kubernetes see a write.
const CONTROLLER_PAUSE: Duration = Duration::from_secs(1);
/// Time in which the garbage collector deletes an object that it takes for an orphan.
const COLLECTION_TIME: Duration = Duration::from_secs(3);

/// Most pauses in which a pod may end. A controller that waits to see a pod gives that up after these five minutes.
const POD_PAUSES_MAX: usize = 300;

/// Most times that such an object is written again. Its owner may really be missing.
const REWRITES_MAX: usize = 2;

/// Learns of the results while a plan is applied.
pub trait Observer {
    /// Takes note that a number of further keys were written. The revision is 0 if it is unknown.
    fn written(&mut self, keys: usize, revision: i64);

    /// Takes note that a key of the plan is not as planned, with the decision that replaces the earlier one.
    fn revised(&mut self, key: &[u8], decision: &Decision);
}

/// Writes all keys of a plan that can be written, except those of [`replace_pods`].
///
/// # Errors
/// The store or the temporary file fails. Each key then has its old or its previous value.
///
/// # Cancel safety
/// The same holds if it is dropped.
pub async fn apply<S: Store>(
    store: &S,
    plan: &mut Plan,
    observer: &mut impl Observer,
) -> Result<(), S::Error> {
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    for position in &plan.keys {
        let change = plan.file.read_at(*position)?;
        batch_bytes += change.encoded_len();
        batch.push(change);
        if batch.len() >= BATCH_KEYS_MAX || batch_bytes >= BATCH_BYTES {
            write_batch(store, &std::mem::take(&mut batch), observer).await?;
            batch_bytes = 0;
        }
    }
    write_batch(store, &batch, observer).await?;

    let mut endangered = Vec::new();
    for (number, step) in order(&plan.objects, &plan.stopped).into_iter().enumerate() {
        if number > 0 {
            store.pause(CONTROLLER_PAUSE).await;
        }
        for object in step.into_iter().map(|index| &plan.objects[index]) {
            let change = plan.file.read_at(object.position)?;
            if write_object(store, object, &change, observer).await? && may_be_collected(object) {
                endangered.push(object);
            }
        }
    }
    // The garbage collector may see a dependent before its owner, and then remembers that the owner was deleted.
    for rewrites in 0..=REWRITES_MAX {
        if !endangered.is_empty() {
            store.pause(COLLECTION_TIME).await;
        }
        for object in std::mem::take(&mut endangered) {
            if has_stayed(store, object).await? {
                continue;
            }
            let change = plan.file.read_at(object.position)?;
            if rewrites < REWRITES_MAX
                && let Ok(revision) = write_one(store, &change).await?
            {
                observer.written(0, revision);
                endangered.push(object);
            } else {
                observer.revised(&object.key, &Decision::Leave(Reason::DeletedAgain));
            }
        }
    }
    Ok(())
}

/// Waits for the end of each terminating pod of a plan, and then creates it. Removing its mark would not stop its kubelet.
///
/// # Errors
/// The store or the temporary file fails.
///
/// # Cancel safety
/// It can be dropped at any time.
pub async fn replace_pods<S: Store>(
    store: &S,
    mut plan: Plan,
    observer: &mut impl Observer,
) -> Result<(), S::Error> {
    let mut waiting = plan.ending_pods;
    for _ in 0..POD_PAUSES_MAX {
        for pod in std::mem::take(&mut waiting) {
            if let Lookup::Found(now) = look_up(store, &pod.key).await?
                && is_terminating(&now.value)
            {
                waiting.push(pod);
                continue;
            }
            let change = Change {
                seen_revision: 0,
                ..plan.file.read_at(pod.position)?
            };
            write_object(store, &pod, &change, observer).await?;
        }
        if waiting.is_empty() {
            return Ok(());
        }
        store.pause(CONTROLLER_PAUSE).await;
    }
    for pod in waiting {
        observer.revised(&pod.key, &Decision::Leave(Reason::IsEnding));
    }
    Ok(())
}

/// Writes an object, and reports the result. Returns true if it was written.
async fn write_object<S: Store>(
    store: &S,
    object: &Object,
    change: &Change,
    observer: &mut impl Observer,
) -> Result<bool, S::Error> {
    let result = write_one(store, change).await?;
    match &result {
        Ok(revision) => observer.written(1, *revision),
        Err(Decision::Leave(Reason::ChangedMeanwhile)) => {
            let decision = Decision::leave(object.origin, Reason::ChangedMeanwhile);
            observer.revised(&object.key, &decision);
        }
        Err(decision) => observer.revised(&object.key, decision),
    }
    Ok(result.is_ok())
}

/// Writes changes in one transaction. If that fails, it is halved repeatedly, so that all keys are written except those that cause it.
async fn write_batch<S: Store>(
    store: &S,
    changes: &[Change],
    observer: &mut impl Observer,
) -> Result<(), S::Error> {
    let mut parts = vec![changes];
    while let Some(part) = parts.pop() {
        match part {
            [] => {}
            [change] => match write_one(store, change).await? {
                Ok(revision) => observer.written(1, revision),
                Err(decision) => observer.revised(&change.key, &decision),
            },
            _ => match store.txn(&txn_of(part)).await? {
                Sent::Written(revision) => observer.written(part.len(), revision),
                Sent::Conflict | Sent::LeaseEnded | Sent::Refused(_) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
            },
        }
    }
    Ok(())
}

/// Writes one key. Returns the revision, or the decision that replaces the write.
async fn write_one<S: Store>(
    store: &S,
    change: &Change,
) -> Result<Result<i64, Decision>, S::Error> {
    Ok(
        match store.txn(&txn_of(std::slice::from_ref(change))).await? {
            Sent::Written(revision) => Ok(revision),
            Sent::LeaseEnded => Err(Decision::SkipExpired),
            Sent::Refused(text) => Err(Decision::Leave(Reason::Refused(text))),
            // The comparison also fails if an earlier attempt has written the key.
            Sent::Conflict => match look_up(store, &change.key).await? {
                Lookup::Found(now) if contents(Some(&now)) == contents(change.old.as_ref()) => {
                    Ok(now.mod_revision)
                }
                Lookup::Missing if change.old.is_none() => Ok(0),
                _ => Err(Decision::Leave(Reason::ChangedMeanwhile)),
            },
        },
    )
}

/// Returns true for an object that is created, holds data, and may have an owner.
fn may_be_collected(object: &Object) -> bool {
    let may_have_owner = object
        .identity
        .as_ref()
        .is_none_or(|identity| !identity.owners.is_empty());
    object.decision == Decision::Create && object.origin == Origin::Data && may_have_owner
}

async fn has_stayed<S: Store>(store: &S, object: &Object) -> Result<bool, S::Error> {
    let Lookup::Found(now) = look_up(store, &object.key).await? else {
        return Ok(false);
    };
    Ok(match (&object.identity, Identity::of(&now.value)) {
        (Some(old), Some(now)) => old.uid == now.uid && (old.is_terminating || !now.is_terminating),
        (old, _) => old.is_none(),
    })
}

fn txn_of(changes: &[Change]) -> TxnRequest {
    TxnRequest {
        compare: changes.iter().map(guard).collect(),
        success: changes.iter().map(operation).collect(),
        failure: Vec::new(),
    }
}

/// Returns the comparison that holds if the key has not been modified since the plan was made.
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
