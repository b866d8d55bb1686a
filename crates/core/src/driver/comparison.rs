//! The comparison of members as a state machine: digests every second, and states when [`StateCheck`] asks for them.
//!
//! The driver performs one [`ComparisonTask`] at a time, and passes its result to [`MemberComparison::next`].
use std::collections::{BTreeMap, VecDeque};

use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::{self as pb, alarm_request::AlarmAction};

use crate::driver::state_check::{
    CapturedStates, DigestResponse, StateCheck, has_unattributed_alarm,
};
use crate::has_started::HasStarted as _;
use crate::{MemberStatus, Request, StateCapture, StateSummary, Verdict};

/// Milliseconds between two requests for digests.
const DIGESTS_INTERVAL_MS: u64 = 1_000;
/// Milliseconds between two requests to a member that is still reading its keys.
const POLL_INTERVAL_MS: u64 = 50;
/// A member whose disk hangs never finishes. It is given up after this many milliseconds, and `SLOWEST_FACTOR` times as long as the first
/// member has needed.
const SUMMARY_TIMEOUT_MS: u64 = 3_600_000;
const SLOWEST_FACTOR: u64 = 10;

/// Work that the driver does for a [`MemberComparison`].
#[derive(Debug)]
pub enum ComparisonTask {
    /// Wait for so many milliseconds.
    Wait(u64),
    /// Request the newest digest of these members, and compare each with this member's at the same index.
    AskDigests(Vec<MemberId>),
    /// Propose this request as root, and wait until it is applied.
    Propose(Box<Request>),
    /// Request the summaries of the capture at this index from these members, among which this one may be.
    AskSummaries(u64, Vec<MemberId>),
    /// Write the result of a comparison to the log.
    Report(ComparisonReport),
    /// Tell these members to check their capture at this index with [`MemberComparison::self_check`].
    TellDiverged(u64, Vec<MemberId>),
    /// Stop this member, whose state differs in the named parts.
    Stop(String),
}

/// Result of a [`ComparisonTask`].
#[derive(Debug)]
pub enum TaskResult {
    /// The task is done. This is also the first result.
    Done,
    /// A proposal was not applied.
    Failed,
    /// The members that responded to [`ComparisonTask::AskDigests`], ordered by id.
    Digests(Vec<DigestResponse>),
    /// The responses to [`ComparisonTask::AskSummaries`].
    Summaries(Vec<(MemberId, SummaryProgress)>),
}

/// Progress of a member's summary.
#[derive(Clone, Copy, Debug)]
pub enum SummaryProgress {
    /// The member is still reading its keys.
    Pending,
    /// `None` if the member does not respond, has no such capture, or cannot read its keys.
    Done(Option<StateSummary>),
}

/// Result of a comparison of states.
#[derive(Debug)]
pub struct ComparisonReport {
    /// Index of the capture.
    pub index: u64,
    /// The other members, each with the parts in which it differs from this one; empty if it does not.
    pub differences: Vec<(MemberId, String)>,
    /// Members that have diverged.
    pub verdict: Verdict,
    /// True if this member proposes the end of the alarm `CORRUPT`.
    pub ends_alarm: bool,
}

impl ComparisonReport {
    /// Returns all differences as one text.
    #[must_use]
    pub fn describe(&self) -> String {
        let differing = self.differences.iter().filter(|(_, d)| !d.is_empty());
        let texts = differing.map(|(id, parts)| format!("member {id} differs in {parts}"));
        texts.collect::<Vec<_>>().join("; ")
    }
}

/// The comparisons of one member with the others.
#[derive(Debug)]
pub struct MemberComparison {
    /// `None` in a self-check, which ends after one comparison.
    check: Option<StateCheck>,
    phase: Phase,
    /// Tasks that follow from the last result.
    tasks: VecDeque<ComparisonTask>,
    next_digests_ms: u64,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// The entry at which all members capture their states is proposed.
    Capturing,
    /// The members have captured their states at this index.
    Captured(u64),
    Collecting(Collection),
}

/// Summaries of one capture, as far as they have arrived.
#[derive(Debug)]
struct Collection {
    index: u64,
    begun_ms: u64,
    /// `None` until the first member has finished.
    deadline_ms: Option<u64>,
    pending: Vec<MemberId>,
    summaries: BTreeMap<MemberId, StateSummary>,
}

impl Collection {
    /// Records the summaries that have arrived. Only the members that are still reading their keys remain pending.
    fn add(&mut self, now_ms: u64, responses: Vec<(MemberId, SummaryProgress)>) {
        self.pending.clear();
        for (id, progress) in responses {
            match progress {
                SummaryProgress::Pending => self.pending.push(id),
                SummaryProgress::Done(Some(summary)) => {
                    self.summaries.insert(id, summary);
                }
                SummaryProgress::Done(None) => {}
            }
        }
        if !self.summaries.is_empty() {
            let first_took_ms = now_ms.saturating_sub(self.begun_ms);
            let deadline_ms = self.begun_ms + SUMMARY_TIMEOUT_MS + SLOWEST_FACTOR * first_took_ms;
            self.deadline_ms.get_or_insert(deadline_ms);
        }
    }

    /// Returns true if no further summary is awaited.
    fn has_ended(&self, now_ms: u64) -> bool {
        self.pending.is_empty()
            || self
                .deadline_ms
                .is_some_and(|deadline_ms| now_ms >= deadline_ms)
    }

    /// Builds the report of the member `own_id`. It lists no differences if that member's own summary is missing.
    fn report(&self, own_id: MemberId, verdict: Verdict, ends_alarm: bool) -> ComparisonReport {
        let mut differences = Vec::new();
        if let Some(own_summary) = self.summaries.get(&own_id) {
            for (&id, summary) in &self.summaries {
                if id != own_id {
                    differences.push((id, own_summary.differences(summary)));
                }
            }
        }
        ComparisonReport {
            index: self.index,
            differences,
            verdict,
            ends_alarm,
        }
    }
}

impl MemberComparison {
    /// Creates the endless comparisons of a member that starts with this status. It asks others only while it leads.
    #[must_use]
    pub fn new(status: &MemberStatus) -> Self {
        Self::in_phase(Phase::Idle, Some(StateCheck::new(&status.alarms())))
    }

    /// Creates the check of a member that was told that its capture at `index` differs. It compares the states itself,
    /// because anyone who reaches its port can claim that.
    #[must_use]
    pub fn self_check(index: u64) -> Self {
        Self::in_phase(Phase::Captured(index), None)
    }

    fn in_phase(phase: Phase, check: Option<StateCheck>) -> Self {
        Self {
            check,
            phase,
            tasks: VecDeque::new(),
            next_digests_ms: 0,
        }
    }

    /// Handles the result of the last task, and returns the next one; `None` at the end of a self-check. `is_connected`
    /// says whether another member runs Quorate and is connected.
    pub fn next(
        &mut self,
        now_ms: u64,
        result: TaskResult,
        status: &MemberStatus,
        is_connected: impl Fn(MemberId) -> bool,
    ) -> Option<ComparisonTask> {
        self.handle_result(now_ms, result, status);
        // The states are captured, so the collection of their summaries begins.
        if let Phase::Captured(index) = self.phase {
            let mut pending = comparable_members(status, &is_connected);
            pending.push(status.member_id());
            self.phase = Phase::Collecting(Collection {
                index,
                begun_ms: now_ms,
                deadline_ms: None,
                pending,
                summaries: BTreeMap::new(),
            });
        }
        if let Some(task) = self.tasks.pop_front() {
            return Some(task);
        }
        if let Phase::Collecting(Collection { index, pending, .. }) = &self.phase {
            return Some(ComparisonTask::AskSummaries(*index, pending.clone()));
        }
        // No comparison of states is under way. A self-check ends here; otherwise digests are compared periodically.
        let check = self.check.as_mut()?;
        if now_ms >= self.next_digests_ms {
            self.next_digests_ms = now_ms + DIGESTS_INTERVAL_MS;
            let others = comparable_members(status, &is_connected);
            if leads(status) && !others.is_empty() {
                return Some(ComparisonTask::AskDigests(others));
            }
            // This member does not lead or has no member to ask, so the round is recorded as one without responses.
            check.handle_digests(now_ms, &[], &status.alarms());
        }
        Some(ComparisonTask::Wait(self.next_digests_ms - now_ms))
    }

    /// Advances the phase with the result of the last task, and queues the tasks that follow from it.
    fn handle_result(&mut self, now_ms: u64, result: TaskResult, status: &MemberStatus) {
        // The phase is `Idle` from here on, unless an arm sets another one.
        match (std::mem::take(&mut self.phase), result) {
            (_, TaskResult::Digests(responses)) => {
                let alarms = status.alarms();
                let Some(check) = &mut self.check else {
                    return;
                };
                // A comparison of states may also be requested on this member, even though all digests agree.
                check.is_requested |= status.driver().take_comparison_request();
                let needs_states = check.handle_digests(now_ms, &responses, &alarms);
                if needs_states {
                    self.phase = Phase::Capturing;
                    self.propose(StateCapture::request());
                }
            }
            (Phase::Capturing, TaskResult::Done) => {
                if let Some(capture) = status.state_capture() {
                    self.phase = Phase::Captured(capture.index());
                }
            }
            // The capture entry was not applied, so this comparison is abandoned.
            (Phase::Capturing, _) => {}
            (Phase::Collecting(mut collection), TaskResult::Summaries(responses)) => {
                collection.add(now_ms, responses);
                if collection.has_ended(now_ms) {
                    return self.conclude(now_ms, &collection, status);
                }
                self.phase = Phase::Collecting(collection);
                let wait = ComparisonTask::Wait(POLL_INTERVAL_MS);
                self.tasks.push_back(wait);
            }
            // The result of any other task, such as a wait or a report, leaves the phase as it was.
            (phase, _) => self.phase = phase,
        }
    }

    /// Evaluates the collected summaries, and queues the report and the tasks that follow from its verdict: a diverged
    /// member is stopped, and a difference without a majority raises the `CORRUPT` alarm. If the comparison has
    /// resolved such an alarm, it is cleared.
    fn conclude(&mut self, now_ms: u64, collection: &Collection, status: &MemberStatus) {
        let own_id = status.member_id();
        let states = CapturedStates {
            index: collection.index,
            leader: status.leader(),
            members: &status.members(),
            summaries: &collection.summaries,
        };
        let report = match &mut self.check {
            // A self-check has confirmed that this member differs.
            None if states.has_diverged(own_id) => collection.report(own_id, Verdict::Own, false),
            Some(check) if states.leader == own_id => {
                let conclusion = check.handle_states(now_ms, states);
                let ends_alarm = conclusion.ends_alarm && has_unattributed_alarm(&status.alarms());
                collection.report(own_id, conclusion.verdict, ends_alarm)
            }
            // A self-check has found no divergence, or this member no longer leads.
            _ => return,
        };
        match &report.verdict {
            Verdict::Agreed => {}
            Verdict::Own => {
                let stop = ComparisonTask::Stop(report.describe());
                self.tasks.push_back(stop);
            }
            Verdict::Others(ids) => {
                let tell = ComparisonTask::TellDiverged(report.index, ids.clone());
                self.tasks.push_back(tell);
            }
            Verdict::Unknown(_) => self.propose(corrupt_alarm(AlarmAction::Activate)),
        }
        if report.ends_alarm {
            self.propose(corrupt_alarm(AlarmAction::Deactivate));
        }
        self.tasks.push_front(ComparisonTask::Report(report));
    }

    fn propose(&mut self, request: Request) {
        let task = ComparisonTask::Propose(Box::new(request));
        self.tasks.push_back(task);
    }
}

fn leads(status: &MemberStatus) -> bool {
    status.leader() == status.member_id()
}

/// Returns the other members that are connected. Leaves out those that have not started according to this member's list:
/// they may hold entries that a majority has lost, and must not be stopped for that.
fn comparable_members(
    status: &MemberStatus,
    is_connected: impl Fn(MemberId) -> bool,
) -> Vec<MemberId> {
    let members = status.members();
    let started = members.iter().filter(|m| m.has_started());
    let ids = started.map(|m| MemberId(m.id));
    ids.filter(|id| *id != status.member_id() && is_connected(*id))
        .collect()
}

/// Returns the request that raises or ends the alarm `CORRUPT` which names no member.
fn corrupt_alarm(action: AlarmAction) -> Request {
    Request::Alarm(pb::AlarmRequest {
        action: action.into(),
        member_id: 0,
        alarm: pb::AlarmType::Corrupt.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_for_a_summary_grows_with_that_of_the_first_member() {
        const HOUR_MS: u64 = 3_600_000;
        let mut collection = Collection {
            index: 7,
            begun_ms: 0,
            deadline_ms: None,
            pending: Vec::new(),
            summaries: BTreeMap::new(),
        };
        let pending = |id| (MemberId(id), SummaryProgress::Pending);
        collection.add(3 * HOUR_MS, vec![pending(1), pending(2)]);
        assert!(!collection.has_ended(3 * HOUR_MS));
        let done = (
            MemberId(1),
            SummaryProgress::Done(Some(StateSummary::sample(1, 0))),
        );
        collection.add(4 * HOUR_MS, vec![done, pending(2)]);
        collection.add(40 * HOUR_MS, vec![pending(2)]);
        assert!(!collection.has_ended(40 * HOUR_MS));
        assert!(collection.has_ended(41 * HOUR_MS));
    }
}
