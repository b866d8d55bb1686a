//! Length of a large response as JSON, which its chunk or its websocket frame must announce.
use std::future::poll_fn;

use bytes::Buf as _;
use quorate_proto::MessageDescriptor;

use super::json_writer::{JsonWriter, Malformed};
use super::response::MALFORMED;
use crate::message::Message;
use crate::message_reader::PREFIX_BYTES;
use crate::remainder::Remainder;
use crate::send_buffer::{ByteBudget, SendBuf};
use crate::status::Status;

/// Returns the length as JSON of the message that begins with `head`. Reads all of `remainder`, a piece at a time.
///
/// # Cancel safety
///
/// Safe: dropping it stops the read.
pub(super) async fn json_len(
    descriptor: &'static MessageDescriptor,
    head: &Message,
    remainder: &dyn Remainder,
) -> Result<usize, Status> {
    // Nothing here waits for the client, so nothing counts as unsent.
    let uncounted = ByteBudget::new(None);
    let mut opening = String::new();
    let body_len = head.body_len() + remainder.wire_len();
    let mut writer = JsonWriter::new(descriptor, body_len, &mut opening);
    let mut len = opening.len();
    let mut source = SendBuf::new(head.clone(), &uncounted);
    source.advance(PREFIX_BYTES);
    let mut pieces = remainder.start();
    loop {
        let (piece_len, is_complete) = writer.skip(&mut source).map_err(|Malformed| MALFORMED)?;
        len += piece_len;
        if is_complete {
            return Ok(len);
        }
        drop(source);
        let piece = poll_fn(|cx| pieces.poll_next(cx, &uncounted)).await?;
        source = SendBuf::new(piece.ok_or(MALFORMED)?, &uncounted);
    }
}
