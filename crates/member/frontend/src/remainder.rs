//! The end of a large response, which is made while the client takes it.
use std::task::{Context, Poll, ready};

use tokio::sync::mpsc;

use crate::message::Message;
use crate::send_buffer::ByteBudget;
use crate::status::{Code, Status};

/// Number of unsent bytes below which the next piece is passed to the connection.
const UNSENT_BYTES_MAX: usize = 64 * 1024;

/// Error of a response whose pieces are shorter or longer than announced.
pub const WRONG_LENGTH: Status = Status::fixed(
    Code::Internal,
    "the response does not have the measured length",
);

/// Source of the bytes of a response that are not read yet.
pub trait Remainder: std::fmt::Debug + Send + Sync {
    /// Returns the length in bytes.
    fn wire_len(&self) -> usize;

    /// Reads and encodes all remaining bytes of the response at once, on this thread.
    ///
    /// # Errors
    /// The status with which the call fails, if the store cannot be read.
    fn read_all(&self) -> Result<Vec<Message>, Status>;

    /// Starts a task that reads the remaining bytes of the response in pieces, one piece ahead of the client.
    fn start(&self) -> Pieces;
}

/// Receiver of the pieces of a response. Dropping it stops the read.
#[derive(Debug)]
pub struct Pieces {
    receiver: mpsc::Receiver<Result<Message, Status>>,
    /// Number of bytes that the response still lacks.
    left: usize,
}

impl Pieces {
    /// Creates the receiver of pieces that have `len` bytes together.
    pub fn new(receiver: mpsc::Receiver<Result<Message, Status>>, len: usize) -> Self {
        Self {
            receiver,
            left: len,
        }
    }

    /// Returns true if the next piece, or the end, has arrived.
    pub fn has_next(&self) -> bool {
        !self.receiver.is_empty() || self.receiver.is_closed()
    }

    /// Returns the next part of the response once `unsent`, which counts the earlier parts, is nearly empty. Returns
    /// `None` after the last. Fails if the read fails, or if the pieces do not add up to the announced length.
    ///
    /// Other responses of the connection do not delay it, since the memory of the pieces is reserved.
    pub fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
        unsent: &ByteBudget,
    ) -> Poll<Result<Option<Message>, Status>> {
        if self.left == 0 {
            return Poll::Ready(Ok(None));
        }
        if unsent.bytes() >= UNSENT_BYTES_MAX {
            unsent.wake_on_release(cx.waker());
            return Poll::Pending;
        }
        let Some(piece) = ready!(self.receiver.poll_recv(cx)) else {
            return Poll::Ready(Err(WRONG_LENGTH));
        };
        let piece = piece?;
        self.left = self
            .left
            .checked_sub(piece.wire_len())
            .ok_or(WRONG_LENGTH)?;
        Poll::Ready(Ok(Some(piece)))
    }
}
