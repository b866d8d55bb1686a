//! The Watch service: creates and cancels watchers, and sends their events.
//!
//! The watch driver wakes a stream for which the hub has queued responses. `send_queued` takes them, adds the header, and hands them
//! to the connection, as long as the client reads.
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{self, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use quorate_auth::Operation;
use quorate_frontend::message::MessageBuilder;
use quorate_frontend::metrics::{StreamApi, WatchSendCounts};
use quorate_frontend::{Call, Code, Message, Method, RequestStream, ResponseSink, Status};
use quorate_mvcc::{DeferredResponse, ResponsePart, StreamId, WatchCreate, WatchResponse};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;

use super::context::{Context, decode};
use super::insight::{ObservedCall, count_events};
use super::watch_driver::Pause;
use super::watch_owners::owner_without_token;
use crate::encode;

/// Maximum number of iterations of a stream before other tasks run.
const ITERATIONS_MAX: usize = 64;

/// Number of requests of a stream after which other tasks run.
const REQUESTS_PER_TURN: usize = 16;

/// Number of responses in a row after which a stream pauses, so that the next revisions are merged while its client reads.
const BURST_RESPONSES: usize = 256;
/// Source: etcd v3.7.1 `server/storage/mvcc/watchable_store.go` `syncVictimsLoop`.
const BURST_PAUSE: Duration = Duration::from_millis(10);

/// Watch stream of the hub, closed when dropped.
struct Stream {
    context: Rc<Context>,
    id: StreamId,
    call: Rc<Call>,
    /// Large response that is being sent. Later responses wait in the hub.
    deferred: RefCell<Option<Box<DeferredResponse>>>,
    /// Number of responses since the queue was last empty.
    burst: Cell<usize>,
    pause: Pause,
}

/// Work of a stream for which it may have to wait.
enum Work {
    Request(Bytes),
    /// The caller has room for the next part of this response.
    Deferred(Box<DeferredResponse>),
    /// The stream has used up its turn.
    Yield,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.context.watch_driver.close(self.id);
        if let Some(observer) = self.context.observer.as_ref() {
            observer.watch_streams.borrow_mut().remove(&self.id);
        }
    }
}

/// Serves a watch stream until its caller resets it. A caller that has closed its sending side still gets events.
pub(super) async fn serve(
    context: Rc<Context>,
    call: Call,
    mut inbound: RequestStream,
    outbound: ResponseSink,
) -> Result<(), Status> {
    let owner = owner_without_token(&context, &call);
    let id = context
        .watch_driver
        .open(context.now_ms(), call.origin(), owner);
    let call = Rc::new(call);
    if let Some(observer) = context.observer.as_ref() {
        observer.watch_streams.borrow_mut().insert(id, call.clone());
    }
    let stream = Stream {
        context,
        id,
        call,
        deferred: RefCell::new(None),
        burst: Cell::new(0),
        pause: Pause::default(),
    };
    let mut is_ended = false;
    loop {
        for _ in 0..REQUESTS_PER_TURN {
            // The boxes keep an idle stream small.
            match poll_fn(|cx| stream.poll(cx, &mut inbound, &outbound, &mut is_ended)).await? {
                Work::Request(request) => Box::pin(stream.handle(request)).await?,
                Work::Deferred(response) => {
                    Box::pin(stream.send_deferred(response, &outbound)).await?
                }
                Work::Yield => break,
            }
        }
        yield_to_sockets().await;
    }
}

/// Waits until the runtime has polled its sockets.
///
/// `yield_now` alone would end when the driver of the hub wakes this task, which it does after every request. So it runs in a
/// task of its own, which nothing else wakes.
async fn yield_to_sockets() {
    // The task fails only if the runtime shuts down.
    let _ = tokio::spawn(tokio::task::yield_now()).await;
}

impl Stream {
    /// Sends queued responses while the client has room. Becomes ready with the work that needs an `await`: a request,
    /// the next part of a large response, or a yield after `ITERATIONS_MAX` rounds. Sets `is_ended` after the caller's
    /// last request.
    fn poll(
        &self,
        cx: &mut task::Context<'_>,
        inbound: &mut RequestStream,
        outbound: &ResponseSink,
        is_ended: &mut bool,
    ) -> Poll<Result<Work, Status>> {
        self.context
            .watch_driver
            .register_waker(self.id, cx.waker());
        for _ in 0..ITERATIONS_MAX {
            let may_send = self.may_send(cx, outbound);
            // Queued responses wait until a large one has been sent completely.
            let mut has_sent = false;
            if may_send && self.deferred.borrow().is_none() {
                has_sent = self.send_queued(outbound)?;
            }
            // Requests are read only while the hub has room for their responses.
            let has_room = self.context.watch_driver.hub.borrow().has_room(self.id);
            if !*is_ended && has_room {
                let next_request = inbound
                    .poll_next(cx)
                    .map_err(|status| self.record_failure(false, status))?;
                match next_request {
                    Poll::Ready(Some(request)) => return Poll::Ready(Ok(Work::Request(request))),
                    Poll::Ready(None) => *is_ended = true,
                    Poll::Pending => {}
                }
            }
            if !has_sent {
                if may_send && let Some(response) = self.deferred.take() {
                    return Poll::Ready(Ok(Work::Deferred(response)));
                }
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(Work::Yield))
    }

    /// Returns true if the stream does not pause, and its client has room. Otherwise registers the task to be woken. A
    /// stream without unread bytes may also send while other streams have used up the room, up to a higher limit.
    fn may_send(&self, cx: &mut task::Context<'_>, outbound: &ResponseSink) -> bool {
        self.pause.poll(cx).is_ready()
            && (outbound.may_pass_unread_streams() || outbound.poll_ready(cx).is_ready())
    }

    /// Sends the next responses of the hub. Returns true if there were any.
    fn send_queued(&self, outbound: &ResponseSink) -> Result<bool, Status> {
        let mut responses = self.context.watch_driver.take(self.id);
        self.burst.update(|count| count + responses.len());
        if responses.is_empty() {
            // The burst is over. After a long one, pause so that the next revisions are merged.
            let burst_len = self.burst.take();
            if burst_len >= BURST_RESPONSES {
                self.pause.begin(BURST_PAUSE);
            }
            return Ok(false);
        }
        // A large response is always the last one. `send_deferred` sends it in parts.
        if let Some(last) = responses.pop_if(|last| last.events.is_deferred()) {
            let response = DeferredResponse::new(last, true)
                .map(|response| response.with_text_measure(outbound.events_json_measure()));
            self.deferred.replace(response.map(Box::new));
        }
        self.send(&ResponsePart::Messages(responses), outbound)?;
        Ok(true)
    }

    /// Reads and sends the next part of a large response. If other streams have taken the client's room during the wait
    /// for memory, puts the response back instead, for `poll` to retry.
    async fn send_deferred(
        &self,
        response: Box<DeferredResponse>,
        outbound: &ResponseSink,
    ) -> Result<(), Status> {
        let driver = &self.context.watch_driver;
        let _memory = driver.wait_to_read_part(&self.call).await;
        let may_send = poll_fn(|cx| Poll::Ready(self.may_send(cx, outbound))).await;
        if !may_send {
            self.deferred.replace(Some(response));
            return Ok(());
        }
        let read = driver.read_deferred(self.id, response);
        let (part, unfinished) = read
            .await
            .map_err(|status| self.record_failure(true, status))?;
        self.deferred.replace(unfinished);
        self.send(&part, outbound)
    }

    /// Encodes whole responses or a part of one, counts them, and hands them to the connection.
    fn send(&self, part: &ResponsePart, outbound: &ResponseSink) -> Result<(), Status> {
        let started = Instant::now();
        let (mut message, counts) = encode_part(self.context.whole_header(0), part);
        // The start of a large response tells the JSON gateway the length of the events that follow.
        if matches!(part, ResponsePart::Begin { .. })
            && let Some(response) = &*self.deferred.borrow()
        {
            message = message.with_events_json_len(response.text_len());
        }
        count_events(
            &self.context,
            &self.call,
            self.id,
            part,
            counts.events,
            message.wire_len(),
        );
        if message.wire_len() > 0 {
            outbound
                .send_now(message)
                .map_err(|status| self.record_failure(true, status))?;
            self.context.metrics.watch_sent(counts, started.elapsed());
        }
        Ok(())
    }

    /// Counts a failed stream, unless its caller left. Returns `status`, or etcd's status of a cancelled watch if the
    /// caller left.
    fn record_failure(&self, is_send: bool, status: Status) -> Status {
        if status.code() != Code::Canceled {
            self.context
                .metrics
                .stream_failed(StreamApi::Watch, is_send);
        }
        canceled(status)
    }

    /// Decodes a request, and creates a watcher, cancels one, or requests progress.
    async fn handle(&self, request: Bytes) -> Result<(), Status> {
        let request: pb::WatchRequest = decode(request)?;
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create).await,
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.context.watch_driver.cancel(self.id, cancel.watch_id);
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.context.watch_driver.request_progress(self.id);
            }
            // Like etcd, ignores unknown requests.
            None => {}
        }
        // End a pause after a burst, because the client may wait for the response before it sends its next request.
        self.pause.end();
        self.context.watch_driver.schedule();
        Ok(())
    }

    /// Creates a watcher, or reports in the stream that it is rejected. Records the request in the statistics and the
    /// audit log.
    ///
    /// A negative start revision is rejected before permissions are checked.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/watch.go `recvLoop`.
    async fn create(&self, request: pb::WatchCreateRequest) {
        if request.start_revision > 0 {
            // After a restart many watchers resume at once, so only a few are let through at a time.
            self.context.watch_driver.wait_to_resume().await;
        }
        let permitted = if request.start_revision >= 0 {
            self.authorize(&request).await
        } else {
            // The hub rejects the revision.
            Ok(())
        };
        let body = request.encode_to_vec().into();
        ObservedCall::begin(
            &self.context,
            Method::WatchWatch,
            Call::clone(&self.call),
            body,
        )
        .end_stream(&permitted);
        if let Err(status) = permitted {
            let reason = cancel_reason(status).to_string();
            return self.context.watch_driver.refuse(self.id, reason);
        }
        self.context
            .watch_driver
            .create(self.id, WatchCreate::from(request));
    }

    async fn authorize(&self, request: &pb::WatchCreateRequest) -> Result<(), Status> {
        let identity = self.context.identity(&self.call).await?;
        self.context
            .authorize(&identity, &Operation::Watch(request))?;
        if self.call.metadata.token.is_some() {
            self.context.watch_driver.owners.insert(self.id, identity);
        }
        Ok(())
    }
}

/// Encodes whole responses or a part of one, and counts its messages and events.
fn encode_part(header: encode::Header, part: &ResponsePart) -> (Message, WatchSendCounts) {
    let mut counts = WatchSendCounts::default();
    let builder = match part {
        ResponsePart::Messages(responses) => {
            return (encode::watch(header, responses), count(responses));
        }
        ResponsePart::Begin {
            response,
            events_bytes,
        } => {
            counts.responses = 1;
            encode::watch_begin(
                header.at(response.revision),
                response.watch_id,
                *events_bytes,
            )
        }
        ResponsePart::Events(events) => {
            counts.events = events.len() as u64;
            let mut builder = MessageBuilder::with_capacity(0);
            builder.append_shared(events.bytes());
            builder
        }
    };
    (builder.finish_part(), counts)
}

/// Counts the messages and events in responses.
fn count(responses: &[WatchResponse]) -> WatchSendCounts {
    let mut sent = WatchSendCounts::default();
    for response in responses {
        if response.created || response.canceled {
            sent.control += 1;
        } else if response.events.is_empty() {
            sent.progress += 1;
        } else {
            sent.responses += 1;
            sent.events += response.events.len() as u64;
        }
    }
    sent
}

/// Returns the status to report for a rejected watcher: `status` for an invalid token, an old auth revision or an empty
/// user, and "permission denied" for all other errors.
fn cancel_reason(status: Status) -> Status {
    let named = [
        Status::INVALID_AUTH_TOKEN,
        Status::AUTH_OLD_REVISION,
        Status::USER_EMPTY,
    ];
    if named.contains(&status) {
        status
    } else {
        Status::PERMISSION_DENIED
    }
}

/// Returns the final status of a stream. A cancelled call gets etcd's status of a cancelled watch.
fn canceled(status: Status) -> Status {
    if status.code() == Code::Canceled {
        Status::WATCH_CANCELED
    } else {
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancel_reasons_match_go_error_text() {
        assert_eq!(
            cancel_reason(Status::INVALID_AUTH_TOKEN).to_string(),
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        );
        assert_eq!(cancel_reason(Status::TIMEOUT), Status::PERMISSION_DENIED);
    }
}
