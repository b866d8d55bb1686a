//! Runs each member's [`MemberComparison`] with the others, and corrupts the state of members on purpose.
use quorate_core::{
    ComparisonReport, ComparisonTask, DIVERGED_MESSAGE, DigestResponse, Member, MemberComparison,
    Proposal, Request, StateSummary, Submission, SubmitResult, SummaryProgress, TaskResult, Token,
    Verdict,
};
use quorate_proto::MemberId;

use super::{Event, World};
use crate::check::Violation;
use crate::node::STATE_DIVERGED;
use crate::plan::Focus;
use crate::{Canary, Machine, Random};

/// Maximum time until the others respond, in milliseconds.
const ANSWER_MS_MAX: u64 = 40;
/// One request for a summary in so many finds the member still reading its keys.
const PENDING_ONE_IN: u64 = 4;

/// Reason for stopping a member before it sends its wrong state to others.
pub(super) const STOPPED_BY_OPERATOR: &str = "taken away by its operator";

/// A comparison, with the task that it waits for.
#[derive(Debug)]
pub(super) struct ComparisonStep {
    comparison: MemberComparison,
    pub(super) task: ComparisonTask,
}

impl World {
    /// Starts the comparisons of a member that has started.
    pub(super) fn start_comparisons(&mut self, number: u64) {
        if let Some(running) = self.running(number) {
            let comparison = MemberComparison::new(&running.member.status());
            self.begin_next_task(number, comparison, TaskResult::Done);
        }
    }

    /// Passes a result to a comparison of the member on machine `number`, and schedules the end of its next task.
    fn begin_next_task(
        &mut self,
        number: u64,
        mut comparison: MemberComparison,
        result: TaskResult,
    ) {
        let own_ms = self.member_now_ms(number);
        let Some((machine, member)) = self.machine(number).and_then(|m| Some((m, m.member()?)))
        else {
            return;
        };
        let is_connected = |id| self.reachable_machine(number, id).is_some();
        let Some(task) = comparison.next(own_ms, result, &member.status(), is_connected) else {
            return;
        };
        let ms = match task {
            ComparisonTask::Wait(ms) => machine.clock.true_ms(ms),
            ComparisonTask::Propose(request) => {
                let token = self.propose_as_root(number, *request);
                if let (Some(token), Some(running)) = (token, self.running(number)) {
                    running.proposing_comparison = Some((token, comparison));
                }
                return;
            }
            ComparisonTask::Report(_) | ComparisonTask::Stop(_) => 0,
            _ => 1 + self.comparison_random.below(ANSWER_MS_MAX),
        };
        let step = ComparisonStep { comparison, task };
        self.after(ms, number, Event::Compare(Box::new(step)));
    }

    /// Continues the comparison that waits for the proposal with `token`, if there is one.
    pub(super) fn finish_comparison_proposal(
        &mut self,
        number: u64,
        token: Token,
        outcome: &SubmitResult,
    ) {
        let is_its = |(own, _): &mut (Token, MemberComparison)| *own == token;
        let running = self.running(number);
        if let Some((_, comparison)) = running.and_then(|r| r.proposing_comparison.take_if(is_its))
        {
            let result = match outcome {
                SubmitResult::Failed(_) => TaskResult::Failed,
                _ => TaskResult::Done,
            };
            self.begin_next_task(number, comparison, result);
        }
    }

    /// Completes a task with the present state of the members, and begins the next one.
    pub(super) fn continue_comparison(&mut self, number: u64, step: ComparisonStep) {
        let mut result = TaskResult::Done;
        match step.task {
            ComparisonTask::Wait(_) | ComparisonTask::Propose(_) => {}
            ComparisonTask::AskDigests(ids) => {
                let responses = ids
                    .iter()
                    .filter_map(|id| self.digest_response(number, *id));
                result = TaskResult::Digests(responses.collect());
            }
            ComparisonTask::AskSummaries(index, ids) => {
                let response = |id| (id, self.summary_progress(number, id, index));
                result = TaskResult::Summaries(ids.into_iter().map(response).collect());
            }
            ComparisonTask::Report(report) => self.check_report(number, &report),
            ComparisonTask::TellDiverged(index, ids) => {
                for id in ids {
                    if let Some(to) = self.reachable_machine(number, id) {
                        self.hit("member whose state differs was told to stop");
                        self.begin_next_task(
                            to,
                            MemberComparison::self_check(index),
                            TaskResult::Done,
                        );
                    }
                }
            }
            ComparisonTask::Stop(_) => self.stop_diverged(number),
        }
        self.begin_next_task(number, step.comparison, result);
    }

    /// Compares the newest digest of member `id` with that of the member on machine `number`. Returns `None` if `id` does
    /// not respond.
    fn digest_response(&self, number: u64, id: MemberId) -> Option<DigestResponse> {
        let own = self.machine(number)?.member()?;
        let other = self.reachable_member(number, id)?;
        let index = other.status().applied();
        let digests = own.digest_at(index).zip(other.digest_at(index));
        let differs_at = digests.and_then(|(own, other)| (own != other).then_some(index));
        Some(DigestResponse { id, differs_at })
    }

    /// Returns the response of member `id`, which may be the one on machine `number`, to a request for its summary.
    fn summary_progress(&mut self, number: u64, id: MemberId, index: u64) -> SummaryProgress {
        let is_own = self.machine(number).is_some_and(|m| m.member_id == id);
        let Some(to) = is_own
            .then_some(number)
            .or_else(|| self.reachable_machine(number, id))
        else {
            return SummaryProgress::Done(None);
        };
        match self.comparison_random.one_in(PENDING_ONE_IN) {
            true => SummaryProgress::Pending,
            false => SummaryProgress::Done(summary_of(&self.machines[&to], index)),
        }
    }

    /// Returns the member `id` if it would respond now to a request from machine `number`.
    pub(super) fn reachable_member(&self, number: u64, id: MemberId) -> Option<&Member> {
        self.machine(self.reachable_machine(number, id)?)?.member()
    }

    /// Returns the machine of member `id` if it would respond now to a request from machine `number`.
    fn reachable_machine(&self, number: u64, id: MemberId) -> Option<u64> {
        let running = self.machines.get(&number)?.running.as_ref()?;
        let to = running.machine_of(id)?;
        let other = self.machines.get(&to)?;
        let answers = other.member_id == id
            && other.counted_member().is_some()
            && !other.is_paused(self.now_ms)
            && !self.network.is_cut(number, to, self.now_ms)
            && !self.network.is_cut(to, number, self.now_ms);
        answers.then_some(to)
    }

    /// Checks that a comparison suspects a member only if one may differ.
    fn check_report(&mut self, number: u64, report: &ComparisonReport) {
        let index = report.index;
        let verdict = &report.verdict;
        self.write_trace(|| format!("m{number} compares states at entry {index}: {verdict:?}"));
        self.add_to_digest(verdict);
        let leads = self.running(number).is_some_and(|r| r.member.leads());
        let are_equal = report.differences.iter().all(|(_, parts)| parts.is_empty());
        match verdict {
            Verdict::Agreed if are_equal => self.hit("states were equal although digests differed"),
            Verdict::Own if leads => self.hit("leader found that its state differs"),
            Verdict::Unknown(_) => self.hit("nobody could say whose state differs"),
            _ => {}
        }
        // A member may have stopped or got a snapshot since its summary.
        let may_differ = self.has_diverged || self.machines.values().any(|m| self.may_diverge(m));
        if *verdict != Verdict::Agreed && !may_differ {
            let text = format!("m{number} finds members that differ, and none does: {verdict:?}");
            self.fail(Violation::new("who is sound is not suspected", text));
        }
    }

    /// Returns true if a member's state may differ from that of the others: it was corrupted on purpose, or its disk is
    /// damaged in a run that may damage a majority.
    pub(super) fn may_diverge(&self, machine: &Machine) -> bool {
        machine.damage == Some(STATE_DIVERGED) || self.plan.is_beyond && machine.damage.is_some()
    }

    fn stop_diverged(&mut self, number: u64) {
        if self.canary == Some(Canary::Divergence) {
            return;
        }
        let ms = self.delay_commits(number);
        self.after(ms, number, Event::Fatal(DIVERGED_MESSAGE.to_owned()));
    }

    fn propose_as_root(&mut self, number: u64, request: Request) -> Option<Token> {
        let auth = self.auth(number).filter(|auth| auth.is_enabled());
        let identity = auth.map_or(quorate_auth::Identity::NONE, |auth| auth.root_identity());
        self.submit_as_operator(number, |token| {
            Submission::Propose(Proposal {
                token,
                request,
                raw: None,
                identity,
                added_bytes: 0,
            })
        })
    }

    /// Corrupts the state of a member, like a bug in applying entries would. Its digest and its summaries are wrong from its next
    /// start on. In one run of three only the digest is, like one that an earlier release has stored.
    pub(super) fn corrupt_state(&mut self, victim: u64) {
        if !self.may_be_damaged(victim) || self.plan.is_beyond {
            return;
        }
        let is_digest_only = match self.plan.focus {
            Some(focus) => focus == Focus::Digests,
            None => Random::for_purpose(self.plan.seed, "digest only").one_in(3),
        };
        if self.canary.is_none() && is_digest_only {
            self.write_trace(|| format!("m{victim}'s digest goes another way"));
            self.kill(victim);
            self.invariants.allow_different_digests();
            if let Some(machine) = self.machines.get_mut(&victim) {
                machine.gets_wrong_digest = true;
            }
            return;
        }
        self.write_trace(|| format!("m{victim}'s state goes another way"));
        self.has_diverged = true;
        self.kill(victim);
        if let Some(machine) = self.machines.get_mut(&victim) {
            machine.damage = Some(STATE_DIVERGED);
        }
    }

    /// Stops a member with a different state before it sends a snapshot, and returns true if it did. Otherwise the members with
    /// this state could soon be the majority. In reality an operator must do this, not the member.
    pub(super) fn stop_diverged_sender(&mut self, number: u64) -> bool {
        let machine = self.machines.get(&number);
        let differs = machine.is_some_and(|m| m.damage == Some(STATE_DIVERGED));
        if differs {
            let why = "is taken away, since it holds another state and was about to pass it on";
            self.write_trace(|| format!("m{number} {why}"));
            self.after(1, number, Event::Fatal(STOPPED_BY_OPERATOR.to_owned()));
        }
        differs
    }

    /// Returns true if no running member has a corrupted state.
    pub(crate) fn has_no_diverged_member(&self) -> bool {
        let mut running = self.machines.values().filter(|m| m.running.is_some());
        running.all(|m| m.damage != Some(STATE_DIVERGED))
    }
}

/// Returns a member's summary of its capture at `index`, if it has one and can read its keys.
fn summary_of(machine: &Machine, index: u64) -> Option<StateSummary> {
    let member = machine.member()?;
    let capture = member
        .status()
        .state_capture()
        .filter(|c| c.index() == index)?;
    let summary = capture
        .summarize(
            &member.stores().kv.reader(),
            machine.limits.scan_bytes,
            || {},
        )
        .ok()?;
    if machine.damage != Some(STATE_DIVERGED) {
        return Some(summary);
    }
    // The data itself stays right, so that the responses to clients can still be checked.
    let mut bytes = summary.encode().to_vec();
    bytes[..8].copy_from_slice(&(!machine.number).to_be_bytes());
    StateSummary::decode(&bytes)
}
