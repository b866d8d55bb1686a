//! The connection as the websocket library sees it.
use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::gateway::SharedIo;

/// Connection that takes no bytes while a long frame is open, so that the library's pongs wait for the end of that frame.
///
/// It wakes nobody then. The writer of the frame flushes the library afterwards.
pub(super) struct LibraryIo<T> {
    io: SharedIo<T>,
    is_frame_open: Rc<Cell<bool>>,
}

impl<T> LibraryIo<T> {
    pub(super) fn new(io: SharedIo<T>, is_frame_open: Rc<Cell<bool>>) -> Self {
        Self { io, is_frame_open }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for LibraryIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for LibraryIo<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_frame_open.get() {
            return Poll::Pending;
        }
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
