//! An established connection, with or without TLS.
use std::fmt;
use std::io::{self, IoSlice, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate_tls::{ClientTls, ServerStream, ServerTls, common_name, go_error_text};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::ConnectionCommon;

use crate::read_ahead::ReadAhead;
use crate::socket::Socket;

/// An established connection. With TLS, written bytes may wait in it until it is flushed, and errors have the words of Go.
#[derive(Debug)]
pub struct Stream {
    kind: Kind,
    /// Exists if the client's certificate can be revoked. Reads fail from then on.
    revocation: Option<Revocation>,
}

/// Ready with the reason once a certificate is revoked.
struct Revocation(Pin<Box<dyn Future<Output = String> + Send + Sync>>);

impl fmt::Debug for Revocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Revocation")
    }
}

#[derive(Debug)]
enum Kind {
    Plain(Socket),
    Tls(Box<TlsStream<ReadAhead>>),
}

impl From<Socket> for Stream {
    fn from(socket: Socket) -> Self {
        Self {
            kind: Kind::Plain(socket),
            revocation: None,
        }
    }
}

impl Stream {
    /// Performs the TLS handshake as a client. `host` is the name or the address of the server.
    ///
    /// # Errors
    ///
    /// If the handshake fails or takes too long.
    ///
    /// # Cancel safety
    ///
    /// Dropping it closes the connection.
    pub async fn connect_tls(socket: Socket, tls: &ClientTls, host: &str) -> io::Result<Self> {
        let stream = tls.connect(host, ReadAhead::new(socket)).await;
        stream.map(Self::tls).map_err(in_go_words)
    }

    fn tls(stream: impl Into<TlsStream<ReadAhead>>) -> Self {
        Self {
            kind: Kind::Tls(Box::new(stream.into())),
            revocation: None,
        }
    }

    /// Returns the stream of a client that `tls` has accepted.
    pub(crate) fn accepted(stream: ServerStream<ReadAhead>, tls: &ServerTls) -> Self {
        let revocation = tls.revocation_of(stream.get_ref().1);
        Self {
            revocation: revocation.map(|future| Revocation(Box::pin(future))),
            ..Self::tls(stream)
        }
    }

    /// Fails once the client's certificate is revoked. Until then, the task is woken for each check.
    fn check_revocation(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let Some(revocation) = &mut self.revocation else {
            return Ok(());
        };
        let Poll::Ready(reason) = revocation.0.as_mut().poll(cx) else {
            return Ok(());
        };
        // Later reads fail too.
        revocation.0 = Box::pin(std::future::ready(reason.clone()));
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason))
    }

    /// Returns true if the connection uses TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        matches!(self.kind, Kind::Tls(_))
    }

    /// Returns the common name of the verified certificate of an accepted client, or `None` if it has shown none.
    #[must_use]
    pub fn common_name(&self) -> Option<String> {
        match &self.kind {
            Kind::Tls(stream) => match &**stream {
                TlsStream::Server(stream) => common_name(stream.get_ref().1),
                TlsStream::Client(_) => None,
            },
            Kind::Plain(_) => None,
        }
    }

    /// Returns true if written bytes wait for a flush.
    #[must_use]
    pub fn needs_flush(&self) -> bool {
        match &self.kind {
            Kind::Plain(_) => false,
            Kind::Tls(stream) => stream.get_ref().1.wants_write(),
        }
    }

    /// Writes without waiting, on any thread. Returns the number of bytes taken.
    ///
    /// # Errors
    ///
    /// Those of the socket; `WouldBlock` if it is full and no byte was taken.
    pub fn try_write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match &mut self.kind {
            Kind::Plain(socket) => socket.try_write_vectored(slices),
            Kind::Tls(stream) => match &mut **stream {
                TlsStream::Server(stream) => {
                    let (io, session) = stream.get_mut();
                    try_write_tls(&io.socket, session, slices)
                }
                TlsStream::Client(stream) => {
                    let (io, session) = stream.get_mut();
                    try_write_tls(&io.socket, session, slices)
                }
            },
        }
    }
}

/// Encrypts `slices`, and writes as much as the socket takes without waiting. Returns the number of plaintext bytes
/// that the session took; some may still wait for a flush.
fn try_write_tls<Side>(
    mut socket: &Socket,
    session: &mut ConnectionCommon<Side>,
    slices: &[IoSlice<'_>],
) -> io::Result<usize> {
    let taken = session.writer().write_vectored(slices)?;
    while session.wants_write() {
        match session.write_tls(&mut socket) {
            Ok(1..) => {}
            Err(error) if taken == 0 => return Err(error),
            // The session has taken the bytes, so the write succeeds. The next flush reports a lasting error.
            _ => break,
        }
    }
    Ok(taken)
}

/// Replaces the text of a TLS error by the text that Go has for it.
fn in_go_words(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), go_error_text(&error))
}

impl AsyncRead for Stream {
    /// Reads from the connection. TLS errors get the texts that Go has for them.
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check_revocation(cx)?;
        let stream = match &mut this.kind {
            Kind::Plain(socket) => return Pin::new(socket).poll_read(cx, buffer),
            Kind::Tls(stream) => stream,
        };
        Poll::Ready(match ready!(Pin::new(stream).poll_read(cx, buffer)) {
            // Many clients close their socket without a TLS `close_notify`, so this counts as a normal end. HTTP
            // notices by itself if a message is incomplete.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            read => read.map_err(in_go_words),
        })
    }
}

/// Evaluates an expression with the stream of either kind.
macro_rules! with_stream {
    ($stream:expr, $name:ident => $body:expr) => {
        match &mut $stream.get_mut().kind {
            Kind::Plain($name) => $body,
            Kind::Tls($name) => $body,
        }
    };
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        with_stream!(self, stream => Pin::new(stream).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        with_stream!(self, stream => Pin::new(stream).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_stream!(self, stream => Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_stream!(self, stream => Pin::new(stream).poll_shutdown(cx))
    }
}
