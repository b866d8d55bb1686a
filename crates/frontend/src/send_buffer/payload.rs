//! A message on its way to the socket.
use std::collections::VecDeque;
use std::io::IoSlice;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use super::{BudgetPermit, ByteBudget};
use crate::memory_budget::{BUDGETED_BYTES_MIN, MemoryPermit};
use crate::message::{Message, MessageChunk};

/// Payload of data frames: the chunks of a message, counted until the connection has written or dropped them.
#[derive(Debug)]
pub struct SendBuf {
    chunks: VecDeque<MessageChunk>,
    /// **Invariant:** the sum of the chunks' lengths; no chunk is empty.
    remaining: usize,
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
        let (chunks, mut memory_permit) = message.into_parts();
        if memory_permit.is_none() && remaining >= BUDGETED_BYTES_MIN && !is_of_write {
            memory_permit = budget.usage.try_reserve(remaining).map(Arc::new);
        }
        let chunks: VecDeque<MessageChunk> = chunks.into();
        debug_assert_eq!(
            chunks.iter().map(MessageChunk::len).sum::<usize>(),
            remaining,
            "a message knows its length"
        );
        let keeps_memory = memory_permit.is_some();
        let is_reserved = keeps_memory && !is_of_write;
        Self {
            chunks,
            remaining,
            permit: budget.hold_as(remaining, is_reserved),
            keeps_memory,
            is_of_write,
            _memory_permit: memory_permit,
        }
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
}

impl Buf for SendBuf {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        match self.chunks.front().map(MessageChunk::parts) {
            None => &[],
            Some(([], shared)) => shared,
            Some((own, _)) => own,
        }
    }

    fn chunks_vectored<'a>(&'a self, dst: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for chunk in &self.chunks {
            let (own, shared) = chunk.parts();
            for part in [own, shared] {
                let Some(slot) = dst.get_mut(filled) else {
                    return filled;
                };
                if !part.is_empty() {
                    *slot = IoSlice::new(part);
                    filled += 1;
                }
            }
        }
        filled
    }

    /// Returns the next bytes, without copying them if they are in one chunk.
    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        let shared = self.chunks.front().and_then(|chunk| chunk.slice(len));
        let bytes = shared.unwrap_or_else(|| {
            let mut copied = BytesMut::with_capacity(len);
            for chunk in &self.chunks {
                let (own, shared) = chunk.parts();
                for part in [own, shared] {
                    let count = part.len().min(len - copied.len());
                    copied.extend_from_slice(&part[..count]);
                }
            }
            copied.freeze()
        });
        self.advance(len);
        bytes
    }

    /// Drops the first `count` bytes and records them as sent, which shows that the client is reading. They stay
    /// counted in the budget until the whole payload is dropped.
    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.remaining, "cannot advance past the end");
        self.remaining -= count;
        self.permit.budget.count_sent(count);
        if self.permit.is_reserved {
            self.permit.budget.usage.count_sent(count);
        }
        while count > 0 {
            let front = self.chunks.front_mut().expect("pieces hold what remains");
            if count < front.len() {
                front.advance(count);
                return;
            }
            count -= front.len();
            self.chunks.pop_front();
        }
    }
}
