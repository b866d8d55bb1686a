//! Compares the keys, leases, users and voters of Quorate members, after their digests have differed. A member whose state
//! differs from that of a majority stops. [`StateCheck`] has the rules.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_background::{Throttle, lower_thread_priority};
use quorate_core::{
    CapturedStates, StateCapture, StateCheck, StateSummary, Verdict, has_unattributed_alarm,
};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::Monitor;
use crate::crate_options::ms;
use crate::error::Failure;
use crate::queue::Event;

/// Topic of a request for a summary. The body is the index of the capture, 8 bytes, big endian. The response is the summary,
/// [`PENDING`], or empty if there is none.
pub(super) const STATE_TOPIC: &str = "state";
/// Topic of the message that tells a member that its state differs from that of a majority. The body is the same.
pub(super) const DIVERGED_TOPIC: &str = "state-diverged";
/// Response of a member that is still reading its keys.
const PENDING: &[u8] = b"pending";

/// Longest time that a member waits to apply the entry of a capture.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
/// Longest time that the leader waits until another member has checked itself.
const SELF_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time for a member to read its keys.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Time between two looks at the progress of this member or another one.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Progress of a summary.
#[derive(Clone, Copy)]
enum Progress {
    Pending,
    /// `None` if the member has no such capture, or cannot read its keys.
    Done(Option<StateSummary>),
}

/// Index and progress of this member's newest summary. Only one is made at a time.
#[derive(Clone, Default)]
pub(crate) struct LastSummary(Arc<Mutex<Option<(u64, Progress)>>>);

impl Monitor {
    /// Lets all members capture their state, compares the summaries, and acts on the result. `zero` is the start of the
    /// clock of `check`.
    pub(super) async fn compare_states(&self, check: &mut StateCheck, zero: Instant) {
        if self.propose_as_root(StateCapture::request()).await.is_err() {
            return;
        }
        let Some(index) = self.view.state_capture().map(|capture| capture.index()) else {
            return;
        };
        let summaries = self.summaries_of_all(index).await;
        if !self.leads() {
            return;
        }
        let states = CapturedStates {
            index,
            leader: self.view.member_id(),
            members: &self.view.members(),
            summaries: &summaries,
        };
        let differences = self.log_differences(states);
        let conclusion = check.handle_states(ms(zero.elapsed()), states);
        match conclusion.verdict {
            Verdict::Agreed => {}
            Verdict::Own => self.stop_diverged(&differences),
            Verdict::Others(ids) => self.tell_diverged(&ids, index).await,
            Verdict::Unknown(_) => {
                tracing::error!(
                    differences,
                    "members hold different states, and no majority says which is right"
                );
                self.raise_corrupt_alarm(MemberId(0)).await;
            }
        }
        if conclusion.ends_alarm && has_unattributed_alarm(&self.view.alarms()) {
            tracing::warn!("the members hold the same state; ending the alarm CORRUPT");
            self.change_corrupt_alarm(AlarmAction::Deactivate, MemberId(0))
                .await;
        }
    }

    /// Logs how each other member differs from this one, and returns these differences.
    fn log_differences(&self, states: CapturedStates<'_>) -> String {
        let (own_id, index) = (self.view.member_id(), states.index);
        let Some(own) = states.summaries.get(&own_id) else {
            return String::new();
        };
        let mut all = Vec::new();
        for (id, summary) in states.summaries.iter().filter(|(id, _)| **id != own_id) {
            let differences = own.differences(summary);
            if differences.is_empty() {
                tracing::info!("member-id" = %id, index, "compared states; they are equal");
            } else {
                tracing::warn!("member-id" = %id, index, differences, "compared states; they differ");
                all.push(format!("member {id} differs in {differences}"));
            }
        }
        all.join("; ")
    }

    async fn tell_diverged(&self, ids: &[MemberId], index: u64) {
        for id in ids {
            tracing::error!("member-id" = %id, "a member's state differs from that of a majority; it is told to stop");
            let body = Bytes::copy_from_slice(&index.to_be_bytes());
            let response = self
                .transport
                .exchange(*id, DIVERGED_TOPIC, body, SELF_CHECK_TIMEOUT);
            if let Err(e) = response.await {
                tracing::error!("member-id" = %id, error = %e, "cannot tell it");
            }
        }
    }

    /// Stops this member if its state at the index in `body` differs. The member checks this itself, because anyone who
    /// reaches its port can claim that it has diverged.
    pub(super) async fn handle_diverged(&self, body: &[u8]) {
        let Ok(index) = body.try_into().map(u64::from_be_bytes) else {
            return;
        };
        let summaries = self.summaries_of_all(index).await;
        let states = CapturedStates {
            index,
            leader: self.view.leader(),
            members: &self.view.members(),
            summaries: &summaries,
        };
        if states.has_diverged(self.view.member_id()) {
            self.stop_diverged(&self.log_differences(states));
        }
    }

    fn stop_diverged(&self, differences: &str) {
        let failure = Failure::Diverged(differences.to_owned());
        self.queue.push(Event::Fatal(failure));
    }

    /// Returns this member's response to a request for a summary.
    pub(super) async fn handle_state_request(&self, body: &[u8]) -> Bytes {
        let Ok(index) = body.try_into().map(u64::from_be_bytes) else {
            return Bytes::new();
        };
        match self.own_progress(index).await {
            Progress::Pending => Bytes::from_static(PENDING),
            Progress::Done(summary) => summary.map(|s| s.encode()).unwrap_or_default(),
        }
    }

    /// Returns the summaries of this member and of the others that have one for the capture at `index`.
    async fn summaries_of_all(&self, index: u64) -> BTreeMap<MemberId, StateSummary> {
        let mut requests = JoinSet::new();
        for id in self
            .comparable_members()
            .into_iter()
            .chain([self.view.member_id()])
        {
            let this = self.clone();
            let summary = async move {
                loop {
                    match this.progress_of(id, index).await {
                        Progress::Pending => sleep(POLL_INTERVAL).await,
                        Progress::Done(summary) => return Some((id, summary?)),
                    }
                }
            };
            requests.spawn(timeout(SUMMARY_TIMEOUT, summary));
        }
        let results = requests.join_all().await;
        results.into_iter().flatten().flatten().collect()
    }

    async fn progress_of(&self, id: MemberId, index: u64) -> Progress {
        if id == self.view.member_id() {
            return self.own_progress(index).await;
        }
        let body = Bytes::copy_from_slice(&index.to_be_bytes());
        let response = self
            .transport
            .exchange(id, STATE_TOPIC, body, RESPONSE_TIMEOUT);
        match response.await.unwrap_or_default() {
            bytes if bytes == PENDING => Progress::Pending,
            bytes => Progress::Done(StateSummary::decode(&bytes)),
        }
    }

    /// Returns the progress of this member's summary of the capture at `index`, and begins it if necessary.
    async fn own_progress(&self, index: u64) -> Progress {
        let deadline = Instant::now() + APPLY_TIMEOUT;
        while self.view.applied() < index && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let mut last = self.last_summary.0.lock();
        match (*last, self.view.state_capture()) {
            (Some((of, progress)), _) if of == index => progress,
            (Some((_, Progress::Pending)), _) => Progress::Pending,
            (_, Some(capture)) if capture.index() == index => {
                let this = self.clone();
                let summarize = move || this.summarize(capture);
                let progress = match self.workers.spawn("summary", summarize) {
                    Ok(()) => Progress::Pending,
                    Err(_) => Progress::Done(None),
                };
                last.insert((index, progress)).1
            }
            _ => Progress::Done(None),
        }
    }

    /// Reads the keys of a capture as background work, and stores the summary.
    fn summarize(&self, capture: StateCapture) {
        lower_thread_priority();
        let mut throttle = Throttle::new(self.view.clone());
        let mut step_start = Instant::now();
        let summary = capture.summarize(&self.live.reader(), || {
            thread::sleep(throttle.delay_after(step_start.elapsed()));
            step_start = Instant::now();
        });
        let summary = summary
            .inspect_err(|e| tracing::warn!(error = %e, "cannot summarize this member's state"));
        *self.last_summary.0.lock() = Some((capture.index(), Progress::Done(summary.ok())));
    }
}
