//! Detection of HTTP/2 and HTTP/1.x by the first bytes of a connection.
use std::io;

use bytes::BytesMut;
use quorate_http2::PREFACE;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Number of bytes that distinguish HTTP/2 from every HTTP/1.x request.
const DECIDING_BYTES: usize = b"PRI * HTTP/2".len();

/// Size of the first read, in bytes. It often has a whole small request.
const FIRST_READ_BYTES: usize = 4096;

/// Protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// HTTP/2 with prior knowledge: gRPC.
    Http2,
    /// HTTP/1.x, or bytes that its parser will reject.
    Http1,
}

/// Returns the protocol that begins with these bytes, or `None` if more are needed.
pub(crate) fn detect_protocol(first: &[u8]) -> Option<Protocol> {
    let known = first.len().min(DECIDING_BYTES);
    if first[..known] != PREFACE[..known] {
        return Some(Protocol::Http1);
    }
    (known == DECIDING_BYTES).then_some(Protocol::Http2)
}

/// Reads until the protocol is known. Returns it with the bytes read, or `None` if the client closes the connection before.
///
/// # Cancel safety
///
/// Not cancel safe: the bytes read so far are lost, so the connection must be dropped.
pub(crate) async fn detect<T: AsyncRead + Unpin>(
    io: &mut T,
) -> io::Result<Option<(Protocol, BytesMut)>> {
    let mut first = BytesMut::with_capacity(FIRST_READ_BYTES);
    loop {
        if io.read_buf(&mut first).await? == 0 {
            return Ok(None);
        }
        if let Some(protocol) = detect_protocol(&first) {
            return Ok(Some((protocol, first)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preface_is_http2_and_everything_else_http1() {
        assert_eq!(detect_protocol(PREFACE), Some(Protocol::Http2));
        assert_eq!(detect_protocol(b"PRI * HTTP/2"), Some(Protocol::Http2));
        assert_eq!(detect_protocol(b"PRI * HTTP/"), None);
        assert_eq!(detect_protocol(b""), None);
        for other in [
            &b"GET / HTTP/1.1\r\n"[..],
            b"P ",
            b"POST",
            b"PRI * HTTP/1",
            b"\x16\x03\x01",
            b"\0",
        ] {
            assert_eq!(detect_protocol(other), Some(Protocol::Http1), "{other:?}");
        }
    }

    #[test]
    fn detected_protocol_never_changes_with_more_bytes() {
        for text in [
            PREFACE,
            b"GET /health HTTP/1.1\r\n\r\n",
            b"PRI * HTTP/1.1 nonsense",
        ] {
            let protocol = detect_protocol(text);
            for cut in 0..=text.len() {
                assert!(detect_protocol(&text[..cut]).is_none_or(|v| Some(v) == protocol));
            }
        }
    }
}
