//! Semaphore whose permits connections share by the time for which they hold them.
//!
//! No call is refused. But if more calls wait than can be served within their deadlines, serving the oldest first would
//! begin each piece of work for a caller that is about to leave, and nobody would get a response. Two rules prevent that:
//!
//! - A call that has waited for half of its time is late, and gets a permit only when all waiting calls are late.
//! - Callers may leave without having named a deadline. While callers leave, every second permit goes to the newest call.
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::FairQueue;
use quorate_frontend::connection_info::CallOrigin;
use quorate_metrics::Counter;
use tokio::sync::oneshot;

/// Number of started waits after which the calls and connections that no longer wait are forgotten.
const SWEEP_TICKETS: u64 = 256;

/// Shortest time between two warnings about callers that have left.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// Shortest wait after which a caller that leaves counts as not served. An earlier one has only changed its mind.
const UNSERVED_WAIT_MIN: Duration = Duration::from_millis(50);

/// Permits for work whose cost is only known afterwards, such as a read of many keys or bytes.
#[derive(Debug)]
pub(crate) struct FairSemaphore {
    /// Name of the work, for the log and the metrics.
    work: &'static str,
    /// Number of calls that have ended while they waited.
    unserved: Arc<Counter>,
    state: Mutex<State>,
}

/// Number of a wait. Later waits have higher ones.
type Ticket = u64;

#[derive(Debug)]
struct State {
    permits: usize,
    /// **Invariant:** equal to `permits` while calls wait.
    in_use: usize,
    /// **Limit:** one entry for each step of a call that waits.
    waiters: BTreeMap<Ticket, Waiter>,
    /// Calls that were not found to be late, by connection; `None` while none waits. May have tickets of former waiters.
    turns: Option<FairQueue<VecDeque<Ticket>>>,
    last_ticket: Ticket,
    /// True if a caller has left since the newest call was last preferred.
    has_caller_left: bool,
    /// True if the last permit went to the newest call for that reason.
    was_newest_preferred: bool,
    last_warning: Option<Instant>,
}

#[derive(Debug)]
struct Waiter {
    connection: u64,
    /// Time from which the call is late; `None` if it has no deadline.
    late_from: Option<Instant>,
    grant: oneshot::Sender<FairPermit>,
}

/// Permit of a [`FairSemaphore`], released when dropped.
#[derive(Debug)]
pub(crate) struct FairPermit {
    /// `None` if the permit has reached no call, and is passed on by its sender.
    semaphore: Option<Arc<FairSemaphore>>,
    connection: u64,
    since: Instant,
}

/// Removes a call from the waiters if it is dropped before it has a permit.
struct LeaveOnDrop<'a> {
    semaphore: &'a FairSemaphore,
    ticket: Ticket,
    origin: CallOrigin,
    since: Instant,
}

impl FairSemaphore {
    pub(crate) fn new(work: &'static str, permits: usize, unserved: Arc<Counter>) -> Arc<Self> {
        let state = Mutex::new(State {
            permits,
            in_use: 0,
            waiters: BTreeMap::new(),
            turns: None,
            last_ticket: 0,
            has_caller_left: false,
            was_newest_preferred: false,
            last_warning: None,
        });
        Arc::new(Self {
            work,
            unserved,
            state,
        })
    }

    /// Raises the number of permits to `permits`, if it is lower.
    pub(crate) fn grow_to(self: &Arc<Self>, permits: usize) {
        let state = &mut *self.state.lock();
        state.permits = state.permits.max(permits);
        self.grant_free_permits(state, Instant::now());
    }

    /// Waits for a permit for a call from `origin`. A free permit is taken at once, since none is free while calls
    /// wait.
    ///
    /// # Cancel safety
    ///
    /// Safe: no permit is lost. The call is counted as not served.
    pub(crate) async fn acquire(self: &Arc<Self>, origin: CallOrigin) -> FairPermit {
        let since = Instant::now();
        let (ticket, granted) = {
            let mut state = self.state.lock();
            if state.in_use < state.permits {
                state.in_use += 1;
                return self.permit(origin.connection, since);
            }
            state.push(origin, since)
        };
        let _leave = LeaveOnDrop {
            semaphore: self,
            ticket,
            origin,
            since,
        };
        let permit = granted.await;
        permit.expect("a waiter is removed only to get a permit, or by its own call")
    }

    /// Creates a permit whose holding time is charged to `connection`.
    fn permit(self: &Arc<Self>, connection: u64, since: Instant) -> FairPermit {
        FairPermit {
            semaphore: Some(self.clone()),
            connection,
            since,
        }
    }

    /// Charges a connection for the time that it held a permit, and passes the permit on.
    fn release(self: &Arc<Self>, connection: u64, held: Duration, now: Instant) {
        let state = &mut *self.state.lock();
        state.in_use -= 1;
        if let Some(turns) = &mut state.turns {
            let held_us = u32::try_from(held.as_micros()).unwrap_or(u32::MAX);
            turns.charge(connection, u64::from(held_us));
        }
        self.grant_free_permits(state, now);
    }

    /// Hands free permits to waiters, until either runs out.
    fn grant_free_permits(self: &Arc<Self>, state: &mut State, now: Instant) {
        while state.in_use < state.permits {
            let Some(waiter) = state.pop(now) else {
                // Nobody waits, so the fairness state starts afresh.
                state.turns = None;
                state.has_caller_left = false;
                return;
            };
            match waiter.grant.send(self.permit(waiter.connection, now)) {
                Ok(()) => state.in_use += 1,
                // The receiver is gone. Disarm the permit, whose drop would lock the state again.
                Err(mut unused) => unused.semaphore = None,
            }
        }
    }
}

impl State {
    /// Adds a waiter, which becomes late after half of its remaining time. Returns its ticket, and the receiver of its
    /// permit.
    fn push(
        &mut self,
        origin: CallOrigin,
        now: Instant,
    ) -> (Ticket, oneshot::Receiver<FairPermit>) {
        let (grant, granted) = oneshot::channel();
        let half_timeout = origin.timeout(now).map(|timeout| timeout / 2);
        let waiter = Waiter {
            connection: origin.connection,
            late_from: half_timeout.and_then(|half| now.checked_add(half)),
            grant,
        };
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        self.waiters.insert(ticket, waiter);
        let turns = self.turns.get_or_insert_default();
        turns.activate(origin.connection).push_back(ticket);
        if ticket.is_multiple_of(SWEEP_TICKETS) {
            // Callers that have left are still in the queues of their connections.
            turns.sweep(|tickets| {
                tickets.retain(|ticket| self.waiters.contains_key(ticket));
                !tickets.is_empty()
            });
        }
        (ticket, granted)
    }

    /// Removes the waiter that gets the next permit: the next in turn, or the newest if all waiters are late. While callers
    /// leave, every second permit goes to the newest.
    fn pop(&mut self, now: Instant) -> Option<Waiter> {
        let prefers_newest = self.has_caller_left && !self.was_newest_preferred;
        self.was_newest_preferred = prefers_newest;
        if prefers_newest {
            self.has_caller_left = false;
        } else if let Some(waiter) = self.pop_in_turn(now) {
            return Some(waiter);
        }
        let (_ticket, newest) = self.waiters.pop_last()?;
        Some(newest)
    }

    /// Removes the first waiter that is not late, of the connection whose turn it is. Returns `None` if there is none.
    ///
    /// Late waiters that it passes lose their turn but stay in `waiters`, where `pop` can still pick them as the
    /// newest.
    fn pop_in_turn(&mut self, now: Instant) -> Option<Waiter> {
        let turns = self.turns.as_mut()?;
        loop {
            let (connection, tickets) = turns.first()?;
            let ticket = tickets
                .pop_front()
                .expect("a waiting connection has a call");
            if tickets.is_empty() {
                turns.deactivate(connection);
            }
            let Some(waiter) = self.waiters.get(&ticket) else {
                // The call has left, or already has a permit.
                continue;
            };
            let is_late = waiter.late_from.is_some_and(|late_from| now >= late_from);
            if !is_late {
                // The turn ends now, so that the next free permit goes to another connection.
                turns.charge(connection, 1);
                return self.waiters.remove(&ticket);
            }
        }
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        if let Some(semaphore) = &self.semaphore {
            let now = Instant::now();
            semaphore.release(self.connection, now - self.since, now);
        }
    }
}

impl Drop for LeaveOnDrop<'_> {
    /// Removes the call from the waiters. If it has waited for at least `UNSERVED_WAIT_MIN`, counts it as not served,
    /// makes `pop` prefer the newest call once, and logs a rate-limited warning.
    fn drop(&mut self) {
        let mut state = self.semaphore.state.lock();
        let was_waiting = state.waiters.remove(&self.ticket).is_some();
        if !was_waiting {
            return;
        }
        let now = Instant::now();
        if now - self.since < UNSERVED_WAIT_MIN {
            return;
        }
        state.has_caller_left = true;
        self.semaphore.unserved.add(1);
        let total = self.semaphore.unserved.get();
        let has_warned_recently = state
            .last_warning
            .is_some_and(|last| now - last < WARNING_INTERVAL);
        if has_warned_recently {
            return;
        }
        state.last_warning = Some(now);
        let waiting = state.waiters.len();
        let permits = state.permits;
        drop(state);
        tracing::warn!(
            work = self.semaphore.work,
            remote = %self.origin.remote,
            total,
            waiting,
            "concurrency-limit" = permits,
            "call ended while it waited for a processor"
        );
    }
}

#[cfg(test)]
mod tests;
