//! Bodies of HTTP requests and responses.
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Frame, SizeHint};

use super::call::CallBody;
use crate::request_budget::RequestPermit;
use crate::status::Status;

/// Error of a body that ends too early. The connection is closed then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyError;

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the body is not complete")
    }
}

impl std::error::Error for BodyError {}

/// Body of a request, of any HTTP version.
pub struct RequestBody {
    body: Pin<Box<dyn Body<Data = Bytes, Error = BodyError>>>,
    /// Size of the whole body in bytes, if the request announces it.
    length: Option<usize>,
    is_endless: bool,
}

impl fmt::Debug for RequestBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RequestBody")
    }
}

impl RequestBody {
    pub(crate) fn new(body: impl Body<Data = Bytes> + 'static) -> Self {
        let length = body.size_hint().exact();
        Self {
            length: length.and_then(|length| usize::try_from(length).ok()),
            body: Box::pin(body.map_err(|_| BodyError)),
            is_endless: false,
        }
    }

    /// Creates a body that the client cannot end without canceling its call.
    pub(super) fn endless(body: impl Body<Data = Bytes> + 'static) -> Self {
        Self {
            is_endless: true,
            ..Self::new(body)
        }
    }

    /// Replaces a body that the client cannot end, that of a websocket, by an empty one.
    pub(super) fn end_if_endless(&mut self) {
        if self.is_endless {
            *self = Self::new(Full::<Bytes>::default());
        }
    }

    /// Returns the next data of the body, or `None` at its end. First waits until `permit` has reserved memory for a
    /// request that has `received_bytes` so far and may grow to `bytes_max`.
    ///
    /// Fails if the body breaks off, or if the client stops sending while other requests wait for that memory.
    pub fn poll_within(
        &mut self,
        cx: &mut Context<'_>,
        permit: &mut RequestPermit,
        received_bytes: usize,
        bytes_max: usize,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        let bytes_max = self
            .length
            .map_or(bytes_max, |length| length.min(bytes_max));
        ready!(permit.poll_reserve_up_to(cx, received_bytes, bytes_max))?;
        let Poll::Ready(data) = self.poll_data(cx) else {
            // The request stays pending, unless it is refused because others wait for its memory.
            return permit.poll_refusal(cx).map(Err);
        };
        permit.count_piece();
        Poll::Ready(data.transpose().map_err(|_| Status::CONTEXT_CANCELED))
    }

    /// Returns the next data, or `None` at the end. Skips trailers.
    pub(crate) fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, BodyError>>> {
        loop {
            match ready!(self.body.as_mut().poll_frame(cx)) {
                None => return Poll::Ready(None),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Poll::Ready(Some(Ok(data)));
                    }
                }
            }
        }
    }
}

/// Body of a response.
pub enum HttpBody {
    /// Known bytes.
    Full(Full<Bytes>),
    /// JSON that is written while the client reads it.
    Call(Box<CallBody>),
    /// Events or a large response of the v2 API.
    Other(Pin<Box<dyn Body<Data = Bytes, Error = BodyError>>>),
}

impl HttpBody {
    /// Creates a body whose bytes are all known.
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self::Full(Full::new(bytes.into()))
    }

    /// Returns the length of the line that the last frame has begun, if that line may continue in further frames.
    pub(crate) fn take_line_len(&mut self) -> Option<usize> {
        match self {
            Self::Call(body) => body.take_line_len(),
            Self::Full(_) | Self::Other(_) => None,
        }
    }

    /// Returns true if the length from [`HttpBody::take_line_len`] includes a newline.
    pub(super) fn has_newlines(&self) -> bool {
        matches!(self, Self::Call(body) if body.has_newlines())
    }
}

impl Body for HttpBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            Self::Full(body) => Pin::new(body)
                .poll_frame(cx)
                .map_err(|never| match never {}),
            Self::Other(body) => body.as_mut().poll_frame(cx),
            Self::Call(body) => body.poll_text(cx).map_ok(|text| Frame::data(text.into())),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Full(body) => body.is_end_stream(),
            Self::Other(body) => body.is_end_stream(),
            Self::Call(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(body) => body.size_hint(),
            Self::Other(body) => body.size_hint(),
            Self::Call(_) => SizeHint::default(),
        }
    }
}
