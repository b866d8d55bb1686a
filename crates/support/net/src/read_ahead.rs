//! A socket with a read buffer that exists only while much data arrives.
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use crate::socket::Socket;

/// Size of the buffer, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// The socket below TLS. `rustls` reads 4 KiB at a time, which would be a system call each. An idle connection has no buffer.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    pub(crate) socket: Socket,
    buffer: Vec<u8>,
    /// Bytes of `buffer` that were passed on. **Invariant:** `consumed <= buffer.len()`.
    consumed: usize,
    /// True if the last read from the socket got all that it had room for, so that more is probably waiting.
    was_full: bool,
}

impl ReadAhead {
    pub(crate) fn new(socket: Socket) -> Self {
        Self {
            socket,
            buffer: Vec::new(),
            consumed: 0,
            was_full: false,
        }
    }
}

impl AsyncRead for ReadAhead {
    /// Passes on buffered bytes, or reads from the socket. If the last read filled its destination, more data is
    /// probably waiting, and is read into a new large buffer. Otherwise the read goes directly into `out`.
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.buffer.is_empty() {
            let expects_more = std::mem::take(&mut this.was_full);
            if !expects_more {
                ready!(Pin::new(&mut this.socket).poll_read(cx, out))?;
                this.was_full = out.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            let mut buffer = Vec::with_capacity(BUFFER_BYTES);
            ready!(pin!(this.socket.read_buf(&mut buffer)).poll(cx))?;
            this.was_full = buffer.len() == buffer.capacity();
            this.buffer = buffer;
        }
        let rest = &this.buffer[this.consumed..];
        let count = rest.len().min(out.remaining());
        out.put_slice(&rest[..count]);
        this.consumed += count;
        if this.consumed == this.buffer.len() {
            this.buffer = Vec::new();
            this.consumed = 0;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAhead {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
