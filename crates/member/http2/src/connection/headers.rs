//! Received header blocks: requests and their trailers. Source: RFC 9113 section 8.1.
use std::sync::Arc;

use bytes::BytesMut;

use super::receive::{check_priority, strip_padding};
use super::{Connection, StreamId};
use crate::error::{Error, ErrorCode};
use crate::frame::{FrameHeader, HEADER_BYTES, flag};
use crate::head::{RequestHead, check_fields};
use crate::hpack::Field;
use crate::payload::Payload;
use crate::stream::Stream;

/// Longest encoded header block, in bytes.
const HEADER_BLOCK_MAX_BYTES: usize = 128 * 1024;

/// Length of the priority at the start of a HEADERS frame, in bytes: a stream id and a weight.
const PRIORITY_BYTES: usize = 5;

/// Header block that spans several frames.
#[derive(Debug)]
pub(super) struct HeaderBlock {
    pub(super) stream_id: u32,
    is_end: bool,
    bytes: BytesMut,
}

/// Reason for rejecting a request.
pub(super) enum Rejection {
    TooLong,
    Malformed,
}

impl<B: Payload> Connection<B> {
    /// Handles a HEADERS frame. Processes its header block if that is complete, and otherwise keeps it for CONTINUATION frames.
    pub(super) fn receive_headers(
        &mut self,
        header: FrameHeader,
        payload: &[u8],
    ) -> Result<(), Error> {
        if header.stream_id.is_multiple_of(2) {
            return Err(Error::protocol("client stream IDs must be odd"));
        }
        let mut fragment = strip_padding(header, payload)?;
        if header.has(flag::PRIORITY) {
            let parts = fragment.split_at_checked(PRIORITY_BYTES);
            let (priority, rest) =
                parts.ok_or(Error::frame_size("HEADERS without its priority"))?;
            check_priority(header, priority)?;
            fragment = rest;
        }
        let is_end = header.has(flag::END_STREAM);
        if header.has(flag::END_HEADERS) {
            return self.finish_headers(header.stream_id, is_end, fragment);
        }
        self.header_block = Some(HeaderBlock {
            stream_id: header.stream_id,
            is_end,
            bytes: BytesMut::from(fragment),
        });
        Ok(())
    }

    /// Adds a CONTINUATION frame to the incomplete header block, and processes the block once it is complete.
    pub(super) fn receive_continuation(
        &mut self,
        header: FrameHeader,
        payload: &[u8],
    ) -> Result<(), Error> {
        let Some(mut block) = self.header_block.take() else {
            return Err(Error::protocol("CONTINUATION without HEADERS"));
        };
        // Each frame counts towards the flood limit. Otherwise a peer could send empty ones forever.
        self.control_bytes += HEADER_BYTES;
        block.bytes.extend_from_slice(payload);
        if block.bytes.len() > HEADER_BLOCK_MAX_BYTES {
            return Err(Error::flood("a header block that is too long"));
        }
        if header.has(flag::END_HEADERS) {
            return self.finish_headers(block.stream_id, block.is_end, &block.bytes);
        }
        self.header_block = Some(block);
        Ok(())
    }

    /// Handles a complete header block: a request, or the trailers of a stream that was opened before. `is_end` is true
    /// if the block ends its stream.
    fn finish_headers(&mut self, id: u32, is_end: bool, block: &[u8]) -> Result<(), Error> {
        if id <= self.last_stream_id {
            let (fields, _) = self.decode_fields(block)?;
            return self.receive_trailers(id, is_end, &fields);
        }
        let head = self.decode_request(block)?;
        self.open_stream(id, is_end, head);
        Ok(())
    }

    /// Returns the fields of a header block, and true if some are left out because they exceed the limit.
    fn decode_fields(&mut self, block: &[u8]) -> Result<(Vec<Field>, bool), Error> {
        let decoded = self
            .decoder
            .decode(block, self.config.header_list_max_bytes);
        decoded.map_err(|_| Error::compression("a header block that cannot be decoded"))
    }

    /// Decodes the header of a request, or finds it in the cache. The outer error ends the connection; the inner one
    /// rejects only this request.
    pub(super) fn decode_request(
        &mut self,
        block: &[u8],
    ) -> Result<Result<Arc<RequestHead>, Rejection>, Error> {
        let version = self.decoder.table_version();
        if let Some(head) = self.known_heads.get(block, version) {
            return Ok(Ok(head));
        }
        let (fields, is_truncated) = self.decode_fields(block)?;
        if is_truncated {
            return Ok(Err(Rejection::TooLong));
        }
        let Ok(head) = RequestHead::from_fields(fields) else {
            return Ok(Err(Rejection::Malformed));
        };
        let head = Arc::new(head);
        // A block that changes the decoder's table must be decoded each time.
        if version == self.decoder.table_version() {
            self.known_heads.insert(block, version, &head);
        }
        Ok(Ok(head))
    }

    /// Opens a stream for a request, or rejects it. Ignores it if the connection is closing. `is_end` is true if the request
    /// has no body.
    pub(super) fn open_stream(
        &mut self,
        id: u32,
        is_end: bool,
        head: Result<Arc<RequestHead>, Rejection>,
    ) {
        self.last_stream_id = id;
        if self.last_served_id.is_some() {
            return;
        }
        let open = u32::try_from(self.streams.len()).unwrap_or(u32::MAX);
        if open >= self.config.streams_max {
            return self.reset_stream(id, ErrorCode::REFUSED_STREAM);
        }
        let window = self.initial_stream_window();
        let mut stream = Stream::new(window, i64::from(self.peer_stream_window));
        stream.is_request_complete = is_end;
        let head = match head {
            Ok(head) => head,
            Err(Rejection::TooLong) => {
                // The response with status 431 needs an open stream, and closes it again.
                self.streams.push(id, stream);
                return self.reject_large_header_list(id);
            }
            Err(Rejection::Malformed) => return self.reset_stream(id, ErrorCode::PROTOCOL_ERROR),
        };
        let announces_body = head.content_length.is_some_and(|len| len > 0);
        if is_end && announces_body {
            return self.reset_stream(id, ErrorCode::PROTOCOL_ERROR);
        }
        stream.body_left = head.content_length;
        self.streams.push(id, stream);
        self.requests.push_back((StreamId(id), head));
    }

    /// Responds with status 431 to a request whose header is too long. Source: RFC 6585 section 5.
    fn reject_large_header_list(&mut self, id: u32) {
        let fields = [(":status", &b"431"[..])].into_iter();
        // The response counts towards the flood limit, since the peer could provoke any number of them.
        self.control_bytes += HEADER_BYTES;
        // This cannot fail, since the caller has just opened the stream.
        let _ = self.send_header(StreamId(id), fields, true);
    }

    /// Handles a header block for a stream that was opened before. Valid trailers end the request; their fields are dropped.
    /// Any other block resets the stream, or is an error of the connection if the request has already ended.
    fn receive_trailers(&mut self, id: u32, is_end: bool, fields: &[Field]) -> Result<(), Error> {
        let Some(stream) = self.streams.get_mut(id) else {
            if self.is_closed_for_peer(id) {
                return Err(Error::protocol("a header for a stream that is closed"));
            }
            // The peer may have sent the block before it learned that this side has reset or ignored the stream.
            return Ok(());
        };
        let is_body_incomplete = stream.body_left.is_some_and(|left| left > 0);
        if stream.is_request_complete {
            return Err(Error::Violation {
                code: ErrorCode::STREAM_CLOSED,
                reason: "a header for a request that is complete",
            });
        }
        if !is_end || is_body_incomplete || check_fields(fields).is_err() {
            self.reset_stream(id, ErrorCode::PROTOCOL_ERROR);
        } else {
            stream.is_request_complete = true;
            stream.wake();
        }
        Ok(())
    }
}
