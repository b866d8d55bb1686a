//! Limit of the request data that has arrived and is not read.
//!
//! The connection's window is given back when data arrives, so that a stream that is not read stalls no other one. So only
//! the windows of the streams hold a peer back, and each new stream has one. If more than the connection's window is unread,
//! the windows of all streams are therefore made narrow. A reader then asks for the data that it has room for.
//!
//! Source: RFC 9113 sections 5.2 and 6.9.2; grpc-go v1.82.1 internal/transport/http2_server.go `handleData`.
use super::receive::INITIAL_WINDOW_SIZE;
use super::{Connection, StreamId};
use crate::frame::kind;
use crate::payload::Payload;
use crate::window::WINDOW_MAX_BYTES;

/// Window of a stream while too much is unread, in bytes. Most requests are smaller.
const NARROW_WINDOW_BYTES: u32 = 1_024;

/// The windows become wide again when at most this part of the connection's window is unread.
const WIDEN_DIVISOR: usize = 4;

impl<B: Payload> Connection<B> {
    /// Says that the reader of a stream has room for `bytes` more. While the windows are narrow because other streams are not
    /// read, the peer may then send these at once.
    pub fn expect_data(&mut self, id: StreamId, bytes: usize) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        // The sum with a wide window must be a valid window too.
        let bytes = bytes.min(WINDOW_MAX_BYTES - self.stream_window);
        if self.is_narrow
            && let Some(stream) = self.streams.get_mut(id.0)
            && !stream.is_request_complete
            && let Some(increment) = stream.window.expect(bytes)
        {
            self.send_window_update(id.0, increment);
        }
    }

    /// Returns the receive window of a new stream, in bytes.
    pub(super) fn initial_stream_window(&self) -> u32 {
        if self.is_narrow {
            NARROW_WINDOW_BYTES.min(self.stream_window)
        } else {
            self.stream_window
        }
    }

    /// Makes the windows of the streams narrow if more than the connection's window is unread, and wide again once at
    /// most a quarter of it is.
    pub(super) fn limit_unread_data(&mut self) {
        let divisor = if self.is_narrow { WIDEN_DIVISOR } else { 1 };
        let is_narrow = self.unread_bytes > self.window.size() as usize / divisor;
        if is_narrow == self.is_narrow {
            return;
        }
        self.is_narrow = is_narrow;
        if is_narrow {
            // Data that the peer sent under the wide windows must still be accepted. One window of the connection may
            // be in flight, and some peers also send data that they have already queued.
            self.grace_bytes = self.window.size().saturating_mul(2);
        }
        self.resize_stream_windows();
    }

    /// Gives all streams the window of a new stream, and tells the peer with a SETTINGS frame.
    pub(super) fn resize_stream_windows(&mut self) {
        let window = self.initial_stream_window();
        let id = INITIAL_WINDOW_SIZE.to_be_bytes();
        let payload = [&id[..], &window.to_be_bytes()].concat();
        self.output.push_frame(kind::SETTINGS, 0, 0, &payload);
        let mut updates = Vec::new();
        for (id, stream) in self.streams.iter_mut() {
            stream.window.resize(window);
            // Bytes that were read but too few for a WINDOW_UPDATE of the wide window may use up the narrow one, so
            // they are announced now.
            if !stream.is_request_complete
                && let Some(increment) = stream.window.release(0)
            {
                updates.push((id, increment));
            }
        }
        for (id, increment) in updates {
            self.send_window_update(id, increment);
        }
    }
}
