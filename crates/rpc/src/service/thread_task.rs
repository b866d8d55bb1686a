//! The task that connects a connection thread with the raft loop.
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use super::context::Context;

/// Exchanges batches with the raft loop and advances the watch hub, as long as the thread lives.
pub(super) async fn run(context: Rc<Context>) {
    poll_fn(|cx| {
        *context.watch_driver.driver_waker.borrow_mut() = Some(cx.waker().clone());
        let watch = &context.watch_driver;
        let has_v2_watchers = context.has_v2_watchers.get();
        let watches = has_v2_watchers || watch.hub.borrow().stats().streams > 0;
        if context.raft_client.exchange_batches(cx, watches) {
            watch.is_due.set(true);
            if has_v2_watchers {
                context.published.notify_one();
            }
        }
        if watch.is_due.get() && watch.poll_throttle(cx).is_ready() {
            let more = watch.advance();
            watch.is_due.set(more);
            if more {
                cx.waker().wake_by_ref();
            }
        }
        Poll::<()>::Pending
    })
    .await;
}
