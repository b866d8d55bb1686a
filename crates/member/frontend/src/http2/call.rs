//! One call from its header to its trailers, as a future polled inside the connection's task.
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use super::{MessageStream, ResponseWriter, slow_calls};
use crate::call::{Call, CallConnection};
use crate::deadline::Deadline;
use crate::decoded_requests;
use crate::message::Message;
use crate::method::{Method, MethodKind};
use crate::metrics::CallStart;
use crate::remainder::{Pieces, Remainder};
use crate::request_budget::{Reservation, keeps_reservation};
use crate::send_buffer::ByteBudget;
use crate::service_api::{LocalBoxFuture, Service, UnaryResponse};
use crate::shedder::LoadShedder;
use crate::status::Status;
use crate::thread_state::{StreamGuard, ThreadState};

/// Running call. Ready when it has ended.
pub(crate) enum RunningCall<S> {
    Unary(Box<Unary<S>>),
    Stream(Box<Stream>),
    /// Request other than gRPC.
    Http(LocalBoxFuture<()>),
}

impl<S: Service> Future for RunningCall<S> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match self.get_mut() {
            Self::Unary(unary) => unary.poll(cx),
            Self::Stream(stream) => stream.poll(cx),
            Self::Http(request) => request.as_mut().poll(cx),
        }
    }
}

impl<S> RunningCall<S> {
    /// Returns true for a put, a deletion or a transaction.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Unary(unary) if LoadShedder::METHODS.contains(&unary.method))
    }

    /// Ends a bidirectional stream, which would not end by itself, if the thread shuts down. Other calls continue.
    pub(crate) fn stop(&mut self) {
        if let Self::Stream(stream) = self
            && stream.context.thread.is_draining()
        {
            stream.stop();
        }
    }
}

/// Data of any kind of call.
pub(crate) struct CallContext {
    pub(crate) deadline: Option<Deadline>,
    pub(crate) connection: Rc<CallConnection>,
    pub(crate) thread: StreamGuard,
}

impl CallContext {
    /// Returns the current time, as the start from which the metrics measure the call's duration.
    fn start_time(&self) -> CallStart {
        self.thread.metrics.call_started(self.thread.now_ms.get())
    }

    /// Records the duration of the call. Returns it if the call is to be reported as slow.
    fn record_end(&self, method: Method, started: CallStart) -> Option<std::time::Duration> {
        let ThreadState { clock, now_ms, .. } = &**self.thread;
        self.thread
            .metrics
            .call_ended(method, started, now_ms.get(), *clock)
    }

    /// Returns true if the call's deadline has passed. Otherwise registers the task to wake when it does.
    fn check_expired(&self, cx: &Context<'_>) -> bool {
        self.deadline
            .as_ref()
            .is_some_and(|d| d.check_expired(self.thread.now_ms.get(), cx.waker()))
    }
}

enum Step {
    /// The request is being read. The second field holds it once it has arrived, while the call is held back until the
    /// client reads other responses.
    Receiving(MessageStream, Option<Bytes>),
    Handling(LocalBoxFuture<Result<Message, Status>>),
    /// The beginning of a large response is sent. The budget counts its unsent pieces.
    Sending(Pieces, Rc<ByteBudget>),
    Done,
}

/// Call with one request and one response message.
pub(crate) struct Unary<S> {
    context: CallContext,
    service: Rc<S>,
    method: Method,
    /// Context for the service, until the request has arrived.
    call: Call,
    response: ResponseWriter,
    /// Budget to wait on if the client has left too many other responses unread.
    paused: Option<Rc<ByteBudget>>,
    step: Step,
    started: CallStart,
    /// Request, kept for the report of a slow call.
    request: Bytes,
    /// Memory of a large request. It is kept until the response, so that further ones wait in their clients.
    reservation: Option<Box<Reservation>>,
}

impl<S: Service> Unary<S> {
    /// Creates a call that waits for its request on `inbound`, and starts to measure its duration.
    pub(crate) fn new(
        context: CallContext,
        service: Rc<S>,
        method: Method,
        call: Call,
        inbound: MessageStream,
        response: ResponseWriter,
    ) -> Self {
        let started = context.start_time();
        Self {
            started,
            request: Bytes::new(),
            reservation: None,
            context,
            service,
            method,
            call,
            response,
            paused: None,
            step: Step::Receiving(inbound, None),
        }
    }

    /// Polls a new call for the first time. Ready if it has ended: its request has arrived or failed, and the whole response
    /// could be sent at once.
    pub(super) fn poll_now(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let result = ready!(self.poll_receive(cx));
        self.respond(cx, result)
    }

    /// Advances the call: receives the request, polls the handler, sends the response. Ready when it has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut result = match self.step {
            Step::Receiving(..) => self.poll_receive(cx),
            Step::Handling(_) => Poll::Pending,
            Step::Sending(..) => return self.poll_send(cx),
            Step::Done => return Poll::Ready(()),
        };
        // `poll_receive` may have just started the handler.
        if let Step::Handling(handler) = &mut self.step {
            result = handler.as_mut().poll(cx);
        }
        match result {
            Poll::Ready(result) => self.respond(cx, result),
            Poll::Pending if self.context.check_expired(cx) => {
                self.respond(cx, Err(Status::CONTEXT_DEADLINE_EXCEEDED))
            }
            Poll::Pending => self.poll_reset(cx),
        }
    }

    /// Ends the call when the client has reset its stream.
    fn poll_reset(&mut self, cx: &Context<'_>) -> Poll<()> {
        ready!(self.response.poll_closed(cx));
        self.step = Step::Done;
        self.response.abandon();
        Poll::Ready(())
    }

    /// Sends the remaining parts of a large response as the client reads them, and then ends the call.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Step::Sending(pieces, unsent) = &mut self.step else {
            return Poll::Ready(());
        };
        let end = loop {
            let sent = match pieces.poll_next(cx, unsent) {
                Poll::Ready(Ok(Some(piece))) => self.response.send(piece, unsent),
                Poll::Ready(Ok(None)) => break Ok(()),
                Poll::Ready(Err(status)) => Err(status),
                Poll::Pending if self.context.check_expired(cx) => {
                    Err(Status::CONTEXT_DEADLINE_EXCEEDED)
                }
                Poll::Pending => return self.poll_reset(cx),
            };
            if sent.is_err() {
                break sent;
            }
        };
        self.step = Step::Done;
        self.response.finish(end);
        Poll::Ready(())
    }

    /// Waits for the request, and passes it to the service. Unless its method has a small response, the call is held back
    /// while the client has too many unread responses on this connection.
    ///
    /// Ready if the request cannot be read or the service responds at once. Otherwise stores the service's future in
    /// `step`.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<Message, Status>> {
        let Step::Receiving(inbound, received) = &mut self.step else {
            return Poll::Pending;
        };
        let unsent = &self.context.connection.unsent;
        let is_held_back = !has_small_response(self.method)
            && unsent.poll_calls_resumed(cx, &mut self.paused).is_pending();
        // While a call is held back, its request stays unread if it may. Otherwise the request is read and kept.
        let body = match received.take() {
            Some(body) => body,
            None if is_held_back && inbound.may_stay_unread() => return Poll::Pending,
            None => ready!(inbound.poll_unary(cx))?,
        };
        if is_held_back {
            *received = Some(body);
            // The kept request occupies memory, so it may be refused while other requests wait for that memory.
            return inbound.permit().poll_refusal(cx).map(Err);
        }
        self.paused = None;
        // A large range, put or transaction keeps its memory until its response. Other requests release it here.
        let is_kept = keeps_reservation(self.method);
        self.reservation = inbound.permit().finish().filter(|_| is_kept);
        if slow_calls::keeps_request(self.method) {
            self.request = body.clone();
        }
        let call = std::mem::take(&mut self.call);
        let quota = inbound.permit().quota();
        match decoded_requests::call(&self.service, quota, self.method, call, body) {
            UnaryResponse::Now(result) => Poll::Ready(result),
            UnaryResponse::Later(future) => {
                self.step = Step::Handling(future);
                Poll::Pending
            }
        }
    }

    /// Records the call's duration, reports it if it was slow, and sends its result. Ready unless parts of a large response
    /// remain to be sent.
    fn respond(&mut self, cx: &mut Context<'_>, result: Result<Message, Status>) -> Poll<()> {
        // Drops the handler before the response is sent.
        self.step = Step::Done;
        self.reservation = None;
        let CallContext {
            thread, connection, ..
        } = &self.context;
        if let Some(took) = self.context.record_end(self.method, self.started) {
            slow_calls::report(
                &thread.metrics,
                took,
                connection.info.remote,
                self.method,
                &self.request,
                &result,
            );
        }
        match self.send_first_part(result) {
            Ok(Some(remainder)) => {
                let pieces = remainder.start();
                let unsent = ByteBudget::for_stream(&self.context.connection.unsent);
                self.step = Step::Sending(pieces, unsent);
                return self.poll_send(cx);
            }
            Ok(None) => self.response.finish(Ok(())),
            Err(status) => self.response.finish(Err(status)),
        }
        Poll::Ready(())
    }

    /// Sends a successful response, or the beginning of a large one. Returns the remainder in that case.
    fn send_first_part(
        &mut self,
        result: Result<Message, Status>,
    ) -> Result<Option<Arc<dyn Remainder>>, Status> {
        let mut message = result?.check_size()?;
        let remainder = message.take_remainder();
        self.response
            .send(message, &self.context.connection.unsent)?;
        Ok(remainder)
    }
}

/// Returns true if the responses of a unary method are so small that its calls need not wait for the client to read others.
fn has_small_response(method: Method) -> bool {
    use Method::{HealthCheck, LeaseGrant, LeaseRevoke};
    matches!(method, LeaseGrant | LeaseRevoke | HealthCheck)
}

/// Call with a stream of requests or responses.
pub(crate) struct Stream {
    context: CallContext,
    response: Rc<RefCell<ResponseWriter>>,
    handler: Option<LocalBoxFuture<Result<(), Status>>>,
    method: Method,
    started: CallStart,
}

impl Stream {
    pub(crate) fn new(
        context: CallContext,
        method: Method,
        response: Rc<RefCell<ResponseWriter>>,
        handler: LocalBoxFuture<Result<(), Status>>,
    ) -> Self {
        let started = context.start_time();
        Self {
            context,
            response,
            handler: Some(handler),
            method,
            started,
        }
    }

    /// Ends the call with "server stopped" if it is a bidirectional stream.
    fn stop(&mut self) {
        if self.method.kind() == MethodKind::BidiStream && self.handler.take().is_some() {
            let _ = self.context.record_end(self.method, self.started);
            self.response.borrow_mut().finish(Err(Status::STOPPED));
        }
    }

    /// Polls the handler. Ready when it ends, the deadline passes, or the client resets the stream.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(handler) = &mut self.handler else {
            return Poll::Ready(());
        };
        let end = match handler.as_mut().poll(cx) {
            Poll::Ready(end) => Some(end),
            Poll::Pending if self.context.check_expired(cx) => {
                Some(Err(Status::CONTEXT_DEADLINE_EXCEEDED))
            }
            // The client has reset the stream, so it gets no status.
            Poll::Pending if self.response.borrow().poll_closed(cx).is_ready() => None,
            Poll::Pending => return Poll::Pending,
        };
        self.handler = None;
        // Clients decide how long streams last, so they are never reported as slow.
        let _ = self.context.record_end(self.method, self.started);
        let mut response = self.response.borrow_mut();
        match end {
            Some(end) => response.finish(end),
            None => response.abandon(),
        }
        Poll::Ready(())
    }
}
