//! Settings of TLS, as etcd's flags have them.
use std::fmt;
use std::path::PathBuf;

use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};

use crate::error::Error;

/// Settings of TLS for one kind of connection: those of clients, or those between members.
///
/// Source: etcd v3.7.1 client/pkg/transport/listener.go `TLSInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// Certificate chain of this side, in PEM (`cert-file`).
    pub cert_file: Option<PathBuf>,
    /// Private key of `cert_file`, in PEM (`key-file`).
    pub key_file: Option<PathBuf>,
    /// Certificate for outgoing connections (`client-cert-file`); `None` for `cert_file`.
    pub client_cert_file: Option<PathBuf>,
    /// Private key of `client_cert_file` (`client-key-file`).
    pub client_key_file: Option<PathBuf>,
    /// Trusted authorities, in PEM (`trusted-ca-file`). A server with this file demands certificates of its clients.
    pub trusted_ca_file: Option<PathBuf>,
    /// True if a server demands certificates of its clients (`client-cert-auth`). Without `trusted_ca_file` it trusts the
    /// authorities of the system.
    pub client_cert_auth: bool,
    /// List of revoked certificates, in DER or PEM (`client-crl-file`).
    pub crl_file: Option<PathBuf>,
    /// Accepted common names (`peer-cert-allowed-cn`); all are accepted if it is empty.
    pub allowed_cns: Vec<String>,
    /// Accepted host names (`client-cert-allowed-hostname`); all are accepted if it is empty.
    pub allowed_hostnames: Vec<String>,
    /// True if the certificate of a client must fit the address from which it connects. For members this is the default, and
    /// `peer-skip-client-san-verification` turns it off.
    pub verifies_client_address: bool,
    /// True if outgoing connections accept any certificate of the server.
    pub skips_verification: bool,
    /// Name that the certificate of the server must have, in place of the host to which this side connects.
    pub server_name: Option<String>,
    /// Accepted cipher suites of TLS 1.2 by their names in Go (`cipher-suites`); all secure ones if it is empty.
    pub cipher_suites: Vec<String>,
    /// Oldest accepted version (`tls-min-version`); `None` for TLS 1.2.
    pub min_version: Option<TlsVersion>,
    /// Newest accepted version (`tls-max-version`); `None` for the newest known.
    pub max_version: Option<TlsVersion>,
}

impl TlsOptions {
    /// Returns true if there is no certificate, so that a server cannot accept TLS connections.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_none() && self.key_file.is_none()
    }

    /// Returns true if a server demands certificates of its clients.
    #[must_use]
    pub fn demands_client_certificate(&self) -> bool {
        self.trusted_ca_file.is_some() || self.client_cert_auth
    }

    /// Returns an error if options contradict each other or if half of a pair is missing.
    ///
    /// Source: etcd v3.7.1 client/pkg/transport/listener.go `baseConfig`.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.cert_file.is_none() != self.key_file.is_none() {
            return Err(Error::new(format!(
                "KeyFile and CertFile must both be present[key: {}, cert: {}]",
                text(&self.key_file),
                text(&self.cert_file),
            )));
        }
        if self.client_cert_file.is_none() != self.client_key_file.is_none() {
            return Err(Error::new(format!(
                "ClientKeyFile and ClientCertFile must both be present or both absent: key: {}, cert: {}]",
                text(&self.client_key_file),
                text(&self.client_cert_file),
            )));
        }
        if !self.allowed_cns.is_empty() && !self.allowed_hostnames.is_empty() {
            return Err(Error::new(format!(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns={}, hostnames={})",
                go_list(&self.allowed_cns),
                go_list(&self.allowed_hostnames),
            )));
        }
        self.versions().map(drop)
    }

    /// Returns the certificate and key files for outgoing connections: the client pair if it is set, or else the server pair.
    pub(crate) fn outgoing_pair(&self) -> Option<(&PathBuf, &PathBuf)> {
        let client_pair = self
            .client_cert_file
            .as_ref()
            .zip(self.client_key_file.as_ref());
        client_pair.or_else(|| self.cert_file.as_ref().zip(self.key_file.as_ref()))
    }

    /// Returns the accepted versions of TLS, the newest first. Fails if the minimum is above the maximum.
    pub(crate) fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
        let min = self.min_version.unwrap_or(TlsVersion::Tls12);
        let max = self.max_version.unwrap_or(TlsVersion::Tls13);
        if min > max {
            return Err(Error::new(format!(
                "min version ({min}) is greater than max version ({max})"
            )));
        }
        let all = [(TlsVersion::Tls13, &TLS13), (TlsVersion::Tls12, &TLS12)];
        let accepted = all
            .into_iter()
            .filter(|(version, _)| (min..=max).contains(version));
        Ok(accepted.map(|(_, version)| version).collect())
    }
}

/// Formats the options as etcd logs them.
///
/// Source: etcd v3.7.1 client/pkg/transport/listener.go `TLSInfo.String`.
impl fmt::Display for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "cert = {}, key = {}, client-cert={}, client-key={}, trusted-ca = {}, client-cert-auth = {}, crl-file = {}",
            text(&self.cert_file),
            text(&self.key_file),
            text(&self.client_cert_file),
            text(&self.client_key_file),
            text(&self.trusted_ca_file),
            self.client_cert_auth,
            text(&self.crl_file),
        )
    }
}

/// Returns the path for display; empty for `None`.
fn text(file: &Option<PathBuf>) -> std::path::Display<'_> {
    file.as_deref().unwrap_or("".as_ref()).display()
}

/// Returns the list as `%q` of Go prints it.
pub(crate) fn go_list(values: &[String]) -> String {
    let quoted: Vec<String> = values.iter().map(|value| format!("{value:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

/// Version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl TlsVersion {
    /// Parses the value of `tls-min-version` or `tls-max-version`. An empty text leaves the choice to the default.
    ///
    /// Source: etcd v3.7.1 client/pkg/tlsutil/versions.go `GetTLSVersion`.
    ///
    /// # Errors
    ///
    /// If the text is no known version.
    pub fn parse(text: &str) -> Result<Option<Self>, Error> {
        match text {
            "" => Ok(None),
            "TLS1.2" => Ok(Some(Self::Tls12)),
            "TLS1.3" => Ok(Some(Self::Tls13)),
            _ => Err(Error::new(format!(
                "unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)"
            ))),
        }
    }
}

impl fmt::Display for TlsVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tls12 => "TLS1.2",
            Self::Tls13 => "TLS1.3",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed_in_the_words_of_etcd() {
        assert_eq!(TlsVersion::parse(""), Ok(None));
        assert_eq!(TlsVersion::parse("TLS1.3"), Ok(Some(TlsVersion::Tls13)));
        let error = TlsVersion::parse("TLS1.1").unwrap_err().to_string();
        let expected = r#"unexpected TLS version "TLS1.1" (must be one of: TLS1.2, TLS1.3)"#;
        assert_eq!(error, expected);
    }

    #[test]
    fn contradicting_options_are_refused_in_the_words_of_etcd() {
        let error = |change: fn(&mut TlsOptions)| {
            let mut options = TlsOptions::default();
            change(&mut options);
            options.check().unwrap_err().to_string()
        };
        assert_eq!(
            error(|options| options.cert_file = Some("a.crt".into())),
            "KeyFile and CertFile must both be present[key: , cert: a.crt]"
        );
        assert_eq!(
            error(|options| {
                options.allowed_cns = vec!["a".into(), "b".into()];
                options.allowed_hostnames = vec!["c".into()];
            }),
            r#"AllowedCNs and AllowedHostnames are mutually exclusive (cns=["a" "b"], hostnames=["c"])"#
        );
        assert_eq!(
            error(|options| {
                options.min_version = Some(TlsVersion::Tls13);
                options.max_version = Some(TlsVersion::Tls12);
            }),
            "min version (TLS1.3) is greater than max version (TLS1.2)"
        );
    }
}
