//! One chunk of a response, which may span many frames of its body.
//!
//! etcd sends each line of a stream as one chunk, and clients such as etcd3gw parse each chunk as a response. hyper would make a
//! chunk of each frame.
//!
//! Long lines bypass hyper, because it would need a whole line in memory to send it as one chunk.
//!
//! Source: RFC 9112, section 7.1.
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::buf::Chain;
use bytes::{Buf as _, Bytes};
use hyper::body::Body as _;
use tokio::io::AsyncWrite;

use crate::gateway::{BodyError, HttpBody};

/// Writer of a chunk that holds one frame at a time.
pub(super) struct ChunkWriter {
    /// The size line, the data and the final line break, as far as they are due.
    unwritten: Chain<Chain<Bytes, Bytes>, &'static [u8]>,
    /// Number of bytes that later frames must supply.
    left_bytes: usize,
}

impl ChunkWriter {
    /// Begins a chunk of `len` bytes with its first frame. Fails if that is longer.
    pub(super) fn new(len: usize, first: Bytes) -> Result<Self, BodyError> {
        Self::of_frame(format!("{len:X}\r\n").into(), first, len)
    }

    /// Prepares to write `data`, one frame of a chunk that still lacks `left_bytes`, and the line break if the frame
    /// completes the chunk. `size_line` is empty except for the first frame. Fails if `data` is longer than
    /// `left_bytes`.
    fn of_frame(size_line: Bytes, data: Bytes, left_bytes: usize) -> Result<Self, BodyError> {
        let left_bytes = left_bytes.checked_sub(data.len()).ok_or(BodyError)?;
        let end: &[u8] = if left_bytes == 0 { b"\r\n" } else { b"" };
        Ok(Self {
            unwritten: size_line.chain(data).chain(end),
            left_bytes,
        })
    }

    /// Writes and flushes the chunk, and takes its further frames from `body`. Fails if they do not add up to its length.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut (impl AsyncWrite + Unpin),
        body: &mut HttpBody,
    ) -> Poll<io::Result<()>> {
        loop {
            while self.unwritten.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 3];
                let count = self.unwritten.chunks_vectored(&mut slices);
                match ready!(Pin::new(&mut *io).poll_write_vectored(cx, &slices[..count]))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => self.unwritten.advance(written),
                }
            }
            ready!(Pin::new(&mut *io).poll_flush(cx))?;
            if self.left_bytes == 0 {
                return Poll::Ready(Ok(()));
            }
            let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(cx)) else {
                return Poll::Ready(Err(io::Error::other(BodyError)));
            };
            let frame = frame.map_err(io::Error::other)?;
            let data = frame.into_data().unwrap_or_default();
            *self =
                Self::of_frame(Bytes::new(), data, self.left_bytes).map_err(io::Error::other)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_must_add_up_to_the_announced_length() {
        for (len, expected) in [(3, None), (4, Some(b"4\r\nabcd\r\n".to_vec())), (5, None)] {
            let mut out = Vec::new();
            let mut body = HttpBody::full("cd");
            let mut chunk = ChunkWriter::new(len, "ab".into()).unwrap();
            let written =
                std::future::poll_fn(|cx| chunk.poll_write(cx, &mut out, &mut body)).await;
            assert_eq!(written.is_ok().then_some(out), expected);
        }
    }
}
