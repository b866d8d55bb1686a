//! Settings of TLS for clients and for members.

use std::path::PathBuf;

use quorate_tls::{TlsOptions, TlsVersion};

use crate::error::Error;
use crate::flag_set::FlagSet;
use crate::flag_table::CLIENT_ALLOWED_CN;

/// Settings of TLS for one kind of listener, and for the connections to other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// Files and rules. The files are not read yet.
    pub options: TlsOptions,
    /// Years for which a self-signed certificate is valid, if the member is to make one (`auto-tls`, `peer-auto-tls`).
    pub self_signed_years: Option<u64>,
}

impl TlsConfig {
    /// Reads the flags for clients and metrics.
    pub(crate) fn of_clients(flags: &FlagSet) -> Result<Self, Error> {
        let mut config = Self::with_prefix(flags, "")?;
        config.options.crl_file = path(flags, "client-crl-file");
        config.options.allowed_cns = flags.list(CLIENT_ALLOWED_CN).to_vec();
        config.options.allowed_hostnames = flags.list("client-cert-allowed-hostname").to_vec();
        Ok(config)
    }

    /// Reads the flags for members.
    pub(crate) fn of_peers(flags: &FlagSet) -> Result<Self, Error> {
        let mut config = Self::with_prefix(flags, "peer-")?;
        let options = &mut config.options;
        options.crl_file = path(flags, "peer-crl-file");
        options.allowed_cns = flags.list("peer-cert-allowed-cn").to_vec();
        options.allowed_hostnames = flags.list("peer-cert-allowed-hostname").to_vec();
        options.verifies_client_address = !flags.bool("peer-skip-client-san-verification");
        Ok(config)
    }

    /// Reads the TLS flags whose names begin with `prefix` (empty for clients, `peer-` for members), and those that
    /// apply to both.
    fn with_prefix(flags: &FlagSet, prefix: &str) -> Result<Self, Error> {
        let name = |name| format!("{prefix}{name}");
        let (min_version, max_version) = versions(flags)?;
        let options = TlsOptions {
            cert_file: path(flags, &name("cert-file")),
            key_file: path(flags, &name("key-file")),
            client_cert_file: path(flags, &name("client-cert-file")),
            client_key_file: path(flags, &name("client-key-file")),
            trusted_ca_file: path(flags, &name("trusted-ca-file")),
            client_cert_auth: flags.bool(&name("client-cert-auth")),
            cipher_suites: flags.list("cipher-suites").to_vec(),
            min_version,
            max_version,
            ..TlsOptions::default()
        };
        let years = flags.uint("self-signed-cert-validity");
        Ok(Self {
            options,
            self_signed_years: flags.bool(&name("auto-tls")).then_some(years),
        })
    }
}

/// Returns the oldest and the newest accepted TLS version; `None` where the flag is empty.
///
/// # Errors
///
/// If a version is unknown, or contradicts another flag.
pub(crate) fn versions(flags: &FlagSet) -> Result<(Option<TlsVersion>, Option<TlsVersion>), Error> {
    let parse =
        |name| TlsVersion::parse(flags.text(name)).map_err(|e| Error::Invalid(e.to_string()));
    match (parse("tls-min-version")?, parse("tls-max-version")?) {
        (Some(min), Some(max)) if min > max => Err(Error::Invalid(format!(
            "min version ({min}) is greater than max version ({max})"
        ))),
        (Some(TlsVersion::Tls13), _) if !flags.list("cipher-suites").is_empty() => {
            Err(Error::Invalid(
                "cipher suites cannot be configured when only TLS1.3 is enabled".to_owned(),
            ))
        }
        versions => Ok(versions),
    }
}

/// Returns the file that a flag names; `None` if it is empty.
pub(crate) fn path(flags: &FlagSet, name: &str) -> Option<PathBuf> {
    let text = flags.text(name);
    (!text.is_empty()).then(|| text.into())
}
