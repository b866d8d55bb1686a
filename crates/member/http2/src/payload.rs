//! Data of a response, and the places at which its DATA frames end.
use bytes::{Buf, Bytes};

use crate::connection::StreamId;
use crate::frame::{FrameHeader, HEADER_BYTES, PAYLOAD_MAX_BYTES, kind};

/// One or more messages of a response. No DATA frame has bytes of two messages, or of two payloads.
///
/// Some clients, such as eetcd, decode only one message when a frame arrives. Source: grpc-go v1.82.1
/// internal/transport/controlbuf.go `processData`.
pub trait Payload: Buf {
    /// Returns the number of bytes up to the end of the current message. It is 0 only if no bytes remain.
    fn message_remaining(&self) -> usize;

    /// Removes the next messages as finished frames of `stream`, if the payload has room for their headers. This saves
    /// copying many short messages. The messages have at most `data_max` bytes together.
    fn take_frames(&mut self, _stream: StreamId, _data_max: usize) -> Option<DataFrames> {
        None
    }
}

impl Payload for Bytes {
    fn message_remaining(&self) -> usize {
        self.len()
    }
}

/// DATA frames with one whole message each.
#[derive(Debug)]
pub struct DataFrames {
    /// The frames, with their headers.
    pub bytes: Bytes,
    /// Length of the messages alone, which counts in the windows.
    pub data_len: usize,
}

impl DataFrames {
    /// Length of the header of a frame, in bytes.
    pub const HEADER_BYTES: usize = HEADER_BYTES;

    /// Returns the header of the frame for a message of `len` bytes, or `None` if the message needs several frames.
    #[inline]
    #[must_use]
    pub fn header(stream: StreamId, len: usize) -> Option<[u8; HEADER_BYTES]> {
        let header = FrameHeader {
            len,
            kind: kind::DATA,
            flags: 0,
            stream_id: stream.0,
        };
        (len <= PAYLOAD_MAX_BYTES).then(|| header.encode())
    }
}
