//! Opening handshake of a websocket.
//!
//! Source: RFC 6455 section 4.2; grpc-websocket-proxy 673ab2c3ae75 wsproxy/websocket_proxy.go, which etcd v3.7.1 uses.
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{
    AUTHORIZATION, CONNECTION, COOKIE, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT,
    SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Response, StatusCode, Version};
use sha1::{Digest as _, Sha1};

use super::HttpBody;
use crate::client_http::plain_error;
use crate::http1;

const VERSION: &str = "13";

/// Text that is hashed together with the client's key.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Length of the client's decoded key, in bytes.
const KEY_BYTES: usize = 16;

/// Call that a websocket carries. It is an extension of the response that accepts the websocket.
#[derive(Clone)]
pub(crate) struct WebSocketCall {
    pub(super) path: Box<str>,
    /// Header fields of the call: only its token, since browsers cannot set others.
    pub(super) headers: HeaderMap,
}

/// Returns true if a request asks for a websocket.
pub(crate) fn is_websocket(headers: &HeaderMap) -> bool {
    lists(headers, &UPGRADE, "websocket") && lists(headers, &CONNECTION, "upgrade")
}

/// Returns the response that accepts a websocket for the call of this path, or an error. The accepting response carries
/// a `WebSocketCall` with the path and the client's token, from which the connection starts the call after the upgrade.
///
/// Source: gorilla/websocket v1.5.3 server.go `Upgrade`.
pub(crate) fn accept_websocket(path: &str, head: &Parts) -> Response<HttpBody> {
    if head.method != Method::GET {
        return reject(StatusCode::METHOD_NOT_ALLOWED);
    }
    let is_supported =
        head.version == Version::HTTP_11 && lists(&head.headers, &SEC_WEBSOCKET_VERSION, VERSION);
    if !is_supported {
        return reject(StatusCode::BAD_REQUEST);
    }
    let Some(accept) = head.headers.get(SEC_WEBSOCKET_KEY).and_then(accept_value) else {
        return reject(StatusCode::BAD_REQUEST);
    };
    let mut response = Response::new(HttpBody::full(""));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    // A browser can send its token as the subprotocols `Bearer, <token>`, and expects the server to select one of them.
    if protocols(&head.headers).starts_with("Bearer") {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    let mut call_headers = HeaderMap::new();
    if let Some(token) = token(&head.headers)
        && let Ok(token) = HeaderValue::from_str(token)
    {
        call_headers.insert(AUTHORIZATION, token);
    }
    response.extensions_mut().insert(WebSocketCall {
        path: path.into(),
        headers: call_headers,
    });
    response
}

/// Returns the bytes of the response that accepts a websocket. `headers` are those from [`accept_websocket`].
///
/// etcd writes this response by hand, and spells `WebSocket` in its names as hyper cannot.
pub(crate) fn encode_handshake(headers: &HeaderMap) -> Vec<u8> {
    let mut bytes =
        b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            .to_vec();
    for name in ["Sec-WebSocket-Accept", "Sec-WebSocket-Protocol"] {
        if let Some(value) = headers.get(name) {
            bytes.extend([name.as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
    }
    bytes.extend(b"\r\n");
    bytes
}

/// Returns the error response to a failed handshake, which names the supported websocket version.
fn reject(status: StatusCode) -> Response<HttpBody> {
    let mut error = plain_error(status.as_u16(), status.canonical_reason().unwrap_or(""));
    error
        .headers
        .push(("sec-websocket-version", VERSION.into()));
    http1::respond(error, false)
}

/// Returns the value of `Sec-WebSocket-Accept` for the client's key, or `None` if the key is malformed.
fn accept_value(key: &HeaderValue) -> Option<HeaderValue> {
    if STANDARD.decode(key).ok()?.len() != KEY_BYTES {
        return None;
    }
    let hash = Sha1::new().chain_update(key).chain_update(KEY_SUFFIX);
    HeaderValue::try_from(STANDARD.encode(hash.finalize())).ok()
}

/// Splits the values of all header fields with this name at `separator`, and returns the trimmed items.
fn items<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
    separator: u8,
) -> impl Iterator<Item = &'a [u8]> {
    let values = headers.get_all(name).into_iter();
    values
        .flat_map(move |value| value.as_bytes().split(move |byte| *byte == separator))
        .map(<[u8]>::trim_ascii)
}

/// Returns true if a comma-separated header field contains `wanted`, ignoring case.
fn lists(headers: &HeaderMap, name: &HeaderName, wanted: &str) -> bool {
    items(headers, name, b',').any(|item| item.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Returns the value of `Sec-WebSocket-Protocol`; empty if it is missing or not text.
fn protocols(headers: &HeaderMap) -> &str {
    let value = headers.get(SEC_WEBSOCKET_PROTOCOL);
    value.and_then(|value| value.to_str().ok()).unwrap_or("")
}

/// Returns the token in the cookie `token`, or else the one after `Bearer,` in `Sec-WebSocket-Protocol`. Returns an
/// empty token if that field has other protocols, and `None` without the cookie and the field.
pub(super) fn token(headers: &HeaderMap) -> Option<&str> {
    let cookie = items(headers, &COOKIE, b';')
        .filter_map(|cookie| cookie.strip_prefix(b"token="))
        .find_map(|value| std::str::from_utf8(value).ok());
    if let Some(value) = cookie {
        let unquoted = value
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'));
        return Some(unquoted.unwrap_or(value));
    }
    let protocols = protocols(headers);
    if protocols.is_empty() {
        return None;
    }
    match protocols.split_once("Bearer,") {
        Some((_, token)) => Some(token.trim()),
        None => Some(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(method: &str, fields: &[(&'static str, &str)]) -> Parts {
        let mut request = hyper::Request::builder().method(method);
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn upgrade_is_found_in_lists_and_in_any_case() {
        let asks = |fields| is_websocket(&head("GET", fields).headers);
        assert!(asks(&[
            ("connection", "keep-alive, Upgrade"),
            ("upgrade", "WebSocket")
        ]));
        assert!(!asks(&[("connection", "upgrade"), ("upgrade", "h2c")]));
        assert!(!asks(&[("upgrade", "websocket")]));
    }

    #[test]
    fn handshake_needs_get_the_version_and_a_key() {
        let respond = |method, version, key| {
            let fields = [
                ("sec-websocket-version", version),
                ("sec-websocket-key", key),
            ];
            accept_websocket("/v3/watch", &head(method, &fields))
        };
        // The example of RFC 6455.
        let key = "dGhlIHNhbXBsZSBub25jZQ==";
        let accepted = respond("GET", "13", key);
        assert_eq!(accepted.status(), 101);
        assert_eq!(
            accepted.headers()[SEC_WEBSOCKET_ACCEPT],
            "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
        );
        assert_eq!(respond("POST", "13", key).status(), 405);
        assert_eq!(respond("GET", "13", "YQ==").status(), 400);
        let old = respond("GET", "8", key);
        assert_eq!(old.status(), 400);
        assert_eq!(old.headers()[SEC_WEBSOCKET_VERSION], "13");
    }

    #[test]
    fn token_comes_from_the_cookie_or_else_from_the_protocols() {
        let found = |fields: &[_]| token(&head("GET", fields).headers).map(str::to_owned);
        let protocols = |list| ("sec-websocket-protocol", list);
        assert_eq!(found(&[protocols("Bearer, a.1")]).unwrap(), "a.1");
        assert_eq!(found(&[protocols("Bearer,a.1")]).unwrap(), "a.1");
        assert_eq!(found(&[protocols("chat")]).unwrap(), "");
        let cookie = ("cookie", "mytoken=x; token=\"b.2\"; y=z");
        assert_eq!(found(&[protocols("Bearer, a.1"), cookie]).unwrap(), "b.2");
        assert_eq!(found(&[("authorization", "a.1")]), None);
    }
}
