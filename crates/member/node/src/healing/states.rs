//! Summaries of the keys, leases, users and voters of Quorate members: this member's, and requests for those of the others.
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_background::{Throttle, lengthen_time_slice};
use quorate_core::{StateCapture, StateSummary, SummaryProgress as Progress};
use quorate_proto::MemberId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::peers::ClusterClient;
use crate::tasks::{self, Workers};

/// Size of the key-values that a summary reads between two pauses, in bytes.
const STEP_BYTES: usize = 512 << 10;

/// Topic of a request for a summary. The body is the index of the capture, 8 bytes, big endian. The response is the summary,
/// [`PENDING`], or empty if there is none.
pub(crate) const STATE_TOPIC: &str = "state";
/// Response of a member that is still reading its keys.
const PENDING: &[u8] = b"pending";

/// Longest time that a member waits to apply the entry of a capture.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
/// Time between two looks whether this member has applied that entry.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Makes and collects summaries. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StateSummaries {
    cluster: ClusterClient,
    workers: Workers,
    /// Index and progress of this member's newest summary. Only one is made at a time.
    last: Arc<Mutex<Option<(u64, Progress)>>>,
}

impl StateSummaries {
    pub(crate) fn new(cluster: ClusterClient, workers: Workers) -> Self {
        Self {
            cluster,
            workers,
            last: Arc::default(),
        }
    }

    /// Returns this member's response to a request for a summary.
    pub(crate) async fn handle_request(&self, body: &[u8]) -> Bytes {
        let Ok(index) = body.try_into().map(u64::from_be_bytes) else {
            return Bytes::new();
        };
        match self.own_progress(index).await {
            Progress::Pending => Bytes::from_static(PENDING),
            Progress::Done(summary) => summary.map(|s| s.encode()).unwrap_or_default(),
        }
    }

    /// Requests the summaries of these members for the capture at `index`, in parallel.
    pub(crate) async fn collect(
        &self,
        index: u64,
        ids: Vec<MemberId>,
    ) -> Vec<(MemberId, Progress)> {
        let mut requests = JoinSet::new();
        for id in ids {
            let this = self.clone();
            requests.spawn(async move { (id, this.progress_of(id, index).await) });
        }
        requests.join_all().await
    }

    /// Returns the progress of the summary of the member `id`. A failed request counts as finished without a summary.
    async fn progress_of(&self, id: MemberId, index: u64) -> Progress {
        if id == self.cluster.view.member_id() {
            return self.own_progress(index).await;
        }
        let body = Bytes::copy_from_slice(&index.to_be_bytes());
        let response = self
            .cluster
            .transport
            .exchange(id, STATE_TOPIC, body, RESPONSE_TIMEOUT);
        match response.await.unwrap_or_default() {
            bytes if bytes == PENDING => Progress::Pending,
            bytes => Progress::Done(StateSummary::decode(&bytes)),
        }
    }

    /// Returns the progress of this member's summary of the state that it has captured at log index `index`, and starts
    /// the summary if necessary. Waits briefly for that entry to be applied. Returns `Done(None)` if there is no such
    /// capture.
    async fn own_progress(&self, index: u64) -> Progress {
        let deadline = Instant::now() + APPLY_TIMEOUT;
        while self.cluster.view.applied() < index && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let mut last = self.last.lock();
        match (*last, self.cluster.view.state_capture()) {
            (Some((last_index, progress)), _) if last_index == index => progress,
            // Another summary is still running, and only one runs at a time.
            (Some((_, Progress::Pending)), _) => Progress::Pending,
            (_, Some(capture)) if capture.index() == index => {
                let this = self.clone();
                let summarize = move || this.summarize(capture);
                let progress = match self.workers.spawn_job(tasks::SUMMARY, summarize) {
                    Ok(()) => Progress::Pending,
                    Err(_) => Progress::Done(None),
                };
                *last = Some((index, progress));
                progress
            }
            _ => Progress::Done(None),
        }
    }

    /// Reads the keys of a capture as background work, and stores the summary.
    fn summarize(&self, capture: StateCapture) {
        lengthen_time_slice();
        let mut throttle = Throttle::new(self.cluster.view.clone());
        let mut step_start = Instant::now();
        let backend = self.cluster.live.backend();
        let pass = backend
            .passes()
            .begin("comparison", backend.sizes().in_use_bytes);
        let summary = capture.summarize(&self.cluster.live.reader(), STEP_BYTES, || {
            pass.advance(STEP_BYTES as u64);
            thread::sleep(throttle.delay_after(step_start.elapsed()));
            step_start = Instant::now();
        });
        let summary = summary
            .inspect_err(|e| tracing::warn!(error = %e, "cannot summarize this member's state"));
        *self.last.lock() = Some((capture.index(), Progress::Done(summary.ok())));
    }
}
