//! The first message of a client, and the server name (SNI) in it.
//!
//! Differs from Go, which accepts any text as the name. `rustls` rejects all that is no host name or address, and has no option
//! for that. The message cannot be repaired either, since both sides sign its bytes.
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::PeerMisbehaved::ServerNameMustContainOneHostName;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

/// Largest number of bytes that are kept for the search of a rejected name.
const KEPT_BYTES_MAX: usize = 4096;
/// Largest number of bytes of a rejected name that are logged.
const NAME_BYTES_MAX: usize = 300;

/// Reads the first message of a client, and stores the name that it asks for in `server_name`, also if that name is rejected.
///
/// # Cancel safety
///
/// Dropping it closes the connection.
pub(crate) async fn read_hello<IO: AsyncRead + AsyncWrite + Unpin>(
    io: IO,
    server_name: &mut String,
) -> io::Result<StartHandshake<IO>> {
    let mut kept = Vec::new();
    let recorder = Recorder {
        io,
        kept: &mut kept,
    };
    let result = LazyConfigAcceptor::new(Acceptor::default(), recorder).await;
    let error = match result.map(|start| StartHandshake::from_parts(start.accepted, start.io.io)) {
        Ok(start) => {
            server_name.push_str(start.client_hello().server_name().unwrap_or(""));
            return Ok(start);
        }
        Err(error) => error,
    };
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
    if cause != Some(&rustls::Error::from(ServerNameMustContainOneHostName)) {
        return Err(error);
    }
    let name = find_server_name(&kept).unwrap_or_default();
    *server_name = String::from_utf8_lossy(name.get(..NAME_BYTES_MAX).unwrap_or(name)).into_owned();
    let text = format!(
        "tls: the server name (SNI) {server_name:?} is not a valid host name; configure the client to send a host name without a port (in HAProxy: sni req.hdr(host),field(1,:))"
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, text))
}

/// Returns the server name of a `ClientHello`, if it lies in the first record.
///
/// Source: RFC 8446, sections 4.1.2 and 5.1; RFC 6066, section 3.
pub(crate) fn find_server_name(bytes: &[u8]) -> Option<&[u8]> {
    // Type and version of the record come before its length.
    let (len, record) = bytes.get(3..)?.split_first_chunk()?;
    let record = record
        .get(..u16::from_be_bytes(*len).into())
        .unwrap_or(record);
    // Type, length, version and random number of the message come before the session id, the suites and the compressions.
    let mut rest = record.get(4 + 2 + 32..)?;
    for len_bytes in [1, 2, 1] {
        rest = split_vector(rest, len_bytes)?.1;
    }
    let mut extensions = rest.get(2..)?;
    loop {
        let (kind, rest) = extensions.split_first_chunk()?;
        let (data, rest) = split_vector(rest, 2)?;
        if *kind == [0, 0] {
            // The length of the list and the type of the name come first.
            return Some(split_vector(data.get(3..)?, 2)?.0);
        }
        extensions = rest;
    }
}

/// Splits off a vector that begins with its length, and returns its contents and the rest.
fn split_vector(bytes: &[u8], len_bytes: usize) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_at_checked(len_bytes)?;
    rest.split_at_checked(
        len.iter()
            .fold(0, |len, byte| len << 8 | usize::from(*byte)),
    )
}

/// A connection that keeps a copy of the first bytes that are read.
struct Recorder<'a, IO> {
    io: IO,
    kept: &'a mut Vec<u8>,
}

impl<IO: AsyncRead + Unpin> AsyncRead for Recorder<'_, IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        let room = KEPT_BYTES_MAX - self.kept.len();
        self.kept.extend(buf.filled()[before..].iter().take(room));
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for Recorder<'_, IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
