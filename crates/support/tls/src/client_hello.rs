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
    let error = match result {
        Ok(start) => {
            // The handshake continues without the recorder.
            let Recorder { io, .. } = start.io;
            let start = StartHandshake::from_parts(start.accepted, io);
            server_name.push_str(start.client_hello().server_name().unwrap_or(""));
            return Ok(start);
        }
        Err(error) => error,
    };
    // `rustls` does not say which name it has rejected, so the name is searched for in the recorded bytes.
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
    if cause != Some(&rustls::Error::from(ServerNameMustContainOneHostName)) {
        return Err(error);
    }
    let name = find_server_name(&kept).unwrap_or_default();
    let name = name.get(..NAME_BYTES_MAX).unwrap_or(name);
    *server_name = String::from_utf8_lossy(name).into_owned();
    let text = format!(
        "tls: the server name (SNI) {server_name:?} is not a valid host name; configure the client to send a host name without a port (in HAProxy: sni req.hdr(host),field(1,:))"
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, text))
}

/// Returns the server name of a `ClientHello`, if it lies in the first record.
///
/// Source: RFC 8446, sections 4.1.2 and 5.1; RFC 6066, section 3.
pub(crate) fn find_server_name(bytes: &[u8]) -> Option<&[u8]> {
    const SERVER_NAME_EXTENSION: [u8; 2] = [0, 0];
    // Type and version of the record come before its length. The record may be truncated.
    let (record_len, record) = bytes.get(3..)?.split_first_chunk()?;
    let record_len = usize::from(u16::from_be_bytes(*record_len));
    let record = record.get(..record_len).unwrap_or(record);
    // The message begins with its type and length (4 bytes), its version (2) and a random number (32).
    let rest = record.get(4 + 2 + 32..)?;
    let (_session_id, rest) = split_vector(rest, 1)?;
    let (_cipher_suites, rest) = split_vector(rest, 2)?;
    let (_compression_methods, rest) = split_vector(rest, 1)?;
    let (_extensions_len, mut extensions) = rest.split_at_checked(2)?;
    loop {
        let (kind, rest) = extensions.split_first_chunk()?;
        let (data, rest) = split_vector(rest, 2)?;
        if *kind == SERVER_NAME_EXTENSION {
            // The length of the list and the type of the name come first.
            let (name, _) = split_vector(data.get(3..)?, 2)?;
            return Some(name);
        }
        extensions = rest;
    }
}

/// Splits off a vector that begins with its length in `len_bytes` big-endian bytes, and returns its contents and the rest.
fn split_vector(bytes: &[u8], len_bytes: usize) -> Option<(&[u8], &[u8])> {
    let (encoded_len, rest) = bytes.split_at_checked(len_bytes)?;
    let len = encoded_len
        .iter()
        .fold(0, |len, byte| len << 8 | usize::from(*byte));
    rest.split_at_checked(len)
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
