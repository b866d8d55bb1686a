//! Calls of a connection that start once the client has read its responses.
use std::collections::VecDeque;
use std::sync::Arc;

use quorate_http2::{RequestHead, StreamId};

/// Most bytes of decoded headers of calls that wait for their client to read responses. More close the connection.
const HELD_BACK_MAX_BYTES: usize = 8 * 1024 * 1024;

/// Size that a waiting call counts in addition to its header, in bytes.
const HELD_BACK_EACH_BYTES: usize = 512;

/// Stream and header of a call that has not started.
pub(super) type Incoming = (StreamId, Arc<RequestHead>);

/// The waiting calls, oldest first.
#[derive(Default)]
pub(super) struct HeldBack {
    calls: VecDeque<Incoming>,
    bytes: usize,
}

impl HeldBack {
    pub(super) fn push(&mut self, incoming: Incoming) {
        self.bytes += held_back_bytes(&incoming);
        self.calls.push_back(incoming);
    }

    pub(super) fn pop(&mut self) -> Option<Incoming> {
        let oldest = self.calls.pop_front()?;
        self.bytes -= held_back_bytes(&oldest);
        Some(oldest)
    }

    pub(super) fn is_over_limit(&self) -> bool {
        self.bytes > HELD_BACK_MAX_BYTES
    }
}

/// Returns the size that a waiting call counts, in bytes.
fn held_back_bytes((_, head): &Incoming) -> usize {
    let fields = head.fields.iter();
    let header: usize = fields.map(|f| f.name.len() + f.value.len()).sum();
    header + head.path.len() + HELD_BACK_EACH_BYTES
}
