//! The web pages that may use a member. Differs from etcd, which serves all of them by default.
//!
//! | a request with | is served if |
//! |---|---|
//! | an origin that `cors` lists, or any if it has `*` | always |
//! | another origin | that is the member's own, and so is the host name |
//! | no origin, a `GET` or `HEAD` from a browser | the host name is the member's own, or the path is public |
//! | no origin, anything else | always |
//!
//! With TLS, each host name is the member's own, because the browser checks it against the certificate.
use hyper::http::request::Parts;
use quorate_go_std::browser;

use crate::client_http::{HttpOptions, plain_error};
use crate::gateway::is_websocket;
use crate::service_api::HttpResponse;

/// Paths that tell nothing about keys or users. People and probes open them under any name.
const PUBLIC_PATHS: [&str; 5] = ["health", "livez", "metrics", "readyz", "version"];

/// Returns the response to a request that must not be served.
pub(crate) fn refusal(options: &HttpOptions, head: &Parts, is_tls: bool) -> Option<HttpResponse> {
    let origin = browser::origin(&head.headers);
    let is_browser = browser::is_browser(&head.headers);
    // A browser leaves out the origin only of a `GET` or `HEAD`.
    let may_be_of_page = is_browser && head.method.is_safe() && !is_public(head.uri.path());
    if origin.is_none() && !may_be_of_page {
        return None;
    }
    let authority = browser::authority(head);
    let page = origin.map_or_else(|| format!("http://{authority}"), str::to_owned);
    if options.lists_origin(&page) {
        return None;
    }
    if origin.is_some() && !browser::is_same_origin(head) {
        let text = format!("Web pages of the origin {page:?} are not allowed. Add it to --cors.");
        return Some(plain_error(403, &text));
    }
    // WebSocket libraries send the server's address as their origin. A page cannot change the user agent of a WebSocket.
    let is_library = !is_browser && is_websocket(&head.headers);
    if is_tls || is_library || browser::is_own_host(authority, &options.own_hosts) {
        return None;
    }
    let text = format!(
        "Browsers are not served at the host name {authority:?}. Use an IP address, or add the name to --host-whitelist."
    );
    Some(plain_error(421, &text))
}

fn is_public(path: &str) -> bool {
    let first = path.split('/').nth(1);
    first.is_some_and(|first| PUBLIC_PATHS.contains(&first))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROWSER: (&str, &str) = ("user-agent", "Mozilla/5.0 AppleWebKit/537.36");
    const POWERSHELL: (&str, &str) = ("user-agent", "Mozilla/5.0 (Windows NT) PowerShell/7.4");
    const REBOUND: (&str, &str) = ("host", "page.example:2379");
    const REBOUND_ORIGIN: (&str, &str) = ("origin", "http://page.example:2379");
    const UPGRADE: (&str, &str) = ("upgrade", "websocket");

    /// A page in Firefox that has replaced all fields that it can.
    const DISGUISED: [(&str, &str); 5] = [
        REBOUND,
        ("user-agent", "curl/8"),
        ("accept-language", ""),
        ("accept-encoding", "identity"),
        ("connection", "keep-alive"),
    ];

    fn status(cors: &[&str], path: &str, fields: &[(&'static str, &str)]) -> u16 {
        let mut options = HttpOptions::default();
        options.cors.extend(cors.iter().map(ToString::to_string));
        options.own_hosts.push("etcd.example".to_owned());
        let (mut head, ()) = hyper::Request::get(path).body(()).unwrap().into_parts();
        let usual = [("host", "127.0.0.1:2379"), ("connection", "upgrade")];
        for (name, value) in usual.iter().chain(fields) {
            head.headers.insert(*name, value.parse().unwrap());
        }
        refusal(&options, &head, false).map_or(200, |response| response.status)
    }

    #[test]
    fn pages_are_refused_unless_they_are_listed() {
        for (fields, expected) in [
            (&[REBOUND_ORIGIN][..], 403),
            (&[REBOUND_ORIGIN, UPGRADE], 403),
            (&[REBOUND, REBOUND_ORIGIN], 421),
            (&[REBOUND, REBOUND_ORIGIN, BROWSER, UPGRADE], 421),
            (&[REBOUND, BROWSER], 421),
            (&DISGUISED, 421),
        ] {
            for cors in [&[][..], &["http://other.example"]] {
                assert_eq!(status(cors, "/v2/keys", fields), expected, "{fields:?}");
            }
            for cors in ["*", REBOUND_ORIGIN.1] {
                assert_eq!(status(&[cors], "/v2/keys", fields), 200, "{fields:?}");
            }
        }
        assert_eq!(status(&[], "/v3/kv/put", &[("origin", "null")]), 403);
    }

    #[test]
    fn origin_without_a_port_is_listed_with_that_of_its_scheme() {
        let page = [("origin", "https://page.example")];
        assert_eq!(
            status(&["https://page.example:443"], "/v2/keys", &page),
            200
        );
        assert_eq!(status(&["https://page.example:80"], "/v2/keys", &page), 403);
    }

    #[test]
    fn programs_and_people_are_served() {
        let node = [&DISGUISED[..], &[("sec-fetch-mode", "cors")]].concat();
        let mut python = DISGUISED;
        python.reverse();
        for fields in [
            &[REBOUND][..],
            &[REBOUND, POWERSHELL],
            &node,
            &python,
            &[REBOUND, REBOUND_ORIGIN, UPGRADE],
            &[REBOUND, ("origin", "http://localhost/"), UPGRADE],
            &[BROWSER],
            &[BROWSER, ("host", "etcd.example:2379")],
            &[BROWSER, ("origin", "http://127.0.0.1:2379")],
        ] {
            assert_eq!(status(&[], "/v2/keys", fields), 200, "{fields:?}");
        }
        assert_eq!(status(&[], "/metrics", &[REBOUND, BROWSER]), 200);
    }
}
