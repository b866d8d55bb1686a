//! Peer URLs, and the choice between several URLs of a peer.
use parking_lot::Mutex;
use quorate_go_std::{Url, split_host_port};

use crate::Error;

/// URL of a member. `Display` returns it as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerUrl {
    text: String,
    /// `host:port`, used for a TCP connection and for the `Host` header.
    authority: String,
    /// Path of the Unix socket, if it is one.
    socket_path: Option<String>,
    is_tls: bool,
}

impl PeerUrl {
    /// Parses `http://host:port`, `https://host:port`, or a socket after `unix:` or `unixs:`. Ignores a user name, a query and a
    /// fragment: members of etcd accept URLs with these parts.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let invalid = |what| Error::Url {
            url: text.to_owned(),
            what,
        };
        let url = Url::parse(text).map_err(|_| invalid("is invalid"))?;
        let authority = url.host();
        let has_host_and_port = is_host_and_port(authority);
        let socket_path = match url.scheme() {
            "http" | "https" => {
                if !matches!(url.path(), "" | "/") {
                    return Err(invalid("must contain only a scheme, host and port"));
                }
                if !has_host_and_port {
                    return Err(invalid("has no host and port"));
                }
                None
            }
            "unix" | "unixs" => {
                let path = format!("{}{authority}{}", url.opaque(), url.path());
                if path.is_empty() {
                    return Err(invalid("has no socket path"));
                }
                Some(path)
            }
            "" => return Err(invalid("has no scheme")),
            _ => {
                return Err(invalid(
                    "has a scheme that is not http, https, unix or unixs",
                ));
            }
        };
        // A request over a Unix socket still needs a `Host` header.
        let authority = if has_host_and_port {
            authority
        } else {
            "localhost"
        };
        Ok(Self {
            text: text.to_owned(),
            authority: authority.to_owned(),
            socket_path,
            is_tls: matches!(url.scheme(), "https" | "unixs"),
        })
    }

    /// Parses several URLs. There must be at least one.
    pub(crate) fn parse_all(texts: &[String]) -> Result<Vec<Self>, Error> {
        if texts.is_empty() {
            return Err(Error::Url {
                url: String::new(),
                what: "is missing",
            });
        }
        texts.iter().map(|text| Self::parse(text)).collect()
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns `host:port`, or `localhost` for a Unix socket whose URL has no such part.
    pub(crate) fn authority(&self) -> &str {
        &self.authority
    }

    pub(crate) fn socket_path(&self) -> Option<&str> {
        self.socket_path.as_deref()
    }

    /// Returns the host that the member's certificate must name; `None` without TLS.
    pub(crate) fn tls_host(&self) -> Option<&str> {
        let host = split_host_port(&self.authority).map_or(self.authority(), |(host, _)| host);
        self.is_tls.then_some(host)
    }
}

/// Returns true if `authority` has a host and a valid port. A connection needs both, but a member's URL may lack them.
fn is_host_and_port(authority: &str) -> bool {
    let Some((host, port)) = split_host_port(authority) else {
        return false;
    };
    !host.is_empty()
        && port.parse::<u16>().is_ok()
        && authority.parse::<http::uri::Authority>().is_ok()
}

impl std::fmt::Display for PeerUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

/// Selects one of a peer's URLs, and the next one after a failure.
#[derive(Debug)]
pub(crate) struct Picker(Mutex<Urls>);

#[derive(Debug)]
struct Urls {
    /// **Invariant:** there is at least one URL.
    all: Vec<PeerUrl>,
    /// **Invariant:** less than the number of URLs.
    picked: usize,
}

impl Picker {
    /// Creates a picker that starts with the first URL.
    ///
    /// # Panics
    ///
    /// If there is no URL.
    pub(crate) fn new(urls: Vec<PeerUrl>) -> Self {
        assert!(!urls.is_empty(), "a peer has at least one URL");
        Self(Mutex::new(Urls {
            all: urls,
            picked: 0,
        }))
    }

    /// Returns the selected URL. The selection changes only after a failure or an update.
    pub(crate) fn pick(&self) -> PeerUrl {
        let urls = self.0.lock();
        urls.all[urls.picked].clone()
    }

    /// Returns all URLs. There is at least one.
    pub(crate) fn all(&self) -> Vec<PeerUrl> {
        self.0.lock().all.clone()
    }

    /// Selects the next URL if the failed one is still selected.
    pub(crate) fn mark_unreachable(&self, url: &PeerUrl) {
        let mut urls = self.0.lock();
        if urls.all[urls.picked] == *url {
            urls.picked = (urls.picked + 1) % urls.all.len();
        }
    }

    /// Replaces all URLs and selects the first one.
    ///
    /// # Panics
    ///
    /// If there is no URL.
    pub(crate) fn update(&self, all: Vec<PeerUrl>) {
        assert!(!all.is_empty(), "a peer has at least one URL");
        *self.0.lock() = Urls { all, picked: 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_need_a_known_scheme_and_an_address() {
        for good in [
            "http://127.0.0.1:2380",
            "http://[::1]:2380",
            "http://etcd-0.svc:1/",
        ] {
            assert!(PeerUrl::parse(good).is_ok(), "{good}");
        }
        let with_more = PeerUrl::parse("HTTP://user:word@etcd-0.svc:1?a#b").unwrap();
        assert_eq!(with_more.authority(), "etcd-0.svc:1");
        for bad in [
            "",
            "http",
            "http://",
            "http://host",
            "http://:2380",
            "http://h:99999",
            "ftp://h:1",
            "unix://",
            "http://u@h:1/path",
            "http://h:1/path",
            "http://h h:1",
        ] {
            assert!(PeerUrl::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn scheme_decides_on_socket_and_tls() {
        for (text, path, host) in [
            ("http://h:1", None, None),
            ("https://[::1]:1", None, Some("::1")),
            ("unix://localhost:1", Some("localhost:1"), None),
            ("unixs://h:1", Some("h:1"), Some("h")),
            ("unixs:///run/peer", Some("/run/peer"), Some("localhost")),
            ("unix:peer.sock", Some("peer.sock"), None),
        ] {
            let url = PeerUrl::parse(text).unwrap();
            assert_eq!((url.socket_path(), url.tls_host()), (path, host), "{text}");
        }
    }

    #[test]
    fn next_url_is_picked_only_after_current_one_failed() {
        let urls = ["http://a:1", "http://b:1"].map(|text| PeerUrl::parse(text).unwrap());
        let picker = Picker::new(urls.to_vec());
        picker.mark_unreachable(&urls[1]);
        assert_eq!(picker.pick(), urls[0]);
        picker.mark_unreachable(&urls[0]);
        assert_eq!(picker.pick(), urls[1]);
        picker.mark_unreachable(&urls[1]);
        assert_eq!(picker.pick(), urls[0]);
    }
}
