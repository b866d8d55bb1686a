//! The client side of TLS connections.
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::authorities::AuthoritySource;
use crate::error::Error;
use crate::go_errors::timed_out;
use crate::identity::Identity;
use crate::options::TlsOptions;
use crate::rustls_config::{ConfigCache, Credentials};
use crate::server::HANDSHAKE_TIMEOUT;
use crate::validity::Validity;
use crate::verifier::{Verifier, with_reason};

/// A TLS connection to a server.
pub type ClientStream<IO> = tokio_rustls::client::TlsStream<IO>;

/// The client side of TLS connections. Each handshake uses the files as they are at that moment. Clones share the certificates.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<ConfigCache<Config>>);

impl ClientTls {
    /// Reads the files. `alpn` are the application protocols that this side offers, the preferred one first. Without a file of
    /// trusted authorities it trusts those of the system.
    ///
    /// # Errors
    ///
    /// If a file is missing or cannot be used, or if options contradict each other.
    pub fn new(options: &TlsOptions, alpn: &[&[u8]]) -> Result<Self, Error> {
        let mut cache = ConfigCache::new(options, alpn, build_config)?;
        if let Some((cert_file, key_file)) = options.outgoing_pair() {
            cache.identity = Some(Identity::watch(cert_file, key_file)?);
        }
        let authorities = AuthoritySource::new(options.trusted_ca_file.as_deref())?;
        cache.authorities = (!options.skips_verification).then_some(authorities);
        Ok(Self(Arc::new(cache)))
    }

    /// Reloads changed files, and returns the validity period of each certificate file.
    #[must_use]
    pub fn refresh(&self) -> Vec<Validity> {
        self.0.refresh()
    }

    /// Performs the handshake on a connected socket. `host` is the name or the address of the server, without its port.
    ///
    /// # Errors
    ///
    /// If the handshake fails or takes longer than 10 seconds. [`go_error_text`](crate::go_error_text) has the text for the log.
    ///
    /// # Cancel safety
    ///
    /// Dropping it closes the connection.
    pub async fn connect<IO>(&self, host: &str, io: IO) -> io::Result<ClientStream<IO>>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let host = self.0.options.server_name.as_deref().unwrap_or(host);
        let config = self.0.config().map_err(io::Error::other)?;
        let (config, name) = config.for_host(host.trim_matches(['[', ']']));
        let connect = with_reason(TlsConnector::from(config).connect(name, io));
        let Ok((connected, rejection)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, connect).await
        else {
            return Err(timed_out());
        };
        // If the verifier has rejected the certificate, its reason says more than the error of `rustls`.
        match rejection {
            Some(reason) => Err(io::Error::new(io::ErrorKind::InvalidData, reason.text)),
            None => connected,
        }
    }
}

/// Configuration of `rustls` with its verifier.
#[derive(Debug)]
struct Config {
    rustls: Arc<ClientConfig>,
    verifier: Arc<Verifier>,
}

impl Config {
    /// Returns the configuration and the server name for a connection to `host`.
    ///
    /// `rustls` rejects some names that resolvers and Go accept, such as `etcd.0`. For those, `rustls` is given a dummy
    /// IP address, for which it sends no server name, and a separate verifier checks the certificate against `host`.
    fn for_host(&self, host: &str) -> (Arc<ClientConfig>, ServerName<'static>) {
        if let Ok(name) = ServerName::try_from(host.to_owned()) {
            return (Arc::clone(&self.rustls), name);
        }
        let mut config = ClientConfig::clone(&self.rustls);
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(self.verifier.for_host(host)));
        (Arc::new(config), Ipv4Addr::UNSPECIFIED.into())
    }
}

/// Builds the configuration of a client, which shows its certificate if it has one, and never resumes a session.
fn build_config(cache: &ConfigCache<Config>, credentials: &Credentials) -> Result<Config, Error> {
    let verifier = cache.verifier(credentials);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&cache.provider))
        .with_protocol_versions(&cache.options.versions()?)?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone());
    let mut config = match &credentials.identity {
        Some(identity) => {
            let key = SingleCertAndKey::from(Arc::clone(&identity.key));
            builder.with_client_cert_resolver(Arc::new(key))
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols.clone_from(&cache.alpn);
    // A resumed session would show the server the certificate of its first handshake, and would not verify the server's again.
    // Connections between members and of the command line are few.
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Config {
        rustls: Arc::new(config),
        verifier,
    })
}
