//! Refusal of requests before they become streams, for a server that gets more of them than it can serve.
use std::sync::Arc;

use bytes::{Buf as _, BytesMut};

use super::Connection;
use crate::error::Error;
use crate::frame::{FrameHeader, HEADER_BYTES, PAYLOAD_MAX_BYTES, flag, kind};
use crate::head::RequestHead;
use crate::payload::Payload;

/// Rule by which [`Connection::receive_or_refuse`] refuses requests, and the response that they get.
pub struct Refusal<'a> {
    /// Returns true if the request with this header and body is refused.
    pub applies_to: &'a mut dyn FnMut(&Arc<RequestHead>, &[u8]) -> bool,
    /// Header of the response, which has no body.
    pub response: &'a [(&'a str, &'a [u8])],
}

impl std::fmt::Debug for Refusal<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Refusal").finish_non_exhaustive()
    }
}

/// Refusal of the requests in one input.
pub(super) struct ActiveRefusal<'a> {
    rule: Refusal<'a>,
    /// Encoded response for the request before, or empty.
    block: Vec<u8>,
}

impl<'a> ActiveRefusal<'a> {
    pub(super) fn new(rule: Refusal<'a>) -> Self {
        let block = Vec::new();
        Self { rule, block }
    }
}

impl<B: Payload> Connection<B> {
    /// Handles the frame whose payload is at the beginning of `input`, if it begins a short request: one whose HEADERS
    /// frame and only DATA frame are both in `input`. Either refuses the request and consumes both frames, or opens its
    /// stream and leaves the DATA frame in `input`. Returns false, and leaves `input` as it is, for all other frames.
    pub(super) fn receive_short_request(
        &mut self,
        header: FrameHeader,
        input: &mut BytesMut,
        refusal: &mut ActiveRefusal<'_>,
    ) -> Result<bool, Error> {
        let Some(body) = self.body_of_short_request(header, input) else {
            // The frame may change the encoder's table, which makes the cached response invalid.
            refusal.block.clear();
            return Ok(false);
        };
        let id = header.stream_id;
        let body_len = body.len();
        let head = self.decode_request(&input[..header.len])?;
        let is_refused = match &head {
            // A request with a `content-length` is never refused here, because only a stream checks the body against
            // it.
            Ok(head) if head.content_length.is_none() => (refusal.rule.applies_to)(head, body),
            _ => false,
        };
        input.advance(header.len);
        if is_refused {
            // This skips the DATA frame.
            input.advance(HEADER_BYTES + body_len);
            self.last_stream_id = id;
            let body_len = u32::try_from(body_len).unwrap_or(u32::MAX);
            self.receive_into_connection_window(body_len)?;
            self.send_refusal(id, refusal.rule.response, &mut refusal.block);
        } else {
            // Opening the stream may send an error response, which also changes the encoder's table.
            refusal.block.clear();
            self.open_stream(id, false, head);
        }
        Ok(true)
    }

    /// Sends `response` as a header that ends the stream. `block` caches its encoding between calls, and is empty at first.
    fn send_refusal(&mut self, id: u32, response: &[(&str, &[u8])], block: &mut Vec<u8>) {
        // A block with one byte for each field has only table indexes, and can be reused. Any other block may add to
        // the table.
        if block.len() != response.len() {
            block.clear();
            self.encoder.encode(response.iter().copied(), block);
        }
        self.send_encoded_header(id, block, true);
    }

    /// Returns the body of a new request that `input` has completely, as one HEADERS and one DATA frame without padding.
    /// Returns `None` while the output is full, since nothing else would limit the responses that a peer leaves unread.
    fn body_of_short_request<'a>(&self, header: FrameHeader, input: &'a [u8]) -> Option<&'a [u8]> {
        let id = header.stream_id;
        let is_new = header.kind == kind::HEADERS
            && header.flags == flag::END_HEADERS
            && id > self.last_stream_id
            && !id.is_multiple_of(2);
        if !is_new
            || self.last_served_id.is_some()
            || self.output.len() >= self.config.output_max_bytes
        {
            return None;
        }
        let rest = input.get(header.len..)?;
        let data = FrameHeader::parse(rest)?;
        let is_whole_body =
            data.kind == kind::DATA && data.flags == flag::END_STREAM && data.stream_id == id;
        if !is_whole_body || data.len > PAYLOAD_MAX_BYTES {
            return None;
        }
        rest.get(HEADER_BYTES..HEADER_BYTES + data.len)
    }
}
