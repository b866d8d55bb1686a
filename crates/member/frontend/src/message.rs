//! Encoded responses: lists of byte chunks, with gRPC's length prefix before each message.
use std::num::NonZeroUsize;
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};

use crate::memory_budget::MemoryPermit;
use crate::message_reader::PREFIX_BYTES;
use crate::remainder::Remainder;
use crate::status::{Code, Status};

/// Maximum size of a response message, in bytes.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/grpc.go, `maxSendBytes`.
pub const MESSAGE_MAX_BYTES: usize = 0x7fff_ffff;

/// Maximum size of shared bytes that are copied; longer ones are referenced.
const COPY_MAX_BYTES: usize = 2048;

/// Minimum size of a large message, in bytes. Copying all of it would double its memory.
const LARGE_BYTES: usize = 64 * 1024;

/// Maximum size of shared bytes that are copied into a large message.
const COPY_MAX_BYTES_LARGE: usize = 256;

/// Approximate memory overhead of a chunk, in bytes.
const CHUNK_OVERHEAD_BYTES: usize = 80;

/// Maximum number of bytes stored in a chunk itself: a tag and a length.
const OWN_BYTES_MAX: usize = 7;

const VARINT_BYTES_MAX: usize = 10;

/// Number of zero bytes between two messages. They leave room for the header of a DATA frame, and count in no length.
pub(crate) const GAP_BYTES: usize = quorate_http2::DataFrames::HEADER_BYTES;

/// Returns the length of the message that `bytes` begin with, including its prefix; `None` if the prefix is incomplete.
pub(crate) fn prefixed_len(bytes: &[u8]) -> Option<usize> {
    let [_is_compressed, body_len @ ..] = *bytes.first_chunk::<PREFIX_BYTES>()?;
    let body_len = usize::try_from(u32::from_be_bytes(body_len)).ok()?;
    body_len.checked_add(PREFIX_BYTES)
}

/// A few bytes stored in the chunk itself, followed by shared bytes.
#[derive(Clone, Debug)]
pub(crate) struct MessageChunk {
    own: [u8; OWN_BYTES_MAX],
    own_len: u8,
    shared: Bytes,
}

impl MessageChunk {
    /// Creates a chunk with only shared bytes.
    fn of(shared: Bytes) -> Self {
        Self {
            own: [0; OWN_BYTES_MAX],
            own_len: 0,
            shared,
        }
    }

    /// Returns the chunk's own bytes, which may be empty, and the shared bytes.
    pub(crate) fn parts(&self) -> (&[u8], &[u8]) {
        (&self.own[..usize::from(self.own_len)], &self.shared)
    }

    pub(crate) fn len(&self) -> usize {
        usize::from(self.own_len) + self.shared.len()
    }

    /// Returns the bytes of the chunk if all of them are shared.
    pub(crate) fn as_shared(&mut self) -> Option<&mut Bytes> {
        (self.own_len == 0).then_some(&mut self.shared)
    }

    /// Drops the first `count` bytes. The chunk must have more than that.
    pub(crate) fn advance(&mut self, count: usize) {
        let of_own = count.min(usize::from(self.own_len));
        self.own.copy_within(of_own.., 0);
        // `of_own` is at most `own_len`, so the conversion cannot fail.
        self.own_len -= u8::try_from(of_own).unwrap_or(self.own_len);
        self.shared.advance(count - of_own);
    }
}

/// One or more complete messages with length prefixes, ready to send.
///
/// The response to a large read has only its first bytes in memory, and keeps a revision of the store from being compacted. The
/// API server reads the rest while it sends it.
#[derive(Clone, Debug, Default)]
pub struct Message {
    /// **Invariant:** no chunk is empty. A gap of [`GAP_BYTES`] precedes each message but the first, in the shared bytes
    /// of the chunk that has its prefix.
    chunks: Vec<MessageChunk>,
    /// Bytes that follow the chunks and are still in the store.
    remainder: Option<Arc<dyn Remainder>>,
    /// Length of the chunks and the remainder, without the gaps.
    wire_len: usize,
    count: usize,
    /// Length of the longest message, in bytes.
    longest: usize,
    /// Memory reserved for a large response, until all copies of the message are dropped.
    memory_permit: Option<Arc<MemoryPermit>>,
    is_of_write: bool,
    /// In the first part of a watch response: see [`Message::with_events_json_len`].
    events_json_len: Option<NonZeroUsize>,
}

impl Message {
    /// Encodes a Protobuf message.
    ///
    /// # Panics
    ///
    /// Never: the buffer grows as needed.
    pub fn encode<M: prost::Message>(message: &M) -> Self {
        let len = message.encoded_len();
        let mut builder = MessageBuilder::with_capacity(len);
        builder.begin(len);
        let mut buf = std::mem::take(&mut builder.buf);
        message.encode(&mut buf).expect("a growing buffer has room");
        builder.buf = buf;
        builder.finish()
    }

    /// Creates a message from its encoded bytes. Long ones are not copied, and are dropped when they are sent.
    pub fn from_encoded(body: &Bytes) -> Self {
        let mut builder = MessageBuilder::with_shared(body.len(), 0, [body.len()].into_iter());
        builder.begin(body.len());
        builder.append_shared(body);
        builder.finish()
    }

    /// Returns the total length with the prefixes, in bytes.
    pub fn wire_len(&self) -> usize {
        self.wire_len
    }

    /// Returns the number of messages.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the total length without the prefixes, in bytes.
    pub fn body_len(&self) -> usize {
        self.wire_len - self.count * PREFIX_BYTES
    }

    /// Returns all messages with their prefixes in one buffer. For a large response this reads the store; if that fails, the
    /// buffer is shorter than [`Message::wire_len`].
    pub fn to_wire(&self) -> Bytes {
        let mut all = BytesMut::with_capacity(self.wire_len);
        let pieces = match &self.remainder {
            Some(remainder) => remainder.read_all().unwrap_or_default(),
            None => Vec::new(),
        };
        let remainder_chunks = pieces.iter().flat_map(|piece| &piece.chunks);
        for chunk in self.chunks.iter().chain(remainder_chunks) {
            let (own, shared) = chunk.parts();
            all.extend_from_slice(own);
            all.extend_from_slice(shared);
        }
        // Closes the gaps.
        let mut end = 0;
        let mut next = 0;
        while self.count > 1
            && let Some(len) = all.get(next..).and_then(prefixed_len)
        {
            let len = len.min(all.len() - next);
            all.copy_within(next..next + len, end);
            end += len;
            next += len + GAP_BYTES;
        }
        all.truncate(self.wire_len);
        all.freeze()
    }

    /// Appends the end of a large response, which is read from the store only when it is sent.
    pub fn with_remainder(mut self, remainder: impl Remainder + 'static) -> Self {
        self.wire_len += remainder.wire_len();
        self.remainder = Some(Arc::new(remainder));
        self
    }

    /// Returns true if a part of the message is still in the store.
    pub fn has_remainder(&self) -> bool {
        self.remainder.is_some()
    }

    /// Removes the part that is still in the store. It must be sent directly after this message.
    pub fn take_remainder(&mut self) -> Option<Arc<dyn Remainder>> {
        let remainder = self.remainder.take()?;
        self.wire_len -= remainder.wire_len();
        Some(remainder)
    }

    /// Returns the message wholly in memory. A part that is still in the store is read on this thread.
    pub(crate) fn into_complete(mut self) -> Result<Self, Status> {
        if let Some(remainder) = self.remainder.take() {
            let pieces = remainder.read_all()?.into_iter();
            self.chunks.extend(pieces.flat_map(|piece| piece.chunks));
        }
        Ok(self)
    }

    /// Rejects a message that is too long for gRPC clients. A client can request more data than fits one response.
    pub(crate) fn check_size(self) -> Result<Self, Status> {
        if self.longest <= MESSAGE_MAX_BYTES {
            return Ok(self);
        }
        let text = format!(
            "grpc: trying to send message larger than max ({} vs. {MESSAGE_MAX_BYTES})",
            self.longest
        );
        Err(Status::new(Code::ResourceExhausted, text))
    }

    /// Attaches reserved memory, reduced to the size of the message. It stays reserved until the message is sent or
    /// dropped.
    pub fn with_permit(self, mut permit: MemoryPermit) -> Self {
        permit.shrink(self.wire_len + self.chunks.len() * CHUNK_OVERHEAD_BYTES);
        self.with_shared_permit(Arc::new(permit))
    }

    /// Announces the events that follow this first part of a watch response. `len` is the sum of
    /// [`ResponseSink::events_json_measure`](crate::ResponseSink::events_json_measure) over their parts, or 0 if it is unknown.
    pub fn with_events_json_len(mut self, len: usize) -> Self {
        self.events_json_len = NonZeroUsize::new(len);
        self
    }

    pub(crate) fn events_json_len(&self) -> Option<NonZeroUsize> {
        self.events_json_len
    }

    /// Marks the message as the response to a write that is applied, which its client cannot ask for again.
    pub fn of_write(mut self) -> Self {
        self.is_of_write = true;
        self
    }

    pub(crate) fn is_of_write(&self) -> bool {
        self.is_of_write
    }

    /// Attaches reserved memory that all parts of a large response share.
    pub fn with_shared_permit(mut self, permit: Arc<MemoryPermit>) -> Self {
        self.memory_permit = Some(permit);
        self
    }

    /// Returns the first bytes of the first message. They have the header of a response.
    pub fn first_bytes(&self) -> &[u8] {
        let first = self.chunks.first().filter(|chunk| chunk.own_len == 0);
        first
            .and_then(|chunk| chunk.shared.get(PREFIX_BYTES..))
            .unwrap_or_default()
    }

    /// Returns the memory that a large response keeps until it is sent.
    pub fn permit(&self) -> Option<&MemoryPermit> {
        self.memory_permit.as_deref()
    }

    /// Splits a message without a remainder into its chunks and its reserved memory.
    pub(crate) fn into_parts(self) -> (Vec<MessageChunk>, Option<Arc<MemoryPermit>>) {
        (self.chunks, self.memory_permit)
    }
}

/// Builder of a [`Message`] from copied and shared bytes. The length of each message must be known before its bytes are
/// appended.
#[derive(Debug)]
pub struct MessageBuilder {
    chunks: Vec<MessageChunk>,
    buf: BytesMut,
    copy_max: usize,
    /// Total length of `chunks`, in bytes.
    chunk_bytes: usize,
    /// Number of bytes announced by [`MessageBuilder::begin`], prefixes included.
    announced: usize,
    count: usize,
    longest: usize,
}

impl MessageBuilder {
    /// Creates a builder with capacity for `copied_len` copied bytes.
    pub fn with_capacity(copied_len: usize) -> Self {
        let buf = BytesMut::with_capacity(PREFIX_BYTES + copied_len);
        Self {
            chunks: Vec::new(),
            buf,
            copy_max: COPY_MAX_BYTES,
            chunk_bytes: 0,
            announced: 0,
            count: 0,
            longest: 0,
        }
    }

    /// Begins a message of exactly `body_len` bytes. A message that is too long gets a wrong prefix but is never sent:
    /// see [`Message::check_size`].
    pub fn begin(&mut self, body_len: usize) {
        self.longest = self.longest.max(body_len);
        let wire_body_len = u32::try_from(body_len).unwrap_or(u32::MAX);
        if self.count > 0 {
            self.put_slice(&[0; GAP_BYTES]);
        }
        // The first byte, the flag for compression, stays 0.
        let mut prefix = [0; PREFIX_BYTES];
        prefix[1..].copy_from_slice(&wire_body_len.to_be_bytes());
        self.put_slice(&prefix);
        self.announced += PREFIX_BYTES + body_len;
        self.count += 1;
    }

    /// Appends a copy of the bytes.
    #[inline]
    pub fn put_slice(&mut self, bytes: &[u8]) {
        self.buf.extend_from_slice(bytes);
    }

    /// Appends a number as a varint.
    pub fn put_varint(&mut self, value: u64) {
        let mut encoded = [0; VARINT_BYTES_MAX];
        let mut rest = &mut encoded[..];
        prost::encoding::encode_varint(value, &mut rest);
        let len = VARINT_BYTES_MAX - rest.len();
        self.buf.extend_from_slice(&encoded[..len]);
    }

    /// Creates a builder for one message of `body_len` bytes. Its buffer has capacity for `fixed` bytes that are always
    /// copied, and for those of the shared fields, with the lengths `shared_lens`, that are short enough to be copied.
    pub fn with_shared(
        body_len: usize,
        fixed: usize,
        shared_lens: impl Iterator<Item = usize>,
    ) -> Self {
        let copy_max = if body_len >= LARGE_BYTES {
            COPY_MAX_BYTES_LARGE
        } else {
            COPY_MAX_BYTES
        };
        // Each copied field also needs room for its tag and length.
        let copied_bytes: usize = shared_lens
            .filter(|len| *len <= copy_max)
            .map(|len| OWN_BYTES_MAX + len)
            .sum();
        Self {
            copy_max,
            ..Self::with_capacity(fixed + copied_bytes)
        }
    }

    /// Appends bytes. Long ones are referenced instead of copied.
    pub fn append_shared(&mut self, bytes: &Bytes) {
        if bytes.len() <= self.copy_max {
            self.put_slice(bytes);
            return;
        }
        self.flush_copied();
        self.push_chunk(MessageChunk::of(bytes.clone()));
    }

    /// Appends a length-delimited field. Long content is referenced instead of copied.
    pub fn append_shared_field(&mut self, tag: u8, content: &Bytes) {
        let (own, own_len) = encode_field_header(tag, content.len());
        if content.len() <= self.copy_max {
            self.put_slice(&own[..own_len]);
            self.put_slice(content);
            return;
        }
        self.flush_copied();
        self.push_chunk(MessageChunk {
            own,
            own_len: u8::try_from(own_len).unwrap_or(0),
            shared: content.clone(),
        });
    }

    /// Returns the number of appended bytes, without the gaps.
    fn wire_len(&self) -> usize {
        self.chunk_bytes + self.buf.len() - self.count.saturating_sub(1) * GAP_BYTES
    }

    fn push_chunk(&mut self, chunk: MessageChunk) {
        self.chunk_bytes += chunk.len();
        self.chunks.push(chunk);
    }

    /// Turns the bytes that were copied into the buffer into a chunk, if there are any.
    fn flush_copied(&mut self) {
        if !self.buf.is_empty() {
            let copied = self.buf.split().freeze();
            self.push_chunk(MessageChunk::of(copied));
        }
    }

    /// Returns all appended messages as one `Message`.
    ///
    /// # Panics
    ///
    /// If the appended bytes are not as long as announced: the client would then misread all later messages.
    pub fn finish(self) -> Message {
        assert_eq!(
            self.wire_len(),
            self.announced,
            "an encoder measures what it writes"
        );
        self.finish_part()
    }

    /// Finishes a piece of a message: its beginning if [`MessageBuilder::begin`] was called, otherwise a later part. A piece
    /// must end between two fields, at any depth, so that the JSON gateway can convert it.
    pub fn finish_part(mut self) -> Message {
        let wire_len = self.wire_len();
        self.flush_copied();
        Message {
            chunks: self.chunks,
            remainder: None,
            wire_len,
            count: self.count,
            longest: self.longest,
            memory_permit: None,
            is_of_write: false,
            events_json_len: None,
        }
    }

    /// Returns the appended bytes without any prefix. No message may have been begun.
    pub fn into_unframed(self) -> Vec<u8> {
        debug_assert!(self.count == 0 && self.chunks.is_empty());
        self.buf.into()
    }

    /// Returns the buffer capacity that `len` shared bytes need: `len` if they are short enough to be copied, otherwise 0.
    pub fn copied_len(len: usize) -> usize {
        if len <= COPY_MAX_BYTES { len } else { 0 }
    }
}

/// Encodes the tag and the varint length of a length-delimited field. Returns a buffer and the number of bytes used in it.
fn encode_field_header(tag: u8, len: usize) -> ([u8; OWN_BYTES_MAX], usize) {
    let mut header = [0; OWN_BYTES_MAX];
    header[0] = tag;
    // The length always fits: a field of 4 GiB would not fit a message.
    prost::encoding::encode_varint(len as u64, &mut &mut header[1..]);
    let header_len = 1 + prost::length_delimiter_len(len);
    (header, header_len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_over_size_limit_of_clients_is_rejected() {
        // References to one large value make a response of any length with little memory.
        let value = Bytes::from(vec![0; 1 << 20]);
        let count = 2_100;
        let mut builder = MessageBuilder::with_capacity(0);
        builder.begin(value.len() * count);
        for _ in 0..count {
            builder.append_shared(&value);
        }
        let status = builder.finish().check_size().unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted);
        let message = Message::encode(&quorate_proto::etcdserverpb::PutResponse::default());
        assert!(message.check_size().is_ok());
    }
}
