//! Ends single streams whose responses keep memory from other calls. The connection stays open, since it may carry other clients.
use std::cell::Cell;

use quorate_http2::{Connection, Probe};

use crate::send_buffer::{ByteBudget, SendBuf};

/// Number of checks in a row at which a stream may be blocked by flow control. The response to a write gets more time,
/// since its client cannot ask for it again.
const BLOCKED_CHECKS_MAX: u8 = 5;
const WRITE_BLOCKED_CHECKS_MAX: u8 = 20;

/// Finds the streams of a connection that are not read although the peer responds to pings.
#[derive(Debug, Default)]
pub(super) struct UnreadStreams {
    /// Ping that was sent at the last check.
    probe: Cell<Option<Probe>>,
}

impl UnreadStreams {
    /// Ends the streams that have been blocked for too many checks while other calls wait for them. Returns their number.
    /// `is_memory_awaited` is true if any call of the server waits for the memory of large responses.
    ///
    /// A check counts each stream whose flow-control window is exhausted, and sends a ping. The next check runs only
    /// after the ack, so a stream counts as unread only while the peer is evidently alive.
    pub(super) fn check(
        &self,
        http2: &mut Connection<SendBuf>,
        unsent: &ByteBudget,
        is_memory_awaited: bool,
    ) -> usize {
        let is_memory_awaited = is_memory_awaited || unsent.connection_usage().has_waiters();
        let has_waiting_sender = unsent.has_waiting_sender();
        let is_probing = self
            .probe
            .get()
            .is_some_and(|probe| !http2.is_acknowledged(probe));
        let do_others_wait = is_memory_awaited || has_waiting_sender;
        if is_probing || unsent.bytes() == 0 || !do_others_wait {
            return 0;
        }
        if !http2.check_blocked_streams() {
            return 0;
        }
        self.probe.set(Some(http2.probe()));
        let mut unread_bytes = 0;
        for (_, blocked_checks, payload) in http2.unsent_payloads() {
            if is_unread(blocked_checks, payload) {
                unread_bytes += payload.counted_bytes();
            }
        }
        // Ending the unread streams helps waiting senders only if these streams hold at least half of the unsent bytes.
        let unread_blocks_senders = has_waiting_sender && unread_bytes >= unsent.bytes() / 2;
        abort(http2, |blocked_checks, payload| {
            let holds_awaited_memory = is_memory_awaited && payload.keeps_memory();
            (unread_blocks_senders || holds_awaited_memory) && is_unread(blocked_checks, payload)
        })
    }
}

/// Returns true if the stream of a payload has been blocked for so many checks that it counts as unread.
fn is_unread(blocked_checks: u8, payload: &SendBuf) -> bool {
    if payload.is_of_write() {
        blocked_checks >= WRITE_BLOCKED_CHECKS_MAX
    } else {
        blocked_checks >= BLOCKED_CHECKS_MAX
    }
}

/// Ends the streams with large responses, except for responses to writes. Returns their number.
pub(super) fn abort_large_reads(http2: &mut Connection<SendBuf>) -> usize {
    abort(http2, |_, payload| {
        payload.keeps_memory() && !payload.is_of_write()
    })
}

/// Ends the streams with a payload that `should_abort` selects, and returns their number. `should_abort` also gets the number of
/// checks at which the stream was blocked.
fn abort(http2: &mut Connection<SendBuf>, should_abort: impl Fn(u8, &SendBuf) -> bool) -> usize {
    let mut ids = Vec::new();
    for (id, blocked_checks, payload) in http2.unsent_payloads() {
        if should_abort(blocked_checks, payload) {
            ids.push(id);
        }
    }
    ids.dedup();
    for id in &ids {
        http2.abort(*id);
    }
    ids.len()
}
