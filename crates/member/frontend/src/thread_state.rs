//! State that the connections of one thread share.
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::BytesMut;

use crate::Clock;
use crate::close_log::{ClientLog, CloseLog};
use crate::coarse_clock::CoarseClock;
use crate::deadline::Deadlines;
use crate::http2::{ConnectionState, MemoryPressure, TurnQueue};
use crate::metrics::ThreadMetrics;
use crate::options::Options;
use crate::request_budget::RequestQuota;
use crate::send_buffer::{BudgetLimits, ByteBudget};
use crate::server_budgets::ServerBudgets;
use crate::shared_count::SharedCount;

/// Shortest time between two ticks of a thread, in milliseconds.
pub(crate) const TICK_MS: u64 = 20;

/// Longest time between two ticks of an idle thread, in milliseconds.
const IDLE_TICK_MS: u64 = 1_000;

/// The same for a thread that has had no connection for this long. It is less than the timeout of any request.
const UNUSED_TICK_MS: u64 = 4_000;

/// Maximum delay of PING acks in milliseconds, not counting one tick. They wait to be sent together with other frames:
/// a client pings when it has read responses, and most of its next requests are answered sooner than this.
pub(crate) const PING_ACK_DELAY_MS: u64 = 100;

/// Maximum delay of a tick, in milliseconds. A longer one means that the process or its machine was paused.
const TICK_DELAY_MAX_MS: u64 = 500;

/// Interval at which connections are inspected, in milliseconds.
const INSPECT_MS: u64 = 500;

/// Size that a call has in the count of all threads, which learn of changes in steps of bytes.
const STREAM_BYTES: usize = 1024;

/// Memory of a waiting call, in bytes. A request whose decoded header is larger counts as several calls.
pub(crate) const CALL_BYTES: usize = 2 << 10;

/// A connection may have this many times as many calls as the server can still take. So the one that fills the server is refused
/// first.
const OWN_CALLS_PER_FREE: usize = 4;

/// Shared state of a connection thread.
#[derive(Debug)]
pub(crate) struct ThreadState {
    pub(crate) options: Options,
    pub(crate) budgets: ServerBudgets,
    pub(crate) clock: Clock,
    pub(crate) now_ms: CoarseClock,
    pub(crate) deadlines: Rc<Deadlines>,
    /// Response bytes that clients have not read yet.
    pub(crate) unsent: Rc<ByteBudget>,
    /// Read buffer of all HTTP/2 connections.
    pub(crate) read_buffer: RefCell<BytesMut>,
    /// Number of calls in progress.
    streams: Cell<usize>,
    /// Their part in the sum of all threads, with [`STREAM_BYTES`] for each.
    shared_streams: SharedCount,
    pub(crate) metrics: Arc<ThreadMetrics>,
    pub(crate) log: Rc<CloseLog>,
    pub(crate) busy_connections: TurnQueue,
    connections: RefCell<Vec<Weak<ConnectionState>>>,
    /// Connections whose PING acks wait for other frames. **Limit:** one entry per connection.
    delayed_flushes: RefCell<Vec<Weak<ConnectionState>>>,
    /// Time at which they are flushed; `u64::MAX` if there are none.
    flush_due_ms: Cell<u64>,
    connections_open: Cell<usize>,
    /// Time of the last tick at which the thread was in use or had a connection.
    connected_ms: Cell<u64>,
    /// `None` until the thread shuts down.
    shutdown: Cell<Option<Shutdown>>,
    inspected_ms: Cell<u64>,
}

/// Way in which HTTP/2 connections end when their thread shuts down. Running calls finish in both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    /// The client gets some time to confirm that it starts no further call, and to close its side. Calls that are on their way are
    /// still served.
    Confirmed,
    /// Nothing waits for the client.
    Unconfirmed,
}

impl ThreadState {
    /// Creates the state of a thread that shares no budgets with others.
    #[cfg(test)]
    pub(crate) fn new(options: Options, clock: Clock, metrics: Arc<ThreadMetrics>) -> Rc<Self> {
        let budgets = ServerBudgets::new(&options);
        Self::with_budgets(options, budgets, clock, metrics)
    }

    pub(crate) fn with_budgets(
        options: Options,
        budgets: ServerBudgets,
        clock: Clock,
        metrics: Arc<ThreadMetrics>,
    ) -> Rc<Self> {
        let unsent_limits = budget_limits(budgets.unsent_max_bytes);
        Rc::new(Self {
            clock,
            now_ms: CoarseClock::new(clock),
            deadlines: Rc::default(),
            unsent: ByteBudget::for_thread(
                unsent_limits,
                budgets.unsent.clone(),
                budgets.responses.clone(),
            ),
            read_buffer: RefCell::default(),
            streams: Cell::new(0),
            shared_streams: SharedCount::new(budgets.streams.clone()),
            metrics,
            log: Rc::default(),
            busy_connections: TurnQueue::default(),
            connections: RefCell::default(),
            delayed_flushes: RefCell::default(),
            flush_due_ms: Cell::new(u64::MAX),
            connections_open: Cell::new(0),
            connected_ms: Cell::new(0),
            shutdown: Cell::new(None),
            inspected_ms: Cell::new(0),
            options,
            budgets,
        })
    }

    /// Advances the coarse clock and wakes calls whose deadline has passed. Also flushes delayed PING acks and inspects the
    /// connections if that is due. After a pause of the process, restarts the timeouts of the clients. `due_ms` is the
    /// time for which the tick was planned. Returns the current time.
    pub(crate) fn tick(&self, due_ms: u64) -> u64 {
        let now_ms = self.now_ms.advance();
        if now_ms > due_ms.saturating_add(TICK_DELAY_MAX_MS) {
            self.for_each_connection(|connection| connection.restart_timeouts(now_ms));
        }
        self.deadlines.sweep(now_ms);
        // An idle thread ticks less often once it has been unused for long, so the time of its last use is recorded.
        if self.now_ms.has_reads() || self.connection_count() > 0 {
            self.connected_ms.set(now_ms);
        }
        if now_ms >= self.flush_due_ms.get() {
            self.flush_due_ms.set(u64::MAX);
            let delayed = std::mem::take(&mut *self.delayed_flushes.borrow_mut());
            for connection in delayed.iter().filter_map(Weak::upgrade) {
                connection.flush();
            }
        }
        if now_ms >= self.inspected_ms.get() + INSPECT_MS {
            self.inspected_ms.set(now_ms);
            self.inspect_connections(now_ms);
            self.log.flush();
        }
        now_ms
    }

    /// Returns the time at which the thread needs the tick after the one at `ticked_ms`, as far as it knows now. That
    /// is the next deadline or delayed flush, or else the end of an interval that is longer the less the thread is
    /// used.
    pub(crate) fn next_tick_ms(&self, ticked_ms: u64) -> u64 {
        // Running tasks read the coarse clock, so reads since the last tick show that the thread has had work.
        let is_active = self.now_ms.has_reads() || self.unsent.bytes() > 0;
        let idle_ms = if is_active {
            INSPECT_MS
        } else if ticked_ms >= self.connected_ms.get() + UNUSED_TICK_MS {
            UNUSED_TICK_MS
        } else {
            IDLE_TICK_MS
        };
        let due_ms = self.deadlines.next_ms().min(self.flush_due_ms.get());
        due_ms.min(ticked_ms + idle_ms)
    }

    /// Takes memory back from clients that read too slowly, and checks the keep-alive and the timeouts of all connections.
    fn inspect_connections(&self, now_ms: u64) {
        let large_responses = &self.budgets.responses;
        let is_half_unread = self.unsent.total_bytes() >= self.budgets.unsent_max_bytes / 2;
        let memory = MemoryPressure {
            is_short: large_responses.is_low() || is_half_unread,
            slow_limit: large_responses.slow_reader_limit(),
        };
        self.for_each_connection(|connection| connection.inspect(now_ms, &self.options, memory));
    }

    /// Returns the log for the connection of this client.
    pub(crate) fn client_log(&self, remote: SocketAddr) -> ClientLog {
        let log = self.log.clone();
        let remote = Some(remote);
        ClientLog { log, remote }
    }

    /// Calls `act` for each open connection and forgets closed ones.
    fn for_each_connection(&self, act: impl Fn(&ConnectionState)) {
        self.connections
            .borrow_mut()
            .retain(|connection| match connection.upgrade() {
                Some(connection) => {
                    act(&connection);
                    true
                }
                None => false,
            });
    }

    /// Registers a connection for the periodic checks and the shutdown, until it is dropped.
    pub(crate) fn register(&self, connection: &Rc<ConnectionState>) {
        self.connections
            .borrow_mut()
            .push(Rc::downgrade(connection));
    }

    /// Schedules a flush of the connection's delayed PING acks.
    pub(crate) fn flush_later(&self, connection: &Rc<ConnectionState>) {
        let due_ms = self.now_ms.get() + PING_ACK_DELAY_MS;
        self.flush_due_ms.set(self.flush_due_ms.get().min(due_ms));
        self.delayed_flushes
            .borrow_mut()
            .push(Rc::downgrade(connection));
    }

    /// Returns true if the thread is shutting down.
    pub(crate) fn is_draining(&self) -> bool {
        self.shutdown.get().is_some()
    }

    /// Returns true unless the thread is shutting down without waiting for its clients.
    pub(crate) fn waits_for_clients(&self) -> bool {
        self.shutdown.get() != Some(Shutdown::Unconfirmed)
    }

    /// Marks the thread as shutting down. Each HTTP/2 connection ends its bidirectional streams, asks its client to start no
    /// new calls, and closes after its last call.
    pub(crate) fn drain(&self, shutdown: Shutdown) {
        self.shutdown.set(Some(shutdown));
        self.drain_connections();
    }

    /// Asks the clients of the open connections to start no new calls on them. Streams go on unless the thread shuts down.
    fn drain_connections(&self) {
        for connection in self.connections.borrow().iter().filter_map(Weak::upgrade) {
            connection.drain();
        }
    }

    /// Closes the HTTP/2 connections that have had no call and no response in flight since `since_ms`.
    pub(crate) fn close_connections_idle_since(&self, since_ms: u64) {
        self.for_each_connection(|connection| connection.close_if_idle_since(since_ms));
    }

    /// Counts a request as `weight` calls until the returned guard is dropped. `own_calls` is the number of other calls
    /// on its connection. Returns `None` if the server, with all its threads, has too many calls.
    pub(crate) fn begin_stream(
        self: &Rc<Self>,
        weight: usize,
        own_calls: usize,
    ) -> Option<StreamGuard> {
        let streams = self.streams.get();
        let of_others = self.shared_streams.of_others() / STREAM_BYTES;
        let free = self.budgets.streams_max.saturating_sub(streams + of_others);
        // The more calls a connection has, the more free room it needs. So it is refused while other connections still
        // fit.
        let needed = weight * (1 + own_calls / OWN_CALLS_PER_FREE);
        if needed > free {
            return None;
        }
        self.set_streams(streams + weight);
        let thread = self.clone();
        Some(StreamGuard { thread, weight })
    }

    /// Returns the number of calls that one connection can have without a refusal, while the others have few.
    pub(crate) fn connection_calls_max(&self) -> usize {
        let calls = self.budgets.streams_max;
        calls - calls / OWN_CALLS_PER_FREE
    }

    fn set_streams(&self, streams: usize) {
        self.streams.set(streams);
        self.shared_streams.set(streams * STREAM_BYTES);
    }

    /// Creates the budget for the unread responses of a connection.
    pub(crate) fn new_connection_budget(&self) -> Rc<ByteBudget> {
        ByteBudget::with_limits(
            Some(self.unsent.clone()),
            budget_limits(self.options.connection_unsent_max_bytes),
        )
    }

    /// Creates the quota for the requests of a connection.
    pub(crate) fn new_request_quota(&self, remote: SocketAddr) -> Rc<RequestQuota> {
        RequestQuota::new(self.budgets.requests.clone(), remote, self.metrics.clone())
    }

    /// Counts a connection, HTTP/1.1 or HTTP/2, until the returned guard is dropped.
    pub(crate) fn begin_connection(self: &Rc<Self>) -> ConnectionGuard {
        self.connections_open.set(self.connections_open.get() + 1);
        ConnectionGuard(self.clone())
    }

    /// Returns the number of open connections.
    pub(crate) fn connection_count(&self) -> usize {
        self.connections_open.get()
    }
}

/// Counts one call while it exists, and gives the call access to the thread's state.
#[derive(Debug)]
pub(crate) struct StreamGuard {
    thread: Rc<ThreadState>,
    weight: usize,
}

impl std::ops::Deref for StreamGuard {
    type Target = Rc<ThreadState>;

    fn deref(&self) -> &Rc<ThreadState> {
        &self.thread
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.set_streams(self.streams.get() - self.weight);
    }
}

/// Returns the limits for unread responses: senders wait from `max_bytes` on, and the hard limit is four times as high.
fn budget_limits(max_bytes: usize) -> BudgetLimits {
    BudgetLimits {
        soft_limit_bytes: max_bytes,
        hard_limit_bytes: max_bytes.saturating_mul(4),
    }
}

/// Counts one connection while it exists.
#[derive(Debug)]
pub(crate) struct ConnectionGuard(Rc<ThreadState>);

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.0
            .connections_open
            .set(self.0.connections_open.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_share_the_limit_for_calls() {
        let options = Options {
            threads: 2,
            thread_streams_max: 128,
            window_bytes: 1 << 20,
            ..Options::default()
        };
        let budgets = ServerBudgets::new(&options);
        let [busy, other] = [(); 2].map(|()| {
            let options = options.clone();
            let budgets = budgets.clone();
            ThreadState::with_budgets(options, budgets, Clock::start(), Arc::default())
        });
        let calls = Vec::from_iter(std::iter::from_fn(|| busy.begin_stream(1, 0)));
        assert_eq!(calls.len(), 256);
        assert!(other.begin_stream(1, 0).is_none());
        drop(calls);
        assert!(other.begin_stream(1, 0).is_some());
    }

    #[test]
    fn one_connection_leaves_calls_for_the_others() {
        let options = Options {
            threads: 1,
            thread_streams_max: 1_000,
            window_bytes: 1 << 20,
            ..Options::default()
        };
        let budgets = ServerBudgets::new(&options);
        let thread = ThreadState::with_budgets(options, budgets, Clock::start(), Arc::default());
        for (weight, accepted) in [(1, 800), (100, 8)] {
            let mut calls = Vec::new();
            while let Some(call) = thread.begin_stream(weight, calls.len()) {
                calls.push(call);
            }
            assert_eq!(calls.len(), accepted);
            assert!(thread.begin_stream(1, 0).is_some());
        }
        assert_eq!(thread.connection_calls_max(), 750);
    }
}
