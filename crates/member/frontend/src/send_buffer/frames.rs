//! Turns a batch of messages into DATA frames without moving them: each header goes into the gap before its message.
use bytes::{Bytes, BytesMut};
use quorate_http2::{DataFrames, StreamId};

use crate::message::{GAP_BYTES, prefixed_len};

/// Returns the frames at the start of `batch`, which begins with a gap, as far as their messages are whole and have at
/// most `data_max` bytes together. Returns `None` if there is none, or if the headers cannot be written because the
/// memory is shared.
pub(super) fn leading_frames(
    batch: &mut Bytes,
    stream: StreamId,
    data_max: usize,
) -> Option<DataFrames> {
    if !has_header(batch) && batch.is_unique() {
        // Neither conversion copies or allocates, since nothing else refers to the bytes.
        let mut writable = BytesMut::from(std::mem::take(batch));
        write_headers(&mut writable, stream);
        *batch = writable.freeze();
    }
    let mut end = 0;
    let mut data_len = 0;
    while let Some(len) = whole_message_len(&batch[end..])
        && has_header(&batch[end..])
        && data_len + len <= data_max
    {
        end += GAP_BYTES + len;
        data_len += len;
    }
    (end > 0).then(|| DataFrames {
        bytes: batch.slice(..end),
        data_len,
    })
}

/// Writes a header before each whole message that fits one frame.
fn write_headers(mut batch: &mut [u8], stream: StreamId) {
    while let Some(len) = whole_message_len(batch) {
        if let Some(header) = DataFrames::header(stream, len) {
            batch[..GAP_BYTES].copy_from_slice(&header);
        }
        batch = &mut batch[GAP_BYTES + len..];
    }
}

/// Returns true if the gap at the start of `batch` is filled.
fn has_header(batch: &[u8]) -> bool {
    batch
        .first_chunk()
        .is_some_and(|gap| *gap != [0; GAP_BYTES])
}

/// Returns the length of the message after the first gap, with its prefix, if `batch` has all of it.
fn whole_message_len(batch: &[u8]) -> Option<usize> {
    let message = batch.get(GAP_BYTES..)?;
    prefixed_len(message).filter(|len| *len <= message.len())
}
