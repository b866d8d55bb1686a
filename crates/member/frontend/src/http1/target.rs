//! Rewrites the requests that Go's server takes and hyper does not. It escapes characters of the target, such as JSON quotes in
//! a v2 query, and joins the lines of a folded header field.
//!
//! hyper responds to such a request by itself, so the bytes must change before it reads them. A read therefore ends with
//! the header of a request, and hyper's own verdict on that header says how long the body is.
use std::borrow::Cow;
use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

use crate::gateway::SharedIo;

/// Part of a request to which the next byte of a connection belongs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Position {
    /// The method, or the empty lines that may precede it.
    #[default]
    Method,
    Target,
    /// The rest of the header, up to an empty line.
    Fields {
        is_line_empty: bool,
    },
    /// A body with this many bytes left, at least 1.
    Body(u64),
    /// The line before a chunk, with the size so far.
    ChunkSize {
        size: u64,
        has_size_ended: bool,
    },
    /// A chunk with this many bytes left, its line end included.
    Chunk(u64),
    Trailers {
        is_line_empty: bool,
    },
}

impl Position {
    const CHUNK_SIZE: Self = Self::ChunkSize {
        size: 0,
        has_size_ended: false,
    };

    /// Returns the position after a header whose body has this length; `None` means chunks.
    pub(super) fn of_body(length: Option<u64>) -> Self {
        match length {
            Some(0) => Self::Method,
            Some(length) => Self::Body(length),
            None => Self::CHUNK_SIZE,
        }
    }

    /// Advances the position over `bytes`, and stops early after the end of a header, before a byte that needs an
    /// escape, or before a line end that is or may be a fold. Returns the number of bytes passed.
    fn advance(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            match *self {
                Self::Target if needs_escape(byte) => return at,
                Self::Fields {
                    is_line_empty: false,
                } if after_line_end(&bytes[at..]).is_some_and(may_continue_field) => return at,
                Self::Fields {
                    is_line_empty: true,
                } if byte == b'\n' => {
                    *self = Self::Method;
                    return at + 1;
                }
                Self::Body(left) | Self::Chunk(left) => {
                    let data_len = usize::try_from(left).unwrap_or(usize::MAX);
                    let skipped = data_len.min(bytes.len() - at);
                    *self = self.with_data_left(left - skipped as u64);
                    at += skipped;
                }
                in_line => {
                    *self = in_line.after(byte);
                    at += 1;
                }
            }
        }
        at
    }

    /// Returns the position in this body or chunk at which `left` bytes remain, or the one after its end if none do.
    fn with_data_left(self, left: u64) -> Self {
        match self {
            Self::Chunk(_) if left == 0 => Self::CHUNK_SIZE,
            Self::Chunk(_) => Self::Chunk(left),
            _ => Self::of_body(Some(left)),
        }
    }

    /// Returns the position after one byte of a line. Malformed lines do not matter, since hyper ends the connection.
    fn after(self, byte: u8) -> Self {
        let is_empty_after = |was_empty| byte == b'\n' || (was_empty && byte == b'\r');
        match self {
            Self::Method if byte == b' ' => Self::Target,
            Self::Target if byte <= b' ' => Self::Fields {
                is_line_empty: false,
            },
            Self::Fields { is_line_empty } => Self::Fields {
                is_line_empty: is_empty_after(is_line_empty),
            },
            Self::ChunkSize { size: 0, .. } if byte == b'\n' => Self::Trailers {
                is_line_empty: true,
            },
            // Two bytes of line end follow the data.
            Self::ChunkSize { size, .. } if byte == b'\n' => Self::Chunk(size.saturating_add(2)),
            Self::ChunkSize {
                size,
                has_size_ended: false,
            } => {
                let digit = char::from(byte).to_digit(16).map(u64::from);
                Self::ChunkSize {
                    size: digit.map_or(size, |digit| size.saturating_mul(16) | digit),
                    has_size_ended: digit.is_none(),
                }
            }
            Self::Trailers {
                is_line_empty: true,
            } if byte == b'\n' => Self::Method,
            Self::Trailers { is_line_empty } => Self::Trailers {
                is_line_empty: is_empty_after(is_line_empty),
            },
            unchanged => unchanged,
        }
    }
}

/// Returns the bytes after the line end that `bytes` begin with, or `None` if they begin with none. The line end may be
/// incomplete.
fn after_line_end(bytes: &[u8]) -> Option<&[u8]> {
    match bytes {
        [b'\r', b'\n', rest @ ..] | [b'\n', rest @ ..] => Some(rest),
        [b'\r'] => Some(&[]),
        _ => None,
    }
}

/// Returns true if a line continues the field before it, or if too little of it is known to tell.
///
/// Source: RFC 9112, section 5.2; Go 1.26 net/textproto/reader.go `readContinuedLineSlice`.
fn may_continue_field(line: &[u8]) -> bool {
    line.first().is_none_or(is_blank)
}

fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

/// Returns the bytes at which [`Position::advance`] has stopped, with their beginning in a form that hyper accepts.
fn rewrite(position: Position, bytes: &[u8]) -> Vec<u8> {
    match (position, after_line_end(bytes)) {
        (Position::Target, _) => {
            let target_len = bytes.iter().take_while(|byte| **byte > b' ').count();
            let (target, after_target) = bytes.split_at(target_len);
            [&escape_target(target), after_target].concat()
        }
        (Position::Fields { .. }, Some(line)) if !line.is_empty() => {
            let indent = line.iter().take_while(|byte| is_blank(byte)).count();
            [b" ", &line[indent..]].concat()
        }
        _ => bytes.to_vec(),
    }
}

/// Returns true for the bytes that hyper rejects in a path or a query, and for `#`, at which it would cut the target.
///
/// Source: Go 1.26 net/url/url.go `ParseRequestURI`, which rejects only control characters and knows no fragment.
fn needs_escape(byte: u8) -> bool {
    matches!(byte, b'"' | b'#' | b'<' | b'>' | b'`' | 0x80..)
}

/// Percent-encodes the bytes of a request target that hyper would not accept. The meaning of the target stays the same.
pub(crate) fn escape_target(target: &[u8]) -> Cow<'_, [u8]> {
    if !target.iter().copied().any(needs_escape) {
        return Cow::Borrowed(target);
    }
    let mut escaped = Vec::with_capacity(target.len());
    for &byte in target {
        match needs_escape(byte) {
            true => escaped.extend(format!("%{byte:02X}").bytes()),
            false => escaped.push(byte),
        }
    }
    Cow::Owned(escaped)
}

/// Reads from a connection, rewrites the bytes that hyper would not accept, and advances `position`. A read never extends
/// beyond the end of a header.
pub(super) fn poll_read<T: AsyncRead + Unpin>(
    io: &mut SharedIo<T>,
    position: &Cell<Position>,
    cx: &mut Context<'_>,
    buf: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    let start = buf.filled().len();
    loop {
        ready!(Pin::new(&mut *io).poll_read(cx, buf))?;
        let received = &buf.filled()[start..];
        let mut next = position.get();
        let passed_len = next.advance(received);
        position.set(next);
        let held_back = &received[passed_len..];
        if held_back.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let needs_next_byte = after_line_end(held_back).is_some_and(<[u8]>::is_empty);
        if needs_next_byte && passed_len == 0 && buf.remaining() == 0 {
            // The header has reached its size limit, which leaves no room for a fold.
            position.set(held_back.iter().copied().fold(next, Position::after));
            return Poll::Ready(Ok(()));
        }
        // These bytes go back to the connection for the next read.
        io.unread(rewrite(next, held_back).into());
        buf.set_filled(start + passed_len);
        // An empty read would mean the end of the connection.
        if passed_len > 0 {
            return Poll::Ready(Ok(()));
        }
        if needs_next_byte && !ready!(io.poll_fill_more(cx)) {
            return Poll::Ready(Ok(()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::parsers::http1_requests;

    async fn received(sent: &[u8], capacity: usize) -> Vec<String> {
        let requests = http1_requests(sent, capacity).await.into_iter();
        let text = |(target, body)| format!("{target} {}", String::from_utf8(body).unwrap());
        requests.map(text).collect()
    }

    #[tokio::test]
    async fn every_byte_but_space_and_control_characters_passes_in_path_and_query() {
        for byte in (b'!'..=u8::MAX).filter(|byte| *byte != 0x7f) {
            let sent = [b"GET /a", &[byte][..], b"?b", &[byte], b" HTTP/1.0\r\n\r\n"].concat();
            let shown = String::from_utf8(escape_target(&[byte]).into_owned()).unwrap();
            assert_eq!(received(&sent, 64).await, [format!("/a{shown}?b{shown} ")]);
        }
    }

    #[tokio::test]
    async fn all_targets_of_a_connection_are_escaped_and_no_body_is() {
        let body = "GET /<\"> HTTP/1.1\r\n\r\nx <";
        let length = body.len();
        let chunk = format!("{length:x};a=\"f <\"\r\n{body}\r\n");
        let sent = [
            "GET /<1>?\" HTTP/1.1\r\nhost: x\r\nx: a <\r\n\r\n".to_owned(),
            format!("PUT /<2 HTTP/1.1\r\nhost: x\r\ncontent-length: {length}\r\n\r\n{body}"),
            "\r\nPUT /`3 HTTP/1.1\nhost: x\ntransfer-encoding: chunked\n\n".to_owned(),
            format!("{chunk}{chunk}0\r\nx: a <\r\n\r\n"),
            "GET /4?a=#é HTTP/1.1\r\nhost: x\r\n\r\n".to_owned(),
        ];
        let expected = [
            "/%3C1%3E?%22 ".to_owned(),
            format!("/%3C2 {body}"),
            format!("/%603 {body}{body}"),
            "/4?a=%23%C3%A9 ".to_owned(),
        ];
        for capacity in (1..80).chain([4096]) {
            let seen = received(sent.concat().as_bytes(), capacity).await;
            assert_eq!(seen, expected, "{capacity}");
        }
    }

    #[tokio::test]
    async fn folded_fields_are_joined_and_no_body_is() {
        let sent = [
            "PUT /1 HTTP/1.1\r\nhost: x\r\na: b\r\n c\r\n \r\n\td\r\ncontent-length:\r\n\t 5\r\n\r\na\r\n b",
            "PUT /2 HTTP/1.1\nhost:\n x\ncontent-length:\n 2\n\n\n ",
            // As in Go, the first field cannot continue the request line.
            "GET /3 HTTP/1.1\r\n host: x\r\n\r\n",
        ];
        for capacity in (1..40).chain([4096]) {
            let seen = received(sent.concat().as_bytes(), capacity).await;
            assert_eq!(seen, ["/1 a\r\n b", "/2 \n "], "{capacity}");
        }
    }
}
