//! Rules for requests and responses, which keep other pages out. No response has a CORS field or a cookie.
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue, LOCATION};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use quorate_go_std::browser;

use crate::assets;

/// Path of the console.
pub const PATH: &str = "/console/";
/// Largest body of a request, in bytes.
pub const BODY_BYTES_MAX: usize = 4 << 20;
pub(crate) const JSON: &str = "application/json";

const FIELDS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The hosts under which the console may be reached without TLS, apart from IP addresses and `localhost`. The owner of any other
/// name could let it resolve to this server, and a page of his would then have the same origin.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Their names.
    pub hosts: Vec<String>,
}

/// Kind of a request.
#[derive(Debug)]
pub enum Route<'a> {
    /// It has this response.
    Done(Response<Bytes>),
    /// It calls the API by this name.
    Api(&'a str),
}

impl Access {
    /// Returns true if a path belongs to the console.
    #[must_use]
    pub fn serves(path: &str) -> bool {
        path.starts_with(PATH) || path == PATH.trim_end_matches('/')
    }

    /// Classifies a request by its head. A valid API call is returned by name, for the caller to run. Any other request
    /// gets its response here: a static file, a redirect to `/console/`, or a refusal.
    #[must_use]
    pub fn route<'a>(&self, head: &'a Parts, is_tls: bool) -> Route<'a> {
        let refusal = |status, text| Route::Done(error_response(status, text));
        // This prevents DNS rebinding. With TLS, the browser checks the host name against the certificate.
        if !is_tls && !browser::is_own_host(browser::authority(head), &self.hosts) {
            return refusal(
                StatusCode::MISDIRECTED_REQUEST,
                "the console is not served at this host name; use an IP address, or add the name to --host-whitelist",
            );
        }
        let Some(name) = head.uri.path().strip_prefix(PATH) else {
            let mut redirect = response(StatusCode::FOUND, "text/plain", Bytes::new());
            redirect
                .headers_mut()
                .insert(LOCATION, HeaderValue::from_static("console/"));
            return Route::Done(redirect);
        };
        let Some(call) = name.strip_prefix("api/") else {
            let file = if name.is_empty() { "index.html" } else { name };
            return match assets::find(file) {
                Some((kind, bytes)) if matches!(head.method, Method::GET | Method::HEAD) => {
                    Route::Done(response(StatusCode::OK, kind, Bytes::from_static(bytes)))
                }
                _ => refusal(StatusCode::NOT_FOUND, "not found"),
            };
        };
        // Cross-origin calls are refused (CSRF). Requiring a token would not be enough, because a browser sends a
        // client certificate automatically.
        if !browser::is_same_origin(head) {
            return refusal(
                StatusCode::FORBIDDEN,
                "the console does not accept cross-origin requests",
            );
        }
        let kind = head.headers.get(CONTENT_TYPE);
        let is_json = kind.is_some_and(|kind| kind.as_bytes().starts_with(JSON.as_bytes()));
        if head.method != Method::POST || !is_json {
            return refusal(
                StatusCode::METHOD_NOT_ALLOWED,
                "the API accepts only POST requests with a JSON body",
            );
        }
        Route::Api(call)
    }
}

/// Returns a response with the security headers that all responses of the console have.
pub(crate) fn response(
    status: StatusCode,
    content_type: &'static str,
    body: Bytes,
) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in FIELDS.into_iter().chain([("content-type", content_type)]) {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Returns the response `{"error": TEXT}`.
#[must_use]
pub fn error_response(status: StatusCode, text: &str) -> Response<Bytes> {
    response(
        status,
        JSON,
        serde_json::json!({"error": text}).to_string().into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the status of a request, or 0 if it gets to the API.
    fn status(method: &str, path: &str, fields: &[(&'static str, &str)]) -> u16 {
        let mut request = http::Request::builder()
            .method(method)
            .uri(path)
            .body(())
            .unwrap();
        for (name, value) in [("host", "10.0.0.1:2379"), ("content-type", JSON)]
            .iter()
            .chain(fields)
        {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        let access = Access {
            hosts: vec!["etcd.example".to_owned()],
        };
        match access.route(&request.into_parts().0, false) {
            Route::Done(response) => response.status().as_u16(),
            Route::Api(_) => 0,
        }
    }

    #[test]
    fn only_the_own_pages_reach_the_api() {
        for (fields, expected) in [
            (&[][..], 0),
            (&[("sec-fetch-site", "same-origin")], 0),
            (&[("origin", "http://10.0.0.1:2379")], 0),
            (&[("host", "[::1]:2379")], 0),
            (&[("host", "ETCD.example")], 0),
            (&[("sec-fetch-site", "same-site")], 403),
            (&[("origin", "http://10.0.0.1:80")], 403),
            (&[("origin", "null")], 403),
            (&[("content-type", "text/plain")], 405),
            (
                &[
                    ("host", "rebound.example:2379"),
                    ("sec-fetch-site", "same-origin"),
                ],
                421,
            ),
        ] {
            assert_eq!(
                status("POST", "/console/api/keys", fields),
                expected,
                "{fields:?}"
            );
        }
        assert_eq!(status("OPTIONS", "/console/api/keys", &[]), 405);
        assert_eq!(
            ["/console/", "/console", "/console/../x"].map(|path| status("GET", path, &[])),
            [200, 302, 404]
        );
    }
}
