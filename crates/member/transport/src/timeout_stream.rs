//! Sockets with write timeouts and direct writes.
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use quorate_net::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::codec::Chunks;
use crate::timeout::TimeLimit;

/// Maximum number of buffers per vectored write.
const SLICES_MAX: usize = 64;

/// Connection that fails if a write is blocked for too long.
pub(crate) struct TimeoutStream {
    deferred_eof: Arc<DeferredEof>,
    shared_writer: Arc<SharedWriter>,
    write_timeout: WriteTimeout,
}

impl TimeoutStream {
    /// Wraps an established connection. `stall_max` is the longest time for which a write may be blocked.
    pub(crate) fn new(stream: Stream, stall_max: Duration) -> Self {
        Self {
            deferred_eof: Arc::default(),
            shared_writer: Arc::new(SharedWriter(Mutex::new(SharedWriterState {
                stream,
                is_http_idle: false,
                unwritten: Chunks::default(),
            }))),
            write_timeout: WriteTimeout::new(stall_max),
        }
    }

    /// Returns the state that delays the end of the input.
    pub(crate) fn deferred_eof(&self) -> Arc<DeferredEof> {
        Arc::clone(&self.deferred_eof)
    }

    /// Returns the writer that can bypass the HTTP library.
    pub(crate) fn shared_writer(&self) -> Arc<SharedWriter> {
        Arc::clone(&self.shared_writer)
    }
}

/// Delays the end of the input (EOF) while a short response is being prepared.
///
/// A client may close its sending side after a request and still wait for the response. The HTTP library closes the connection at
/// EOF. This is right for a stream of messages, because the peer is gone. For a short response, the EOF is passed on only after
/// the response is ready.
#[derive(Default)]
pub(crate) struct DeferredEof(Mutex<DeferredEofState>);

#[derive(Default)]
struct DeferredEofState {
    is_deferred: bool,
    /// Task that waits for the EOF.
    read_waker: Option<Waker>,
}

/// Delays the EOF until it is dropped.
pub(crate) struct DeferEofGuard(Arc<DeferredEof>);

impl DeferEofGuard {
    pub(crate) fn begin(deferred_eof: &Arc<DeferredEof>) -> Self {
        deferred_eof.0.lock().is_deferred = true;
        Self(Arc::clone(deferred_eof))
    }
}

impl Drop for DeferEofGuard {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.is_deferred = false;
        if let Some(reader) = state.read_waker.take() {
            reader.wake();
        }
    }
}

/// Time limit for blocked writes.
pub(crate) struct WriteTimeout {
    stall_max: Duration,
    /// Runs while a write is blocked.
    stalled: Option<TimeLimit>,
}

impl WriteTimeout {
    pub(crate) fn new(stall_max: Duration) -> Self {
        Self {
            stall_max,
            stalled: None,
        }
    }

    /// Passes on `written`, the result of polling a write, or returns a timeout error if writes have been blocked for
    /// too long.
    pub(crate) fn check_timeout<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        let stall_max = self.stall_max;
        let stalled = self
            .stalled
            .get_or_insert_with(|| TimeLimit::new(stall_max));
        std::task::ready!(Pin::new(stalled).poll(cx));
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "the peer stopped reading",
        )))
    }
}

impl AsyncRead for TimeoutStream {
    /// Reads without a time limit. At the end of the stream, stays pending while a `DeferEofGuard` exists.
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buf.filled().len();
        std::task::ready!(Pin::new(&mut self.shared_writer.0.lock().stream).poll_read(cx, buf))?;
        let is_eof = buf.filled().len() == filled_before && buf.remaining() > 0;
        if is_eof {
            let mut state = self.deferred_eof.0.lock();
            if state.is_deferred {
                state.read_waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TimeoutStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.shared_writer.0.lock().stream).poll_write(cx, buf);
        self.write_timeout.check_timeout(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written =
            Pin::new(&mut self.shared_writer.0.lock().stream).poll_write_vectored(cx, bufs);
        self.write_timeout.check_timeout(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Flushes the connection. A completed flush also allows direct writes again.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.shared_writer.0.lock();
        let flushed = Pin::new(&mut state.stream).poll_flush(cx);
        // The HTTP library flushes only after it has written all its data, so a direct write can no longer land in the
        // middle.
        state.is_http_idle |= flushed.is_ready();
        drop(state);
        self.write_timeout.check_timeout(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.shared_writer.0.lock().stream).poll_shutdown(cx);
        self.write_timeout.check_timeout(cx, closed)
    }
}

/// Sending side of a connection, shared by the HTTP library and by threads that send messages. After the head of a stream is
/// written, a thread can write a message directly, without waking another one.
pub(crate) struct SharedWriter(Mutex<SharedWriterState>);

struct SharedWriterState {
    /// The whole connection, since both directions of TLS share their state.
    stream: Stream,
    /// True if the HTTP library has written all its data.
    is_http_idle: bool,
    /// Rest of a direct write that was only partly written. **Invariant:** while this is not empty, the HTTP library gets no
    /// data, because its bytes would end up in the middle.
    unwritten: Chunks,
}

impl SharedWriter {
    /// Stops direct writes until the HTTP library has flushed its next data. Returns false, and changes nothing, if a
    /// direct write must be finished first.
    pub(crate) fn begin_http_write(&self) -> bool {
        let mut state = self.0.lock();
        let is_free = !state.unwritten.has_remaining();
        if is_free {
            state.is_http_idle = false;
        }
        is_free
    }

    /// Returns true if a direct write is not finished.
    pub(crate) fn has_unwritten(&self) -> bool {
        let state = self.0.lock();
        state.unwritten.has_remaining() || state.stream.needs_flush()
    }

    /// Writes the bytes from `make` directly, as a chunk of a chunked body. Returns `None`, without calling `make`, if the HTTP
    /// library is writing or a direct write is not finished. Otherwise returns the number of bytes, and true if all were
    /// written. If not, the caller must ensure that [`SharedWriter::poll_unwritten`] writes the rest.
    pub(crate) fn try_write_chunk(&self, make: impl FnOnce() -> Chunks) -> Option<(usize, bool)> {
        let mut state = self.0.lock();
        if !state.is_http_idle || state.unwritten.has_remaining() {
            return None;
        }
        let payload = make();
        let payload_bytes = payload.remaining();
        state.unwritten = encode_chunk(payload);
        // An error is ignored here. It occurs again in the task that can close the connection.
        let is_done = state.try_write_unwritten().unwrap_or(false);
        Some((payload_bytes, is_done))
    }

    /// Writes the rest of a direct write. Ready when everything is written, or with an error when the write is blocked for too
    /// long.
    pub(crate) fn poll_unwritten(
        &self,
        cx: &mut Context<'_>,
        write_timeout: &mut WriteTimeout,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        let SharedWriterState {
            stream, unwritten, ..
        } = &mut *state;
        while unwritten.has_remaining() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = unwritten.chunks_vectored(&mut slices);
            let written = Pin::new(&mut *stream).poll_write_vectored(cx, &slices[..count]);
            match std::task::ready!(write_timeout.check_timeout(cx, written))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => unwritten.advance(written),
            }
        }
        let flushed = Pin::new(stream).poll_flush(cx);
        write_timeout.check_timeout(cx, flushed)
    }
}

impl SharedWriterState {
    /// Writes as much of `unwritten` as possible without blocking. Returns true if nothing is left, also in the TLS
    /// buffer.
    fn try_write_unwritten(&mut self) -> io::Result<bool> {
        let Self {
            stream, unwritten, ..
        } = self;
        while unwritten.has_remaining() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = unwritten.chunks_vectored(&mut slices);
            let written = stream.try_write_vectored(&slices[..count])?;
            unwritten.advance(written);
            if written == 0 {
                return Ok(false);
            }
        }
        Ok(!stream.needs_flush())
    }
}

/// Encodes a chunk of a chunked HTTP body. Source: RFC 9112 section 7.1.
fn encode_chunk(mut piece: Chunks) -> Chunks {
    let head = format!("{:X}\r\n", piece.remaining());
    piece.push_front(head.into());
    piece.push(Bytes::from_static(b"\r\n"));
    piece
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    async fn pair() -> (TimeoutStream, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let here = TcpStream::connect(listener.local_addr().unwrap()).await;
        let there = listener.accept().await.unwrap().0;
        let patience = Duration::from_secs(60);
        let here = quorate_net::Socket::Tcp(here.unwrap());
        (TimeoutStream::new(here.into(), patience), there)
    }

    #[tokio::test]
    async fn direct_write_needs_an_idle_http_library() {
        let (mut here, mut there) = pair().await;
        let writer = here.shared_writer();
        let piece = || Chunks::from(Bytes::from_static(b"0123456789abcdef!"));
        assert_eq!(
            writer.try_write_chunk(piece),
            None,
            "its head is not written yet"
        );
        here.write_all(b"head ").await.unwrap();
        here.flush().await.unwrap();
        assert_eq!(writer.try_write_chunk(piece), Some((17, true)));
        assert!(writer.begin_http_write());
        assert_eq!(writer.try_write_chunk(piece), None);
        here.write_all(b"more ").await.unwrap();
        here.flush().await.unwrap();
        assert_eq!(writer.try_write_chunk(piece), Some((17, true)));
        drop((here, writer));
        let mut all = Vec::new();
        there.read_to_end(&mut all).await.unwrap();
        let framed = "11\r\n0123456789abcdef!\r\n";
        assert_eq!(all, format!("head {framed}more {framed}").as_bytes());
    }

    #[tokio::test]
    async fn partial_direct_write_is_finished_before_other_data() {
        let (mut here, mut there) = pair().await;
        let writer = here.shared_writer();
        here.flush().await.unwrap();
        let large = Bytes::from(vec![b'x'; 64 << 20]);
        let piece = || Chunks::from(large.clone());
        assert_eq!(writer.try_write_chunk(piece), Some((large.len(), false)));
        assert!(!writer.begin_http_write());
        assert_eq!(writer.try_write_chunk(piece), None);
        let reading = async {
            let mut all = Vec::new();
            there.read_to_end(&mut all).await.unwrap();
            all.len()
        };
        let writing = async {
            let mut patience = WriteTimeout::new(Duration::from_secs(60));
            std::future::poll_fn(|cx| writer.poll_unwritten(cx, &mut patience))
                .await
                .unwrap();
            assert!(writer.begin_http_write());
            here.write_all(b"end").await.unwrap();
            drop((here, writer));
        };
        let (read, ()) = tokio::join!(reading, writing);
        assert_eq!(read, "4000000\r\n\r\n".len() + large.len() + "end".len());
    }
}
