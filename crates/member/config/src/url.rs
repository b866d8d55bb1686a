//! URLs of members and listeners.

use std::fmt;
use std::net::IpAddr;

use quorate_go_std::split_host_port;

/// Transport of a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    /// Plain TCP.
    Http,
    /// TLS over TCP.
    Https,
    /// A Unix socket.
    Unix,
    /// TLS over a Unix socket.
    Unixs,
}

/// A URL as etcd accepts it for listeners and members. A user name, a query and a fragment have no effect.
///
/// Differs from etcd: the URL of a Unix socket must name one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// Text that is printed, and hashed into member ids. It is the first field, so URLs sort by it.
    text: String,
    scheme: Scheme,
    host: String,
    /// Digits; empty for Unix sockets and for "any free port".
    port: String,
}

impl Url {
    /// Parses one URL.
    ///
    /// # Errors
    ///
    /// Returns etcd's message. Source: etcd v3.7.1 client/pkg/types/urls.go `NewURLs`.
    pub fn parse(text: &str) -> Result<Url, String> {
        let url = quorate_go_std::Url::parse_for_member(text)?;
        let scheme = match url.scheme() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" => Scheme::Unix,
            // `parse_for_member` accepts only these four schemes.
            _ => Scheme::Unixs,
        };
        // A socket may be written as `unix:name`, `unix://name` or `unix:///path`, which Go parses into different
        // parts.
        let socket = format!("{}{}{}", url.opaque(), url.host(), url.path());
        let (host, port) = match scheme {
            Scheme::Http | Scheme::Https => split_host_port(url.host()).unwrap_or_default(),
            _ if socket.is_empty() => return Err(format!("URL has no socket path: {text}")),
            _ => (&socket[..], ""),
        };
        Ok(Url {
            text: url.to_string(),
            scheme,
            host: host.to_owned(),
            port: port.to_owned(),
        })
    }

    /// Parses a comma-separated list. Sorts it and removes duplicates.
    ///
    /// # Errors
    ///
    /// Returns an error for the first URL that does not parse.
    pub fn parse_list(text: &str) -> Result<Vec<Url>, String> {
        let mut urls = text
            .split(',')
            .map(Url::parse)
            .collect::<Result<Vec<_>, _>>()?;
        urls.sort();
        urls.dedup();
        Ok(urls)
    }

    /// Returns the scheme.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Returns the host without brackets, or the path of a Unix socket.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port; 0 for Unix sockets, for "any free port", and for a number that is too large.
    pub fn port(&self) -> u16 {
        self.usable_port().unwrap_or(0)
    }

    /// Returns the port for listening or connecting, or 0 if the URL has none. As in etcd, parsing accepts a port above
    /// 65535, so only this rejects it.
    ///
    /// # Errors
    /// Go's text for a port that is too large.
    pub fn usable_port(&self) -> Result<u16, String> {
        if self.port.is_empty() {
            return Ok(0);
        }
        let invalid = |_| format!("address {}: invalid port", self.port);
        self.port.parse().map_err(invalid)
    }

    /// Returns true for Unix sockets.
    pub fn is_unix(&self) -> bool {
        matches!(self.scheme, Scheme::Unix | Scheme::Unixs)
    }

    /// Returns true if connections use TLS.
    pub fn is_tls(&self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Unixs)
    }

    /// Returns the text that is printed, and hashed into member ids.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns a URL with the same scheme, and with this host and port.
    pub(crate) fn with_host(&self, host: &str, port: u16) -> Result<Url, String> {
        let scheme = self.text.split(':').next().unwrap_or("http");
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host.to_owned()
        };
        Url::parse(&format!("{scheme}://{host}:{port}"))
    }

    /// Checks that a listener can be bound: the host is `localhost` or an IP address.
    pub(crate) fn check_bindable(&self) -> Result<(), String> {
        if self.is_unix() || self.host == "localhost" || self.host.parse::<IpAddr>().is_ok() {
            return Ok(());
        }
        Err(format!("expected IP in URL for binding ({self})"))
    }

    /// Checks that the URL can be advertised: the host is not empty.
    pub(crate) fn check_advertisable(&self) -> Result<(), String> {
        if self.is_unix() || !self.host.is_empty() {
            return Ok(());
        }
        Err(format!("unexpected empty host ({self})"))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Joins the texts of a list with commas.
pub(crate) fn join(urls: &[Url]) -> String {
    urls.iter().map(Url::as_str).collect::<Vec<_>>().join(",")
}

/// Returns the texts of URLs.
pub fn url_texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed_or_rejected_as_in_etcd() {
        for (text, host, port) in [
            ("http://localhost:2379", "localhost", 2379),
            (" HTTP://127.0.0.1:0 ", "127.0.0.1", 0),
            ("https://[::1]:2380", "::1", 2380),
            ("http://:2379", "", 2379),
            ("http://a.b:", "a.b", 0),
            ("http://u:p@a:1?b#c", "a", 1),
            ("http://a:99999", "a", 0),
            ("unix://localhost:20000", "localhost:20000", 0),
            ("unix:///run/x.sock", "/run/x.sock", 0),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.host(), url.port()), (host, port), "{text}");
            assert_eq!(Url::parse(url.as_str()), Ok(url), "and back");
        }
        for (text, needle) in [
            ("x", "URL scheme must be http, https, unix, or unixs: x"),
            ("", "URL scheme must be"),
            ("ftp://a:1", "URL scheme must be"),
            ("localhost:2379", "URL scheme must be"),
            (
                "127.0.0.1:1",
                "first path segment in URL cannot contain colon",
            ),
            (
                "http://foo",
                "URL address does not have the form \"host:port\": http://foo",
            ),
            ("http:foo:1", "does not have the form"),
            ("http://::1:2379", "invalid port \"::1:2379\" after host"),
            ("http://[::1]", "does not have the form"),
            ("http://a:1/", "URL must not contain a path: http://a:1/"),
            ("http://a:b", "invalid port"),
            ("http://a:+1", "invalid port"),
            ("http://a\n:1", "invalid control character"),
            ("unix://", "has no socket path"),
        ] {
            let error = Url::parse(text).unwrap_err();
            assert!(error.contains(needle), "{text:?}: {error}");
        }
    }

    #[test]
    fn url_lists_are_sorted_and_have_no_duplicates() {
        let urls = Url::parse_list("http://b:1,http://a:2, http://b:1").unwrap();
        assert_eq!(join(&urls), "http://a:2,http://b:1");
    }

    #[test]
    fn listen_urls_reject_host_names_except_localhost() {
        for (text, bindable, advertisable) in [
            ("http://localhost:1", true, true),
            ("http://0.0.0.0:1", true, true),
            ("http://[::]:1", true, true),
            ("http://example.com:1", false, true),
            ("http://:1", false, false),
            ("unix://a", true, true),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!(url.check_bindable().is_ok(), bindable, "{text}");
            assert_eq!(url.check_advertisable().is_ok(), advertisable, "{text}");
        }
    }
}
