//! Connection of an HTTP client: its end, and its unread responses.
use std::cell::RefCell;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::call::{Call, CallConnection};
use crate::connection_info::ConnectionInfo;
use crate::metadata::Metadata;
use crate::request_budget::RequestQuota;
use crate::send_buffer::ByteBudget;
use crate::thread_state::ThreadState;

/// Most bytes that are read while the HTTP library does not read.
const AHEAD_BYTES: usize = 4096;

/// Connection that the HTTP library and a running call share, so that the call notices when the client closes it.
#[derive(Debug)]
pub(crate) struct SharedIo<T>(Rc<RefCell<Shared<T>>>);

#[derive(Debug)]
struct Shared<T> {
    io: T,
    /// Bytes that were read while the connection or its call waited.
    ahead: Bytes,
    /// Number of bytes read since [`SharedIo::take_read_bytes`].
    read_bytes: usize,
}

impl<T> Clone for SharedIo<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> SharedIo<T> {
    pub(crate) fn new(io: T) -> Self {
        Self(Rc::new(RefCell::new(Shared {
            io,
            ahead: Bytes::new(),
            read_bytes: 0,
        })))
    }

    /// Puts bytes back, so that the next read returns them first. They are copied, which frees their buffer.
    pub(crate) fn unread(&self, bytes: Bytes) {
        if !bytes.is_empty() {
            let ahead = &mut self.0.borrow_mut().ahead;
            *ahead = [bytes, std::mem::take(ahead)].concat().into();
        }
    }

    /// Becomes ready with true when there are bytes to read, or with false at the end of the connection.
    pub(crate) fn poll_fill(&self, cx: &mut Context<'_>) -> Poll<bool>
    where
        T: AsyncRead + Unpin,
    {
        self.0.borrow_mut().poll_fill(cx)
    }

    /// Reads more bytes behind the few that were put back. Ready with false at the end of the connection.
    pub(crate) fn poll_fill_more(&self, cx: &mut Context<'_>) -> Poll<bool>
    where
        T: AsyncRead + Unpin,
    {
        self.0.borrow_mut().poll_read_ahead(cx)
    }

    /// Returns the number of bytes that were read since the last call, without those that were read ahead.
    pub(super) fn take_read_bytes(&self) -> usize {
        std::mem::take(&mut self.0.borrow_mut().read_bytes)
    }
}

impl<T: AsyncRead + Unpin> Shared<T> {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if self.ahead.is_empty() {
            self.poll_read_ahead(cx)
        } else {
            Poll::Ready(true)
        }
    }

    /// Reads from the socket into `ahead`, which must be shorter than [`AHEAD_BYTES`]. Becomes ready with true after a
    /// read, or with false at the end of the connection.
    fn poll_read_ahead(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let mut bytes = [MaybeUninit::uninit(); AHEAD_BYTES];
        let mut buf = ReadBuf::uninit(&mut bytes[self.ahead.len()..]);
        let read = ready!(Pin::new(&mut self.io).poll_read(cx, &mut buf));
        if read.is_err() || buf.filled().is_empty() {
            return Poll::Ready(false);
        }
        self.ahead = [&self.ahead[..], buf.filled()].concat().into();
        Poll::Ready(true)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for SharedIo<T> {
    /// Returns the bytes that were read ahead first. Only when there are none does it read from the socket, and count
    /// the new bytes in `read_bytes`.
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut shared = self.0.borrow_mut();
        if !shared.ahead.is_empty() {
            let len = shared.ahead.len().min(buf.remaining());
            // The buffer is freed once its last byte has been split off.
            buf.put_slice(&shared.ahead.split_to(len));
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut shared.io).poll_read(cx, buf);
        shared.read_bytes = shared.read_bytes.wrapping_add(buf.filled().len() - before);
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for SharedIo<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.borrow_mut().io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.borrow_mut().io).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.borrow().io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().io).poll_shutdown(cx)
    }
}

/// Detects the end of a connection without taking data from its reader.
trait PollEnd {
    fn poll_end(&self, cx: &mut Context<'_>) -> Poll<()>;
}

impl<T: AsyncRead + Unpin> PollEnd for RefCell<Shared<T>> {
    /// Reads ahead until the connection ends, and is ready then. Stops reading once [`AHEAD_BYTES`] are buffered.
    fn poll_end(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut shared = self.borrow_mut();
        while shared.ahead.len() < AHEAD_BYTES {
            let is_open = ready!(shared.poll_read_ahead(cx));
            if !is_open {
                return Poll::Ready(());
            }
            // This read has consumed the socket's readiness, so the task must wake itself for hyper to see the new
            // bytes.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

/// State of a client's connection that its calls use.
#[derive(Clone)]
pub struct ClientConnection {
    /// `None` if the owner of the connection notices its end, and then drops the calls.
    io: Option<Rc<dyn PollEnd>>,
    connection: Rc<CallConnection>,
    requests: Rc<RequestQuota>,
}

impl ClientConnection {
    pub(crate) fn new<T>(io: &SharedIo<T>, info: Rc<ConnectionInfo>, thread: &ThreadState) -> Self
    where
        T: AsyncRead + Unpin + 'static,
    {
        Self {
            io: Some(io.0.clone()),
            requests: thread.new_request_quota(info.remote),
            connection: CallConnection::new(info, thread.new_connection_budget()),
        }
    }

    /// Creates the state for one stream of an HTTP/2 connection.
    pub(crate) fn for_stream(connection: Rc<CallConnection>, requests: Rc<RequestQuota>) -> Self {
        Self {
            io: None,
            connection,
            requests,
        }
    }

    /// Creates a call on this connection, without a certificate.
    pub(crate) fn new_call(&self, metadata: Metadata) -> Call {
        Call::new(&self.connection, metadata)
    }

    /// Returns the state for the call of a websocket, which reads the connection itself.
    pub(super) fn for_websocket(&self) -> Self {
        Self {
            io: None,
            ..self.clone()
        }
    }

    pub(crate) fn info(&self) -> &Rc<ConnectionInfo> {
        &self.connection.info
    }

    /// Returns true if the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        self.info().is_tls
    }

    /// Returns the memory that the connection's requests may use.
    pub fn requests(&self) -> &Rc<RequestQuota> {
        &self.requests
    }

    /// Returns the budget that counts the response bytes which the client has not read.
    pub fn unsent(&self) -> &Rc<ByteBudget> {
        &self.connection.unsent
    }

    /// Becomes ready when the client has closed its side of the connection. Stays pending for an HTTP/2 stream or a
    /// websocket, whose owner notices the end, and while `AHEAD_BYTES` of further input are unread.
    ///
    /// Source: Go 1.26 net/http/server.go `backgroundRead`, which then cancels the request.
    pub fn poll_end(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.io.as_ref().map_or(Poll::Pending, |io| io.poll_end(cx))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn end_is_noticed_and_no_byte_is_lost() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut io = SharedIo::new(server);
        let end = io.0.clone();
        client.write_all(b"abc").await.unwrap();
        for _ in 0..2 {
            let is_ended = poll_fn(|cx| Poll::Ready(end.poll_end(cx).is_ready())).await;
            assert!(!is_ended);
        }
        let mut read = [0; 3];
        io.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"abc");
        client.shutdown().await.unwrap();
        poll_fn(|cx| end.poll_end(cx)).await;
    }

    #[tokio::test]
    async fn end_is_noticed_behind_unread_bytes() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut io = SharedIo::new(server);
        io.unread(Bytes::from_static(b"ab"));
        client.write_all(b"c").await.unwrap();
        client.shutdown().await.unwrap();
        assert!(poll_fn(|cx| Poll::Ready(io.0.poll_end(cx).is_ready())).await);
        let mut read = Vec::new();
        io.read_to_end(&mut read).await.unwrap();
        assert_eq!(read, b"abc");
    }
}
