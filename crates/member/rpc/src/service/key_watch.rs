//! Watches that the server creates itself, without a stream of a client.
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use quorate_frontend::Call;
use quorate_mvcc::{DeferredResponse, ResponsePart, StreamId, WatchCreate, WatchResponse};

use super::context::Context;
use super::watch_owners::owner_without_token;

/// Watch stream of the thread's hub, closed when dropped.
pub(super) struct KeyWatch {
    context: Rc<Context>,
    id: StreamId,
}

impl KeyWatch {
    /// Opens a stream without watchers on behalf of a client.
    pub(super) fn open(context: &Rc<Context>, call: &Call) -> Self {
        let owner = owner_without_token(context, call);
        Self {
            context: context.clone(),
            id: context
                .watch_driver
                .open(context.now_ms(), call.origin(), owner),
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
    /// Not safe: responses may be lost.
    pub(super) async fn next(&self) -> Vec<WatchResponse> {
        let driver = &self.context.watch_driver;
        loop {
            let mut responses = poll_fn(|cx| {
                driver.register_waker(self.id, cx.waker());
                let responses = driver.take(self.id);
                if responses.is_empty() {
                    Poll::Pending
                } else {
                    Poll::Ready(responses)
                }
            })
            .await;
            // The hub leaves the events of a large response in the store. Such a response is always the last one.
            if let Some(last) = responses.pop_if(|last| last.events.is_deferred()) {
                Box::pin(self.read_deferred(last, &mut responses)).await;
            }
            responses.retain(|response| {
                let only_confirms = response.created && !response.canceled;
                !only_confirms
            });
            if !responses.is_empty() {
                return responses;
            }
        }
    }

    /// Reads the events of a large response from the store in steps, and appends them to `out`. Appends a cancellation
    /// if they cannot be read any more.
    async fn read_deferred(&self, response: WatchResponse, out: &mut Vec<WatchResponse>) {
        let driver = &self.context.watch_driver;
        let watch_id = response.watch_id;
        // `false` asks for whole messages instead of parts of one.
        let mut deferred = DeferredResponse::new(response, false).map(Box::new);
        while let Some(response) = deferred {
            tokio::task::yield_now().await;
            let read = driver.read_deferred(self.id, response).await;
            let Ok((ResponsePart::Messages(messages), unfinished)) = read else {
                out.push(WatchResponse {
                    watch_id,
                    canceled: true,
                    ..WatchResponse::default()
                });
                return;
            };
            out.extend(messages);
            deferred = unfinished;
        }
    }
}

impl Drop for KeyWatch {
    fn drop(&mut self) {
        self.context.watch_driver.close(self.id);
    }
}
