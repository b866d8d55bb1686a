//! Performs the tasks of a [`MemberComparison`], which finds members whose state differs from that of a majority.
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ComparisonReport, ComparisonTask, MemberComparison, TaskResult, Verdict};
use quorate_net::ms;
use quorate_proto::MemberId;
use tokio::time::{Instant, sleep};

use super::digests::digest_responses;
use super::states::StateSummaries;
use crate::error::Failure;
use crate::peers::{ClusterClient, OwnReport};
use crate::queue::Event;

/// Topic of the message that tells a member that its state differs from that of a majority. The body is the index of the
/// capture, 8 bytes, big endian.
pub(crate) const DIVERGED_TOPIC: &str = "state-diverged";
/// Longest time that the leader waits until another member has checked itself.
const SELF_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Compares this member with the others. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Comparer {
    pub(crate) cluster: ClusterClient,
    pub(crate) summaries: StateSummaries,
    pub(crate) backup_report: OwnReport,
}

impl Comparer {
    /// Runs the comparisons while this member leads.
    pub(crate) async fn run(self) {
        self.run_comparison(MemberComparison::new(&self.cluster.view))
            .await;
    }

    /// Stops this member if its state at the index in `body` differs.
    pub(crate) async fn handle_diverged(&self, body: &[u8]) {
        if let Ok(index) = body.try_into().map(u64::from_be_bytes) {
            self.run_comparison(MemberComparison::self_check(index))
                .await;
        }
    }

    /// Performs the tasks of a comparison one after another, and passes each result back, until it has no more.
    async fn run_comparison(&self, mut comparison: MemberComparison) {
        let is_connected = |id| {
            self.cluster.transport.is_quorate(id)
                && self.cluster.transport.active_since(id).is_some()
        };
        let started = Instant::now();
        let mut result = TaskResult::Done;
        while let Some(task) = comparison.next(
            ms(started.elapsed()),
            result,
            &self.cluster.view,
            is_connected,
        ) {
            result = self.perform(task).await;
        }
    }

    /// Performs one task of a comparison. Tasks that produce no data return `TaskResult::Done`.
    async fn perform(&self, task: ComparisonTask) -> TaskResult {
        match task {
            ComparisonTask::Wait(ms) => sleep(Duration::from_millis(ms)).await,
            ComparisonTask::AskDigests(ids) => {
                return TaskResult::Digests(digest_responses(&self.cluster, ids).await);
            }
            ComparisonTask::Propose(request) => {
                if let Err(error) = self.cluster.propose_as_root(*request).await {
                    tracing::warn!(error = %error, "cannot propose a state comparison");
                    return TaskResult::Failed;
                }
            }
            ComparisonTask::AskSummaries(index, ids) => {
                return TaskResult::Summaries(self.summaries.collect(index, ids).await);
            }
            ComparisonTask::Report(report) => log_report(&report),
            ComparisonTask::TellDiverged(index, ids) => self.tell_diverged(&ids, index).await,
            ComparisonTask::Stop(differences) => {
                let failure = Failure::Diverged(differences);
                self.cluster.queue.push(Event::Fatal(failure));
            }
        }
        TaskResult::Done
    }

    /// Tells these members that their state at `index` differs from the majority's, so that they check it and stop.
    async fn tell_diverged(&self, ids: &[MemberId], index: u64) {
        for id in ids {
            tracing::error!("member-id" = %id, "a member has diverged from the majority and is being told to stop");
            // The backup must no longer trust the base snapshots that this member has stored.
            self.backup_report
                .note_divergence(*id, self.cluster.view.applied());
            let body = Bytes::copy_from_slice(&index.to_be_bytes());
            let response =
                self.cluster
                    .transport
                    .exchange(*id, DIVERGED_TOPIC, body, SELF_CHECK_TIMEOUT);
            if let Err(e) = response.await {
                tracing::error!("member-id" = %id, error = %e, "cannot notify the diverged member");
            }
        }
    }
}

fn log_report(report: &ComparisonReport) {
    let index = report.index;
    for (id, differences) in &report.differences {
        if differences.is_empty() {
            tracing::info!("member-id" = %id, index, "compared states; they are equal");
        } else {
            tracing::warn!("member-id" = %id, index, differences, "compared states; they differ");
        }
    }
    if matches!(report.verdict, Verdict::Unknown(_)) {
        tracing::error!(
            differences = report.describe(),
            "members hold different states, and no majority agrees on one; save a snapshot of each member"
        );
    }
    if report.ends_alarm {
        tracing::warn!("the members have the same state; clearing the CORRUPT alarm");
    }
}
