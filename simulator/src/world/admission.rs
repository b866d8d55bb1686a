//! Admission of proposals in front of a member, with small limits. The API server does this in a real process.
use std::collections::BTreeMap;

use quorate_core::{
    Admission, AdmissionError, AdmissionLimits, Admitted, Error, Flow, OPERATION_COST, Proposal,
    Submission, SubmitResult, Ticket, Token,
};

use super::authors::authors_of;
use super::{Event, World};
use crate::Random;
use crate::check::Violation;

/// One run in this many has admission.
const ADMISSION_ONE_IN: u64 = 4;
/// Number of connections among which the proposals are distributed.
const CONNECTIONS: u64 = 3;
/// Cost of each proposal. It is a whole turn of a connection.
const COST: u64 = 16 * OPERATION_COST;
/// Most proposals of one connection that may be admitted while another connection waits for its turn.
const OVERTAKES_MAX: u64 = 3;

/// Admission queue of a running member.
pub(super) struct MemberAdmission {
    /// Epoch of the member.
    epoch: u64,
    admission: Admission<Proposal>,
    queued: BTreeMap<Token, Ticket>,
    admitted: BTreeMap<Token, Admitted>,
    /// Numbers of admitted proposals since a connection began to wait for its turn, by this connection and by theirs.
    overtakes: BTreeMap<(u64, u64), u64>,
}

/// Results of a batch of submissions.
#[derive(Default)]
struct Verdicts {
    passed: Vec<Submission>,
    refused: Vec<(Token, AdmissionError)>,
}

/// Returns the simulated connection and group that a proposal belongs to, derived from its token.
fn flow(token: Token) -> Flow {
    Flow {
        connection: token.0 % CONNECTIONS,
        group: token.0 % 2,
    }
}

/// Draws the limits of a run, or `None` if it has no admission.
pub(super) fn draw_limits(seed: u64) -> Option<AdmissionLimits> {
    let mut random = Random::for_purpose(seed, "admission");
    let mut limits = AdmissionLimits::new(1, random.choose(&[300, 1_000]));
    limits.burst = COST * random.choose(&[0, 0, 3]);
    limits.window_min = 1;
    limits.window_max = random.choose(&[1, 1, 2 * COST]);
    limits.wait_us = random.choose(&[5_000, 100_000]);
    limits.backlog_calls = usize::from(random.one_in(2)) * 100;
    limits.backlog_max = COST * random.choose(&[2, 100]);
    random.one_in(ADMISSION_ONE_IN).then_some(limits)
}

impl MemberAdmission {
    /// Admits, queues or refuses a proposal, and passes all other submissions on. Adds what is decided to `verdicts`.
    fn handle_submission(&mut self, submission: Submission, verdicts: &mut Verdicts) {
        match submission {
            Submission::Propose(proposal) => {
                let token = proposal.token;
                if let Some(call) = self.admission.try_admit(COST) {
                    self.admitted.insert(token, call);
                    verdicts.passed.push(Submission::Propose(proposal));
                } else if let Err(refusal) = self.admission.check(flow(token)) {
                    verdicts.refused.push((token, refusal));
                } else {
                    let ticket = self.admission.push(flow(token), COST, None, proposal);
                    self.queued.insert(token, ticket);
                }
            }
            Submission::Cancel { token } => {
                if let Some(ticket) = self.queued.remove(&token) {
                    self.admission.cancel(ticket);
                    self.reset_overtakes(token);
                } else if let Some(call) = self.admitted.remove(&token) {
                    self.admission.abandon(call);
                }
                verdicts.passed.push(submission);
            }
            other => verdicts.passed.push(other),
        }
    }

    /// Moves the queued proposals that are now admitted, refused or expired to `verdicts`. Returns false if a waiting
    /// connection was overtaken too often by another one.
    fn take_due(&mut self, verdicts: &mut Verdicts) -> bool {
        for Proposal { token, .. } in self.admission.sweep() {
            self.queued.remove(&token);
            self.reset_overtakes(token);
            verdicts.refused.push((token, AdmissionError::Expired));
        }
        while let Some((proposal, verdict)) = self.admission.pop() {
            let token = proposal.token;
            self.queued.remove(&token);
            match verdict {
                Ok(call) => {
                    self.admitted.insert(token, call);
                    verdicts.passed.push(Submission::Propose(proposal));
                    self.count_overtakes(flow(token).connection);
                }
                Err(refusal) => verdicts.refused.push((token, refusal)),
            }
            self.reset_overtakes(token);
        }
        self.overtakes.values().all(|count| *count <= OVERTAKES_MAX)
    }

    /// Counts one admitted proposal of connection `by` against each connection that has queued proposals.
    fn count_overtakes(&mut self, by: u64) {
        for waiting in 0..CONNECTIONS {
            if self.queued.keys().any(|t| flow(*t).connection == waiting) {
                *self.overtakes.entry((waiting, by)).or_default() += 1;
            }
        }
    }

    fn reset_overtakes(&mut self, token: Token) {
        let connection = flow(token).connection;
        self.overtakes.retain(|key, _| key.0 != connection);
    }
}

impl World {
    /// Returns the admission queue of a running member, with its clock set; `None` if the run has no admission.
    fn admission(&mut self, number: u64) -> Option<&mut MemberAdmission> {
        let limits = self.admission_limits?;
        let epoch = self.epoch(number);
        let now_ms = self.member_now_ms(number);
        self.admissions
            .retain(|machine, queue| *machine != number || queue.epoch == epoch);
        let queue = self
            .admissions
            .entry(number)
            .or_insert_with(|| MemberAdmission {
                epoch,
                admission: Admission::new(limits),
                queued: BTreeMap::new(),
                admitted: BTreeMap::new(),
                overtakes: BTreeMap::new(),
            });
        queue.admission.handle_time(now_ms * 1_000);
        Some(queue)
    }

    /// Passes a member's new submissions to it, through admission control if the run has that, together with the queued
    /// proposals that are admitted now. Responds to refused ones.
    pub(super) fn handle_inbox(&mut self, number: u64) {
        let Some(running) = self.running(number) else {
            return;
        };
        let mut submissions = std::mem::take(&mut running.inbox);
        let mut verdicts = Verdicts::default();
        // For the clients, one refusal before the log is like any other.
        for token in self.take_over_limit(number, &mut submissions) {
            self.deliver_reply(number, token, SubmitResult::Failed(Error::TooManyRequests));
        }
        if let Some(queue) = self.admission(number) {
            for submission in submissions {
                queue.handle_submission(submission, &mut verdicts);
            }
            if !queue.take_due(&mut verdicts) {
                let text = format!("m{number} has let a connection wait for too many others");
                self.fail(Violation::new("connections take turns", text));
            }
        } else {
            verdicts.passed = submissions;
        }
        for (token, refusal) in verdicts.refused {
            self.deliver_reply(number, token, SubmitResult::Failed(Error::from(refusal)));
        }
        if let Some(running) = self.running(number) {
            running
                .member
                .announce_authors(&mut authors_of(&verdicts.passed));
            running.member.handle_submissions(verdicts.passed);
        }
    }

    /// Reports the result of an admitted proposal to the member's admission control, so that it can admit more.
    pub(super) fn finish_admitted(&mut self, number: u64, token: Token, outcome: &SubmitResult) {
        if let Some(limits) = &mut self.limits {
            limits.finish(number, token);
        }
        if let Some(queue) = self.admission(number)
            && let Some(call) = queue.admitted.remove(&token)
        {
            queue.admission.handle_result(call, outcome);
            queue.admission.adjust_window(0);
            self.schedule_admission(number);
        }
    }

    /// Does the periodic work of the parts in front of a member.
    pub(super) fn tick_front(&mut self, number: u64) {
        self.schedule_admission(number);
        self.check_limits(number);
    }

    /// Schedules an `Inbox` event if proposals wait for admission at a member, so that they are checked again.
    fn schedule_admission(&mut self, number: u64) {
        if self.admission(number).is_some_and(|q| !q.queued.is_empty()) {
            self.after(0, number, Event::Inbox);
        }
    }
}
