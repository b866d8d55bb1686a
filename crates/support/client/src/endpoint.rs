//! The forms of an endpoint.
//!
//! Source: etcd v3.7.1 client/v3/internal/endpoint/endpoint.go `translateEndpoint`.

use http::uri::Authority;
use quorate_go_std::{Url, split_host_port};
use quorate_tls::TlsOptions;

use crate::settings::Tls;

/// A parsed endpoint. Every text is one; a wrong address shows when it is dialed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) address: Address,
    tls: TlsUse,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    /// Host and port.
    Tcp(String),
    /// Path of the socket.
    Unix(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TlsUse {
    Never,
    IfConfigured,
    Always,
}

impl Endpoint {
    /// Parses an endpoint in one of the forms that the crate's documentation lists.
    pub(crate) fn parse(text: &str) -> Self {
        let text = text.trim();
        for (scheme, tls) in [("unix:", TlsUse::IfConfigured), ("unixs:", TlsUse::Always)] {
            if let Some(path) = text.strip_prefix(scheme) {
                let address = Address::Unix(path.strip_prefix("//").unwrap_or(path).to_owned());
                return Self { address, tls };
            }
        }
        let url = Url::parse(text).ok().filter(|_| text.contains("://"));
        let (address, tls) = match &url {
            Some(url) if url.scheme() == "http" => (url.host(), TlsUse::Never),
            Some(url) if url.scheme() == "https" => (url.host(), TlsUse::Always),
            _ => (text, TlsUse::IfConfigured),
        };
        Self {
            address: Address::Tcp(address.to_owned()),
            tls,
        }
    }

    /// Returns this endpoint with the TLS choice of `first`, the first endpoint of its list. `https` and `unixs` keep
    /// TLS.
    ///
    /// Source: etcd v3.7.1 client/v3/client.go `dialWithBalancer`.
    ///
    /// Differs from etcd, which would send plain text to an `https` endpoint that follows an `http` one.
    pub(crate) fn following(mut self, first: &Self) -> Self {
        if self.tls != TlsUse::Always {
            self.tls = first.tls;
        }
        self
    }

    /// Returns the certificates for this endpoint, or `None` for plain text. If none are `configured` and the scheme
    /// requires TLS, loads the authorities of the system.
    pub(crate) fn tls(&self, configured: Option<&Tls>) -> Result<Option<Tls>, quorate_tls::Error> {
        match (self.tls, configured) {
            (TlsUse::Never, _) => Ok(None),
            (TlsUse::Always, None) => Tls::new(TlsOptions::default()).map(Some),
            (_, configured) => Ok(configured.cloned()),
        }
    }

    /// Returns the `:authority` of requests: host and port, or the file name of a Unix socket. Returns `localhost` if
    /// that text is not a valid host in HTTP.
    pub(crate) fn authority(&self) -> Authority {
        let authority = self.name().parse::<Authority>().ok();
        let is_plain = |authority: &Authority| {
            !authority.host().is_empty() && !authority.as_str().contains('@')
        };
        authority
            .filter(is_plain)
            .unwrap_or(Authority::from_static("localhost"))
    }

    /// Returns the name that the certificate of the server must have: the host without its port, IPv6 zone or trailing
    /// dot.
    pub(crate) fn host(&self) -> &str {
        let name = self.name();
        let host = split_host_port(name).map_or(name, |(host, _port)| host);
        if host.is_empty() {
            "localhost"
        } else if host.contains(':') {
            // A certificate has an IPv6 address without its zone.
            host.split_once('%').map_or(host, |(ip, _zone)| ip)
        } else {
            host.strip_suffix('.').unwrap_or(host)
        }
    }

    /// Returns `host:port`, or the file name of a Unix socket.
    fn name(&self) -> &str {
        match &self.address {
            Address::Tcp(address) => address,
            Address::Unix(path) => path.rsplit('/').next().unwrap_or(path),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TlsUse::{Always, IfConfigured, Never};
    use super::*;

    #[test]
    fn endpoints_are_parsed_as_in_etcd() {
        let tcp = |text: &str| Address::Tcp(text.into());
        let unix = |text: &str| Address::Unix(text.into());
        for (text, address, tls, authority, host) in [
            ("a:1", tcp("a:1"), IfConfigured, "a:1", "a"),
            (":1", tcp(":1"), IfConfigured, "localhost", "localhost"),
            ("HTTP://u:p@a:1/x", tcp("a:1"), Never, "a:1", "a"),
            ("https://[::1]:1", tcp("[::1]:1"), Always, "[::1]:1", "::1"),
            (
                "https://[::1%25lo]:1",
                tcp("[::1%lo]:1"),
                Always,
                "[::1%lo]:1",
                "::1",
            ),
            ("https://a.:1", tcp("a.:1"), Always, "a.:1", "a"),
            ("unix:d/s", unix("d/s"), IfConfigured, "s", "s"),
            (
                "unix://localhost:1",
                unix("localhost:1"),
                IfConfigured,
                "localhost:1",
                "localhost",
            ),
            ("unixs:///d/a b", unix("/d/a b"), Always, "localhost", "a b"),
        ] {
            let endpoint = Endpoint::parse(text);
            assert_eq!(endpoint, Endpoint { address, tls }, "{text}");
            assert_eq!(
                (endpoint.authority().as_str(), endpoint.host()),
                (authority, host)
            );
        }
    }

    #[test]
    fn first_endpoint_decides_but_https_is_never_plain() {
        let tls = |first, second| {
            Endpoint::parse(second)
                .following(&Endpoint::parse(first))
                .tls
        };
        assert_eq!(tls("https://a:1", "http://b:1"), Always);
        assert_eq!(tls("http://a:1", "b:1"), Never);
        assert_eq!(tls("http://a:1", "https://b:1"), Always);
    }
}
