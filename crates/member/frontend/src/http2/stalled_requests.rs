//! Detects a peer that sends nothing more until the requests that wait for memory are read.
//!
//! HAProxy is such a peer. It stops reading its client while one stream is blocked, so neither the rest of the requests that
//! have the memory arrives, nor the window updates for the responses.
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use quorate_http2::Probe;
use tokio::time::{Instant, Sleep, sleep};

use super::shared::SharedConnection;
use crate::request_budget::{RequestQuota, WaitPolicy};
use crate::send_buffer::ByteBudget;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Number of pings that a peer may acknowledge without any progress before the waiting requests are refused. From the
/// first such ping on, they may use the reserve: extra memory for requests that depend on a slow client.
const SILENT_PROBES_MAX: u32 = 10;

/// Watches a connection while some of its requests wait for memory.
pub(super) struct StallDetector {
    next_check: Pin<Box<Sleep>>,
    pieces: u64,
    sent: u64,
    /// Ping that was sent after the last progress.
    probe: Option<Probe>,
    silent_probes: u32,
}

impl StallDetector {
    pub(super) fn new(requests: &RequestQuota, unsent: &ByteBudget) -> Self {
        Self {
            next_check: Box::pin(sleep(CHECK_INTERVAL)),
            pieces: requests.pieces(),
            sent: unsent.sent(),
            probe: None,
            silent_probes: 0,
        }
    }

    /// Runs a check if it is due, and registers the task for the next one.
    ///
    /// While the connection is stalled, it pings the peer. An ack without any other progress shows that the peer is
    /// alive but holds its data back. The waiting requests may then use the reserve, and after `SILENT_PROBES_MAX` acks
    /// are refused.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        connection: &SharedConnection,
        requests: &RequestQuota,
        unsent: &ByteBudget,
    ) {
        while self.next_check.as_mut().poll(cx).is_ready() {
            let next = Instant::now() + CHECK_INTERVAL;
            self.next_check.as_mut().reset(next);
            if !self.check_is_stalled(requests, unsent) {
                self.probe = None;
                self.silent_probes = 0;
                continue;
            }
            let mut http2 = connection.http2();
            if let Some(probe) = self.probe {
                if !http2.is_acknowledged(probe) {
                    continue;
                }
                self.silent_probes = self.silent_probes.saturating_add(1);
            }
            self.probe = Some(http2.probe());
            match self.silent_probes {
                0 => {}
                1..SILENT_PROBES_MAX => requests.escalate(WaitPolicy::UseReserve),
                _ => requests.escalate(WaitPolicy::Refuse),
            }
        }
    }

    /// Returns true if calls wait for the peer to send or to read, and it has not done so since the last check. Stores
    /// the counts of sent bytes and of received pieces of requests for the next check.
    fn check_is_stalled(&mut self, requests: &RequestQuota, unsent: &ByteBudget) -> bool {
        let awaits_reader = unsent.bytes() > 0
            && (unsent.has_waiting_sender() || unsent.connection_usage().has_waiters());
        let peer_has_read = unsent.sent() != self.sent;
        let peer_has_sent = requests.pieces() != self.pieces;
        self.sent = unsent.sent();
        self.pieces = requests.pieces();
        let has_progress = peer_has_sent || (awaits_reader && peer_has_read);
        let awaits_peer = awaits_reader || requests.has_incomplete();
        awaits_peer && !has_progress
    }
}
