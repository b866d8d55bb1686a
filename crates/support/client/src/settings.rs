//! Settings of a client.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use quorate_net::Dialer;
use quorate_tls::{ClientTls, TlsOptions};

use crate::endpoint::{Address, Endpoint};

/// Settings of a client. The defaults are those of etcdctl, without an endpoint.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Endpoints, in the forms that the documentation of this crate lists.
    pub endpoints: Vec<String>,
    /// Longest time that one attempt waits for a lookup, for its socket, and for the first login; zero for no limit.
    pub dial_timeout: Duration,
    /// Time between pings to a silent server, at least 10 seconds; zero for no pings.
    pub keepalive_time: Duration,
    /// Longest time for the response to a ping.
    pub keepalive_timeout: Duration,
    /// True if pings are also sent while no call is open.
    pub pings_while_idle: bool,
    /// Flow-control window of each call; `None` for the default of the library. With a value, the connection has the largest
    /// possible window, so that a call whose responses nobody reads does not block the others.
    pub stream_window_bytes: Option<u32>,
    /// Largest request that is sent.
    pub max_request_bytes: usize,
    /// Largest response that is accepted.
    pub max_response_bytes: usize,
    /// Credentials for the login.
    pub credentials: Option<Credentials>,
    /// Certificates, from [`Security::load`]. Without them, `https` and `unixs` trust the authorities of the system.
    pub tls: Option<Tls>,
    /// Logs a failed attempt. The default does nothing.
    pub warn: fn(&Warning<'_>),
    /// Lookups of the endpoints, which clones of the settings share.
    pub(crate) dialer: Dialer,
}

impl Settings {
    /// Starts the DNS lookups of all TCP endpoints and waits until one succeeds or all fail, so that a slow resolver
    /// does not use up the deadline of the first call.
    ///
    /// # Cancel safety
    /// It can be dropped at any time.
    pub async fn prefetch_addresses(&self) {
        let addresses =
            self.endpoints
                .iter()
                .filter_map(|endpoint| match Endpoint::parse(endpoint).address {
                    Address::Tcp(address) => Some(address),
                    Address::Unix(_) => None,
                });
        self.dialer.prefetch(addresses.collect()).await;
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            dial_timeout: Duration::from_secs(2),
            keepalive_time: Duration::from_secs(2),
            keepalive_timeout: Duration::from_secs(6),
            pings_while_idle: false,
            stream_window_bytes: None,
            max_request_bytes: 2 << 20,
            max_response_bytes: 0x7fff_ffff,
            credentials: None,
            tls: None,
            warn: |_| {},
            dialer: Dialer::default(),
        }
    }
}

/// A log line about a failed attempt.
#[derive(Debug)]
pub struct Warning<'a> {
    /// Message of the line.
    pub message: &'static str,
    /// Names and values of its fields.
    pub fields: &'a [(&'a str, &'a str)],
}

/// Credentials for the login.
#[derive(Clone)]
pub enum Credentials {
    /// A token that is sent as it is.
    Token(String),
    /// A user that logs in. If the name or the password is empty, there is no login.
    Password {
        /// Name of the user.
        name: String,
        /// Password of the user.
        password: String,
    },
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(_) => f.write_str("Token(..)"),
            Self::Password { name, .. } => f
                .debug_struct("Password")
                .field("name", name)
                .finish_non_exhaustive(),
        }
    }
}

/// The flags of etcdctl about TLS.
///
/// Source: etcd v3.7.1 client/v3/config.go `SecureConfig`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Security {
    /// Certificate of this client.
    pub cert: Option<PathBuf>,
    /// Private key of `cert`.
    pub key: Option<PathBuf>,
    /// Trusted authorities; `None` for those of the system.
    pub cacert: Option<PathBuf>,
    /// Name that the certificates of servers must have, in place of their host.
    pub server_name: Option<String>,
    /// True, the default, if TLS is used only when another field or the endpoint asks for it.
    pub insecure_transport: bool,
    /// True if any certificate of a server is accepted.
    pub insecure_skip_tls_verify: bool,
}

impl Default for Security {
    fn default() -> Self {
        Self {
            cert: None,
            key: None,
            cacert: None,
            server_name: None,
            insecure_transport: true,
            insecure_skip_tls_verify: false,
        }
    }
}

impl Security {
    /// Reads the files. Returns `None` if no field asks for TLS.
    ///
    /// Source: etcd v3.7.1 client/v3/config.go `newTLSConfig`.
    ///
    /// # Errors
    /// If a file cannot be used, or if only one of `cert` and `key` is set.
    pub fn load(&self) -> Result<Option<Tls>, quorate_tls::Error> {
        if *self == Self::default() {
            return Ok(None);
        }
        let mut options = TlsOptions::default();
        options.cert_file.clone_from(&self.cert);
        options.key_file.clone_from(&self.key);
        options.trusted_ca_file.clone_from(&self.cacert);
        options.server_name.clone_from(&self.server_name);
        options.skips_verification = self.insecure_skip_tls_verify;
        Tls::new(options).map(Some)
    }
}

/// Loaded certificates of a client.
#[derive(Debug, Clone)]
pub struct Tls {
    pub(crate) options: Box<TlsOptions>,
    pub(crate) grpc: ClientTls,
}

impl Tls {
    pub(crate) fn new(options: TlsOptions) -> Result<Self, quorate_tls::Error> {
        Ok(Self {
            grpc: ClientTls::new(&options, &[b"h2"])?,
            options: Box::new(options),
        })
    }
}
