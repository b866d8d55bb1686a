//! Watches that the server creates itself, without a stream of a client.
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::Poll;

use quorate_mvcc::{DeferredResponse, ResponsePart, StreamId, WatchCreate, WatchResponse};

use super::context::Context;

/// Maximum size of the responses taken from the hub at one time, in bytes.
const TAKE_MAX_BYTES: usize = 128 * 1024;

/// Watch stream of the thread's hub, closed when dropped.
pub(super) struct KeyWatch {
    context: Rc<Context>,
    id: StreamId,
    /// Address of the client for which the server watches.
    remote: SocketAddr,
}

impl KeyWatch {
    /// Opens a stream without watchers.
    pub(super) fn open(context: &Rc<Context>, remote: SocketAddr) -> Self {
        let now_ms = context.now_ms();
        let id = context.watch_driver.hub.borrow_mut().open_stream(now_ms);
        Self {
            context: context.clone(),
            id,
            remote,
        }
    }

    /// Adds a watcher. The caller must have checked the permission to read its keys.
    pub(super) fn add(&self, watcher: WatchCreate) {
        self.context.watch_driver.create(self.id, watcher);
    }

    /// Waits for the next responses, and returns at least one. Leaves out those that only confirm a [`KeyWatch::add`].
    ///
    /// # Cancel safety
    ///
    /// Safe: no response is lost.
    pub(super) async fn next(&self) -> Vec<WatchResponse> {
        let driver = &self.context.watch_driver;
        poll_fn(|cx| {
            driver.register_waker(self.id, cx.waker());
            loop {
                let mut responses = driver.hub.borrow_mut().take(self.id, TAKE_MAX_BYTES);
                if responses.is_empty() {
                    return Poll::Pending;
                }
                // Watchers that waited for room in the stream can continue.
                driver.schedule();
                if let Some(last) = responses.pop_if(|last| last.events.is_deferred()) {
                    self.read_deferred(last, &mut responses);
                }
                responses.retain(|response| !response.created || response.canceled);
                if !responses.is_empty() {
                    return Poll::Ready(responses);
                }
            }
        })
        .await
    }

    /// Appends the events of a large response, or a cancellation if they cannot be read any more.
    fn read_deferred(&self, response: WatchResponse, out: &mut Vec<WatchResponse>) {
        let watch_id = response.watch_id;
        let mut deferred = DeferredResponse::new(response, false);
        while let Some(response) = deferred.as_mut().filter(|response| !response.is_done()) {
            let Ok(ResponsePart::Messages(messages)) =
                self.context
                    .watch_driver
                    .read_deferred(self.remote, self.id, response)
            else {
                return out.push(WatchResponse {
                    watch_id,
                    canceled: true,
                    ..WatchResponse::default()
                });
            };
            out.extend(messages);
        }
    }
}

impl Drop for KeyWatch {
    fn drop(&mut self) {
        self.context.watch_driver.close(self.id);
    }
}
