//! Normalization of request paths. Like Go's `ServeMux`, it redirects clients from unclean paths to clean ones.
use http::Uri;
use quorate_go_std::path;

/// Paths that are redirected to the same path with a slash at the end.
const WITH_SLASH: [&str; 2] = ["/members/promote", "/raft/stream"];

/// Target of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RouteTarget {
    /// Decoded path.
    Path(String),
    /// Location to which the client is redirected.
    Redirect(String),
}

/// Returns the decoded path of a URI, or a redirect if the path is not clean or lacks a required slash at its end.
///
/// Source: Go 1.26 net/http server.go `ServeMux.findHandler`, `cleanPath`, `Redirect`. Differs from Go: a path with an encoded
/// slash never matches a route.
pub(super) fn resolve_path(uri: &Uri) -> RouteTarget {
    let given = uri.path();
    let query = match uri.query() {
        None | Some("") => String::new(),
        Some(query) => format!("?{query}"),
    };
    let cleaned = path::clean(given);
    if cleaned != given {
        return RouteTarget::Redirect(path::escape_path(&cleaned) + &query);
    }
    match decode(given) {
        Some(decoded) if WITH_SLASH.contains(&decoded.as_str()) => {
            RouteTarget::Redirect(format!("{decoded}/{query}"))
        }
        Some(decoded) => RouteTarget::Path(decoded),
        None => RouteTarget::Path(given.to_owned()),
    }
}

/// Decodes a path. Returns `None` if the path is invalid or contains an encoded slash.
fn decode(path: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(path.len());
    let mut encoded = path.bytes();
    while let Some(byte) = encoded.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let high = char::from(encoded.next()?).to_digit(16)?;
        let low = char::from(encoded.next()?).to_digit(16)?;
        let byte = u8::try_from(high * 16 + low).ok()?;
        if byte == b'/' {
            return None;
        }
        bytes.push(byte);
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unclean_paths_are_redirected_as_in_etcd() {
        let resolve = |uri: &str| resolve_path(&uri.parse().unwrap());
        let path = |path: &str| RouteTarget::Path(path.to_owned());
        let redirect = |path: &str| RouteTarget::Redirect(path.to_owned());
        // The expected locations are those of etcd 3.7.1.
        for (uri, location) in [
            ("//members", "/members"),
            ("/./members", "/members"),
            ("/a/../members?x=1&y", "/members?x=1&y"),
            ("//", "/"),
            ("/nothing/..", "/"),
            ("/nothing/../", "/"),
            ("/raft/stream", "/raft/stream/"),
            ("/raft/stream//message/2", "/raft/stream/message/2"),
            ("/members/promote?a=b", "/members/promote/?a=b"),
            ("/members/promote/1/../2", "/members/promote/2"),
            ("/%22%3Cx%3E//y&z", "/%2522%253Cx%253E/y&z"),
            ("http://h//members", "/members"),
            ("/members//?", "/members/"),
        ] {
            assert_eq!(resolve(uri), redirect(location), "{uri}");
        }
        for (uri, clean) in [
            ("/", "/"),
            ("/members", "/members"),
            ("/members/", "/members/"),
            ("/%6dembers", "/members"),
            ("/members%2f", "/members%2f"),
            ("/a%2F..%2fmembers", "/a%2F..%2fmembers"),
            ("/%zz", "/%zz"),
            ("/%", "/%"),
            ("/%ff", "/%ff"),
            ("/%2e%2e/members", "/../members"),
        ] {
            assert_eq!(resolve(uri), path(clean), "{uri}");
        }
    }
}
