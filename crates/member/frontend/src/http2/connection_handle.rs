//! Control of a connection from outside its task. Of an HTTP/1.1 connection, only slow reading is watched.
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_http2::Connection;
use tokio::sync::Notify;

use super::shared::SharedConnection;
use super::unread_streams::{UnreadStreams, abort_large_reads};
use crate::close_log::ClientLog;
use crate::options::Options;
use crate::send_buffer::{ByteBudget, SendBuf};
use crate::thread_state::PING_ACK_DELAY_MS;

/// Rate below which a client reads large responses slowly, in bytes per second. It matters only while others wait for
/// memory.
const PACE_BYTES_PER_S: u64 = 1024 * 1024;

/// Most time to write the last output and wait until the client closes the connection too, in milliseconds.
pub(super) const CLOSE_MS: u64 = 5_000;

/// Rate of a slow link, in bytes per millisecond. Written bytes count as in flight until such a link would have delivered them.
const SLOW_LINK_BYTES_PER_MS: u64 = 16;

/// Longest time for which written bytes count as in flight, in milliseconds.
const IN_FLIGHT_MS_MAX: u64 = 15_000;

/// Time without received frames after which a connection frees its spare memory, in milliseconds.
const IDLE_MS: u64 = 200;

/// Time for which a connection with large responses may read nothing while other calls wait for their memory, in milliseconds.
const BLOCKING_STALL_MS: u64 = 10_000;

/// State of the server's memory for responses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemoryPressure {
    /// True if little of it is free.
    pub(crate) is_short: bool,
    /// Time for which a client may read slowly; `None` unless calls wait for memory.
    pub(crate) slow_limit: Option<Duration>,
}

/// Flags for a connection's task, and times at which its client was active.
#[derive(Debug)]
pub(crate) struct ConnectionState {
    task: Task,
    last_read_ms: Cell<u64>,
    ping_sent_ms: Cell<Option<u64>>,
    closing_since_ms: Cell<Option<u64>>,
    /// Time until which written bytes may still be in the socket, in a proxy or on the link. If the connection were closed before,
    /// the client's next frame would cause a reset, which discards them.
    in_flight_until_ms: Cell<u64>,
    /// True once the thread shuts down. It then decides how long a graceful close may take.
    is_draining: Cell<bool>,
    wants_ping: Cell<bool>,
    wants_drain: Cell<bool>,
    /// True if PING acks wait for other frames.
    is_flush_deferred: Cell<bool>,
    /// Time until which a further PING counts as frequent.
    frequent_pings_until_ms: Cell<u64>,
    /// True if PING acks have waited long enough.
    wants_flush: Cell<bool>,
    /// Reason why the connection must be closed at once.
    close_reason: Cell<Option<&'static str>>,
    pub(super) log: ClientLog,
    unread_streams: UnreadStreams,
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
        log: ClientLog,
        now_ms: u64,
    ) -> Self {
        Self::with_task(Task::Http2(connection), unsent, log, now_ms)
    }

    /// Creates the state of an HTTP/1.1 connection, and a future that is ready when the connection must be closed.
    pub(crate) fn for_http1(
        unsent: Rc<ByteBudget>,
        log: ClientLog,
        now_ms: u64,
    ) -> (Rc<Self>, impl Future<Output = ()>) {
        let changed = Rc::new(Notify::new());
        let state = Rc::new(Self::with_task(
            Task::Http1(changed.clone()),
            unsent,
            log,
            now_ms,
        ));
        let observed = state.clone();
        let must_close = async move {
            while observed.close_reason().is_none() {
                changed.notified().await;
            }
        };
        (state, must_close)
    }

    fn with_task(task: Task, unsent: Rc<ByteBudget>, log: ClientLog, now_ms: u64) -> Self {
        Self {
            task,
            last_read_ms: Cell::new(now_ms),
            ping_sent_ms: Cell::new(None),
            closing_since_ms: Cell::new(None),
            in_flight_until_ms: Cell::new(now_ms),
            is_draining: Cell::new(false),
            wants_ping: Cell::new(false),
            wants_drain: Cell::new(false),
            is_flush_deferred: Cell::new(false),
            frequent_pings_until_ms: Cell::new(0),
            wants_flush: Cell::new(false),
            close_reason: Cell::new(None),
            log,
            unread_streams: UnreadStreams::default(),
            unsent,
            sent: Cell::new(0),
            last_progress_ms: Cell::new(now_ms),
            sent_large: Cell::new(0),
            paced_ms: Cell::new(now_ms),
        }
    }

    /// Runs the periodic checks of a connection, from the thread's tick:
    ///
    /// - Wakes the senders whose pause has ended.
    /// - Closes the connection if a graceful close takes too long.
    /// - Takes back response memory that other calls need, and frees the spare memory of an idle connection.
    /// - Pings a silent HTTP/2 client, and closes the connection if it does not respond.
    pub(crate) fn inspect(&self, now_ms: u64, options: &Options, memory: MemoryPressure) {
        self.unsent.wake_if_resumed();
        let closing_since_ms = self.closing_since_ms.get();
        let is_close_late = closing_since_ms.is_some_and(|since| now_ms >= since + CLOSE_MS);
        if is_close_late && !self.is_draining.get() {
            return self.close("the client did not close its side");
        }
        self.reclaim_memory(now_ms, options, memory);
        if let Task::Http2(connection) = &self.task
            && now_ms >= self.last_read_ms.get() + IDLE_MS
        {
            connection.http2().free_spare_memory();
        }
        if options.keepalive_interval_ms > 0 && matches!(self.task, Task::Http2(_)) {
            self.check_keepalive(now_ms, options);
        }
    }

    /// Requests a ping if the client has been silent for the keep-alive interval, and closes the connection if that ping times out.
    fn check_keepalive(&self, now_ms: u64, options: &Options) {
        let last_read_ms = self.last_read_ms.get();
        let Some(ping_sent_ms) = self.ping_sent_ms.get() else {
            if now_ms >= last_read_ms.saturating_add(options.keepalive_interval_ms) {
                self.ping_sent_ms.set(Some(now_ms));
                self.wants_ping.set(true);
                self.task.wake();
            }
            return;
        };
        if last_read_ms >= ping_sent_ms {
            // Any frame since the ping shows that the client is alive.
            self.ping_sent_ms.set(None);
        } else if now_ms >= ping_sent_ms.saturating_add(options.keepalive_timeout_ms) {
            self.close("no response to a keep-alive ping");
        }
    }

    /// Ends the responses that the client does not read, or reads slowly, as far as others need their memory. Closes the
    /// connection only if ending single streams cannot help.
    ///
    /// There are three cases, in this order: the client reads nothing at all; it reads large responses too slowly; it
    /// reads some streams but leaves others unread.
    fn reclaim_memory(&self, now_ms: u64, options: &Options, memory: MemoryPressure) {
        // Both must run at every inspection, since they record since when a client is slow.
        let slow_for = Duration::from_millis(self.measure_slow_ms(now_ms));
        let stalled_ms = self.measure_stalled_ms(now_ms);
        let is_memory_awaited = memory.slow_limit.is_some();
        let blocks_others = is_memory_awaited && self.unsent.connection_usage().has_memory();
        let stalls_in_shortage = memory.is_short && stalled_ms >= options.stall_ms;
        let stalls_others = blocks_others && stalled_ms >= BLOCKING_STALL_MS;
        if stalls_in_shortage || stalls_others {
            return self.close("the client stopped reading while response memory was low");
        }
        // The limit shrinks the longer other calls wait, so the clients that lag the most lose their responses first.
        if memory.slow_limit.is_some_and(|limit| slow_for >= limit) {
            let reason = "large responses are read too slowly while others wait for memory";
            // The measurement restarts, so that the client's next responses get the full limit again.
            self.paced_ms.set(now_ms);
            if matches!(self.task, Task::Http1(_)) {
                return self.close(reason);
            }
            self.end_streams(reason, abort_large_reads);
        }
        let reason = "responses are not read while other calls wait for their memory";
        self.end_streams(reason, |http2| {
            self.unread_streams
                .check(http2, &self.unsent, is_memory_awaited)
        });
    }

    /// Calls `end` if this is an HTTP/2 connection with unread responses. `end` returns the number of streams that it has ended,
    /// which is logged with `reason`.
    fn end_streams(
        &self,
        reason: &'static str,
        end: impl FnOnce(&mut Connection<SendBuf>) -> usize,
    ) {
        let Task::Http2(connection) = &self.task else {
            return;
        };
        if self.unsent.bytes() == 0 {
            return;
        }
        let count = end(&mut connection.http2());
        if count > 0 {
            self.log.ended_streams(reason, count);
        }
        // The output may have resets or a ping now.
        connection.wake();
    }

    /// Returns by how many milliseconds the client lags behind a reader of large responses at [`PACE_BYTES_PER_S`].
    /// Restarts the measurement if the client has caught up or has no large response.
    fn measure_slow_ms(&self, now_ms: u64) -> u64 {
        let sent = self.unsent.connection_usage().sent();
        let elapsed_ms = now_ms.saturating_sub(self.paced_ms.get());
        let read_bytes = sent.wrapping_sub(self.sent_large.get());
        let at_pace_ms = read_bytes.saturating_mul(1_000) / PACE_BYTES_PER_S;
        if self.unsent.reserved_bytes() == 0 || at_pace_ms > elapsed_ms {
            self.sent_large.set(sent);
            self.paced_ms.set(now_ms);
            return 0;
        }
        elapsed_ms - at_pace_ms
    }

    /// Closes the connection at once. Logs the reason, unless it was closing already.
    pub(super) fn close(&self, reason: &'static str) {
        if self.close_reason.get().is_none() && self.closing_since_ms.get().is_none() {
            self.log.closed(reason);
        }
        self.close_reason.set(Some(reason));
        self.task.wake();
    }

    /// Closes an HTTP/2 connection that has had no call and no response in flight since `since_ms`. An idle HTTP/1.1 connection
    /// closes itself.
    pub(crate) fn close_if_idle_since(&self, since_ms: u64) {
        let Task::Http2(connection) = &self.task else {
            return;
        };
        let is_busy = connection.http2().has_streams() || self.unsent.bytes() > 0;
        if !is_busy && self.in_flight_until_ms.get() <= since_ms {
            self.close_reason.set(Some("the server stops"));
            self.task.wake();
        }
    }

    /// Records that the socket has accepted `bytes`.
    pub(super) fn record_write(&self, now_ms: u64, bytes: usize) {
        let sent_from_ms = self.in_flight_until_ms.get().max(now_ms);
        let until_ms = sent_from_ms + bytes as u64 / SLOW_LINK_BYTES_PER_MS;
        self.in_flight_until_ms
            .set(until_ms.min(now_ms + IN_FLIGHT_MS_MAX));
    }

    /// Restarts the timeouts for the ack of a ping and for slow reading. It is for use after a pause of this process,
    /// during which the client's frames may have arrived without being read.
    pub(crate) fn restart_timeouts(&self, now_ms: u64) {
        let last_read_ms = self.last_read_ms.get();
        let ping_sent_ms = self.ping_sent_ms.get();
        let is_ping_unanswered = ping_sent_ms.is_some_and(|sent_ms| last_read_ms < sent_ms);
        if is_ping_unanswered {
            self.ping_sent_ms.set(Some(now_ms));
        }
        self.last_progress_ms.set(now_ms);
        self.paced_ms.set(now_ms);
    }

    /// Records whether the client has read since the last call. Returns for how many milliseconds it has read nothing
    /// although responses wait.
    fn measure_stalled_ms(&self, now_ms: u64) -> u64 {
        let sent = self.unsent.sent();
        if self.unsent.bytes() == 0 {
            self.last_progress_ms.set(now_ms);
        } else if sent != self.sent.get() {
            self.sent.set(sent);
            self.last_progress_ms.set(now_ms);
        }
        now_ms.saturating_sub(self.last_progress_ms.get())
    }

    /// Requests a graceful shutdown of the connection.
    pub(crate) fn drain(&self) {
        self.is_draining.set(true);
        self.wants_drain.set(true);
        self.task.wake();
    }

    /// Requests the write of deferred PING acks.
    pub(crate) fn flush(&self) {
        self.wants_flush.set(true);
        self.task.wake();
    }

    /// Returns the reason if the connection must be closed at once.
    pub(super) fn close_reason(&self) -> Option<&'static str> {
        self.close_reason.get()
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

    /// Records that only PING acks are to be written. Returns true if that last happened at least `PING_ACK_DELAY_MS`
    /// ago.
    pub(super) fn is_rare_ping(&self, now_ms: u64) -> bool {
        let is_rare = now_ms >= self.frequent_pings_until_ms.get();
        self.frequent_pings_until_ms.set(now_ms + PING_ACK_DELAY_MS);
        is_rare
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
    use bytes::Buf as _;
    use futures_util::FutureExt as _;
    use quorate_http2::Config;

    use super::*;
    use crate::message::Message;

    #[test]
    fn http1_client_is_closed_if_it_stalls_while_memory_is_short_but_never_for_silence() {
        let options = Options::default();
        let unsent = ByteBudget::new(None);
        let (state, closed) = ConnectionState::for_http1(unsent.clone(), ClientLog::default(), 0);
        let mut closed = std::pin::pin!(closed);
        let mut is_closed_at = |now_ms, is_short| {
            let slow_limit = None;
            state.inspect(
                now_ms,
                &options,
                MemoryPressure {
                    is_short,
                    slow_limit,
                },
            );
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
    fn slow_client_loses_a_large_read_to_waiting_calls_but_not_the_response_to_a_write() {
        for is_write in [false, true] {
            let unsent = ByteBudget::new(None);
            let (state, _) = ConnectionState::for_http1(unsent.clone(), ClientLog::default(), 0);
            let permit = unsent.connection_usage().try_reserve(1 << 20).unwrap();
            let message = Message::from_encoded(&vec![0; 1 << 20].into()).with_permit(permit);
            let message = if is_write {
                message.of_write()
            } else {
                message
            };
            let mut response = SendBuf::new(message, &unsent);
            let memory = MemoryPressure {
                is_short: true,
                slow_limit: Some(Duration::from_secs(2)),
            };
            for second in 1..60 {
                response.advance(1_000);
                state.inspect(second * 1_000, &Options::default(), memory);
            }
            assert_eq!(state.close_reason().is_none(), is_write);
        }
    }

    #[test]
    fn connection_is_idle_once_a_slow_link_would_have_delivered_its_output() {
        for (bytes, idle_ms) in [(10, 1_000), (160_000, 11_000), (1 << 30, 16_000)] {
            let connection = SharedConnection::new(Connection::new(Config::default()));
            let state =
                ConnectionState::new(connection, ByteBudget::new(None), ClientLog::default(), 0);
            state.record_write(1_000, bytes / 2);
            state.record_write(1_000, bytes / 2);
            state.close_if_idle_since(idle_ms - 1);
            assert!(state.close_reason().is_none(), "{bytes}");
            state.close_if_idle_since(idle_ms);
            assert!(state.close_reason().is_some(), "{bytes}");
        }
    }

    #[test]
    fn shutdown_lifts_the_limit_for_a_graceful_close() {
        let connection = SharedConnection::new(Connection::new(Config::default()));
        let state =
            ConnectionState::new(connection, ByteBudget::new(None), ClientLog::default(), 0);
        state.drain();
        state.begin_close(0);
        state.inspect(CLOSE_MS, &Options::default(), MemoryPressure::default());
        assert!(state.close_reason().is_none());
    }

    #[test]
    fn client_that_reads_less_is_further_behind() {
        let behind_ms = |read_bytes| {
            let unsent = ByteBudget::new(None);
            let (state, _) = ConnectionState::for_http1(unsent.clone(), ClientLog::default(), 0);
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
        let state =
            ConnectionState::new(connection, ByteBudget::new(None), ClientLog::default(), 0);
        let is_dead_at = |now_ms| {
            state.inspect(now_ms, &options, MemoryPressure::default());
            state.close_reason().is_some()
        };
        assert!(!is_dead_at(1_000) && state.take_ping());
        state.restart_timeouts(60_000);
        assert!(!is_dead_at(60_000) && !is_dead_at(61_999));
        assert!(is_dead_at(62_000));
    }
}
