//! Sending of responses.
use bytes::Bytes;

use super::{Connection, StreamClosed, StreamId};
use crate::error::ErrorCode;
use crate::frame::{PAYLOAD_MAX_BYTES, flag, kind};
use crate::output::Output;
use crate::payload::Payload;

/// Largest buffer that is kept for the next header block, in bytes.
const ENCODED_KEPT_BYTES: usize = 256;

/// Number of bytes after which the turn of a stream ends. Longer turns would delay other streams.
const TURN_BYTES: usize = PAYLOAD_MAX_BYTES;

impl<B: Payload> Connection<B> {
    /// Sends the header of a response. If `is_end` is true, the response has nothing else.
    ///
    /// # Errors
    ///
    /// If the stream is closed.
    pub fn send_header<'a>(
        &mut self,
        id: StreamId,
        fields: impl Iterator<Item = (&'a str, &'a [u8])>,
        is_end: bool,
    ) -> Result<(), StreamClosed> {
        if !self.streams.contains(id.0) {
            return Err(StreamClosed);
        }
        self.send_header_block(id.0, fields, is_end);
        if is_end {
            self.end_response(id.0);
        }
        Ok(())
    }

    /// Sends data of a response. Data that the peer's windows do not allow yet is queued.
    ///
    /// # Errors
    ///
    /// If the stream is closed.
    pub fn send_data(&mut self, id: StreamId, mut payload: B) -> Result<(), StreamClosed> {
        let stream = self.streams.get_mut(id.0).ok_or(StreamClosed)?;
        let len = payload.remaining();
        let window = usize::try_from(stream.send_window.min(self.send_window)).unwrap_or(0);
        let has_turn = self.send_queue.is_empty() && stream.unsent.is_empty();
        let fits_one_turn = len > 0 && len <= window.min(TURN_BYTES);
        let has_output_room = self.output.len() < self.config.output_max_bytes;
        if has_turn && fits_one_turn && has_output_room {
            // Most responses are short and can be sent at once.
            stream.send_window -= as_window(len);
            self.send_window -= as_window(len);
            self.has_responded = true;
            if push_turn(&mut self.output, id, &mut payload, window).is_shared {
                // The frame shares the payload's memory, so the payload must live until the frame is written.
                self.output.keep(payload);
            }
        } else if len > 0 {
            stream.unsent.push_back(payload);
            self.queue_stream(id.0);
        }
        Ok(())
    }

    /// Ends a response with trailers, which are sent after all queued data.
    ///
    /// # Errors
    ///
    /// If the stream is closed.
    pub fn send_trailers<'a>(
        &mut self,
        id: StreamId,
        fields: impl Iterator<Item = (&'static str, &'a [u8])>,
    ) -> Result<(), StreamClosed> {
        // If this sends the stream's remaining data, the trailers can follow at once and need not be copied.
        self.send_queued();
        let stream = self.streams.get_mut(id.0).ok_or(StreamClosed)?;
        if stream.unsent.is_empty() {
            self.send_last_frame(id.0, fields);
        } else {
            let owned = fields.map(|(name, value)| (name, Bytes::copy_from_slice(value)));
            stream.trailers = Some(owned.collect());
        }
        Ok(())
    }

    /// Ends a response without trailers, after all queued data.
    ///
    /// # Errors
    ///
    /// If the stream is closed.
    pub fn end_data(&mut self, id: StreamId) -> Result<(), StreamClosed> {
        self.send_trailers(id, std::iter::empty())
    }

    /// Resets a stream whose response is not complete.
    pub fn cancel(&mut self, id: StreamId) {
        if self.streams.contains(id.0) {
            self.reset_stream(id.0, ErrorCode::CANCEL);
        }
    }

    /// Ends a response with its trailers, or with an empty DATA frame if there are none, and closes the stream.
    fn send_last_frame<'v>(
        &mut self,
        id: u32,
        trailers: impl Iterator<Item = (&'static str, &'v [u8])>,
    ) {
        let mut trailers = trailers.peekable();
        if trailers.peek().is_some() {
            self.send_header_block(id, trailers, true);
        } else {
            self.output
                .push_frame(kind::DATA, flag::END_STREAM, id, &[]);
        }
        self.end_response(id);
    }

    /// Encodes and sends a header block. A small buffer is kept for the next block.
    fn send_header_block<'n, 'v>(
        &mut self,
        id: u32,
        fields: impl Iterator<Item = (&'n str, &'v [u8])>,
        is_end: bool,
    ) {
        let mut block = std::mem::take(&mut self.encoded);
        self.encoder.encode(fields, &mut block);
        self.send_encoded_header(id, &block, is_end);
        if block.capacity() <= ENCODED_KEPT_BYTES {
            block.clear();
            self.encoded = block;
        }
    }

    /// Sends a header block as one HEADERS frame, and as many CONTINUATION frames as it needs.
    pub(super) fn send_encoded_header(&mut self, id: u32, block: &[u8], is_end: bool) {
        self.has_responded = true;
        let mut flags = if is_end { flag::END_STREAM } else { 0 };
        let mut frame = kind::HEADERS;
        let mut parts = block.chunks(PAYLOAD_MAX_BYTES).peekable();
        while let Some(part) = parts.next() {
            if parts.peek().is_none() {
                flags |= flag::END_HEADERS;
            }
            self.output.push_frame(frame, flags, id, part);
            frame = kind::CONTINUATION;
            flags = 0;
        }
    }

    /// Closes a stream whose response is complete. If the request is incomplete, the peer is asked to stop sending it.
    fn end_response(&mut self, id: u32) {
        let stream = self.streams.get(id);
        let is_complete = stream.is_some_and(|stream| stream.is_request_complete);
        if is_complete {
            self.remove_stream(id);
        } else {
            self.reset_stream(id, ErrorCode::NO_ERROR);
        }
    }

    /// Adds a stream to the send queue if it has data that its window allows to send.
    pub(super) fn queue_stream(&mut self, id: u32) {
        if let Some(stream) = self.streams.get_mut(id)
            && !stream.is_queued
            && !stream.unsent.is_empty()
            && stream.send_window > 0
        {
            stream.is_queued = true;
            self.send_queue.push_back(id);
        }
    }

    /// Moves queued data to the output until the window or the output is full. The streams take turns.
    pub(super) fn send_queued(&mut self) {
        while self.send_window > 0
            && self.output.len() < self.config.output_max_bytes
            && let Some(id) = self.send_queue.pop_front()
        {
            self.send_turn(id);
        }
    }

    /// Sends one turn of a stream's queued data, if the windows allow it. Queues the stream again if it has more, or
    /// else ends the response if its end is waiting.
    fn send_turn(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(id) else {
            return;
        };
        stream.is_queued = false;
        let Some(payload) = stream.unsent.front_mut() else {
            return;
        };
        let window = usize::try_from(stream.send_window.min(self.send_window)).unwrap_or(0);
        let Turn { len, is_shared } = push_turn(&mut self.output, StreamId(id), payload, window);
        if len == 0 {
            return;
        }
        // The stream makes progress, so it no longer counts as blocked by its reader.
        stream.blocked_checks = 0;
        stream.is_shared |= is_shared;
        if !payload.has_remaining() {
            let payload = stream.unsent.pop_front();
            // The payload must live until the frames that share its memory are written.
            let is_shared = std::mem::take(&mut stream.is_shared);
            if is_shared && let Some(payload) = payload {
                self.output.keep(payload);
            }
        }
        self.has_responded = true;
        stream.send_window -= as_window(len);
        self.send_window -= as_window(len);
        if !stream.unsent.is_empty() {
            return self.queue_stream(id);
        }
        if let Some(trailers) = stream.trailers.take() {
            let fields = trailers.iter().map(|(name, value)| (*name, &value[..]));
            self.send_last_frame(id, fields);
        }
    }
}

/// Data that a stream has sent in one turn.
struct Turn {
    /// Number of bytes, without the headers of the frames.
    len: usize,
    /// True if the output shares memory with the payload.
    is_shared: bool,
}

/// Appends the DATA frames of one turn to `output`, with at most `window` bytes of `payload`.
///
/// A frame ends with its message. A message that fits one frame is split only by the window, as in etcd.
fn push_turn<B: Payload>(
    output: &mut Output<B>,
    id: StreamId,
    payload: &mut B,
    window: usize,
) -> Turn {
    let turn_max = window.min(TURN_BYTES);
    let mut len = 0;
    let mut is_shared = false;
    while len < turn_max && payload.has_remaining() {
        if let Some(frames) = payload.take_frames(id, turn_max - len) {
            len += frames.data_len;
            is_shared |= output.push_frames(frames.bytes);
        } else {
            // Larger frames are not used even if the peer accepts them.
            let frame_max = PAYLOAD_MAX_BYTES.min(window - len);
            let frame_len = payload.message_remaining().min(frame_max);
            len += frame_len;
            is_shared |= output.push_frame_from(kind::DATA, 0, id.0, payload, frame_len);
        }
    }
    Turn { len, is_shared }
}

/// Converts a length to the signed type of send windows.
fn as_window(len: usize) -> i64 {
    i64::try_from(len).unwrap_or(i64::MAX)
}
