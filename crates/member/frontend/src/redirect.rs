//! Redirects from paths with redundant segments to the clean path.
use quorate_go_std::path;

use crate::service_api::{HttpRequest, HttpResponse};

/// Returns the redirect for a path with empty segments, `.` or `..`. Returns `None` if the path is clean, or the method is
/// `CONNECT`.
///
/// Source: Go 1.26 net/http/server.go `ServeMux.findHandler`, `cleanPath`, `Redirect`.
pub fn redirect(request: &HttpRequest) -> Option<HttpResponse> {
    let clean = path::clean(&request.path);
    if clean == *request.path || &*request.method == "CONNECT" {
        return None;
    }
    Some(redirect_to(request, &clean))
}

/// Returns the redirect to another path, with the same query. As in Go, only a `GET` request gets a body, with an HTML
/// link.
pub(crate) fn redirect_to(request: &HttpRequest, clean_path: &str) -> HttpResponse {
    let mut location = path::escape_path(clean_path);
    if !request.query.is_empty() {
        location = format!("{location}?{}", request.query);
    }
    let mut body = String::new();
    if &*request.method == "GET" {
        let target = location
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace('"', "&#34;")
            .replace('\'', "&#39;");
        body = format!("<a href=\"{target}\">Temporary Redirect</a>.\n\n");
    }
    let mut headers = vec![("location", location.into())];
    if matches!(&*request.method, "GET" | "HEAD") {
        headers.push(("content-type", "text/html; charset=utf-8".into()));
    }
    HttpResponse {
        status: 307,
        headers,
        body: body.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unclean_http_paths_are_redirected_to_clean_paths() {
        let redirect = |method: &str, path: &str, query: &str| {
            redirect(&HttpRequest {
                method: method.into(),
                path: path.into(),
                query: query.into(),
                ..HttpRequest::default()
            })
        };
        for (path, query, location) in [
            ("//health", "", "/health"),
            ("/a/../version", "x=1&y", "/version?x=1&y"),
            ("/./livez//", "", "/livez/"),
            ("/..", "", "/"),
            ("//a%20b", "", "/a%2520b"),
        ] {
            let answer = redirect("GET", path, query).unwrap();
            assert_eq!(answer.status, 307);
            assert_eq!(answer.headers[0], ("location", location.into()), "{path}");
        }
        for path in ["/", "/health", "/livez/", "/a.b/..c"] {
            assert_eq!(redirect("GET", path, ""), None, "{path}");
        }
        let body = |method, query| redirect(method, "//a", query).unwrap().body;
        let link = "<a href=\"/a?b&amp;c\">Temporary Redirect</a>.\n\n";
        assert_eq!(body("GET", "b&c"), link);
        assert!(body("POST", "").is_empty());
    }
}
