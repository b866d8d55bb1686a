//! The member of a shadow, as its follower writes and reads it.
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_core::{ApplyResult, Handles, Proposal, Request, Submission, SubmitResult, Token};
use quorate_disk::PinnedDisk;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::{LeaseId, etcdserverpb as pb};
use quorate_shadow::{Accounts, stored_leases};

use crate::queue::LocalClient;

/// Most requests that are submitted together.
const SUBMITTED_MAX: usize = 4_096;

#[derive(Clone)]
pub(super) struct OwnMember {
    pub(super) handles: Handles,
    pub(super) client: LocalClient,
    pub(super) disk: Arc<PinnedDisk>,
    /// The data directory, and that of the WAL if it is apart.
    pub(super) dirs: Arc<[PathBuf]>,
}

impl OwnMember {
    /// Proposes requests as root, in batches, and stops after the first batch with a failure. Returns the revision of
    /// each transaction, 0 for each other request, or the error.
    pub(super) async fn write(&self, mut requests: Vec<Request>) -> Vec<Result<i64, String>> {
        // The source may be on the same disk, which the shadow must not fill.
        for dir in self.dirs.iter() {
            if let Err(error) = self.disk.check_spare_space(dir, 0) {
                return vec![Err(error.to_string())];
            }
        }
        let mut results = Vec::new();
        while !requests.is_empty() && results.iter().all(Result::is_ok) {
            let identity = self.handles.auth.root_identity();
            let to_submission = |request| {
                let identity = identity.clone();
                move |token| {
                    Submission::Propose(Proposal {
                        token,
                        request,
                        raw: None,
                        identity,
                        added_bytes: 0,
                    })
                }
            };
            let batch_len = requests.len().min(SUBMITTED_MAX);
            let batch = requests.drain(..batch_len).map(to_submission);
            let submitted = self.client.request_all(batch).await;
            results.extend(submitted.into_iter().map(|result| match result {
                SubmitResult::Applied(ApplyResult::Txn(txn)) => Ok(txn.revision),
                SubmitResult::Failed(error) => Err(error.to_string()),
                _ => Ok(0),
            }));
        }
        results
    }

    /// Clears `NOSPACE` alarms, which would reject all puts, and waits for all earlier writes by proposing an empty
    /// transaction. Returns the TTL of each lease.
    pub(super) async fn settle(&self) -> Result<BTreeMap<i64, i64>, String> {
        let alarms = self.handles.view.alarms();
        let disarm = alarms
            .iter()
            .filter(|alarm| match alarm.alarm() {
                pb::AlarmType::Nospace => true,
                pb::AlarmType::Corrupt | pb::AlarmType::None => false,
            })
            .map(|alarm| {
                let action = AlarmAction::Deactivate.into();
                Request::Alarm(pb::AlarmRequest {
                    action,
                    member_id: alarm.member_id,
                    alarm: alarm.alarm,
                })
            });
        let requests = disarm.chain([Request::Txn(pb::TxnRequest::default())]);
        for result in self.write(requests.collect()).await {
            result?;
        }
        stored_leases(&self.handles.live.backend()).map_err(|error| error.to_string())
    }

    pub(super) fn accounts(&self) -> Result<Accounts, String> {
        Accounts::of_backend(&self.handles.live.backend()).map_err(|error| error.to_string())
    }

    /// Returns those of the leases that are known to have no keys.
    pub(super) async fn unused(&self, ids: Vec<i64>) -> Vec<i64> {
        let ask = |id: i64| {
            move |token: Token| Submission::LeaseKeys {
                token,
                id: Some(LeaseId(id)),
            }
        };
        let results = self.client.request_all(ids.iter().copied().map(ask)).await;
        let is_unused = |result: &SubmitResult| matches!(result, SubmitResult::LeaseKeys(keys) if keys.is_empty());
        ids.into_iter()
            .zip(results)
            .filter(|(_, result)| is_unused(result))
            .map(|(id, _)| id)
            .collect()
    }
}
