//! Ends single streams whose responses keep memory from other calls. The connection stays open, since it may carry other clients.
use std::cell::Cell;

use quorate_http2::{Connection, Probe};

use crate::send_buffer::{ByteBudget, SendBuf};

/// Number of checks in a row at which a stream may be blocked. The response to a write gets longer, since its client cannot ask
/// for it again.
const BLOCKED_CHECKS_MAX: u8 = 5;
const WRITE_BLOCKED_CHECKS_MAX: u8 = 20;

/// Finds the streams of a connection that are not read although the peer responds to pings.
#[derive(Debug, Default)]
pub(super) struct UnreadStreams {
    /// Ping that was sent at the last check.
    probe: Cell<Option<Probe>>,
}

impl UnreadStreams {
    /// Checks the streams if other calls wait, and ends those that have been in their way for too long. Returns their number.
    /// `is_memory_awaited` is true if any call of the server waits for the memory of large responses.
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
        if is_probing || unsent.bytes() == 0 || !(is_memory_awaited || has_waiting_sender) {
            return 0;
        }
        if !http2.check_blocked_streams() {
            return 0;
        }
        self.probe.set(Some(http2.probe()));
        let is_unread = |checks, payload: &SendBuf| match payload.is_of_write() {
            true => checks >= WRITE_BLOCKED_CHECKS_MAX,
            false => checks >= BLOCKED_CHECKS_MAX,
        };
        let payloads = http2.unsent_payloads();
        let unread = payloads.filter(|(_, checks, payload)| is_unread(*checks, payload));
        let unread_bytes: usize = unread.map(|(.., payload)| payload.counted_bytes()).sum();
        // Otherwise the senders wait for responses that are being read.
        let are_all_in_the_way = has_waiting_sender && unread_bytes >= unsent.bytes() / 2;
        abort(http2, |checks, payload| {
            let is_in_the_way = are_all_in_the_way || (is_memory_awaited && payload.keeps_memory());
            is_in_the_way && is_unread(checks, payload)
        })
    }
}

/// Ends the streams with large responses, but for those to writes. Returns their number.
pub(super) fn abort_large_reads(http2: &mut Connection<SendBuf>) -> usize {
    abort(http2, |_, payload| {
        payload.keeps_memory() && !payload.is_of_write()
    })
}

/// Ends the streams with a payload to which `applies` applies, and returns their number.
fn abort(http2: &mut Connection<SendBuf>, applies: impl Fn(u8, &SendBuf) -> bool) -> usize {
    let payloads = http2.unsent_payloads();
    let chosen = payloads.filter(|(_, checks, payload)| applies(*checks, payload));
    let mut ids: Vec<_> = chosen.map(|(id, ..)| id).collect();
    ids.dedup();
    ids.iter().for_each(|id| http2.abort(*id));
    ids.len()
}
