//! HTTP responses in the format of Go's HTTP server.
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use http::{Method, Response, StatusCode};
use hyper::body::{Body, Frame, SizeHint};

use crate::codec::Chunks;
use crate::stream_writer::StreamBody;

pub(super) type HttpResponse = Response<ResponseBody>;

/// Response that rejects a request.
pub(super) type ErrorResponse = Box<HttpResponse>;

const NO_SNIFF: HeaderName = HeaderName::from_static("x-content-type-options");

/// Body of a response.
pub(crate) enum ResponseBody {
    /// Complete body with a known length.
    Whole(Option<Bytes>),
    /// Stream of messages that ends with the connection.
    Stream(StreamBody),
}

impl Body for ResponseBody {
    type Data = Chunks;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Chunks>>>> {
        match self.get_mut() {
            ResponseBody::Whole(bytes) => {
                Poll::Ready(bytes.take().map(|b| Ok(Frame::data(Chunks::from(b)))))
            }
            ResponseBody::Stream(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, ResponseBody::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ResponseBody::Whole(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Buf::remaining) as u64)
            }
            ResponseBody::Stream(_) => SizeHint::default(),
        }
    }
}

fn response(status: StatusCode, body: ResponseBody) -> HttpResponse {
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    answer
}

/// Creates a response with a body and its content type.
pub(super) fn with_content(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> HttpResponse {
    let body: Bytes = body.into();
    let body = ResponseBody::Whole((!body.is_empty()).then_some(body));
    let mut answer = response(status, body);
    let content_type = HeaderValue::from_static(content_type);
    answer.headers_mut().insert(CONTENT_TYPE, content_type);
    answer
}

/// Creates an error response with a text, followed by a line feed.
pub(super) fn error(status: StatusCode, text: impl std::fmt::Display) -> HttpResponse {
    let mut answer = with_content(status, "text/plain; charset=utf-8", format!("{text}\n"));
    let no_sniff = HeaderValue::from_static("nosniff");
    answer.headers_mut().insert(NO_SNIFF, no_sniff);
    answer
}

/// Creates the response for an unknown path.
pub(super) fn not_found() -> HttpResponse {
    error(StatusCode::NOT_FOUND, "404 page not found")
}

/// Creates the response for an unsupported method. `allowed` is the value of the `Allow` header, if any.
pub(super) fn method_not_allowed(allowed: Option<&'static str>) -> HttpResponse {
    let mut answer = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    if let Some(allowed) = allowed {
        let allowed = HeaderValue::from_static(allowed);
        answer.headers_mut().insert(ALLOW, allowed);
    }
    answer
}

/// Creates a 307 redirect to another path. As in Go, a GET or HEAD request also gets an HTML link to it. `location`
/// must not contain bytes that are special in a header.
pub(super) fn redirect(method: &Method, location: &str) -> HttpResponse {
    let status = StatusCode::TEMPORARY_REDIRECT;
    let mut answer = if method == Method::GET || method == Method::HEAD {
        let mut link = String::new();
        for c in location.chars() {
            match c {
                '&' => link.push_str("&amp;"),
                '<' => link.push_str("&lt;"),
                '>' => link.push_str("&gt;"),
                '"' => link.push_str("&#34;"),
                '\'' => link.push_str("&#39;"),
                other => link.push(other),
            }
        }
        let text = format!("<a href=\"{link}\">Temporary Redirect</a>.\n\n");
        with_content(status, "text/html; charset=utf-8", text)
    } else {
        response(status, ResponseBody::Whole(None))
    };
    if let Ok(location) = HeaderValue::from_str(location) {
        answer.headers_mut().insert(LOCATION, location);
    }
    answer
}

/// Creates a successful response without a body.
pub(super) fn no_content() -> HttpResponse {
    response(StatusCode::NO_CONTENT, ResponseBody::Whole(None))
}

/// Creates the response that starts a stream.
pub(super) fn stream(body: StreamBody) -> HttpResponse {
    response(StatusCode::OK, ResponseBody::Stream(body))
}
