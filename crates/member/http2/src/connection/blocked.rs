//! Means to tell a peer that does not read a stream from one that is far away or frozen.
//!
//! A peer acknowledges a ping after it has received all earlier frames. If it has not opened the window of a stream by then,
//! the reader of that stream is the cause, and not the path.
use super::{Connection, StreamId};
use crate::error::ErrorCode;
use crate::frame::kind;
use crate::payload::Payload;

/// Payload of the pings of [`Connection::probe`].
pub(super) const PROBE_PING: [u8; 8] = *b"progress";

/// Ping whose acknowledgement the caller waits for.
#[derive(Clone, Copy, Debug)]
pub struct Probe(u64);

impl<B: Payload> Connection<B> {
    /// Sends a ping.
    pub fn probe(&mut self) -> Probe {
        self.output.push_frame(kind::PING, 0, 0, &PROBE_PING);
        self.probes_sent += 1;
        Probe(self.probes_sent)
    }

    /// Returns whether the peer has acknowledged a ping.
    #[must_use]
    pub fn is_acknowledged(&self, probe: Probe) -> bool {
        self.probes_acknowledged >= probe.0
    }

    /// Counts a check for each stream whose data waits for its window. Sending resets its count. Returns whether there is
    /// such a stream.
    pub fn check_blocked_streams(&mut self) -> bool {
        let mut has_blocked = false;
        for (_, stream) in self.streams.iter_mut() {
            if !stream.unsent.is_empty() && stream.send_window <= 0 {
                stream.blocked_checks = stream.blocked_checks.saturating_add(1);
                has_blocked = true;
            }
        }
        has_blocked
    }

    /// Returns each payload that waits, with its stream and the number of checks at which that was blocked.
    pub fn unsent_payloads(&mut self) -> impl Iterator<Item = (StreamId, u8, &B)> {
        self.streams.iter_mut().flat_map(|(id, stream)| {
            let checks = stream.blocked_checks;
            let payloads = stream.unsent.iter();
            payloads.map(move |payload| (StreamId(id), checks, payload))
        })
    }

    /// Resets a stream with `INTERNAL_ERROR` and drops its unsent data. etcd's clients then resume a watch, which they
    /// do not after [`Connection::cancel`].
    pub fn abort(&mut self, id: StreamId) {
        if self.streams.contains(id.0) {
            self.reset_stream(id.0, ErrorCode::INTERNAL_ERROR);
        }
    }
}
