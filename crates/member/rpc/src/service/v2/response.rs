//! Responses of the v2 API.
use std::fmt::Arguments;
use std::io::{Cursor, Write as _};

use hyper::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Response, StatusCode};
use quorate_core::MemberStatus;
use quorate_frontend::client_http::plain_error;
use quorate_frontend::gateway::{ClientConnection, HttpBody};
use quorate_frontend::http1;
use quorate_go_std::path::escape_path;
use quorate_v2::Error;

use crate::service::route_body::body;

/// Number of header fields that a response has at most, with those for other origins.
const FIELDS_MAX: usize = 8;

const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
const TREE_INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

pub(super) type Reply = Response<HttpBody>;

/// Creates a response with a status, a content type and a body.
pub(super) fn with_type(status: u16, content_type: &'static str, body: HttpBody) -> Reply {
    let mut reply = Response::new(body);
    *reply.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    *reply.headers_mut() = HeaderMap::with_capacity(FIELDS_MAX);
    reply
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    reply
}

pub(super) fn json(status: u16, body: HttpBody) -> Reply {
    with_type(status, "application/json", body)
}

/// Returns an error response with `text` as plain text.
pub(super) fn plain(status: u16, text: &str) -> Reply {
    http1::respond(plain_error(status, text), false)
}

pub(super) fn not_found() -> Reply {
    plain(404, "404 page not found")
}

pub(super) fn method_not_allowed(allowed: &'static str) -> Reply {
    let mut reply = plain(405, "Method Not Allowed");
    reply
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static(allowed));
    reply
}

/// Returns a 301 redirect to `path`, the cleaned path of the request, with the same query. As in Go, only a GET has a
/// body with the link, and only a GET or HEAD has a content type.
///
/// Source: Go 1.12 net/http/server.go `ServeMux.Handler`, `Redirect`.
pub(super) fn moved(head: &Parts, path: &[u8]) -> Reply {
    let mut location = escape_path(&String::from_utf8_lossy(path));
    if let Some(query) = head.uri.query() {
        location = format!("{location}?{query}");
    }
    let target = location
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    let target = target.replace('"', "&#34;").replace('\'', "&#39;");
    let link = format!("<a href=\"{target}\">Moved Permanently</a>.\n\n");
    let body = if head.method == Method::GET {
        link
    } else {
        String::new()
    };
    let mut reply = with_type(301, "text/html; charset=utf-8", HttpBody::full(body));
    if !matches!(head.method, Method::GET | Method::HEAD) {
        reply.headers_mut().remove(CONTENT_TYPE);
    }
    if let Ok(location) = HeaderValue::from_str(&location) {
        reply.headers_mut().insert(LOCATION, location);
    }
    reply
}

/// Returns the JSON response for an error of an endpoint other than `/v2/keys`.
pub(super) fn error(error: &Error) -> Reply {
    json(error.status(), HttpBody::full(error.to_json()))
}

pub(super) fn with_cluster_id(view: &MemberStatus, mut reply: Reply) -> Reply {
    let id = number(format_args!("{:x}", view.cluster_id().0));
    reply.headers_mut().insert(CLUSTER_ID, id);
    reply
}

/// Returns the JSON response for an error of `/v2/keys`, with the cluster id and the tree's index in its header.
pub(super) fn key_error(view: &MemberStatus, client: &ClientConnection, error: &Error) -> Reply {
    let mut reply = with_cluster_id(view, json(error.status(), body(client, error.to_json())));
    reply
        .headers_mut()
        .insert(TREE_INDEX, number(format_args!("{}", error.index())));
    reply
}

/// Returns a successful response of `/v2/keys`.
pub(super) fn key_success(view: &MemberStatus, status: u16, index: u64, body: HttpBody) -> Reply {
    let mut reply = with_cluster_id(view, json(status, body));
    for (name, value) in [
        (TREE_INDEX, index),
        (RAFT_INDEX, view.committed()),
        (RAFT_TERM, view.term()),
    ] {
        reply
            .headers_mut()
            .insert(name, number(format_args!("{value}")));
    }
    reply
}

/// Turns a formatted number of at most 20 digits into the value of a header field.
fn number(digits: Arguments<'_>) -> HeaderValue {
    let mut text = Cursor::new([0; 20]);
    text.write_fmt(digits)
        .expect("a number has at most 20 digits");
    let length = usize::try_from(text.position()).unwrap_or(0);
    HeaderValue::from_bytes(&text.get_ref()[..length]).expect("digits are valid in a header")
}
