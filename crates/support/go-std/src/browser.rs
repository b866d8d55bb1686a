//! The signs in the header of an HTTP request that a web page has sent it.
//!
//! A page can reach any server that its browser can, also on loopback. It does so from its own origin, or under a host name of its
//! owner that he lets resolve to the server (DNS rebinding).
use std::net::IpAddr;

use http::header::{ACCEPT_ENCODING, ACCEPT_LANGUAGE, CONNECTION, HOST, ORIGIN, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, HeaderName};

fn field(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

/// Returns the host and port that a request names.
#[must_use]
pub fn authority(head: &Parts) -> &str {
    let in_uri = head.uri.authority().map(http::uri::Authority::as_str);
    field(&head.headers, HOST).or(in_uri).unwrap_or("")
}

/// Returns the origin of the page that has sent a request. Some WebSocket libraries send a URL with a path instead, which no browser does.
#[must_use]
pub fn origin(headers: &HeaderMap) -> Option<&str> {
    field(headers, ORIGIN).filter(|origin| origin.matches('/').count() <= 2)
}

/// Returns true if the user agent is a browser. Many other programs also call themselves `Mozilla`, but name no engine.
#[must_use]
pub fn is_browser(headers: &HeaderMap) -> bool {
    let agent = field(headers, USER_AGENT).unwrap_or("");
    agent.contains("AppleWebKit/") || agent.contains("Gecko/") || has_fields_of_firefox(headers)
}

/// Returns true for the fields that Firefox sends to a host name without TLS, in its order. A page can replace the user agent, but
/// can neither remove nor move these fields. Node's `fetch` sends them too, but with `Sec-Fetch-Mode`, which a page cannot add.
fn has_fields_of_firefox(headers: &HeaderMap) -> bool {
    let mut names = headers.keys();
    names.any(|name| name == ACCEPT_LANGUAGE)
        && names.any(|name| name == ACCEPT_ENCODING)
        && field(headers, CONNECTION) == Some("keep-alive")
        && !headers.contains_key("sec-fetch-mode")
}

/// Returns false if a page of another origin has sent the request.
///
/// Source: Go 1.26 net/http/csrf.go.
#[must_use]
pub fn is_same_origin(head: &Parts) -> bool {
    let site = field(&head.headers, HeaderName::from_static("sec-fetch-site"));
    match (site, origin(&head.headers)) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => origin
            .split_once("://")
            .is_some_and(|(_, host)| host == authority(head)),
        (None, None) => true,
    }
}

/// Returns true if no stranger can own the host of `authority`: it is an IP address, `localhost` or one of the server's `own_hosts`.
#[must_use]
pub fn is_own_host(authority: &str, own_hosts: &[String]) -> bool {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => host,
        _ => authority,
    };
    let mut names = own_hosts.iter().map(String::as_str).chain(["localhost"]);
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || names.any(|name| name.eq_ignore_ascii_case(host))
}
