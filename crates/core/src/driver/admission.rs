//! Admission of writes: which call goes to the raft loop next, and which is refused.
//!
//! Long queueing delays alone do not indicate overload. 16,000 clients that each await a response also cause them, and rejecting those
//! clients would gain nothing.
use std::collections::VecDeque;

use self::backlog::{Backlog, CURRENT_PERIOD, Waiting};
use self::error::has_passed_log;
use self::window::Window;
use crate::SubmitResult;

mod backlog;
mod error;
mod fair_queue;
mod limits;
mod window;

pub use error::AdmissionError;
pub use fair_queue::FairQueue;
pub use limits::AdmissionLimits;

/// Cost of an operation without its bytes. Costs are in bytes: an operation is about as much work as this many of them.
pub const OPERATION_COST: u64 = 4 << 10;

/// Longest pause before a call may exceed the window, in microseconds. The pause is a microsecond for each byte of the call
/// before, so that large calls do not pile up in a raft loop that waits for a flush.
const PROBE_PAUSE_MAX_US: u64 = 1_000_000;

/// Cost that a connection gets in a row. Its responses then share one write to the socket.
const TURN_COST: u64 = 16 * OPERATION_COST;

/// Time after the last sign of high load for which [`AdmissionLimits::burst`] does not apply, in microseconds.
const CONTENTION_US: u64 = 1_000_000;

/// Time after which an overload ends in any case, in microseconds. Clients that repeat each refused call at once would
/// otherwise keep it up forever.
const OVERLOAD_MAX_US: u64 = 30_000_000;

/// Shortest wait that starts an overload while few calls wait, as a multiple of [`AdmissionLimits::wait_us`]. So a call that is
/// late only because its own timeout is short does not start one.
const OVERLOAD_WAITS: u64 = 4;

/// Wait after which a call goes before the turns of heavy flows, as a multiple of [`AdmissionLimits::wait_us`]. Without it, a
/// client with large values or many open calls would time out among thousands of small clients, although there is no overload.
const OVERDUE_WAITS: u64 = 5;

/// Cost in progress after [`Admission::handle_input_backlog`], and the time for which that applies, in microseconds.
const BACKLOG_ROOM: u64 = 8 * OPERATION_COST;
const BACKLOG_US: u64 = 2_000;

/// Largest number of calls whose order of arrival is kept. Further ones only get the turns of their flows.
const ARRIVALS_MAX: usize = 128 * 1024;

/// Calls that are served in order and share one part of the capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    /// Connection of the calls. Connections get equal parts.
    pub connection: u64,
    /// User or key prefix of the calls. The groups of a connection get equal shares of its part.
    pub group: u64,
}

/// Place of a waiting call, with which it can be cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    flow: Flow,
    sequence: u64,
}

/// Admitted call. It must be passed to [`Admission::handle_result`] or [`Admission::abandon`].
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub struct Admitted {
    cost: u64,
    /// Cost of all calls up to and including this one.
    end: u64,
    at_us: u64,
}

/// Queue in front of the raft loop. It keeps the work in progress small, because all clients wait for that work, and
/// lets the other calls wait by [`Flow`].
///
/// | state | calls |
/// |---|---|
/// | little work in progress | pass at once: [`Admission::try_admit`] |
/// | window is full | wait, and flows take turns, but a call that has waited long goes first; refused after half of their timeout |
/// | overload: more than [`AdmissionLimits::backlog_calls`] wait, or calls have waited for half of their timeout | refused after [`AdmissionLimits::wait_us`]; further calls of such a flow are refused when they arrive |
///
/// A long wait alone is no overload: clients that each wait for their response cause one too, and refusing them would
/// gain nothing. For the same reason a stall, such as an election, a slow sync or a pause, does not count as waiting.
///
/// Times are microseconds of a clock that [`Admission::handle_time`] sets.
#[derive(Debug)]
pub struct Admission<T> {
    limits: AdmissionLimits,
    window: Window,
    connections: FairQueue<FairQueue<Backlog<T>>>,
    /// Up to [`ARRIVALS_MAX`] calls that have begun to wait, oldest first, each with its time on the clock for waits. Those that
    /// wait no more are removed when they are overdue, or when no call waits.
    arrivals: VecDeque<(u64, Ticket)>,
    /// Cost of all admitted calls.
    admitted: u64,
    /// Cost of all calls up to the newest one with a result. The log keeps their order, so the earlier ones are done or
    /// lost. **Invariant:** `finished <= admitted`.
    finished: u64,
    /// Number of admitted calls whose result is expected.
    expected: usize,
    /// True if one call may exceed the window, because the calls in it may have been lost with a leader.
    may_probe: bool,
    /// Earliest time for such a call.
    next_probe_us: u64,
    waiting_cost: u64,
    /// Cost of the calls that wait in other queues with the same [`AdmissionLimits::backlog_max`].
    others_cost: u64,
    waiting_calls: usize,
    /// Largest cost that a connection was admitted between two sweeps, as of the last sweep.
    served_max: u64,
    sequence: u64,
    now_us: u64,
    /// Clock for waits. It advances with results, and leaves out stalls.
    service_us: u64,
    last_result_us: u64,
    /// Last time at which a call waited.
    last_waiting_us: u64,
    swept_us: u64,
    contended_until_us: u64,
    input_backlog_until_us: u64,
    overloaded_until_us: u64,
}

impl<T> Admission<T> {
    /// Creates an empty queue.
    pub fn new(limits: AdmissionLimits) -> Self {
        Self {
            window: Window::new(&limits),
            limits,
            connections: FairQueue::new(TURN_COST),
            arrivals: VecDeque::new(),
            admitted: 0,
            finished: 0,
            expected: 0,
            may_probe: false,
            next_probe_us: 0,
            waiting_cost: 0,
            others_cost: 0,
            waiting_calls: 0,
            served_max: 0,
            sequence: 0,
            now_us: 0,
            service_us: 0,
            last_result_us: 0,
            last_waiting_us: 0,
            swept_us: 0,
            contended_until_us: 0,
            input_backlog_until_us: 0,
            overloaded_until_us: 0,
        }
    }

    /// Returns the number of waiting calls.
    pub fn waiting_calls(&self) -> usize {
        self.waiting_calls
    }

    /// Returns the cost of the waiting calls.
    pub fn waiting_cost(&self) -> u64 {
        self.waiting_cost
    }

    /// Sets the cost of the calls that wait in other queues. It counts towards [`AdmissionLimits::backlog_max`] too.
    pub fn set_others_cost(&mut self, cost: u64) {
        self.others_cost = cost;
    }

    /// Sets the clock, which never goes back.
    pub fn handle_time(&mut self, now_us: u64) {
        self.now_us = self.now_us.max(now_us);
        if self.waiting_calls > 0 {
            self.last_waiting_us = self.now_us;
        }
    }

    /// Adjusts the window after a batch of results. `busy_us` is the time that the raft loop has worked since its start.
    pub fn adjust_window(&mut self, busy_us: u64) {
        self.window.adjust(self.now_us, busy_us, &self.limits);
    }

    /// Handles a call that has waited long before it was read from its connection, which shows that more are unread.
    ///
    /// Outside an overload, admits only a few calls for a moment, so that the processor reads the unread ones: only
    /// calls in this queue can be counted.
    ///
    /// # Errors
    /// Refuses the call during an overload, which lasts while such calls arrive.
    pub fn handle_input_backlog(&mut self) -> Result<(), AdmissionError> {
        if self.is_overloaded() {
            self.last_waiting_us = self.now_us;
            return Err(AdmissionError::OverShare);
        }
        self.slow_down_for_input();
        Ok(())
    }

    /// Lowers the limit of the cost in progress for `BACKLOG_US`, so that the processor has time to read the calls that
    /// wait in their sockets.
    pub fn slow_down_for_input(&mut self) {
        self.input_backlog_until_us = self.now_us + BACKLOG_US;
    }

    /// Admits a call if none waits and there is room. Otherwise returns `None`: the call then needs
    /// [`Admission::check`] and [`Admission::push`].
    pub fn try_admit(&mut self, cost: u64) -> Option<Admitted> {
        let has_room = self.waiting_calls == 0 && self.in_progress() < self.room();
        has_room.then(|| self.admit(cost))
    }

    /// Checks whether a new call of a flow may wait. This takes much less time than to refuse it later.
    ///
    /// # Errors
    /// Returns the reason if the call is refused.
    pub fn check(&mut self, flow: Flow) -> Result<(), AdmissionError> {
        self.check_behind(flow, 0)
    }

    /// Checks a call as [`Admission::check`] does. `ahead_cost` is the cost of earlier calls of its flow that are not
    /// pushed yet; they count as waiting.
    ///
    /// # Errors
    /// Returns the reason if the call is refused.
    pub fn check_behind(&mut self, flow: Flow, ahead_cost: u64) -> Result<(), AdmissionError> {
        let refusal = self.refusal_on_arrival(flow, ahead_cost);
        // Both are signs of high load, which suspends the allowance for bursts.
        if refusal.is_some() || self.in_progress() + self.waiting_cost >= self.limits.burst {
            self.contended_until_us = self.now_us + CONTENTION_US;
        }
        match refusal {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Queues a call that [`Admission::check`] has accepted, and returns the ticket that cancels it. `timeout_us` is
    /// the time that its caller allows for it; `None` means no limit. The call's deadlines are computed here, and are
    /// checked when it leaves the queue.
    pub fn push(&mut self, flow: Flow, cost: u64, timeout_us: Option<u64>, item: T) -> Ticket {
        let timeout_us = timeout_us.unwrap_or(u64::MAX);
        let server_timeout_us = self.limits.timeout_us;
        // A call may wait for half of its caller's timeout, and for three quarters of the server's.
        let wait_max_us = (timeout_us / 2).min(server_timeout_us / 4 * 3);
        // Twice the usual latency is reserved for executing the call, within a fifth and a half of its timeout.
        let execution_us = (2 * self.window.usual_latency_us).clamp(timeout_us / 5, timeout_us / 2);
        // `arrivals` only serves to find overdue calls. If no call waits, its tickets are stale. During an overload, an
        // overdue call would be refused anyway.
        if self.waiting_calls == 0 || self.is_overloaded() {
            self.arrivals.clear();
        }
        self.sequence += 1;
        self.waiting_calls += 1;
        self.waiting_cost += cost;
        let groups = self.connections.activate(flow.connection);
        let backlog = groups.activate(flow.group);
        backlog.cost += cost;
        backlog.calls.push_back(Waiting {
            item,
            sequence: self.sequence,
            cost,
            since_us: self.service_us,
            wait_max_us,
            start_by_us: self.now_us.saturating_add(timeout_us - execution_us),
            expires_us: self
                .now_us
                .saturating_add(timeout_us.min(server_timeout_us)),
        });
        let sequence = self.sequence;
        let ticket = Ticket { flow, sequence };
        if self.arrivals.len() < ARRIVALS_MAX {
            self.arrivals.push_back((self.service_us, ticket));
        }
        ticket
    }

    /// Removes the next waiting call, and returns its item with the decision: admitted, or refused because it has
    /// waited too long. Returns `None` if no call waits or there is no room.
    pub fn pop(&mut self) -> Option<(T, Result<Admitted, AdmissionError>)> {
        let room = self.room();
        // A light connection may exceed the limit by a quarter, so that it does not wait for the next batch of results.
        let is_light = self.connections.is_first_light();
        let extra_room = if is_light { room / 4 } else { 0 };
        let is_full = self.in_progress() >= room + extra_room;
        let (connection, groups) = self.connections.first()?;
        // If the window is full, the call keeps waiting for a result to make room. It goes ahead anyway if no result is
        // expected, or if the calls in progress may have been lost (`may_probe`).
        if is_full && self.expected > 0 && !self.may_probe {
            // A larger window would not help while a backlog of unread input lowers the limit.
            let is_limited_by_window = room >= self.window.cost;
            if is_limited_by_window {
                self.window.mark_full();
            }
            return None;
        }
        let (group, _) = groups.first()?;
        // An overdue call goes before the flow that has its turn, unless that flow's connection is light.
        let overdue = if is_light { None } else { self.overdue_flow() };
        let flow = overdue.unwrap_or(Flow { connection, group });
        let call = self.backlog(flow)?.calls.pop_front()?;
        let verdict = self.judge(&call);
        self.settle(flow, call.cost, Some(verdict));
        let decision = verdict.map(|()| self.admit(call.cost));
        Some((call.item, decision))
    }

    /// Removes a waiting call whose caller is gone. Returns its item, or `None` if it no longer waits.
    pub fn cancel(&mut self, ticket: Ticket) -> Option<T> {
        let calls = &mut self.backlog(ticket.flow)?.calls;
        let at = calls.binary_search_by_key(&ticket.sequence, |call| call.sequence);
        let call = calls.remove(at.ok()?)?;
        self.settle(ticket.flow, call.cost, None);
        Some(call.item)
    }

    /// Handles the result of an admitted call. If it was applied, even with an error, its cost no longer counts as in
    /// progress. Otherwise it is abandoned.
    pub fn handle_result(&mut self, call: Admitted, outcome: &SubmitResult) {
        if has_passed_log(outcome) {
            self.finish(call);
        } else {
            self.abandon(call);
        }
    }

    /// Handles a call that was applied: it and all earlier calls no longer count as in progress, and the window gets
    /// its latency.
    fn finish(&mut self, call: Admitted) {
        self.expected -= 1;
        self.finished = self.finished.max(call.end);
        // The clock for waits advances by a limited step, which leaves out stalls.
        let step_max_us = (self.limits.wait_us / 4).max(self.window.usual_latency_us);
        self.service_us += (self.now_us - self.last_result_us).min(step_max_us);
        self.last_result_us = self.now_us;
        let bytes = call.cost.saturating_sub(OPERATION_COST);
        self.window.record(self.now_us, call.at_us, bytes);
    }

    /// Handles an admitted call that was cancelled, or has failed outside the log. Its cost counts as in progress until
    /// a later call is applied.
    pub fn abandon(&mut self, _call: Admitted) {
        self.expected -= 1;
    }

    /// Removes the waiting calls whose deadline is over, and returns their items, to be refused as
    /// [`AdmissionError::Expired`]. Also forgets idle flows, and ends an overload if no call has waited lately. Works
    /// at most once in [`AdmissionLimits::wait_us`], and must be called several times in that period.
    pub fn sweep(&mut self) -> Vec<T> {
        let now_us = self.now_us;
        let mut expired = Vec::new();
        if now_us < self.swept_us + self.limits.wait_us {
            return expired;
        }
        self.swept_us = now_us;
        // If no result has come lately, the calls in progress may have been lost with a leader and would fill the
        // window forever. One more call is then allowed; its result counts the earlier calls as finished.
        let results_overdue_us = self.last_result_us + self.limits.wait_us;
        self.may_probe = now_us >= results_overdue_us.max(self.next_probe_us);
        let is_idle =
            self.waiting_calls == 0 && now_us >= self.last_waiting_us + self.limits.wait_us;
        if is_idle {
            self.overloaded_until_us = 0;
            self.connections = FairQueue::new(TURN_COST);
        }
        // Start a new period of measuring for each flow. The closures return true if the flow still has waiting calls.
        self.served_max = 0;
        self.connections.sweep(|groups| {
            let mut served = 0;
            groups.sweep(|backlog| {
                served += backlog.served();
                backlog.start_period();
                while let Some(call) = backlog.calls.pop_front_if(|call| call.expires_us <= now_us)
                {
                    backlog.cost -= call.cost;
                    self.waiting_cost -= call.cost;
                    expired.push(call.item);
                }
                !backlog.calls.is_empty()
            });
            self.served_max = self.served_max.max(served);
            !groups.is_idle()
        });
        self.waiting_calls -= expired.len();
        expired
    }

    /// Returns the flow of the oldest call that is overdue (see [`OVERDUE_WAITS`]), and removes that call from
    /// `arrivals`.
    ///
    /// Such a flow goes before the fair order. That does not apply to a flow with more than [`AdmissionLimits::burst`]
    /// waiting, nor to any flow while few connections wait: they are served soon enough.
    fn overdue_flow(&mut self) -> Option<Flow> {
        let overdue_us = OVERDUE_WAITS * self.limits.wait_us;
        let since_max_us = self.service_us.checked_sub(overdue_us)?;
        let is_overdue = |(since_us, _): &mut (u64, Ticket)| *since_us <= since_max_us;
        while let Some((_, ticket)) = self.arrivals.pop_front_if(is_overdue) {
            let burst = self.limits.burst;
            let is_crowded = self.connections.is_crowded();
            let Some(backlog) = self.backlog(ticket.flow) else {
                continue;
            };
            let oldest = backlog.calls.front();
            let still_waits = oldest.is_some_and(|call| call.sequence <= ticket.sequence);
            if still_waits && is_crowded && backlog.cost <= burst {
                return Some(ticket.flow);
            }
        }
        None
    }

    /// Counts a call of this cost as in progress.
    fn admit(&mut self, cost: u64) -> Admitted {
        self.admitted += cost;
        self.expected += 1;
        self.may_probe = false;
        self.next_probe_us = self.now_us + cost.min(PROBE_PAUSE_MAX_US);
        Admitted {
            cost,
            end: self.admitted,
            at_us: self.now_us,
        }
    }

    /// Returns the cost of the admitted calls that are not known to be finished.
    fn in_progress(&self) -> u64 {
        self.admitted - self.finished
    }

    /// Returns the cost in progress up to which calls are admitted.
    fn room(&self) -> u64 {
        if self.now_us < self.input_backlog_until_us {
            self.window.cost.min(BACKLOG_ROOM)
        } else if self.now_us < self.contended_until_us {
            self.window.cost
        } else {
            self.window.cost.max(self.limits.burst)
        }
    }

    /// Returns true during an overload.
    pub fn is_overloaded(&self) -> bool {
        self.now_us < self.overloaded_until_us
    }

    /// Returns the waiting calls of a flow, or `None` if the flow is not known.
    fn backlog(&mut self, flow: Flow) -> Option<&mut Backlog<T>> {
        let groups = self.connections.value_mut(flow.connection)?;
        groups.value_mut(flow.group)
    }

    /// Returns the reason to refuse a new call of this flow at once, or `None` if the call may wait. `ahead_cost` is
    /// the cost of the flow's earlier calls that are not queued yet.
    fn refusal_on_arrival(&mut self, flow: Flow, ahead_cost: u64) -> Option<AdmissionError> {
        let waiting_cost = self.waiting_cost.saturating_add(self.others_cost);
        let backlog_max = self.limits.backlog_max;
        if waiting_cost / 2 >= backlog_max {
            return Some(AdmissionError::Full);
        }
        let is_overloaded = self.is_overloaded();
        let served_max = self.served_max;
        // Below twice the limit, a flow that has nothing waiting may always add a call.
        let backlog = self.backlog(flow)?;
        let flow_cost = backlog.cost + ahead_cost;
        if flow_cost == 0 {
            return None;
        }
        if is_overloaded && flow_cost >= backlog.cost_max(served_max) {
            backlog.was_refused[CURRENT_PERIOD] = true;
            return Some(AdmissionError::OverShare);
        }
        (waiting_cost >= backlog_max).then_some(AdmissionError::Full)
    }

    /// Decides whether a call that leaves the queue is admitted (`Ok`) or refused because it has waited too long. A
    /// long wait may also start an overload.
    fn judge(&mut self, call: &Waiting<T>) -> Result<(), AdmissionError> {
        // Waits are measured without stalls, which are no overload. The caller's own deadlines pass in real time.
        let waited_us = self.service_us - call.since_us;
        if !self.is_overloaded() && self.shows_overload(call, waited_us) {
            self.overloaded_until_us = self.now_us + OVERLOAD_MAX_US;
        }
        let wait_max_us = if self.is_overloaded() {
            self.limits.wait_us
        } else {
            self.limits.wait_us.max(call.wait_max_us)
        };
        if self.now_us >= call.expires_us {
            Err(AdmissionError::Expired)
        } else if waited_us > wait_max_us || self.now_us > call.start_by_us {
            Err(AdmissionError::Late)
        } else {
            Ok(())
        }
    }

    /// Returns true if the wait of a call shows an overload: it is long while many calls wait, or it is longer than the
    /// call may wait.
    fn shows_overload(&self, call: &Waiting<T>, waited_us: u64) -> bool {
        if self.waiting_calls > self.limits.backlog_calls {
            waited_us > self.limits.wait_us
        } else {
            waited_us > call.wait_max_us.max(OVERLOAD_WAITS * self.limits.wait_us)
        }
    }

    /// Removes a call that has left the queue from the counts of waiting calls, and charges its flow if it was
    /// admitted. `verdict` is `None` for a cancelled call.
    fn settle(&mut self, flow: Flow, cost: u64, verdict: Option<Result<(), AdmissionError>>) {
        self.waiting_calls -= 1;
        self.waiting_cost -= cost;
        let groups = self.connections.value_mut(flow.connection);
        let groups = groups.expect("the call has waited in this connection");
        let backlog = groups.value_mut(flow.group);
        let backlog = backlog.expect("the call has waited in this group");
        backlog.cost -= cost;
        backlog.was_refused[CURRENT_PERIOD] |= verdict == Some(Err(AdmissionError::Late));
        let is_admitted = verdict == Some(Ok(()));
        let is_empty = backlog.calls.is_empty();
        if is_admitted {
            backlog.served[CURRENT_PERIOD] += cost;
            groups.charge(flow.group, cost);
        }
        if is_empty {
            groups.deactivate(flow.group);
        }
        let is_idle = groups.is_idle();
        if is_admitted {
            self.connections.charge(flow.connection, cost);
        }
        if is_idle {
            self.connections.deactivate(flow.connection);
        }
    }
}

#[cfg(test)]
mod tests;
