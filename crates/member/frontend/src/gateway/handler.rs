//! Starts the call for an HTTP request, and creates the response.
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use hyper::{HeaderMap, Response};
use quorate_proto::{MessageDescriptor, MethodDescriptor};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::call::{CallBody, RunningCall};
use super::call_record::CallRecord;
use super::metadata::{collect_metadata, timeout};
use super::response::{MALFORMED, error_response, ok_response};
use super::{
    ClientConnection, HttpBody, JsonRequests, PendingResponses, RequestBody, SharedIo, WebSocket,
    WebSocketCall, large_response, routes,
};
use crate::decoded_requests;
use crate::http2::slow_calls;
use crate::metadata::Metadata;
use crate::method::{Method, MethodKind};
use crate::request_budget::TOO_MANY_CALLS;
use crate::send_buffer::ByteBudget;
use crate::service_api::{LocalBoxFuture, RequestStream, ResponseSink, Service};
use crate::status::Status;
use crate::thread_state::ThreadState;

/// Time that the close frame of a websocket waits for a client that does not read.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// JSON gateway of one connection thread.
pub(crate) struct Gateway<S> {
    service: Rc<S>,
    thread: Rc<ThreadState>,
    /// Becomes true when the API server stops.
    stop: watch::Receiver<bool>,
}

impl<S: Service> Gateway<S> {
    pub(crate) fn new(
        service: Rc<S>,
        thread: Rc<ThreadState>,
        stop: watch::Receiver<bool>,
    ) -> Self {
        Self {
            service,
            thread,
            stop,
        }
    }

    /// Answers a request whose path begins with [`routes::PREFIX`].
    ///
    /// Waits for the call's first response message, so that an error before it can still set the HTTP status. A call
    /// that has already ended with a short result gets a complete body; any other body is streamed.
    ///
    /// # Cancel safety
    ///
    /// Dropping it cancels the call, as does dropping the body of the response.
    pub(crate) async fn respond(
        &self,
        http_method: &str,
        path: &str,
        headers: &HeaderMap,
        body: RequestBody,
        client: &ClientConnection,
    ) -> Response<HttpBody> {
        let method = match routes::find(http_method, path) {
            Ok(method) => method,
            Err(status) => return error_response(&status, false),
        };
        let is_stream = method.kind() != MethodKind::Unary;
        let (mut call, record) = match self.start(method, headers, body, client) {
            Ok(started) => started,
            Err(status) => return error_response(&status, false),
        };
        if let Err(status) = poll_fn(|cx| call.poll_begin(cx)).await {
            // If the only request of a server stream is malformed, etcd fails before the stream begins. That error
            // therefore has the format of a unary call.
            let is_rejected =
                method.kind() == MethodKind::ServerStream && record.is_json_wrong.get();
            return error_response(&status, is_stream && !is_rejected);
        }
        let short_text = poll_fn(|cx| Poll::Ready(call.take_short_text(cx))).await;
        match short_text {
            // A stream without any response.
            Ok(Some(text)) if text.is_empty() => Response::new(HttpBody::full(text)),
            Ok(Some(text)) => ok_response(HttpBody::full(text)),
            Ok(None) => ok_response(HttpBody::Call(Box::new(call))),
            Err(_) => error_response(&MALFORMED, is_stream),
        }
    }

    /// Serves the call of an accepted websocket, and then sends a close frame. Logs the close if one of the server's
    /// limits has caused it. `read_ahead` has the bytes that were read together with the handshake.
    ///
    /// Differs from etcd: a method with a single request is called when it has that request. etcd waits until the
    /// websocket is closed, and so never responds.
    ///
    /// # Cancel safety
    ///
    /// Dropping it cancels the call.
    pub(crate) async fn serve_websocket<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        call: WebSocketCall,
        io: SharedIo<T>,
        read_ahead: Vec<u8>,
        client: &ClientConnection,
    ) {
        let thread = &self.thread;
        let client = client.for_websocket();
        // Incomplete websocket messages get a quota of their own. The call's quota may be used up by a partial request
        // that needs the next message, and sharing it would then block both.
        let quota = thread.new_request_quota(client.info().remote);
        let socket = WebSocket::new(io, read_ahead, &thread.options, quota).await;
        let respond = async |body| {
            let response = self.respond("POST", &call.path, &call.headers, body, &client);
            response.await.into_body()
        };
        let mut stop = self.stop.clone();
        let stopped_while_idle = async {
            // An error means that the API server is gone.
            drop(stop.wait_for(|stop| *stop).await);
            // After its first message, the websocket has a call, which handles the stop itself.
            if socket.has_received() {
                std::future::pending::<()>().await;
            }
        };
        let code = tokio::select! {
            biased;
            code = socket.run(respond) => code,
            () = stopped_while_idle => CloseCode::Away,
        };
        let reason = match code {
            CloseCode::Again => {
                Some("a websocket stalled mid-message while others waited for memory")
            }
            CloseCode::Size => Some("a websocket message is too large"),
            _ => None,
        };
        if let Some(reason) = reason {
            thread.log.closed(Some(client.info().remote), reason);
        }
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, socket.close(code)).await;
    }

    /// Starts the call for an HTTP request. Returns the body of its response, which runs the call, and its record.
    /// Fails if the timeout header is malformed, or if the server has too many calls.
    fn start(
        &self,
        method: Method,
        headers: &HeaderMap,
        body: RequestBody,
        client: &ClientConnection,
    ) -> Result<(CallBody, Rc<CallRecord>), Status> {
        let thread = &self.thread;
        let timeout = timeout(headers)?;
        let metadata = collect_metadata(headers);
        let types = MethodDescriptor::find(method.path()).ok_or_else(|| {
            // Each method has a descriptor: see the test of the routes.
            Status::unknown_method(method.service(), method.name())
        })?;
        let guard = thread
            .begin_stream(1, 0)
            .ok_or_else(|| client.requests().refuse(TOO_MANY_CALLS))?;
        let responses = PendingResponses::new(method, thread.metrics.clone());
        let record = CallRecord::begin(guard, method);
        let permit = client.requests().new_permit();
        let requests = JsonRequests::new(body, record.clone(), types.input, permit);
        let handler = self.handle(
            &record,
            metadata,
            requests,
            types.output,
            responses.clone(),
            client,
        );
        // As with gRPC, a shutdown ends only bidirectional streams, and lets other calls finish.
        let is_endless = method.kind() == MethodKind::BidiStream;
        let stop = is_endless.then(|| self.stop.clone());
        let end = end_of_call(timeout, stop);
        let call = RunningCall::new(record.clone(), client.clone(), handler, end);
        Ok((CallBody::new(call, responses, types.output, client), record))
    }

    /// Returns the future that passes `requests` to the service and queues its responses, of the type `output`, in
    /// `responses`.
    ///
    /// For a unary call, the future also records the result, reports the call if it was slow, and queues a large
    /// response piece by piece as the client reads it.
    fn handle(
        &self,
        record: &Rc<CallRecord>,
        metadata: Metadata,
        mut requests: JsonRequests,
        output: &'static MessageDescriptor,
        responses: Rc<PendingResponses>,
        client: &ClientConnection,
    ) -> LocalBoxFuture<Result<(), Status>> {
        let method = record.method();
        let call = client.new_call(metadata);
        let unsent = ByteBudget::for_stream(client.unsent());
        if method.kind() != MethodKind::Unary {
            let max_bytes = self.thread.options.stream_unsent_max_bytes;
            let sink = ResponseSink::for_gateway(responses, unsent, max_bytes);
            let requests = RequestStream::for_gateway(requests);
            return self.service.stream(method, call, requests, sink);
        }
        let service = self.service.clone();
        let record = record.clone();
        let info = client.info().clone();
        let quota = client.requests().clone();
        Box::pin(async move {
            let request = poll_fn(|cx| requests.poll_message(cx)).await?;
            let request = request.unwrap_or_default();
            // The second poll discards the rest of the body.
            poll_fn(|cx| requests.poll_message(cx)).await?;
            let reported_request = if slow_calls::keeps_request(method) {
                request.clone()
            } else {
                Bytes::new()
            };
            let response = decoded_requests::call(&service, &quota, method, call, request);
            let result = response.wait().await;
            if let Some(took) = record.end(&result) {
                let metrics = &record.thread().metrics;
                slow_calls::report(
                    metrics,
                    took,
                    info.remote,
                    method,
                    &reported_request,
                    &result,
                );
            }
            let mut message = result?.check_size()?;
            let Some(remainder) = message.take_remainder() else {
                return responses.send(message, &unsent);
            };
            // The box keeps the futures of all other calls small.
            let measure = large_response::json_len(output, &message, &*remainder);
            let json_len = Box::pin(measure).await?;
            let mut pieces = remainder.start();
            // From here on only the read pins the revision, so it can release it if the client stalls.
            drop(remainder);
            responses.send_with_len(message, Some(json_len), &unsent)?;
            while let Some(piece) = poll_fn(|cx| pieces.poll_next(cx, &unsent)).await? {
                responses.send(piece, &unsent)?;
            }
            Ok(())
        })
    }
}

/// Returns a future that is ready with the call's error status when the call must end: after `timeout`, or when `stop`
/// becomes true. `None` disables either cause.
fn end_of_call(
    timeout: Option<Duration>,
    stop: Option<watch::Receiver<bool>>,
) -> LocalBoxFuture<Status> {
    Box::pin(async move {
        let timed_out = async {
            match timeout {
                Some(timeout) => tokio::time::sleep(timeout).await,
                None => std::future::pending().await,
            }
        };
        let stopped = async {
            match stop {
                // An error means that the API server is gone.
                Some(mut stop) => drop(stop.wait_for(|stop| *stop).await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = timed_out => Status::CONTEXT_DEADLINE_EXCEEDED,
            () = stopped => Status::STOPPED,
        }
    })
}
