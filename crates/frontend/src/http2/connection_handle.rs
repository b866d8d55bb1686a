//! Control of a connection from outside its task. Of an HTTP/1.1 connection, only slow reading is watched.
use std::cell::Cell;
use std::rc::Rc;

use tokio::sync::Notify;

use super::shared::SharedConnection;
use crate::options::Options;
use crate::send_buffer::ByteBudget;

/// Rate below which a client reads large responses slowly, in bytes per second. It matters only while others wait for
/// memory.
const PACE_BYTES_PER_S: u64 = 1024 * 1024;

/// Most time to write the last output and wait until the client closes the connection too, in milliseconds.
pub(super) const CLOSE_MS: u64 = 5_000;

/// Time without received frames after which a connection frees its spare memory, in milliseconds.
const IDLE_MS: u64 = 200;

/// Flags for a connection's task, and times at which its client was active.
#[derive(Debug)]
pub(crate) struct ConnectionState {
    task: Task,
    last_read_ms: Cell<u64>,
    ping_sent_ms: Cell<Option<u64>>,
    closing_since_ms: Cell<Option<u64>>,
    wants_ping: Cell<bool>,
    wants_drain: Cell<bool>,
    /// True if PING acks wait for other frames.
    is_flush_deferred: Cell<bool>,
    /// True if PING acks have waited long enough.
    wants_flush: Cell<bool>,
    is_dead: Cell<bool>,
    unsent: Rc<ByteBudget>,
    /// Number of bytes sent at the last inspection.
    sent: Cell<u64>,
    /// Time at which the client last read something, or had nothing to read.
    last_progress_ms: Cell<u64>,
    /// Number of bytes of large responses sent at `paced_ms`.
    sent_large: Cell<u64>,
    /// Time since which the client reads large responses slowly.
    paced_ms: Cell<u64>,
}

/// Task that serves a connection.
#[derive(Debug)]
enum Task {
    Http2(Rc<SharedConnection>),
    Http1(Rc<Notify>),
}

impl Task {
    fn wake(&self) {
        match self {
            Self::Http2(connection) => connection.wake(),
            Self::Http1(changed) => changed.notify_one(),
        }
    }
}

impl ConnectionState {
    pub(super) fn new(
        connection: Rc<SharedConnection>,
        unsent: Rc<ByteBudget>,
        now_ms: u64,
    ) -> Self {
        Self::with_task(Task::Http2(connection), unsent, now_ms)
    }

    /// Creates the state of an HTTP/1.1 connection, and a future that is ready when the connection must be closed.
    pub(crate) fn for_http1(
        unsent: Rc<ByteBudget>,
        now_ms: u64,
    ) -> (Rc<Self>, impl Future<Output = ()>) {
        let changed = Rc::new(Notify::new());
        let state = Rc::new(Self::with_task(
            Task::Http1(changed.clone()),
            unsent,
            now_ms,
        ));
        (state.clone(), async move {
            while !state.is_dead() {
                changed.notified().await;
            }
        })
    }

    fn with_task(task: Task, unsent: Rc<ByteBudget>, now_ms: u64) -> Self {
        Self {
            task,
            last_read_ms: Cell::new(now_ms),
            ping_sent_ms: Cell::new(None),
            closing_since_ms: Cell::new(None),
            wants_ping: Cell::new(false),
            wants_drain: Cell::new(false),
            is_flush_deferred: Cell::new(false),
            wants_flush: Cell::new(false),
            is_dead: Cell::new(false),
            unsent,
            sent: Cell::new(0),
            last_progress_ms: Cell::new(now_ms),
            sent_large: Cell::new(0),
            paced_ms: Cell::new(now_ms),
        }
    }

    /// Sends a keep-alive ping to a silent client, and closes the connection if the client does not respond. Also
    /// closes it if a graceful close takes too long, or if `is_memory_short` and the client has stopped reading. Frees
    /// the spare memory of an idle connection.
    pub(crate) fn inspect(&self, now_ms: u64, options: &Options, is_memory_short: bool) {
        self.unsent.wake_if_resumed();
        let is_closing_late = self
            .closing_since_ms
            .get()
            .is_some_and(|since| now_ms >= since + CLOSE_MS);
        if is_closing_late || (self.check_stalled(now_ms, options) && is_memory_short) {
            return self.close();
        }
        if let Task::Http2(connection) = &self.task
            && now_ms >= self.last_read_ms.get() + IDLE_MS
        {
            connection.http2().free_spare_memory();
        }
        if options.keepalive_interval_ms == 0 || matches!(self.task, Task::Http1(_)) {
            return;
        }
        let last_read_ms = self.last_read_ms.get();
        match self.ping_sent_ms.get() {
            // Any frame since the ping shows that the client is alive.
            Some(sent) if last_read_ms >= sent => self.ping_sent_ms.set(None),
            Some(sent) if now_ms >= sent.saturating_add(options.keepalive_timeout_ms) => {
                self.close()
            }
            Some(_) => {}
            None if now_ms >= last_read_ms.saturating_add(options.keepalive_interval_ms) => {
                self.ping_sent_ms.set(Some(now_ms));
                self.wants_ping.set(true);
                self.task.wake();
            }
            None => {}
        }
    }

    /// Returns by how many milliseconds the client lags behind a reader of large responses at [`PACE_BYTES_PER_S`].
    /// Restarts the measurement if the client has caught up or has no large response.
    pub(crate) fn measure_slow_ms(&self, now_ms: u64) -> u64 {
        let sent = self.unsent.connection_usage().sent();
        let since_ms = now_ms.saturating_sub(self.paced_ms.get());
        let read = sent.wrapping_sub(self.sent_large.get());
        let read_ms = read.saturating_mul(1_000) / PACE_BYTES_PER_S;
        if self.unsent.reserved_bytes() == 0 || read_ms > since_ms {
            self.sent_large.set(sent);
            self.paced_ms.set(now_ms);
            return 0;
        }
        since_ms - read_ms
    }

    /// Returns the size of the unread large responses, in bytes.
    pub(crate) fn large_bytes(&self) -> usize {
        self.unsent.reserved_bytes()
    }

    /// Closes the connection at once.
    pub(crate) fn close(&self) {
        self.is_dead.set(true);
        self.task.wake();
    }

    /// Restarts the timeouts for the ack of a ping and for slow reading. After a pause of this process, the client's frames
    /// may have arrived and not been read.
    pub(crate) fn restart_timeouts(&self, now_ms: u64) {
        let last_read_ms = self.last_read_ms.get();
        if self
            .ping_sent_ms
            .get()
            .is_some_and(|sent| last_read_ms < sent)
        {
            self.ping_sent_ms.set(Some(now_ms));
        }
        self.last_progress_ms.set(now_ms);
        self.paced_ms.set(now_ms);
    }

    /// Records whether the client has read since the last call. Returns true if it has read nothing for `stall_ms` although
    /// responses wait.
    fn check_stalled(&self, now_ms: u64, options: &Options) -> bool {
        let sent = self.unsent.sent();
        if self.unsent.bytes() == 0 || sent != self.sent.replace(sent) {
            self.last_progress_ms.set(now_ms);
        }
        now_ms >= self.last_progress_ms.get().saturating_add(options.stall_ms)
    }

    /// Requests a graceful shutdown of the connection.
    pub(crate) fn drain(&self) {
        self.wants_drain.set(true);
        self.task.wake();
    }

    /// Requests the write of deferred PING acks.
    pub(crate) fn flush(&self) {
        self.wants_flush.set(true);
        self.task.wake();
    }

    /// Returns true if the connection must be closed at once.
    pub(super) fn is_dead(&self) -> bool {
        self.is_dead.get()
    }

    /// Returns and clears the request for a ping.
    pub(super) fn take_ping(&self) -> bool {
        self.wants_ping.take()
    }

    /// Returns and clears the request for a shutdown.
    pub(super) fn take_drain(&self) -> bool {
        self.wants_drain.take()
    }

    /// Returns and clears the request for a flush.
    pub(super) fn take_flush(&self) -> bool {
        let wants_flush = self.wants_flush.take();
        if wants_flush {
            self.is_flush_deferred.set(false);
        }
        wants_flush
    }

    /// Marks the flush as deferred. Returns true if it was not marked before; the caller must then schedule it.
    pub(super) fn mark_flush_deferred(&self) -> bool {
        !self.is_flush_deferred.replace(true)
    }

    /// Records the time at which the client has sent something.
    pub(super) fn set_last_read(&self, now_ms: u64) {
        self.last_read_ms.set(now_ms);
    }

    /// Starts the time limit for closing the connection.
    pub(super) fn begin_close(&self, now_ms: u64) {
        self.closing_since_ms.set(Some(now_ms));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use quorate_http2::{Config, Connection};

    use super::*;

    #[test]
    fn http1_client_is_closed_if_it_stalls_while_memory_is_short_but_never_for_silence() {
        let (options, unsent) = (Options::default(), ByteBudget::new(None));
        let (state, closed) = ConnectionState::for_http1(unsent.clone(), 0);
        let mut closed = std::pin::pin!(closed);
        let mut is_closed_at = |now_ms, is_memory_short| {
            state.inspect(now_ms, &options, is_memory_short);
            closed.as_mut().now_or_never().is_some()
        };
        let late_ms = 3 * options.keepalive_interval_ms;
        assert!(!is_closed_at(late_ms / 2, true) && !is_closed_at(late_ms, true));
        let _unread = unsent.hold(1);
        assert!(!is_closed_at(late_ms + options.stall_ms - 1, true));
        assert!(!is_closed_at(late_ms + options.stall_ms, false));
        assert!(is_closed_at(late_ms + options.stall_ms, true));
    }

    #[test]
    fn client_that_reads_less_is_further_behind() {
        let behind_ms = |read_bytes| {
            let unsent = ByteBudget::new(None);
            let (state, _) = ConnectionState::for_http1(unsent.clone(), 0);
            let _unread = unsent.hold_as(1, true);
            unsent.connection_usage().count_sent(read_bytes);
            state.measure_slow_ms(4_000)
        };
        assert_eq!([0, 3 << 20, 5 << 20].map(behind_ms), [4_000, 1_000, 0]);
    }

    #[test]
    fn a_pause_of_this_process_takes_no_time_from_a_client_to_answer_a_ping() {
        let options = Options {
            keepalive_interval_ms: 1_000,
            keepalive_timeout_ms: 2_000,
            ..Options::default()
        };
        let connection = SharedConnection::new(Connection::new(Config::default()));
        let state = ConnectionState::new(connection, ByteBudget::new(None), 0);
        let is_dead_at = |now_ms| {
            state.inspect(now_ms, &options, false);
            state.is_dead()
        };
        assert!(!is_dead_at(1_000) && state.take_ping());
        state.restart_timeouts(60_000);
        assert!(!is_dead_at(60_000) && !is_dead_at(61_999));
        assert!(is_dead_at(62_000));
    }
}
