//! Reader of gRPC's length-prefixed messages: one flag byte, four bytes of length, the message.
//!
//! Requests are copied out of the read buffer, because a small key would otherwise pin 64 KiB.
use bytes::{Buf, Bytes, BytesMut};

use crate::gzip;
use crate::status::{Code, Status};

/// Length of a message's prefix, in bytes.
pub const PREFIX_BYTES: usize = 5;

/// Maximum size of messages that are copied out of the connection's read buffer, in bytes.
///
/// Decoded values share the memory of their message. Without the copy, a small key would keep the whole read buffer in
/// memory, including the messages of other calls.
const COPY_MAX_BYTES: usize = 8 * 1024;

/// Returns the message in a request's body, if the body is exactly one uncompressed message.
pub(crate) fn only_message(body: &[u8]) -> Option<&[u8]> {
    let (prefix, message) = body.split_first_chunk::<PREFIX_BYTES>()?;
    let [compression_flag, length @ ..] = *prefix;
    let has_announced_length = u32::try_from(message.len()) == Ok(u32::from_be_bytes(length));
    (compression_flag == 0 && has_announced_length).then_some(message)
}

/// Assembles messages from the data frames of one stream.
///
/// **Shape**: byte 0 is 0 for plain or 1 for compressed; bytes 1 to 4 are the length, big endian; the message follows.
#[derive(Debug)]
pub(crate) struct MessageReader {
    max_bytes: usize,
    is_gzip: bool,
    prefix: [u8; PREFIX_BYTES],
    prefix_len: usize,
    body: BytesMut,
    /// Received bytes that are not parsed yet. Empty when [`MessageReader::next`] has returned `None`.
    rest: Bytes,
}

impl MessageReader {
    /// Creates a reader of messages of up to `max_bytes` after decompression. `is_gzip` is true if they may be
    /// compressed.
    pub(crate) fn new(max_bytes: usize, is_gzip: bool) -> Self {
        Self {
            max_bytes,
            is_gzip,
            prefix: [0; PREFIX_BYTES],
            prefix_len: 0,
            body: BytesMut::new(),
            rest: Bytes::new(),
        }
    }

    /// Adds the payload of the next data frame.
    ///
    /// # Panics
    ///
    /// If [`MessageReader::next`] was not called until it returned `None`.
    pub(crate) fn push(&mut self, data: Bytes) {
        assert!(
            self.rest.is_empty(),
            "messages are taken before more data is pushed"
        );
        self.rest = data;
    }

    /// Returns the number of buffered bytes of an incomplete message.
    pub(crate) fn unfinished_bytes(&self) -> usize {
        self.body.len()
    }

    /// Returns the size of the incomplete message in bytes, or 0 if its prefix has not arrived.
    pub(crate) fn announced_bytes(&self) -> usize {
        let [_, length @ ..] = self.prefix;
        match self.prefix_len {
            PREFIX_BYTES => usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX),
            _ => 0,
        }
    }

    /// Allocates the memory for the whole incomplete message, after [`MessageReader::next`] has accepted its size.
    pub(crate) fn allocate(&mut self) {
        let length = self.announced_bytes();
        if self.body.capacity() < length {
            let begun = std::mem::replace(&mut self.body, BytesMut::with_capacity(length));
            self.body.extend_from_slice(&begun);
        }
    }

    /// Returns true if no received bytes are left over: all belong to messages that were returned.
    pub(crate) fn is_between_messages(&self) -> bool {
        self.prefix_len == 0 && self.rest.is_empty()
    }

    /// Returns the next complete message, or `None` if more data is needed.
    ///
    /// # Errors
    ///
    /// The status that grpc-go sends for a message that is too large, wrongly compressed or of an unknown format. The
    /// stream cannot be used any more.
    ///
    /// Source: grpc-go v1.82.1 rpc_util.go `recvMsg`, `checkRecvPayload`.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, Status> {
        while self.prefix_len < PREFIX_BYTES {
            if self.rest.is_empty() {
                return Ok(None);
            }
            let missing = &mut self.prefix[self.prefix_len..];
            let count = missing.len().min(self.rest.len());
            missing[..count].copy_from_slice(&self.rest[..count]);
            self.prefix_len += count;
            self.rest.advance(count);
        }
        let flag = self.prefix[0];
        let length = self.announced_bytes();
        if length > self.max_bytes {
            let max = self.max_bytes;
            let text = format!("grpc: received message larger than max ({length} vs. {max})");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        let Some(message) = self.take_body(length) else {
            return Ok(None);
        };
        self.prefix_len = 0;
        self.decompress(flag, message).map(Some)
    }

    /// Returns the current message once all its `length` bytes have arrived. Until then buffers them and returns
    /// `None`. A small message is copied, so that it does not keep the whole read buffer in memory.
    fn take_body(&mut self, length: usize) -> Option<Bytes> {
        if self.body.is_empty() && self.rest.len() >= length {
            let message = self.rest.split_to(length);
            if length <= COPY_MAX_BYTES {
                return Some(Bytes::copy_from_slice(&message));
            }
            return Some(message);
        }
        let count = self.rest.len().min(length - self.body.len());
        self.body.extend_from_slice(&self.rest.split_to(count));
        if self.body.len() < length {
            return None;
        }
        Some(std::mem::take(&mut self.body).freeze())
    }

    /// Decompresses a message if its flag is set.
    ///
    /// Source: grpc-go v1.82.1 rpc_util.go `checkRecvPayload`, `decompress`.
    fn decompress(&self, flag: u8, message: Bytes) -> Result<Bytes, Status> {
        match flag {
            0 => Ok(message),
            1 if self.is_gzip => match gzip::decompress(&message, self.max_bytes) {
                Ok(Some(plain)) => Ok(plain),
                Ok(None) => {
                    let max = self.max_bytes;
                    let text =
                        format!("grpc: received message after decompression larger than max {max}");
                    Err(Status::new(Code::ResourceExhausted, text))
                }
                Err(error) => {
                    let text = format!("grpc: failed to decompress the message: {error}");
                    Err(Status::new(Code::Internal, text))
                }
            },
            1 => Err(Status::fixed(
                Code::Internal,
                "grpc: compressed flag set with identity or empty encoding",
            )),
            other => Err(Status::new(
                Code::Internal,
                format!("grpc: received unexpected payload format {other}"),
            )),
        }
    }
}

/// Returns the status of a call with an unsupported message encoding.
pub(crate) fn no_decompressor(encoding: &str) -> Status {
    let text = format!("grpc: Decompressor is not installed for grpc-encoding {encoding:?}");
    Status::new(Code::Unimplemented, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        let mut out = vec![flag];
        out.extend_from_slice(&u32::try_from(message.len()).unwrap().to_be_bytes());
        out.extend_from_slice(message);
        out
    }

    fn read_all(
        reader: &mut MessageReader,
        wire: &[u8],
        chunk: usize,
    ) -> Result<Vec<Bytes>, Status> {
        let mut messages = Vec::new();
        for part in wire.chunks(chunk) {
            reader.push(Bytes::copy_from_slice(part));
            while let Some(message) = reader.next()? {
                messages.push(message);
            }
        }
        Ok(messages)
    }

    #[test]
    fn messages_are_reassembled_from_chunks_of_any_size() {
        let large = vec![7_u8; COPY_MAX_BYTES + 1];
        let mut wire = framed(0, b"one");
        wire.extend(framed(0, b""));
        wire.extend(framed(0, &large));
        wire.extend(framed(0, b"end"));
        for chunk in [1, 2, 3, 5, 8, 100, COPY_MAX_BYTES, wire.len()] {
            let mut reader = MessageReader::new(1 << 20, false);
            let messages = read_all(&mut reader, &wire, chunk).unwrap();
            assert_eq!(
                messages,
                [&b"one"[..], b"", &large, b"end"],
                "chunk {chunk}"
            );
            assert!(reader.is_between_messages());
            assert_eq!(reader.unfinished_bytes(), 0);
        }
    }

    #[test]
    fn oversized_message_is_rejected_before_its_body_arrives() {
        let mut reader = MessageReader::new(10, false);
        let error = read_all(&mut reader, &[0, 0, 0, 0, 11], 5).unwrap_err();
        assert_eq!(error.code(), Code::ResourceExhausted);
        assert_eq!(
            error.message(),
            "grpc: received message larger than max (11 vs. 10)"
        );
    }

    #[test]
    fn invalid_compression_flags_get_errors_of_grpc_go() {
        let cases = [
            (
                1,
                false,
                Code::Internal,
                "grpc: compressed flag set with identity or empty encoding",
            ),
            (
                2,
                true,
                Code::Internal,
                "grpc: received unexpected payload format 2",
            ),
            (
                2,
                false,
                Code::Internal,
                "grpc: received unexpected payload format 2",
            ),
        ];
        for (flag, is_gzip, code, text) in cases {
            let mut reader = MessageReader::new(100, is_gzip);
            let error = read_all(&mut reader, &framed(flag, b"x"), 100).unwrap_err();
            assert_eq!((error.code(), error.message()), (code, text));
        }
    }

    #[test]
    fn compressed_messages_are_decompressed_up_to_the_limit() {
        let read = |flag, body: &[u8]| {
            let mut reader = MessageReader::new(100, true);
            read_all(&mut reader, &framed(flag, body), 100)
        };
        let packed = |len| gzip::compress(&vec![b'x'; len]);
        assert_eq!(read(1, &packed(100)).unwrap(), [&[b'x'; 100][..]]);
        assert_eq!(read(0, b"plain").unwrap(), [&b"plain"[..]]);
        let error = read(1, &packed(101)).unwrap_err();
        let text = "grpc: received message after decompression larger than max 100";
        assert_eq!(
            (error.code(), error.message()),
            (Code::ResourceExhausted, text)
        );
        let error = read(1, b"garbage").unwrap_err();
        assert_eq!(error.code(), Code::Internal);
        assert!(
            error
                .message()
                .starts_with("grpc: failed to decompress the message: ")
        );
    }

    #[test]
    fn reader_with_partial_message_is_not_between_messages() {
        let mut reader = MessageReader::new(100, false);
        assert!(reader.is_between_messages());
        assert!(
            read_all(&mut reader, &framed(0, b"hello")[..7], 100)
                .unwrap()
                .is_empty()
        );
        assert!(!reader.is_between_messages());
        assert_eq!(reader.unfinished_bytes(), 2);
    }
}
