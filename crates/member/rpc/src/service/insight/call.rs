//! Follows each call from its start to its end.
//!
//! Most calls only cost two looks at the clock and a random number. A request is decoded again only if its call is in the sample,
//! is slow, or is audited.
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_frontend::{Call, Message, Method, Status, UnaryResponse};
use quorate_insight::Insight;
use quorate_insight::audit::Level;
use quorate_insight::slow::{SLOW_MIN, SlowCall, Stages};
use quorate_insight::text::{escape_start, range_text};
use quorate_insight::traffic::Counts;

use super::audit;
use super::observer::{KEY_BYTES_MAX, Observer, amount, client_of};
use super::request::{Described, ResponseHead, level_of};
use crate::raft_client::Notes;
use crate::service::context::Context;
use crate::service::credentials::{name_of_caller, verified_user};
use crate::service::start_unary;

/// Adds the time until it is dropped to one of the notes of the call.
pub(in crate::service) struct TimedWait<'a> {
    context: &'a Context,
    begun: Instant,
    field: fn(&mut Notes) -> &mut Duration,
}

impl<'a> TimedWait<'a> {
    pub(in crate::service) fn begin(
        context: &'a Context,
        field: fn(&mut Notes) -> &mut Duration,
    ) -> Self {
        Self {
            context,
            begun: Instant::now(),
            field,
        }
    }
}

impl Drop for TimedWait<'_> {
    fn drop(&mut self) {
        *(self.field)(&mut self.context.raft_client.notes.borrow_mut()) += self.begun.elapsed();
    }
}

/// Passes a unary call to its handler, and records it in the statistics and the audit log when it ends.
pub(in crate::service) fn observe_unary(
    context: &Rc<Context>,
    method: Method,
    call: Call,
    body: Bytes,
) -> UnaryResponse {
    let mut observed = ObservedCall::begin(context, method, call, body.clone());
    let started =
        observed.with_notes(|observed| start_unary(context, method, &mut observed.call, body));
    let result = match started {
        Ok(UnaryResponse::Later(handler)) => {
            return UnaryResponse::later(observed.run(handler, |response| Some(response)));
        }
        Ok(UnaryResponse::Now(result)) => result,
        Err(status) => Err(status),
    };
    observed.end(result.as_ref().map(Some));
    UnaryResponse::Now(result)
}

/// A call between its start and its end.
pub(in crate::service) struct ObservedCall {
    pub(super) context: Rc<Context>,
    pub(super) method: Method,
    pub(super) call: Call,
    pub(super) body: Bytes,
    begun: Instant,
    pub(super) notes: Notes,
    /// Its user at the start, if it is audited. The call may end that user's token.
    pub(super) user: String,
    /// True if it is audited, and that user could write some key then.
    pub(super) could_write: bool,
}

type Handler<T> = Pin<Box<dyn Future<Output = Result<T, Status>>>>;

/// A call with its handler. If it is dropped before its end, it ends as canceled.
struct Running<T> {
    observed: ObservedCall,
    handler: Option<Handler<T>>,
}

impl<T> Drop for Running<T> {
    /// Ends the call as canceled if the handler has not finished. The handler is dropped first, with the call's notes
    /// in place, so that its unfinished waits are still added to them.
    fn drop(&mut self) {
        if let Some(handler) = self.handler.take() {
            self.observed.with_notes(|_| drop(handler));
            self.observed.end(Err(&Status::CONTEXT_CANCELED));
        }
    }
}

impl ObservedCall {
    /// Starts to observe a call. If it is audited, notes now who its user is and whether that user may write any key,
    /// because the call may end that user's token or permissions.
    pub(in crate::service) fn begin(
        context: &Rc<Context>,
        method: Method,
        mut call: Call,
        body: Bytes,
    ) -> Self {
        call.method_name = method.name();
        let audit = context
            .observer
            .as_ref()
            .and_then(|observer| observer.insight.audit.as_ref());
        let is_audited = audit.is_some_and(|log| level_of(method, call.insight) <= log.level);
        let mut user = String::new();
        let mut could_write = false;
        if is_audited {
            let auth = context.auth();
            user = name_of_caller(auth, context.now_ms(), &call);
            could_write = auth.has_any_permission(&verified_user(context, &call), true);
        }
        Self {
            user,
            could_write,
            context: context.clone(),
            method,
            call,
            body,
            begun: Instant::now(),
            notes: Notes::default(),
        }
    }

    /// Runs a step of the handler. Lends the notes of this call to the raft client meanwhile, so that the step adds to them.
    fn with_notes<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let notes = std::mem::take(&mut self.notes);
        self.context.raft_client.notes.replace(notes);
        let result = step(self);
        self.notes = self.context.raft_client.notes.take();
        result
    }

    /// Returns a future that polls `handler` with the notes of this call, and ends the call with its result. `response_of`
    /// finds the response message in that result, if it has one.
    fn run<T>(
        self,
        handler: Handler<T>,
        response_of: fn(&T) -> Option<&Message>,
    ) -> impl Future<Output = Result<T, Status>> {
        let mut running = Running {
            observed: self,
            handler: Some(handler),
        };
        poll_fn(move |cx| {
            let Running { observed, handler } = &mut running;
            let future = handler
                .as_mut()
                .expect("a future is not polled after its end");
            let result = ready!(observed.with_notes(|_| future.as_mut().poll(cx)));
            // Without a handler, dropping `running` does not end the call again.
            *handler = None;
            observed.end(result.as_ref().map(response_of));
            Poll::Ready(result)
        })
    }

    /// Runs the handler of a stream with one request.
    pub(in crate::service) async fn run_stream(
        self,
        handler: impl Future<Output = Result<(), Status>> + 'static,
    ) -> Result<(), Status> {
        self.run(Box::pin(handler), |()| None).await
    }

    /// Ends one request of a stream.
    pub(in crate::service) fn end_stream(self, result: &Result<(), Status>) {
        self.end(result.as_ref().map(|()| None));
    }

    /// Records the finished call in the traffic statistics, the audit log and the list of slow calls, as far as each applies.
    /// `result` has the response of a unary call, and `None` for a stream that has succeeded.
    fn end(&self, result: Result<Option<&Message>, &Status>) {
        let Some(observer) = self.context.observer.as_ref() else {
            return;
        };
        let now = Instant::now();
        let response = result.ok().flatten();
        let mut counts = Counts {
            bytes: amount(self.body.len() + response.map_or(0, Message::wire_len)),
            scanned: amount(self.notes.scanned),
            ..Counts::default()
        };
        // The calls that ask for the statistics are left out of them.
        let is_counted = observer.keeps_statistics && self.call.insight.is_none();
        // Only a call in the sample has a weight.
        let weight = observer.weigh(now, &counts).filter(|_| is_counted);
        let took = now - self.begun;
        // Only a large response has a permit.
        let permit = response.and_then(Message::permit);
        let is_slow = is_counted
            && self.may_be_slow(&observer.insight, took, permit.is_some())
            && !self.lacks_rights(result.err());
        let level = level_of(self.method, self.call.insight);
        // The raft loop writes the audit line of a call that has created a revision.
        let has_revision_line = self.notes.has_changed && result.is_ok();
        let audit_log = match &observer.insight.audit {
            Some(log) if level <= log.level && !has_revision_line => Some(log),
            _ => None,
        };
        if weight.is_none() && !is_slow && audit_log.is_none() {
            return;
        }

        let head = response.and_then(ResponseHead::of);
        let succeeded = match head {
            // The field after the header of a `TxnResponse` is `succeeded`.
            Some(head) if self.method == Method::KvTxn => Some(head.number != 0),
            _ => None,
        };
        let mut request = Described::new(self.method, &self.body, succeeded, &self.notes.outcomes);
        // `self.method` is only a placeholder for an insight call, so the level that was derived from it is wrong.
        if self.call.insight.is_some() {
            request.level = level;
        }

        if let Some(weight) = weight {
            let shares = request.shares(&mut counts);
            observer.record(
                client_of(&self.context, &self.call),
                shares,
                &counts,
                weight,
            );
        }
        // The decoded request can have another level than its method: a read-only transaction is audited like a read.
        if let Some(log) = audit_log
            && request.level <= log.level
        {
            audit::write_line(
                log,
                (observer.insight.unix_time_ms)(),
                self,
                &request,
                result.err(),
                head,
                succeeded,
            );
        }
        if is_slow {
            let result = result.map_or_else(Status::message, |_| "ok");
            let call = self.slow_call(observer, &request, took, result, response);
            let sending = Sending {
                insight: observer.insight.clone(),
                call,
                since: now,
            };
            // Dropping `sending` records the call: at once, or with the permit when a large response has been sent.
            if let Some(permit) = permit {
                permit.hold(sending);
            }
        }
    }

    /// Returns true if the call was denied, or its user has no permission for any key. Such a call is not listed as
    /// slow, so that an unauthorized client cannot push the calls of others out of the list.
    fn lacks_rights(&self, error: Option<&Status>) -> bool {
        let user = verified_user(&self.context, &self.call);
        error == Some(&Status::PERMISSION_DENIED)
            || !self.context.auth().has_any_permission(&user, false)
    }

    /// Returns true if the call, which `took` so long, is a candidate for the list of the slowest calls. A call with a
    /// large response is one, since the time to send it is not known yet. Methods that are slow by design never are.
    fn may_be_slow(&self, insight: &Insight, took: Duration, is_large: bool) -> bool {
        // These are slow by nature, and would push out the calls that should not be.
        let may_wait = matches!(
            self.method,
            Method::LockLock
                | Method::ElectionCampaign
                | Method::MaintenanceSnapshot
                | Method::MaintenanceDefragment
                | Method::KvCompact
                | Method::AuthAuthenticate
        );
        if may_wait {
            return false;
        }
        if is_large {
            return true;
        }
        if took < SLOW_MIN {
            return false;
        }
        let now_ms = (insight.unix_time_ms)();
        insight.slow_calls.wants(now_ms, micros(took))
    }

    /// Creates the record of a slow call, with its duration split into stages. `result` is "ok" or the text of its
    /// error.
    ///
    /// The replication time is split into the member's WAL syncs and applies during that period. The rest of it counts
    /// as the wait for a quorum, or as admission on a sole voter.
    fn slow_call(
        &self,
        observer: &Observer,
        request: &Described,
        took: Duration,
        result: &str,
        response: Option<&Message>,
    ) -> SlowCall {
        let Notes {
            replicated,
            read_index,
            held_back,
            ..
        } = self.notes;
        let (proposed_at, ended_at) = replicated.unwrap_or((self.begun, self.begun));
        let replication = ended_at - proposed_at;
        let (log_sync, apply) = observer.insight.stalls.split(proposed_at, ended_at);
        let mut quorum = replication.saturating_sub(log_sync + apply);
        let mut remaining = took.saturating_sub(replication + read_index + held_back);
        // A sole voter waits for no quorum. Its write has waited for a thread instead.
        if self.context.handles.view.reads_are_linearizable() {
            remaining += quorum;
            quorum = Duration::ZERO;
        }
        // The remaining time counts as admission for a write, and as reading otherwise.
        let is_write = replicated.is_some() || request.level == Level::Writes;
        let first_range = request.ranges.first();
        SlowCall {
            took_us: micros(took),
            stages_us: Stages {
                admission: if is_write { micros(remaining) } else { 0 },
                log_sync: micros(log_sync),
                quorum: micros(quorum),
                apply: micros(apply),
                read_index: micros(read_index),
                read: if is_write { 0 } else { micros(remaining) },
                send: micros(held_back),
            },
            method: self.method.name().to_owned(),
            keys: first_range
                .map(|range| range_text(&range.key, &range.end, KEY_BYTES_MAX))
                .unwrap_or_default(),
            client: client_of(&self.context, &self.call),
            response_bytes: response.map_or(0, Message::wire_len) as u64,
            result: escape_start(result.as_bytes(), KEY_BYTES_MAX),
            ..SlowCall::default()
        }
    }
}

/// A call whose response is being sent. It is recorded when this is dropped, if it is slow by then.
struct Sending {
    insight: Arc<Insight>,
    call: SlowCall,
    since: Instant,
}

impl Drop for Sending {
    /// Adds the time of sending to the call, and records the call if it has taken at least `SLOW_MIN` in total.
    fn drop(&mut self) {
        let mut call = std::mem::take(&mut self.call);
        let send_us = micros(self.since.elapsed());
        call.stages_us.send += send_us;
        call.took_us += send_us;
        call.unix_ms = (self.insight.unix_time_ms)();
        if call.took_us >= micros(SLOW_MIN) {
            self.insight.slow_calls.record(call);
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
