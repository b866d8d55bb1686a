//! Start of the call on a new stream.
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;

use quorate_http2::{RequestHead, StreamId};

use super::Connection;
use crate::InsightMethod;
use crate::call::Call;
use crate::gateway::ClientConnection;
use crate::http2::call::{CallContext, RunningCall, Stream, Unary};
use crate::http2::request::{certificate, validate_headers};
use crate::http2::response::{Form, send_empty};
use crate::http2::shared::StreamHandle;
use crate::http2::{MessageStream, ResponseWriter, http_request};
use crate::method::MethodKind;
use crate::request_budget::TOO_MANY_CALLS;
use crate::send_buffer::ByteBudget;
use crate::service_api::{RequestStream, ResponseSink, Service};
use crate::status::Status;
use crate::trace_headers::TraceHeaders;

impl<S: Service, T> Connection<S, T> {
    /// Starts the gRPC call or the HTTP request of a new stream.
    pub(super) fn start(&mut self, cx: &mut Context<'_>, id: StreamId, head: Arc<RequestHead>) {
        let stream = StreamHandle::new(self.http2.clone(), id);
        if !http_request::is_for_http(&self.client.info, &head) {
            return self.start_grpc(cx, stream, &head);
        }
        let http = self.http.clone();
        let thread = self.thread.clone();
        let client = ClientConnection::for_stream(self.client.clone(), self.requests.clone());
        // Without a guard, the server has too many calls, and `serve` refuses the request.
        let guard = thread.begin_stream(http_request::weight(&head), self.calls.len());
        let request = http_request::serve(http, thread, guard, client, stream, head);
        self.calls.push(RunningCall::Http(Box::pin(request)));
    }

    /// Starts a gRPC call, or rejects it: for an invalid header, too many calls, or a bidirectional stream during a shutdown.
    /// A unary call that can be answered at once ends here; any other call is added to `self.calls`.
    fn start_grpc(&mut self, cx: &mut Context<'_>, stream: StreamHandle, head: &RequestHead) {
        let origin = || head.get("origin").map(|value| &value[..]);
        let form = Form::of(&self.client.info, || self.http.allowed_origin(origin));
        let accepted = match validate_headers(head) {
            Ok(accepted) => accepted,
            Err(rejected) => {
                // The client may be gone.
                let _ = send_empty(
                    &stream,
                    &form,
                    rejected.http_status,
                    &rejected.content_type,
                    Some(&rejected.status),
                );
                return;
            }
        };
        let method = accepted.method;
        let thread = self.thread.clone();
        thread.metrics.started(method);
        let content_type = accepted.content_type;
        let mut response =
            ResponseWriter::new(stream.clone(), form, content_type, method, thread.clone());
        // The guard counts one call towards the server's limit. A connection with many calls is refused first.
        let Some(guard) = thread.begin_stream(1, self.calls.len()) else {
            return response.finish(Err(self.requests.refuse(TOO_MANY_CALLS)));
        };
        // A drain stops all bidirectional streams, so no new ones are started.
        if thread.is_draining() && method.kind() == MethodKind::BidiStream {
            return response.finish(Err(Status::STOPPED));
        }
        let deadline_ms = accepted
            .timeout_ms
            .map(|ms| thread.clock.now_ms().saturating_add(ms));
        let context = CallContext {
            deadline: deadline_ms.map(|ms| thread.deadlines.add(ms)),
            connection: self.client.clone(),
            thread: guard,
        };
        let is_unary = method.kind() == MethodKind::Unary;
        let mut call = Call::new(&self.client, accepted.metadata);
        call.set_grpc(deadline_ms.map(|ms| thread.clock.instant_of(ms)), is_unary);
        call.certificate = certificate(&self.client.info, head);
        call.trace = TraceHeaders::of(head);
        // Responses of Quorate's own services, which are mostly statistics, do not count as client traffic.
        call.insight = InsightMethod::find(&head.path);
        response.is_report = call.insight.is_some();
        call.note_library(|| head.get("user-agent").map(|value| &value[..]));
        let permit = self.requests.new_permit();
        let inbound = MessageStream::new(stream, accepted.is_gzip, method, permit, thread.clone());
        if is_unary {
            let service = self.service.clone();
            let mut unary = Unary::new(context, service, method, call, inbound, response);
            // Most requests arrive in one piece, and many responses are available at once.
            if unary.poll_now(cx).is_pending() {
                self.calls.push(RunningCall::Unary(Box::new(unary)));
            }
            return;
        }
        let budget = ByteBudget::for_stream(&self.client.unsent);
        let response = Rc::new(RefCell::new(response));
        let outbound = ResponseSink::new(
            response.clone(),
            budget,
            thread.options.stream_unsent_max_bytes,
        );
        let inbound = RequestStream::new(inbound);
        let handler = self.service.stream(method, call, inbound, outbound);
        let stream = Stream::new(context, method, response, handler);
        self.calls.push(RunningCall::Stream(Box::new(stream)));
    }
}
