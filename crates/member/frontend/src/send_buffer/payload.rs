//! A message on its way to the socket.
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use quorate_http2::{DataFrames, Payload, StreamId};

use super::frames::leading_frames;
use super::{BudgetPermit, ByteBudget};
use crate::memory_budget::{BUDGETED_BYTES_MIN, MemoryPermit};
use crate::message::{GAP_BYTES, Message, MessageChunk, prefixed_len};

/// Payload of data frames: the chunks of a message, counted until the connection has written or dropped them.
#[derive(Debug)]
pub struct SendBuf {
    chunks: VecDeque<MessageChunk>,
    /// **Invariant:** the sum of the chunks' lengths without the gaps between messages; no chunk is empty.
    remaining: usize,
    /// Number of bytes up to the end of the current message.
    message_remaining: usize,
    /// Length of the gap at the start of the chunks; 0 if there is none.
    gap_bytes: usize,
    permit: BudgetPermit,
    _memory_permit: Option<Arc<MemoryPermit>>,
    keeps_memory: bool,
    is_of_write: bool,
}

impl SendBuf {
    /// Creates the payload for a message, counted in `budget`. Reserves memory for a large one if that is possible.
    ///
    /// The response to a write never counts as reserved, so its client may read it as slowly as it needs.
    pub fn new(message: Message, budget: &Rc<ByteBudget>) -> Self {
        let remaining = message.wire_len();
        let is_of_write = message.is_of_write();
        let count = message.count();
        let (chunks, mut memory_permit) = message.into_parts();
        if memory_permit.is_none() && remaining >= BUDGETED_BYTES_MIN && !is_of_write {
            memory_permit = budget.usage.try_reserve(remaining).map(Arc::new);
        }
        let chunks: VecDeque<MessageChunk> = chunks.into();
        debug_assert_eq!(
            chunks.iter().map(MessageChunk::len).sum::<usize>(),
            remaining + count.saturating_sub(1) * GAP_BYTES,
            "a message knows its length"
        );
        let keeps_memory = memory_permit.is_some();
        let is_reserved = keeps_memory && !is_of_write;
        let mut payload = Self {
            chunks,
            remaining,
            message_remaining: remaining,
            gap_bytes: 0,
            permit: budget.hold_as(remaining, is_reserved),
            keeps_memory,
            is_of_write,
            _memory_permit: memory_permit,
        };
        // A piece of a large message need not begin with a prefix.
        if count > 1 {
            payload.read_prefix();
        }
        payload
    }

    /// Marks the payload as a part of an HTTP body. The source of the body may keep reserved memory until it is sent.
    pub(crate) fn of_http_body(mut self) -> Self {
        self.keeps_memory = true;
        self
    }

    /// Returns true if memory for large responses may become free when the payload's stream ends.
    pub(crate) fn keeps_memory(&self) -> bool {
        self.keeps_memory
    }

    pub(crate) fn is_of_write(&self) -> bool {
        self.is_of_write
    }

    /// Returns a copy that shares the remaining bytes. Reading it does not count as sending.
    pub(crate) fn peek(&self) -> Self {
        Self {
            chunks: self.chunks.clone(),
            permit: ByteBudget::new(None).hold(0),
            _memory_permit: None,
            ..*self
        }
    }

    /// Returns the bytes that the payload counts in its budget, including those that are sent.
    pub(crate) fn counted_bytes(&self) -> usize {
        self.permit.bytes
    }

    /// Takes the length of the current message from its prefix, which must be the next bytes.
    fn read_prefix(&mut self) {
        self.message_remaining = self.remaining;
        let len = prefixed_len(self.chunk()).expect("a prefix is in one chunk");
        self.message_remaining = len.min(self.remaining);
    }

    /// Drops the first `chunk_bytes` of the chunks, of which `data_len` are not gaps, and records these as sent. That shows
    /// that the client is reading. They stay counted in the budget until the whole payload is dropped.
    fn consume(&mut self, mut chunk_bytes: usize, data_len: usize) {
        self.remaining -= data_len;
        self.gap_bytes = 0;
        self.permit.budget.count_sent(data_len);
        if self.permit.is_reserved {
            self.permit.budget.usage.count_sent(data_len);
        }
        while chunk_bytes > 0 {
            let front = self.chunks.front_mut().expect("pieces hold what remains");
            if chunk_bytes < front.len() {
                front.advance(chunk_bytes);
                break;
            }
            chunk_bytes -= front.len();
            self.chunks.pop_front();
        }
        self.message_remaining = self.message_remaining.saturating_sub(data_len);
        if self.message_remaining == 0 && self.remaining > 0 {
            self.gap_bytes = GAP_BYTES;
            self.read_prefix();
        }
    }
}

impl Payload for SendBuf {
    fn message_remaining(&self) -> usize {
        self.message_remaining
    }

    fn take_frames(&mut self, stream: StreamId, data_max: usize) -> Option<DataFrames> {
        if self.gap_bytes == 0 {
            return None;
        }
        let batch = self.chunks.front_mut()?.as_shared()?;
        let frames = leading_frames(batch, stream, data_max)?;
        self.consume(frames.bytes.len(), frames.data_len);
        Some(frames)
    }
}

impl Buf for SendBuf {
    fn remaining(&self) -> usize {
        self.remaining
    }

    /// Returns the next bytes, at most up to the end of their message.
    fn chunk(&self) -> &[u8] {
        let bytes = match self.chunks.front().map(MessageChunk::parts) {
            None => &[],
            Some(([], shared)) => &shared[self.gap_bytes..],
            Some((own, _)) => own,
        };
        &bytes[..bytes.len().min(self.message_remaining)]
    }

    /// Returns the next bytes, without copying them if they are in one chunk and one message.
    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        assert!(len <= self.remaining, "cannot read past the end");
        if len <= self.chunk().len()
            && let Some(shared) = self.chunks.front_mut().and_then(MessageChunk::as_shared)
        {
            let bytes = shared.slice(self.gap_bytes..self.gap_bytes + len);
            self.advance(len);
            return bytes;
        }
        let mut copied = BytesMut::with_capacity(len);
        copied.put(self.take(len));
        copied.freeze()
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.remaining, "cannot advance past the end");
        while count > 0 {
            let step = count.min(self.message_remaining);
            self.consume(self.gap_bytes + step, step);
            count -= step;
        }
    }
}
