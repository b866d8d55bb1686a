//! The Watch service: creates and cancels watchers, and sends their events.
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{self, Poll};
use std::time::Instant;

use bytes::Bytes;
use quorate_auth::Operation;
use quorate_mvcc::{StreamId, WatchCreate, WatchResponse};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;

use super::context::{Context, decode};
use super::credentials::Credentials;
use crate::encode;
use crate::metrics::{StreamApi, WatchSendCounts};
use crate::service_api::{RequestStream, ResponseSink};
use crate::status::{Code, Status};

/// Maximum size of the responses taken from the hub at one time, in bytes, so that many streams can share the thread.
const TAKE_MAX_BYTES: usize = 128 * 1024;

/// Maximum number of iterations of a stream before other tasks run.
const ITERATIONS_MAX: usize = 64;

/// Watch stream of the hub, closed when dropped.
struct Stream {
    context: Rc<Context>,
    id: StreamId,
    credentials: Credentials,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.context.watch_driver.close(self.id);
    }
}

/// Serves a watch stream until its caller resets it. A caller that has closed its sending side still gets events.
pub(super) async fn serve(
    context: Rc<Context>,
    credentials: Credentials,
    mut inbound: RequestStream,
    outbound: ResponseSink,
) -> Result<(), Status> {
    let id = context
        .watch_driver
        .hub
        .borrow_mut()
        .open_stream(context.now_ms());
    let stream = Stream {
        context,
        id,
        credentials,
    };
    let mut is_ended = false;
    loop {
        let request = poll_fn(|cx| stream.poll(cx, &mut inbound, &outbound, &mut is_ended)).await?;
        stream.handle(request).await?;
    }
}

impl Stream {
    /// Sends pending responses. Becomes ready with the next request of the caller.
    fn poll(
        &self,
        cx: &mut task::Context<'_>,
        inbound: &mut RequestStream,
        outbound: &ResponseSink,
        is_ended: &mut bool,
    ) -> Poll<Result<Bytes, Status>> {
        self.context
            .watch_driver
            .register_waker(self.id, cx.waker());
        for _ in 0..ITERATIONS_MAX {
            let sent = self.send(cx, outbound)?;
            let has_room = self.context.watch_driver.hub.borrow().has_room(self.id);
            if !*is_ended && has_room {
                match inbound
                    .poll_next(cx)
                    .map_err(|status| self.record_failure(false, status))?
                {
                    Poll::Ready(Some(request)) => return Poll::Ready(Ok(request)),
                    Poll::Ready(None) => *is_ended = true,
                    Poll::Pending => {}
                }
            }
            if !sent {
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Sends pending responses if the caller has room for them. Returns true if there were any.
    fn send(&self, cx: &mut task::Context<'_>, outbound: &ResponseSink) -> Result<bool, Status> {
        if outbound.poll_ready(cx).is_pending() {
            return Ok(false);
        }
        let responses = self
            .context
            .watch_driver
            .hub
            .borrow_mut()
            .take(self.id, TAKE_MAX_BYTES);
        if responses.is_empty() {
            return Ok(false);
        }
        let started = Instant::now();
        outbound
            .send_now(encode::watch(self.context.header(0), &responses))
            .map_err(|status| self.record_failure(true, status))?;
        let metrics = &self.context.metrics;
        metrics.watch_sent(count(&responses), started.elapsed());
        // Watchers that waited for room in the stream can continue.
        self.context.watch_driver.schedule();
        Ok(true)
    }

    /// Counts a failed stream, unless its caller left, and returns the status of the stream.
    fn record_failure(&self, is_send: bool, status: Status) -> Status {
        if status.code() != Code::Canceled {
            self.context
                .metrics
                .stream_failed(StreamApi::Watch, is_send);
        }
        canceled(status)
    }

    async fn handle(&self, request: Bytes) -> Result<(), Status> {
        let request: pb::WatchRequest = decode(request)?;
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create).await,
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.context
                    .watch_driver
                    .hub
                    .borrow_mut()
                    .cancel(self.id, cancel.watch_id);
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.context
                    .watch_driver
                    .hub
                    .borrow_mut()
                    .request_progress(self.id);
            }
            // Like etcd, ignores unknown requests.
            None => {}
        }
        self.context.watch_driver.schedule();
        Ok(())
    }

    /// Creates a watcher, or reports in the stream that it is rejected.
    ///
    /// A negative start revision is rejected before permissions are checked.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/watch.go `recvLoop`.
    async fn create(&self, request: pb::WatchCreateRequest) {
        if request.start_revision >= 0
            && let Err(status) = self.authorize(&request).await
        {
            let reason = cancel_reason(status).to_string();
            return self
                .context
                .watch_driver
                .hub
                .borrow_mut()
                .refuse(self.id, reason);
        }
        self.context
            .watch_driver
            .hub
            .borrow_mut()
            .create(self.id, WatchCreate::from(request));
    }

    async fn authorize(&self, request: &pb::WatchCreateRequest) -> Result<(), Status> {
        let identity = self.context.identity(&self.credentials).await?;
        self.context
            .authorize(&identity, &Operation::Watch(request))
    }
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

/// Returns the status to report for a rejected watcher. All errors except three are reported as a denied permission.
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
