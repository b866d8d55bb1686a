//! Admission of writes: each is submitted at once, waits for the turn of its connection, or is refused.
use std::time::{Duration, Instant};

use quorate_core::{
    Admission, AdmissionError, Author, Error, Flow, OPERATION_COST, Proposal, SubmitResult,
};
use quorate_frontend::connection_info::{CallOrigin, InputBacklog};
use quorate_frontend::metrics::RefusedCall;

use super::waiters::Stage;
use super::{Queued, QueuedWrite, RaftClient, classify};

/// Most waiting writes that one exchange refuses, so that the thread serves its connections in between.
const REFUSALS_MAX: usize = 256;

/// Origin, user and key of a write, by which admission finds its flow and reports a refusal.
pub(crate) struct WriteSource<'a> {
    pub(crate) origin: CallOrigin,
    pub(crate) user: &'a str,
    /// Its first key.
    pub(crate) key: &'a [u8],
}

/// Writes that `try_shed` has let through and whose calls have not started yet, so that admission does not count them.
/// Holds a lower bound of their cost for each flow.
#[derive(Default)]
pub(crate) struct PassedWrites(Vec<(Flow, u64)>);

impl PassedWrites {
    /// Most flows. The writes of further ones are not counted, so their calls decide.
    const FLOWS_MAX: usize = 16;

    /// Returns the cost that was counted for `flow`, or 0.
    fn cost(&self, flow: Flow) -> u64 {
        let known = self.0.iter().find(|(known, _)| *known == flow);
        known.map_or(0, |(_, cost)| *cost)
    }

    /// Adds the cost of one operation to `flow`. Ignores a new flow if `FLOWS_MAX` are counted already.
    fn add(&mut self, flow: Flow) {
        if let Some((_, cost)) = self.0.iter_mut().find(|(known, _)| *known == flow) {
            *cost += OPERATION_COST;
        } else if self.0.len() < Self::FLOWS_MAX {
            self.0.push((flow, OPERATION_COST));
        }
    }
}

impl RaftClient {
    /// Submits a proposal if it may pass now. Otherwise keeps it until its turn, when `exchange_batches` submits it. It counts
    /// towards the connection of `origin`. A proposal without a cost, such as a compaction, bypasses admission, as all
    /// do if admission is disabled.
    ///
    /// # Errors
    /// Returns the reason if the proposal is refused, which is counted in the metrics.
    pub(super) fn admit(
        &self,
        now: Instant,
        origin: CallOrigin,
        proposal: Proposal,
        author: Option<Author>,
    ) -> Result<(), AdmissionError> {
        let cost = match classify::cost(&proposal) {
            Some(cost) if self.mailboxes.has_admission => cost,
            _ => {
                self.push_proposal(proposal, author);
                return Ok(());
            }
        };
        self.set_time(now);
        let count_refusal = |refusal: &AdmissionError| {
            self.count_refusal(*refusal, &WriteSource::of(&proposal, origin));
        };
        let token = proposal.token;
        let mut admission = self.admission.borrow_mut();
        check_input_backlog(&mut admission, origin.backlog).inspect_err(count_refusal)?;
        let stage = if let Some(call) = admission.try_admit(cost) {
            self.push_proposal(proposal, author);
            Stage::Admitted(call)
        } else {
            let flow = classify::flow(origin.connection, &proposal);
            if let Some(waiting_cost) = &self.waiting_cost {
                admission.set_others_cost(waiting_cost.of_others() as u64);
            }
            admission.check(flow).inspect_err(count_refusal)?;
            let to_us = |timeout: Duration| u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX);
            let timeout_us = origin.timeout(now).map(to_us);
            let write = QueuedWrite {
                proposal,
                origin,
                author,
            };
            let ticket = admission.push(flow, cost, timeout_us, Box::new(write));
            // `None` marks the write as not admitted yet. `admit_queued` sets the time later.
            self.waiters.borrow_mut().set_admitted(token, None);
            Stage::Queued(ticket)
        };
        self.waiters.borrow_mut().replace_stage(token, stage);
        Ok(())
    }

    /// Returns true while the thread gets more writes than the member can do.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.admission.borrow().is_overloaded()
    }

    /// Decides, before its call starts, whether a write can be refused. Returns true, and counts the write as refused,
    /// if [`RaftClient::propose`] would refuse it at once behind the writes in `passed`. Otherwise adds it to `passed`
    /// if other writes wait for admission.
    pub(crate) fn try_shed(&self, write: &WriteSource<'_>, passed: &mut PassedWrites) -> bool {
        let mut admission = self.admission.borrow_mut();
        if let Err(refusal) = check_input_backlog(&mut admission, write.origin.backlog) {
            self.count_refusal(refusal, write);
            return true;
        }
        if admission.waiting_calls() == 0 {
            return false;
        }
        let flow = classify::of_key(write.origin.connection, write.user, write.key);
        if let Err(refusal) = admission.check_behind(flow, passed.cost(flow)) {
            self.count_refusal(refusal, write);
            return true;
        }
        passed.add(flow);
        false
    }

    /// Fails the waiting writes whose deadline has passed, and wakes the task if others still wait. Must be called at
    /// every tick of the thread.
    pub(crate) fn tick(&self) {
        self.set_time(Instant::now());
        let expired = self.admission.borrow_mut().sweep();
        for queued in expired {
            self.refuse(AdmissionError::Expired, &queued.proposal, queued.origin);
        }
        if self.admission.borrow().waiting_calls() > 0 {
            self.wake_task();
        }
        self.share_waiting_cost();
    }

    /// Exchanges the cost of the waiting writes with the other threads.
    pub(super) fn share_waiting_cost(&self) {
        if let Some(count) = &self.waiting_cost {
            let mut admission = self.admission.borrow_mut();
            count.set(usize::try_from(admission.waiting_cost()).unwrap_or(usize::MAX));
            admission.set_others_cost(count.of_others() as u64);
        }
    }

    /// Returns true if [`RaftClient::tick`] has work: writes wait, or an overload has yet to end.
    pub(crate) fn needs_ticks(&self) -> bool {
        let admission = self.admission.borrow();
        admission.waiting_calls() > 0 || admission.is_overloaded()
    }

    /// Advances the clock of admission to `now`.
    pub(crate) fn set_time(&self, now: Instant) {
        let now_us = u64::try_from((now - self.started).as_micros()).unwrap_or(u64::MAX);
        self.admission.borrow_mut().handle_time(now_us);
    }

    /// Submits the waiting writes that admission lets through, and fails those that it refuses. Returns false if it
    /// stopped after `REFUSALS_MAX` refusals and must be called again soon.
    pub(super) fn admit_queued(&self) -> bool {
        let mut refusals = 0;
        // The clock is read at most once, and only if a write is admitted.
        let mut now = None;
        while refusals < REFUSALS_MAX {
            let Some((queued, verdict)) = self.admission.borrow_mut().pop() else {
                return true;
            };
            let QueuedWrite {
                proposal,
                origin,
                author,
            } = *queued;
            match verdict {
                Ok(call) => {
                    let mut waiters = self.waiters.borrow_mut();
                    waiters.replace_stage(proposal.token, Stage::Admitted(call));
                    let admitted_at = *now.get_or_insert_with(Instant::now);
                    waiters.set_admitted(proposal.token, Some(admitted_at));
                    self.push_proposal(proposal, author);
                }
                Err(refusal) => {
                    self.refuse(refusal, &proposal, origin);
                    refusals += 1;
                }
            }
        }
        false
    }

    /// Fails a waiting write with the error for `refusal`, and counts it in the metrics.
    fn refuse(&self, refusal: AdmissionError, proposal: &Proposal, origin: CallOrigin) {
        self.count_refusal(refusal, &WriteSource::of(proposal, origin));
        let error = match refusal {
            // The client has set no deadline, so the server's own request timeout has expired.
            AdmissionError::Expired if origin.deadline.is_none() => Error::Timeout,
            refusal => refusal.into(),
        };
        self.complete(proposal.token, SubmitResult::Failed(error));
    }

    fn count_refusal(&self, refusal: AdmissionError, write: &WriteSource<'_>) {
        self.metrics.refused(&RefusedCall {
            reason: refusal.name(),
            remote: write.origin.remote,
            user: write.user,
            prefix: classify::prefix(write.key),
        });
    }
}

impl<'a> WriteSource<'a> {
    fn of(proposal: &'a Proposal, origin: CallOrigin) -> Self {
        Self {
            origin,
            user: &proposal.identity.username,
            key: classify::key(&proposal.request),
        }
    }
}

/// Tells admission about the requests that wait unread in the sockets behind a write, since it cannot count them. It then admits
/// fewer writes for a moment, so that the thread has time to read.
///
/// # Errors
/// Refuses the write during an overload, if its own connection is the one that sends faster than it is read.
fn check_input_backlog(
    admission: &mut Admission<Queued>,
    backlog: InputBacklog,
) -> Result<(), AdmissionError> {
    match backlog {
        InputBacklog::None => Ok(()),
        InputBacklog::AllConnections => {
            admission.slow_down_for_input();
            Ok(())
        }
        InputBacklog::ThisConnection => admission.handle_input_backlog(),
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use quorate_core::{ApplyResult, ReplySink as _, Request, Submission};

    use super::super::SubmitFuture;
    use super::super::classify::tests::{proposal, put};
    use super::super::tests::{TestQueue, block_on, client, exchange_batches};
    use super::*;

    fn propose(client: &Rc<RaftClient>, connection: u64, proposal: Proposal) -> SubmitFuture {
        let origin = CallOrigin {
            connection,
            ..CallOrigin::UNKNOWN
        };
        propose_from(client, origin, proposal)
    }

    fn propose_from(client: &Rc<RaftClient>, origin: CallOrigin, p: Proposal) -> SubmitFuture {
        let mut proposed = client.propose(origin, p.request, p.identity);
        client.future(proposed.result.token.take())
    }

    /// Answers all that the client submits, until it submits no more. Returns the requests in their order.
    async fn serve(client: &RaftClient, queue: &TestQueue) -> Vec<Request> {
        let mut requests = Vec::new();
        loop {
            exchange_batches(client).await;
            let submitted = std::mem::take(&mut *queue.submitted.lock());
            if submitted.is_empty() {
                return requests;
            }
            for submission in submitted {
                let Submission::Propose(Proposal { token, request, .. }) = submission else {
                    panic!("{submission:?}")
                };
                requests.push(request);
                let reply = (token, SubmitResult::Applied(ApplyResult::Done));
                client.mailboxes.clone().deliver(vec![reply]);
            }
        }
    }

    #[test]
    fn backlog_of_one_prefix_delays_no_other_prefix_connection_lease_or_compaction() {
        block_on(async {
            let (client, queue, _) = client(100);
            let mut waits: Vec<_> = (0..15).map(|_| propose(&client, 2, put("a/1"))).collect();
            let others = [
                (2, put("b/1"), 3),
                (4, put("a/2"), 10),
                (2, proposal(Request::LeaseRevoke(Default::default())), 11),
                (2, proposal(Request::Compaction(Default::default())), 1),
            ];
            for (connection, proposal, _) in &others {
                waits.push(propose(&client, *connection, proposal.clone()));
            }
            let served = serve(&client, &queue).await;
            for (_, proposal, place) in others {
                assert_eq!(served[place], proposal.request);
            }
            for wait in waits {
                assert!(matches!(wait.await, SubmitResult::Applied(_)));
            }
        });
    }

    #[test]
    fn waiting_write_is_not_proposed_if_its_caller_is_gone_or_its_deadline_has_passed() {
        block_on(async {
            let (client, queue, _) = client(100);
            let _first = propose(&client, 2, put("first"));
            drop(propose(&client, 2, put("gone")));
            let origin = CallOrigin {
                deadline: Some(Instant::now()),
                ..CallOrigin::UNKNOWN
            };
            let late = propose_from(&client, origin, put("late"));
            assert_eq!(serve(&client, &queue).await, [put("first").request]);
            let outcome = late.await;
            assert!(matches!(
                outcome,
                SubmitResult::Failed(Error::DeadlineExceeded)
            ));
        });
    }

    #[test]
    fn write_is_shed_only_if_its_own_flow_would_be_refused() {
        let (client, _, _) = client(100);
        let mut passed = PassedWrites::default();
        let mut is_shed = |connection, key: &str| {
            let origin = CallOrigin {
                connection,
                ..CallOrigin::UNKNOWN
            };
            let user = "";
            let key = key.as_bytes();
            client.try_shed(&WriteSource { origin, user, key }, &mut passed)
        };
        assert!(!is_shed(2, "a/2"));
        let _waits: Vec<_> = (0..30).map(|_| propose(&client, 2, put("a/1"))).collect();
        assert!(is_shed(2, "a/2"));
        assert!(!is_shed(2, "b/2") && !is_shed(4, "a/2"));
        let cost = |key: &str| passed.cost(classify::of_key(2, "", key.as_bytes()));
        assert_eq!([cost("a/"), cost("b/")], [0, OPERATION_COST]);
    }

    #[test]
    fn full_backlog_refuses_only_the_flows_in_it() {
        block_on(async {
            let (client, _, _) = client(100);
            let mut waits: Vec<_> = (0..30).map(|_| propose(&client, 2, put("a"))).collect();
            assert_eq!(waits.iter().filter(|wait| wait.token.is_none()).count(), 9);
            assert!(propose(&client, 4, put("a")).token.is_some());
            assert_eq!(client.waiters.borrow().len(), 21);
            let outcome = waits.pop().unwrap().await;
            assert!(matches!(
                outcome,
                SubmitResult::Failed(Error::TooManyRequests)
            ));
        });
    }
}
