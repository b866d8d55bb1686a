//! Long polls and streams of `/v2/keys`.
use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use hyper::body::{Body, Frame};
use quorate_frontend::connection_info::CallOrigin;
use quorate_frontend::gateway::{BodyError, ClientConnection, HttpBody};
use quorate_frontend::send_buffer::BudgetPermit;
use quorate_mvcc::{KeyRange, RangeSubscription};
use quorate_v2::{
    Error, SearchState, UnreadEvent, Watch, WatchHub, WatchOutput, WatcherId, read_revisions,
};

use super::access::WatchAccess;
use super::old_members::OldMembers;
use super::response::{Reply, key_success};
use super::{Api, Exchange, cluster_error};

/// Maximum number of waiting watches in the process.
const WATCHERS_MAX: usize = 100_000;

/// Watchers of one thread, and the tasks that wait for them.
#[derive(Default)]
pub(super) struct Watchers {
    hub: WatchHub,
    wakers: BTreeMap<WatcherId, Waker>,
    /// Subscription to the keys of the tree while watchers take changes, with the generation of its store.
    subscription: Option<(u64, RangeSubscription)>,
}

impl Watchers {
    /// Returns the revisions that the hub must read. If there are none, the thread is signalled at the next change of the tree.
    ///
    /// Also maintains the subscription that gives this signal: creates it while watchers wait for changes, and drops it
    /// otherwise.
    fn unread_revisions(&mut self, api: &Api) -> Option<Range<i64>> {
        if let Some((_, subscription)) = &self.subscription {
            // Revisions that have changed no v2 key need not be read.
            self.hub.skip_to(subscription.skippable().revision);
        }
        let Some(cursor) = self.hub.cursor() else {
            self.subscription = None;
            return None;
        };
        let generation = api.context.handles.live.generation();
        let reader = api.context.reader();
        // A subscription to a store that a snapshot has replaced gets no more signals.
        self.subscription
            .take_if(|(subscribed_generation, _)| *subscribed_generation != generation);
        let (_, subscription) = self.subscription.get_or_insert_with(|| {
            let signal = api.context.raft_client.event_signal().clone();
            let ranges = api.shared.layout.ranges();
            let ranges = ranges.map(|(start, end)| KeyRange::from_wire(&start, &end));
            let subscription = RangeSubscription::new(reader.event_log(), signal, &ranges, cursor);
            (generation, subscription)
        });
        // If `mark_read` returns false, no v2 key has changed after `cursor`.
        if !subscription.mark_read(cursor) {
            return None;
        }
        self.hub.unread_revisions(&reader)
    }
}

/// Adds a watcher, and returns the response whose body has its events. Fails if the process has `WATCHERS_MAX` already, or if
/// the member stops or has lost its files.
pub(super) async fn begin(
    api: &Rc<Api>,
    exchange: &Exchange<'_>,
    watch: &Watch,
    access: WatchAccess,
) -> Result<Reply, Error> {
    api.context.admit_wait().await.map_err(cluster_error)?;
    let origin = exchange.call.origin();
    let (id, index) = add_watcher(api, origin, watch).await?;
    api.shared.stats.add_watcher();
    if api.watchers.borrow().subscription.is_none() {
        // Wake `deliver`, so that it subscribes to the changes of the tree.
        api.context.watch_driver.v2_published.notify_one();
    }
    let body = WatchBody {
        api: api.clone(),
        client: exchange.client.clone(),
        origin,
        access: Arc::new(access),
        reading: None,
        checking: None,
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

/// Searches the history in steps for past events of the watch, and adds a watcher to the hub. Returns it with the
/// current index of the tree. Fails if the process has `WATCHERS_MAX` watchers.
async fn add_watcher(
    api: &Api,
    origin: CallOrigin,
    watch: &Watch,
) -> Result<(WatcherId, u64), Error> {
    let mut state = SearchState::default();
    loop {
        let searched = watch.clone();
        state = api
            .read(origin, move |tree| state.step(tree, &searched))
            .await?;
        if let Some((mut search, tree)) =
            state.finished(&api.shared.layout, &api.context.reader(), watch)
        {
            if api.shared.stats.watchers() >= WATCHERS_MAX {
                return Err(cluster_error(quorate_core::Error::TooManyRequests.into()));
            }
            let hub = &mut api.watchers.borrow_mut().hub;
            match hub.add_searched(&tree, &mut search) {
                // New revisions have been written since the search, and cannot be read from memory. The next step reads
                // them.
                Err(Error::Store(error))
                    if error.would_block() || matches!(error, quorate_mvcc::Error::Compacted) => {}
                added => return Ok((added?, tree.index())),
            }
        }
        tokio::task::yield_now().await;
    }
}

/// Advances the thread's v2 watch hub after each change of the tree, and wakes the watchers that have output. Runs until the
/// member stops. Wakes all watchers then, and when the member loses its files or begins to refuse requests, so that they end.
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
    let mut refusal_changed = pin!(context.refusal_changed());
    while context.is_serving() {
        if advance(&api).await {
            tokio::task::yield_now().await;
            continue;
        }
        tokio::select! {
            () = context.watch_driver.v2_published.notified() => {}
            () = &mut refusal_changed => {
                refusal_changed.set(context.refusal_changed());
                wake_all();
            }
            () = &mut refusal => {
                refusal.set(api.shared.refusal_began.notified());
                wake_all();
            }
        }
    }
    wake_all();
}

/// Passes the next revisions to the hub, and wakes the watchers that have output. Returns false if there were none.
async fn advance(api: &Api) -> bool {
    let Some(unread) = api.watchers.borrow_mut().unread_revisions(api) else {
        return false;
    };
    let (from, to) = (unread.start, unread.end);
    let revisions = api
        .read_store(CallOrigin::UNKNOWN, move |reader| {
            read_revisions(reader, from, to)
        })
        .await;
    let Watchers { hub, wakers, .. } = &mut *api.watchers.borrow_mut();
    hub.advance_with(&api.shared.layout, &api.context.reader(), unread, revisions);
    for id in &hub.take_ready() {
        if let Some(waker) = wakers.get(id) {
            waker.wake_by_ref();
        }
    }
    true
}

/// Reads an event from the database file, and caches its line for the other watchers. Returns `None` if its change has
/// no event, and ends the watch if the read fails.
async fn read_event(api: Rc<Api>, origin: CallOrigin, event: UnreadEvent) -> Option<WatchOutput> {
    let now_ns = api.now_ns();
    let unread = event.clone();
    let result = api
        .read(origin, move |tree| unread.read(now_ns, tree))
        .await;
    match result {
        Ok(Some(line)) => {
            let shared_line = api.watchers.borrow_mut().hub.share(&event, line);
            Some(WatchOutput::Event(shared_line))
        }
        Ok(None) => None,
        Err(_) => Some(WatchOutput::End),
    }
}

/// Returns the event with this `line`, or ends the watch if its user has lost the permission.
async fn check_event(
    api: Rc<Api>,
    origin: CallOrigin,
    access: Arc<WatchAccess>,
    line: Bytes,
) -> WatchOutput {
    match api.read(origin, move |tree| access.is_allowed(tree)).await {
        Ok(true) if api.check_v3_permission().is_ok() => WatchOutput::Event(line),
        _ => WatchOutput::End,
    }
}

/// Events of one watcher, each in a chunk of its own.
struct WatchBody {
    api: Rc<Api>,
    client: ClientConnection,
    origin: CallOrigin,
    access: Arc<WatchAccess>,
    /// Read of the next event, if it needs the file.
    reading: Option<LocalBoxFuture<'static, Option<WatchOutput>>>,
    /// Check of the permission for the next event.
    checking: Option<LocalBoxFuture<'static, WatchOutput>>,
    id: WatcherId,
    /// Counts the last event as an unread response, until the connection asks for more.
    unsent: Option<BudgetPermit>,
}

impl WatchBody {
    /// Takes the next output of the watcher, and checks that an event may be sent.
    fn poll_permitted_output(&mut self, cx: &mut Context<'_>) -> Poll<WatchOutput> {
        loop {
            if let Some(checking) = &mut self.checking {
                let output = ready!(checking.as_mut().poll(cx));
                self.checking = None;
                return Poll::Ready(output);
            }
            let line = match ready!(self.poll_output(cx)) {
                WatchOutput::Event(line) => line,
                other => return Poll::Ready(other),
            };
            let check = check_event(self.api.clone(), self.origin, self.access.clone(), line);
            self.checking = Some(Box::pin(check));
        }
    }

    /// Takes the next output of the watcher from the hub. Is pending only while an event is read from the file.
    fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<WatchOutput> {
        let api = &self.api;
        loop {
            if let Some(reading) = &mut self.reading {
                let output = ready!(reading.as_mut().poll(cx));
                self.reading = None;
                if let Some(output) = output {
                    return Poll::Ready(output);
                }
            }
            let hub = &mut api.watchers.borrow_mut().hub;
            let reader = api.context.reader();
            match hub.try_take(api.now_ns(), &api.shared.layout, &reader, self.id) {
                Ok(output) => return Poll::Ready(output),
                Err(event) => {
                    self.reading = Some(Box::pin(read_event(api.clone(), self.origin, event)))
                }
            }
        }
    }
}

impl Body for WatchBody {
    type Data = Bytes;
    type Error = BodyError;

    /// Yields the next event. Ends the body if the member stops or loses its files, if the v2 API loses its v3 permission, if members with
    /// a separate v2 store may have joined, or if the client disconnects.
    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        // The connection asks for more, so the previous event no longer counts as unread.
        this.unsent = None;
        let api = &this.api;
        if api.context.refusal().is_some()
            || api.check_v3_permission().is_err()
            || api.old_members() == OldMembers::Possible
        {
            return Poll::Ready(None);
        }
        match ready!(this.poll_permitted_output(cx)) {
            WatchOutput::Event(line) => {
                this.unsent = Some(this.client.unsent().hold(line.len()));
                Poll::Ready(Some(Ok(Frame::data(line))))
            }
            WatchOutput::End => Poll::Ready(None),
            WatchOutput::Pending => {
                let mut watchers = this.api.watchers.borrow_mut();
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
        self.api.shared.stats.remove_watcher();
    }
}
