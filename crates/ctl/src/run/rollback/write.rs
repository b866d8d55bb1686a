//! Writes the changes in transactions that succeed only if none of their keys has changed since it was read.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_client::RetryPolicy;
use quorate_kubernetes::{Step, order};
use quorate_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, TxnResponse,
};
use tokio::sync::Mutex;

use super::change_file::Change;
use super::changes::Changes;
use super::collected;
use super::earlier::contents;
use super::pages;
use super::report::Report;
use crate::failure::{Failure, Outcome};
use crate::run::invocation::{Connected, to_failure};
use crate::run::refusal::Refusal;
use crate::terminal::show_progress;

/// Largest number of keys in a transaction, and the size from which it gets no further one. Both fit etcd's defaults.
const BATCH_KEYS_MAX: usize = 128;
const BATCH_BYTES: usize = 512 << 10;
/// Time in which the controllers of Kubernetes see a write.
const CONTROLLER_PAUSE: Duration = Duration::from_secs(1);

/// Numbers of the keys that were left as they are, except those whose lease has ended.
#[derive(Default)]
pub(super) struct Left {
    changed_meanwhile: u64,
    refused: u64,
}

impl Left {
    pub(super) fn has_refused(&self) -> bool {
        self.refused > 0
    }

    /// Fails if any key was refused or was changed by another client, with advice for each case.
    pub(super) fn into_outcome(self, keeps_later_writes: bool) -> Outcome {
        let changed = self.changed_meanwhile;
        if self.refused > 0 {
            return Err(Failure::error(format!(
                "keys that could not be written: {}; see the lines that start with `left` for the reasons",
                self.refused + changed
            )));
        }
        if changed > 0 {
            let advice = match keeps_later_writes {
                true => "to compare them again",
                false => "to overwrite those changes too",
            };
            return Err(Failure::error(format!(
                "keys skipped because another client changed them: {changed}; rerun the command {advice}"
            )));
        }
        Ok(())
    }
}

/// Collects changes, and writes them in batches.
pub(super) struct Writer<'a> {
    pub(super) ctx: &'a Connected,
    pub(super) report: &'a mut Report,
    /// Held from the deletion of replaced keys until they are created again. A signal waits for it.
    replacing: &'a Mutex<()>,
    batch: Vec<Change>,
    batch_bytes: usize,
    left: Left,
    total: u64,
    /// The revisions of its transactions.
    pub(super) revisions: Vec<i64>,
}

/// The result of a transaction.
enum Sent {
    /// Its keys are written, in this revision.
    Written(i64),
    Refused(Refusal),
}

/// Writes all changes. Keys that cannot be written are listed in the report, and counted in the result.
pub(super) async fn write_all(writer: &mut Writer<'_>, mut changes: Changes) -> Outcome<Left> {
    writer.total = writer.report.written + changes.counts.total();
    for step in order(&changes.objects) {
        match step {
            Step::Objects(objects) => {
                let mut read =
                    |object: &usize| changes.object_file.read_at(changes.positions[*object]);
                for part in objects.chunks(BATCH_KEYS_MAX) {
                    let together = part.iter().map(&mut read).collect::<Outcome<_>>()?;
                    writer.add_together(together).await?;
                }
            }
            Step::OtherKeys => {
                changes.other_file.rewind()?;
                while let Some(change) = changes.other_file.read_next()? {
                    writer.add(change).await?;
                }
            }
            Step::Pause => {
                writer.flush().await?;
                tokio::time::sleep(CONTROLLER_PAUSE).await;
            }
        }
    }
    writer.flush().await?;
    show_progress("");
    let left = std::mem::take(&mut writer.left);
    // A key that was left belongs to somebody else.
    if left.changed_meanwhile + left.refused == 0 {
        let objects = changes.objects.iter().zip(changes.positions);
        let endangered = objects.filter(|(object, _)| object.may_be_collected());
        let positions = Vec::from_iter(endangered.map(|(_, position)| position));
        collected::write_again(writer, &mut changes.object_file, &positions).await?;
    }
    Ok(left)
}

/// Returns the deletion of the key that a change replaces.
fn deletion_before(change: &Change) -> Change {
    Change {
        key: change.key.clone(),
        seen_revision: change.seen_revision,
        ..Change::default()
    }
}

fn txn_of(changes: &[Change]) -> TxnRequest {
    TxnRequest {
        compare: changes.iter().map(guard).collect(),
        success: changes.iter().map(operation).collect(),
        failure: Vec::new(),
    }
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        ctx: &'a Connected,
        report: &'a mut Report,
        replacing: &'a Mutex<()>,
    ) -> Self {
        Self {
            ctx,
            report,
            replacing,
            batch: Vec::new(),
            batch_bytes: 0,
            left: Left::default(),
            total: 0,
            revisions: Vec::new(),
        }
    }

    /// Writes a key once more, unless it is changed meanwhile. It is neither counted nor listed.
    pub(super) async fn rewrite(&mut self, mut change: Change) -> Outcome {
        let _replacing = self.replacing.lock().await;
        let mut steps = Vec::new();
        if change.is_replacement {
            steps.push(deletion_before(&change));
            change.seen_revision = 0;
        }
        steps.push(change);
        for step in steps.chunks(1) {
            match send_txn(self.ctx, &txn_of(step), step).await? {
                Sent::Written(revision) => self.revisions.push(revision),
                Sent::Refused(_) => break,
            }
        }
        Ok(())
    }

    /// Adds changes, and begins a new batch for them unless they fit into this one.
    async fn add_together(&mut self, changes: Vec<Change>) -> Outcome {
        let bytes: usize = changes.iter().map(Change::encoded_len).sum();
        let has_room = self.batch.len() + changes.len() <= BATCH_KEYS_MAX
            && self.batch_bytes + bytes <= BATCH_BYTES;
        if !has_room {
            self.flush().await?;
        }
        for change in changes {
            self.add(change).await?;
        }
        Ok(())
    }

    async fn add(&mut self, change: Change) -> Outcome {
        self.batch_bytes += change.encoded_len();
        self.batch.push(change);
        if self.batch.len() >= BATCH_KEYS_MAX || self.batch_bytes >= BATCH_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    /// Writes the batch.
    async fn flush(&mut self) -> Outcome {
        let mut batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let written = self.write_batch(&mut batch).await;
        if written.is_err() {
            for change in batch.iter().filter(|change| change.is_replacement) {
                let reason = "it may be deleted and not created again; roll it back without --until-revision";
                self.report.list_left(&change.key, reason.to_owned());
            }
        }
        show_progress(&format!(
            "writing: {} of {} keys",
            self.report.written, self.total
        ));
        written
    }

    /// Writes changes. One transaction cannot delete and create a key, so the keys that they replace are deleted before.
    async fn write_batch(&mut self, batch: &mut Vec<Change>) -> Outcome {
        let replacements = batch.iter().filter(|change| change.is_replacement);
        let deletions = Vec::from_iter(replacements.map(deletion_before));
        let _replacing = match deletions.is_empty() {
            true => None,
            false => Some(self.replacing.lock().await),
        };
        let undeleted = self.write(&deletions, false).await?;
        batch.retain(|change| !undeleted.contains(&change.key));
        for change in batch.iter_mut().filter(|change| change.is_replacement) {
            change.seen_revision = 0;
        }
        self.write(batch, true).await.map(drop)
    }

    /// Writes changes in one transaction. If that is refused, it is halved repeatedly, so that all keys are written except those that
    /// cause the refusal. Reports and returns these. The others count as written if this write `is_final` for them.
    async fn write(&mut self, changes: &[Change], is_final: bool) -> Outcome<Vec<Bytes>> {
        let mut refused = Vec::new();
        let mut parts = Vec::from_iter([changes].into_iter().filter(|all| !all.is_empty()));
        while let Some(part) = parts.pop() {
            let request = txn_of(part);
            let refusal = match send_txn(self.ctx, &request, part).await? {
                Sent::Written(revision) => {
                    self.revisions.push(revision);
                    self.report.written += if is_final { part.len() as u64 } else { 0 };
                    continue;
                }
                Sent::Refused(refusal) => refusal,
            };
            let [change] = part else {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
                continue;
            };
            match refusal {
                // The key would have been deleted with its lease, so this is not a failure of the command.
                Refusal::LeaseEnded => {}
                Refusal::ChangedMeanwhile => self.left.changed_meanwhile += 1,
                _ => self.left.refused += 1,
            }
            let lease = change.old.as_ref().map_or(0, |old| old.lease);
            let mut reason = refusal.explain(request.encoded_len(), lease);
            if change.is_replacement {
                reason += "; the key that had taken its name is deleted";
            }
            self.report.list_left(&change.key, reason);
            refused.push(change.key.clone());
        }
        Ok(refused)
    }
}

/// Sends the transaction that writes `changes`. An error that any other keys would get too is a failure.
async fn send_txn(ctx: &Connected, request: &TxnRequest, changes: &[Change]) -> Outcome<Sent> {
    // The transaction is safe to retry, because its comparisons fail once it has been applied.
    let call = ctx
        .client
        .call("KV/Txn", request, ctx.deadline(), RetryPolicy::Repeatable);
    let response: TxnResponse = match call.await {
        Ok(response) => response,
        Err(error) => {
            return Refusal::of(&error)
                .map(Sent::Refused)
                .ok_or_else(|| to_failure(error));
        }
    };
    if response.succeeded {
        return Ok(Sent::Written(response.header.unwrap_or_default().revision));
    }
    // The comparison also fails if an earlier attempt has written the key. That is checked only for a single key,
    // because the caller splits a larger batch and sends its parts again.
    if let [change] = changes {
        let now = pages::current(ctx, &change.key).await?;
        if contents(now.as_ref()) == contents(change.old.as_ref()) {
            return Ok(Sent::Written(now.map_or(0, |kv| kv.mod_revision)));
        }
    }
    Ok(Sent::Refused(Refusal::ChangedMeanwhile))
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
