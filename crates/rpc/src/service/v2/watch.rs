//! Long polls and streams of `/v2/keys`.
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use quorate_frontend::gateway::{BodyError, ClientConnection, HttpBody};
use quorate_frontend::send_buffer::BudgetPermit;
use quorate_v2::{Error, HistorySearch, Watch, WatchHub, WatchOutput, WatcherId};

use super::old_members::OldMembers;
use super::response::{Reply, key_success};
use super::{Api, cluster_error};

/// Maximum number of waiting watches in the process.
const WATCHERS_MAX: usize = 100_000;

/// Watchers of one thread, and the tasks that wait for them.
#[derive(Default)]
pub(super) struct Watchers {
    hub: WatchHub,
    wakers: BTreeMap<WatcherId, Waker>,
}

/// Adds a watcher, and returns the response whose body has its events. Fails if the process has `WATCHERS_MAX` already.
pub(super) async fn begin(
    api: &Rc<Api>,
    client: &ClientConnection,
    watch: &Watch,
) -> Result<Reply, Error> {
    let mut search = HistorySearch::new(watch);
    while api.read(|tree| search.advance(tree))? {
        tokio::task::yield_now().await;
    }
    if api.shared.stats.watchers() >= WATCHERS_MAX {
        return Err(cluster_error(quorate_core::Error::TooManyRequests.into()));
    }
    let (id, index) = api.read(|tree| {
        Ok((
            api.watchers
                .borrow_mut()
                .hub
                .add_searched(tree, &mut search)?,
            tree.index(),
        ))
    })?;
    api.shared.stats.add_watcher();
    if !api.context.watch_driver.has_v2_watchers.replace(true) {
        // The raft loop wakes this thread for new revisions only after the driver has told it to.
        api.context.watch_driver.schedule();
    }
    let body = WatchBody {
        api: api.clone(),
        client: client.clone(),
        id,
        unsent: None,
    };
    Ok(key_success(
        &api.context.handles.view,
        200,
        index,
        HttpBody::Other(Box::pin(body)),
    ))
}

/// Advances the thread's v2 watch hub after each new revision, and wakes the watchers that have output. Runs until the
/// member stops. Wakes all watchers then, and when the member begins to refuse requests, so that they end.
pub(super) async fn deliver(api: Rc<Api>) {
    let context = &api.context;
    let wake_all = || {
        api.watchers
            .borrow()
            .wakers
            .values()
            .for_each(Waker::wake_by_ref)
    };
    let mut refusal = pin!(api.shared.refusal_began.notified());
    while context.is_serving() {
        let has_more = {
            let watchers = &mut *api.watchers.borrow_mut();
            let has_more = watchers.hub.advance(&api.shared.layout, &context.reader());
            let ready = watchers.hub.take_ready();
            ready
                .iter()
                .filter_map(|id| watchers.wakers.get(id))
                .for_each(Waker::wake_by_ref);
            has_more
        };
        if has_more {
            tokio::task::yield_now().await;
            continue;
        }
        tokio::select! {
            () = context.watch_driver.v2_published.notified() => {}
            () = context.stopping() => {}
            () = &mut refusal => {
                refusal.set(api.shared.refusal_began.notified());
                wake_all();
            }
        }
    }
    wake_all();
}

/// Events of one watcher, each in a chunk of its own.
struct WatchBody {
    api: Rc<Api>,
    client: ClientConnection,
    id: WatcherId,
    /// Counts the last event as an unread response, until the connection asks for more.
    unsent: Option<BudgetPermit>,
}

impl Body for WatchBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        this.unsent = None;
        let api = &this.api;
        if !api.context.is_serving()
            || api.check_v3_permission().is_err()
            || api.old_members() == OldMembers::Possible
        {
            return Poll::Ready(None);
        }
        let mut watchers = api.watchers.borrow_mut();
        match watchers.hub.take(
            api.now_ns(),
            &api.shared.layout,
            &api.context.reader(),
            this.id,
        ) {
            WatchOutput::Event(line) => {
                this.unsent = Some(this.client.unsent().hold(line.len()));
                Poll::Ready(Some(Ok(Frame::data(line))))
            }
            WatchOutput::End => Poll::Ready(None),
            WatchOutput::Pending => {
                watchers.wakers.insert(this.id, cx.waker().clone());
                this.client.poll_end(cx).map(|()| None)
            }
        }
    }
}

impl Drop for WatchBody {
    fn drop(&mut self) {
        let mut watchers = self.api.watchers.borrow_mut();
        watchers.hub.remove(self.id);
        watchers.wakers.remove(&self.id);
        self.api
            .context
            .watch_driver
            .has_v2_watchers
            .set(!watchers.hub.is_empty());
        self.api.shared.stats.remove_watcher();
    }
}
