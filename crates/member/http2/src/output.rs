//! Bytes to write to the socket.
use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes, BytesMut};

use crate::frame::FrameHeader;

/// Smallest part of a payload that is shared instead of copied, in bytes.
const SHARED_BYTES_MIN: usize = 4 * 1024;

/// Initial capacity for copied frames, in bytes.
const TAIL_BYTES: usize = 1_024;

/// Most bytes of a buffer that is kept between responses.
const KEPT_BYTES_MAX: usize = 8 * 1024;

/// Frames to write to the socket. Small ones are copied into one buffer, and large payloads are shared.
///
/// A payload `B` is dropped once it is written, or at once if it was copied.
#[derive(Debug)]
pub struct Output<B = Bytes> {
    /// Complete pieces, in order. `tail` follows them.
    pieces: VecDeque<Piece<B>>,
    tail: BytesMut,
    /// True if `tail` has held more than [`KEPT_BYTES_MAX`].
    is_tail_large: bool,
    len: usize,
    /// True if the output has frames other than PING acks.
    is_urgent: bool,
}

/// Bytes to write, and a payload to drop afterwards.
#[derive(Debug)]
struct Piece<B> {
    bytes: Bytes,
    payload: Option<B>,
}

impl<B> Output<B> {
    pub(crate) fn new() -> Self {
        Self {
            pieces: VecDeque::new(),
            tail: BytesMut::new(),
            is_tail_large: false,
            len: 0,
            is_urgent: false,
        }
    }

    /// Returns the number of bytes to write.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether the output has only PING acks. They may wait for other frames, to share a write with them.
    #[must_use]
    pub fn has_only_ping_acks(&self) -> bool {
        !self.is_urgent && !self.is_empty()
    }

    /// Fills `slices` with the next bytes to write, and returns the number of filled slices.
    pub fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let tail = (!self.tail.is_empty()).then_some(&self.tail[..]);
        let parts = self.pieces.iter().map(|piece| &piece.bytes[..]).chain(tail);
        let mut count = 0;
        for (slot, part) in slices.iter_mut().zip(parts) {
            *slot = IoSlice::new(part);
            count += 1;
        }
        count
    }

    /// Removes the first `count` bytes, after they were written.
    ///
    /// # Panics
    ///
    /// If `count` is larger than the length of the output.
    pub fn advance(&mut self, mut count: usize) {
        self.len = self
            .len
            .checked_sub(count)
            .expect("no more is written than there is");
        while let Some(first) = self.pieces.front_mut() {
            if count < first.bytes.len() {
                return first.bytes.advance(count);
            }
            count -= first.bytes.len();
            self.pieces.pop_front();
        }
        self.tail.advance(count);
        if self.is_empty() {
            self.is_urgent = false;
        }
    }

    /// Frees the buffers if they are empty.
    pub(crate) fn free_spare_memory(&mut self) {
        if self.is_empty() {
            *self = Self::new();
        }
    }

    /// Frees the buffers if they are empty and large, since no limit counts their memory.
    pub(crate) fn free_large_buffer(&mut self) {
        if self.is_tail_large {
            self.free_spare_memory();
        }
    }

    /// Appends a frame with a copy of its payload.
    pub(crate) fn push_frame(&mut self, kind: u8, flags: u8, stream_id: u32, payload: &[u8]) {
        self.push_frame_header(kind, flags, stream_id, payload.len());
        self.push_copied(payload);
    }

    /// Appends a PING ack. Unlike other frames, it does not make the output urgent.
    pub(crate) fn push_ping_ack(&mut self, payload: &[u8]) {
        let is_urgent = self.is_urgent;
        self.push_frame(
            crate::frame::kind::PING,
            crate::frame::flag::ACK,
            0,
            payload,
        );
        self.is_urgent = is_urgent;
    }

    /// Appends a frame with the next `len` bytes of a payload. Returns whether it shares memory with the payload.
    pub(crate) fn push_frame_from(
        &mut self,
        kind: u8,
        flags: u8,
        stream_id: u32,
        payload: &mut impl Buf,
        mut len: usize,
    ) -> bool {
        let mut is_shared = false;
        self.push_frame_header(kind, flags, stream_id, len);
        while len > 0 {
            let chunk = payload.chunk();
            let take = chunk.len().min(len);
            if take >= SHARED_BYTES_MIN {
                let shared = payload.copy_to_bytes(take);
                self.push_shared(shared);
                is_shared = true;
            } else {
                self.push_copied(&chunk[..take]);
                payload.advance(take);
            }
            len -= take;
        }
        is_shared
    }

    /// Appends finished frames. Returns whether it shares their memory.
    pub(crate) fn push_frames(&mut self, frames: Bytes) -> bool {
        self.is_urgent = true;
        let is_shared = frames.len() >= SHARED_BYTES_MIN;
        if is_shared {
            self.push_shared(frames);
        } else {
            self.push_copied(&frames);
        }
        is_shared
    }

    /// Keeps `payload` alive until all frames that are in the output now are written, since they share its memory.
    pub(crate) fn keep(&mut self, payload: B) {
        if self.is_empty() {
            return;
        }
        // The payload is attached to the last piece, and so is dropped when that is written. If `tail` has bytes, or
        // the last piece already holds a payload, `tail` becomes a new piece for it.
        match self.pieces.back_mut() {
            Some(last) if self.tail.is_empty() && last.payload.is_none() => {
                last.payload = Some(payload);
            }
            _ => self.pieces.push_back(Piece {
                bytes: self.tail.split().freeze(),
                payload: Some(payload),
            }),
        }
    }

    /// Appends the header of a frame whose payload has `len` bytes, and marks the output as urgent.
    fn push_frame_header(&mut self, kind: u8, flags: u8, stream_id: u32, len: usize) {
        let header = FrameHeader {
            len,
            kind,
            flags,
            stream_id,
        };
        self.push_copied(&header.encode());
        self.is_urgent = true;
    }

    /// Appends a copy of `bytes` to `tail`.
    fn push_copied(&mut self, bytes: &[u8]) {
        if self.tail.capacity() == 0 {
            self.tail.reserve(TAIL_BYTES);
        }
        self.tail.extend_from_slice(bytes);
        self.is_tail_large |= self.tail.len() > KEPT_BYTES_MAX;
        self.len += bytes.len();
    }

    /// Appends bytes without copying them.
    fn push_shared(&mut self, bytes: Bytes) {
        if !self.tail.is_empty() {
            let copied = self.tail.split().freeze();
            self.push(copied);
        }
        self.len += bytes.len();
        self.push(bytes);
    }

    /// Appends bytes to the list of finished buffers. The caller counts them in `len`.
    fn push(&mut self, bytes: Bytes) {
        self.pieces.push_back(Piece {
            bytes,
            payload: None,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::kind;

    #[test]
    fn output_order_does_not_depend_on_write_size() {
        let large = Bytes::from(vec![7; 3 * SHARED_BYTES_MIN]);
        let build = || {
            let mut output = Output::<()>::new();
            output.push_frame(kind::HEADERS, 4, 1, b"head");
            let mut payload = large.clone();
            output.push_frame_from(kind::DATA, 0, 1, &mut payload, 2 * SHARED_BYTES_MIN);
            output.push_frame_from(kind::DATA, 1, 1, &mut payload, SHARED_BYTES_MIN);
            output.push_frame(kind::PING, 0, 0, b"12345678");
            output
        };
        let expected = build().len();
        for step in [1, 3, 9, 4_096, usize::MAX] {
            let mut output = build();
            let mut written = Vec::new();
            while !output.is_empty() {
                let mut slices = [IoSlice::new(&[]); 2];
                let count = output.slices(&mut slices);
                let all: Vec<u8> = slices[..count]
                    .iter()
                    .flat_map(|s| s.iter().copied())
                    .collect();
                let take = all.len().min(step);
                written.extend_from_slice(&all[..take]);
                output.advance(take);
            }
            assert_eq!(written.len(), expected);
            assert_eq!(&written[9..13], b"head");
            assert_eq!(&written[written.len() - 8..], b"12345678");
        }
    }

    #[test]
    fn only_a_small_buffer_is_kept() {
        for (len, is_kept) in [(100, true), (KEPT_BYTES_MAX, false)] {
            let mut output = Output::<()>::new();
            output.push_frame(kind::DATA, 0, 1, &vec![7; len]);
            output.free_large_buffer();
            output.advance(9 + len);
            output.free_large_buffer();
            assert_eq!(output.tail.try_reclaim(len), is_kept);
        }
    }

    #[test]
    fn output_with_only_ping_acks_is_recognized() {
        let mut output = Output::<()>::new();
        assert!(!output.has_only_ping_acks());
        output.push_ping_ack(b"12345678");
        assert!(output.has_only_ping_acks());
        output.push_frame(kind::WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1]);
        output.push_ping_ack(b"12345678");
        assert!(!output.has_only_ping_acks());
        output.advance(output.len());
        output.push_ping_ack(b"12345678");
        assert!(output.has_only_ping_acks());
    }

    #[test]
    fn payloads_live_until_they_are_written() {
        let payload = std::rc::Rc::new(());
        let is_kept = || std::rc::Rc::strong_count(&payload) > 1;
        let mut output = Output::new();
        output.keep(payload.clone());
        assert!(!is_kept(), "nothing waits");
        let mut large = Bytes::from(vec![7; SHARED_BYTES_MIN]);
        assert!(output.push_frame_from(kind::DATA, 0, 1, &mut large, SHARED_BYTES_MIN));
        output.keep(payload.clone());
        output.push_frame(kind::PING, 0, 0, b"12345678");
        output.keep(payload.clone());
        output.push_frame(kind::PING, 0, 0, b"12345678");
        assert!(!output.push_frame_from(kind::DATA, 0, 1, &mut &b"small"[..], 5));
        output.advance(SHARED_BYTES_MIN + 9 + 16);
        assert!(is_kept());
        output.advance(1);
        assert!(!is_kept() && !output.is_empty());
    }
}
