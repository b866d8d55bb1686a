//! Bodies of the responses of the v2 API and of the console, which count towards the budgets until they are sent.
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf as _, Bytes};
use hyper::body::{Body, Frame, SizeHint};
use quorate_frontend::Message;
use quorate_frontend::gateway::{BodyError, ClientConnection, HttpBody};
use quorate_frontend::message::MessageBuilder;
use quorate_frontend::message_reader::PREFIX_BYTES;
use quorate_frontend::send_buffer::SendBuf;

/// Size of the parts of a large body, in bytes. Smaller bodies are sent at once.
pub(super) const PART_BYTES: usize = 64 * 1024;

/// Turns bytes into a response body. A large one counts towards the unread responses of the connection.
pub(super) fn body(client: &ClientConnection, bytes: Vec<u8>) -> HttpBody {
    if bytes.len() <= PART_BYTES {
        return HttpBody::full(bytes);
    }
    large_body(client, to_message(bytes))
}

/// Wraps the bytes of a response in one [`Message`], which can hold a memory permit. This adds a gRPC length prefix,
/// which `large_body` skips again.
pub(super) fn to_message(bytes: Vec<u8>) -> Message {
    let mut message = MessageBuilder::with_capacity(0);
    message.begin(bytes.len());
    message.append_shared(&bytes.into());
    message.finish()
}

/// Returns a body with the bytes of a message, which keeps its reserved memory until it is sent.
pub(super) fn large_body(client: &ClientConnection, message: Message) -> HttpBody {
    let mut bytes = SendBuf::new(message, client.unsent());
    bytes.advance(PREFIX_BYTES);
    HttpBody::Other(Box::pin(LargeBody(bytes)))
}

struct LargeBody(SendBuf);

impl Body for LargeBody {
    type Data = Bytes;
    type Error = BodyError;

    /// Yields the next part of the body, of at most `PART_BYTES`.
    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let bytes = &mut self.get_mut().0;
        // The part is copied, so that the last ones do not keep the whole body in memory.
        let chunk = bytes.chunk();
        let part_len = chunk.len().min(PART_BYTES);
        let part = Bytes::copy_from_slice(&chunk[..part_len]);
        bytes.advance(part_len);
        if part.is_empty() {
            return Poll::Ready(None);
        }
        Poll::Ready(Some(Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        !self.0.has_remaining()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.remaining() as u64)
    }
}
