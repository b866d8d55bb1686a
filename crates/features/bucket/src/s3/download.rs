//! The download of an object, which goes on where it was interrupted.
use bytes::{Buf as _, Bytes};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG};
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;

use super::client::{Client, Request};
use super::patience::Attempts;
use super::response::{header, not_understood};
use crate::failure::Failure;
use crate::http::next_piece;

pub(super) struct Download<'a> {
    client: &'a Client,
    key: String,
    body: Body,
    /// Number of bytes that were handed out. **Invariant:** `body.offset <= done_bytes`.
    done_bytes: u64,
}

/// The body of one response, with bytes of an object up to its end.
struct Body {
    pieces: Incoming,
    /// Place of the next piece in the object.
    offset: u64,
    size_bytes: u64,
    entity_tag: String,
}

impl<'a> Download<'a> {
    /// Requests the object `key`, with retries, and returns once the head of the response has arrived.
    pub(super) async fn open(client: &'a Client, key: &str) -> Result<Self, Failure> {
        let request = Request::new(Method::GET, key);
        let attempt = async || Body::of(client.send(&request).await?, 0);
        Ok(Self {
            client,
            key: key.to_owned(),
            body: client.repeat(attempt).await?,
            done_bytes: 0,
        })
    }

    /// Returns the next bytes, at least one, or `None` at the end of the object. After a transient failure it resumes the download.
    pub(super) async fn next_piece(&mut self) -> Result<Option<Bytes>, Failure> {
        // The retry window begins at the first failure, not at the start of the read.
        let mut attempts = None;
        let mut result = self.receive().await;
        while let Err(failure) = result {
            let attempts = attempts.get_or_insert_with(Attempts::begin);
            attempts.pause(self.client.limits(), failure).await?;
            result = self.resume().await;
        }
        result
    }

    pub(super) async fn read_to_end(mut self) -> Result<Bytes, Failure> {
        let mut bytes = Vec::new();
        while let Some(piece) = self.next_piece().await? {
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.into())
    }

    /// Returns the next bytes of the current response that were not returned yet, or `None` at the end of the object.
    async fn receive(&mut self) -> Result<Option<Bytes>, Failure> {
        while self.done_bytes < self.body.size_bytes {
            let piece = next_piece(&mut self.body.pieces, self.client.limits().silence).await?;
            let truncated = || Failure::Transient("the response is truncated".to_owned());
            let mut piece = piece.ok_or_else(truncated)?;
            // A server that ignores the range header sends the object from its start, so the known bytes are skipped.
            let bytes_to_skip =
                usize::try_from(self.done_bytes - self.body.offset).unwrap_or(usize::MAX);
            self.body.offset += piece.len() as u64;
            if bytes_to_skip < piece.len() {
                piece.advance(bytes_to_skip);
                self.done_bytes = self.body.offset;
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    /// Requests the rest of the object, and returns its next bytes. Fails if the object has changed.
    async fn resume(&mut self) -> Result<Option<Bytes>, Failure> {
        let request = Request::new(Method::GET, &self.key)
            .header("range", &format!("bytes={}-", self.done_bytes))
            .header("if-match", &self.body.entity_tag);
        let body = Body::of(self.client.send(&request).await?, self.done_bytes)?;
        if body.entity_tag != self.body.entity_tag || body.size_bytes != self.body.size_bytes {
            return Err(Failure::Final(
                "the object was replaced during the download".to_owned(),
            ));
        }
        self.body = body;
        self.receive().await
    }
}

impl Body {
    /// Accepts a response to the request for the bytes from `start` on. It may begin earlier, but not later, and must
    /// have the object's size and entity tag.
    fn of(response: Response<Incoming>, start: u64) -> Result<Self, Failure> {
        let status = response.status();
        let unexpected = || not_understood(status);
        let offset_and_size = match status {
            StatusCode::OK => {
                let size_bytes = header(&response, CONTENT_LENGTH).and_then(|len| len.parse().ok());
                size_bytes.map(|size_bytes| (0, size_bytes))
            }
            StatusCode::PARTIAL_CONTENT => {
                header(&response, CONTENT_RANGE).and_then(start_and_size)
            }
            _ => None,
        };
        let (offset, size_bytes) = offset_and_size.ok_or_else(unexpected)?;
        let entity_tag = header(&response, ETAG).ok_or_else(unexpected)?.to_owned();
        // An HTML page from a proxy must not be taken for the object, which would then seem damaged.
        let is_html = header(&response, CONTENT_TYPE).is_some_and(|kind| kind.contains("html"));
        if offset > start || is_html {
            return Err(unexpected());
        }
        Ok(Self {
            pieces: response.into_body(),
            offset,
            size_bytes,
            entity_tag,
        })
    }
}

/// Parses `bytes START-END/SIZE`.
fn start_and_size(range: &str) -> Option<(u64, u64)> {
    let (start, rest) = range.strip_prefix("bytes ")?.split_once('-')?;
    let (_, size) = rest.split_once('/')?;
    Some((start.parse().ok()?, size.parse().ok()?))
}
