//! The server side of TLS connections.
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use rustls::{NamedGroup, ServerConfig, ServerConnection};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use crate::authorities::AuthoritySource;
use crate::certificate::Certificate;
use crate::client_address::{ClientLookups, verify_address};
use crate::client_hello::read_hello;
use crate::error::Error;
use crate::go_errors::timed_out;
use crate::identity::Identity;
use crate::options::TlsOptions;
use crate::revocations::Revocations;
use crate::rustls_config::{ConfigCache, Credentials};
use crate::tickets::{ExpiringTickets, with_tickets};
use crate::validity::Validity;
use crate::verifier::{Reason, with_reason};

/// Longest time of a handshake.
///
/// Source: etcd v3.7.1 client/pkg/transport/listener_tls.go `tlsHandshakeTimeout`, transport.go `TLSHandshakeTimeout`.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval at which open connections are checked against the revocation list.
const REVOCATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An accepted TLS connection.
pub type ServerStream<IO> = tokio_rustls::server::TlsStream<IO>;

/// A connection that was not accepted, with the facts that etcd logs.
#[derive(Debug)]
pub struct Rejection {
    /// Reason. [`go_error_text`](crate::go_error_text) has its text for the log.
    pub error: io::Error,
    /// Name that the client asked for; empty if there is none.
    pub server_name: String,
    /// Addresses in the client's certificate.
    pub ip_addresses: Vec<IpAddr>,
    /// Host names in the client's certificate.
    pub dns_names: Vec<String>,
}

impl From<io::Error> for Rejection {
    fn from(error: io::Error) -> Self {
        Self {
            error,
            server_name: String::new(),
            ip_addresses: Vec::new(),
            dns_names: Vec::new(),
        }
    }
}

impl From<Reason> for Rejection {
    fn from(reason: Reason) -> Self {
        let mut rejection = Self::from(io::Error::new(io::ErrorKind::InvalidData, reason.text));
        if let Some(certificate) = reason.certificate {
            rejection.ip_addresses = certificate.extensions.names.addresses();
            rejection.dns_names = certificate.extensions.names.dns_names;
        }
        rejection
    }
}

/// The server side of TLS connections. Each handshake uses the files as they are at that moment. Clones share the certificates.
#[derive(Clone, Debug)]
pub struct ServerTls {
    cache: Arc<ConfigCache<ServerConfigs>>,
    lookups: Arc<ClientLookups>,
    /// Time at which the revocation list was last read for open connections.
    revocations_read: Arc<Mutex<Instant>>,
}

impl ServerTls {
    /// Reads the files. `alpn` are the application protocols that a client may choose, the preferred one first. Clients that
    /// offer none are accepted too.
    ///
    /// # Errors
    ///
    /// If a file is missing or cannot be used, or if options contradict each other.
    pub fn new(options: &TlsOptions, alpn: &[&[u8]]) -> Result<Self, Error> {
        let mut cache = ConfigCache::new(options, alpn, ServerConfigs::new)?;
        let (Some(cert_file), Some(key_file)) = (&options.cert_file, &options.key_file) else {
            return Err(Error::new("KeyFile and CertFile are not presented"));
        };
        cache.identity = Some(Identity::watch(cert_file, key_file)?);
        if options.demands_client_certificate() {
            cache.authorities = Some(AuthoritySource::new(options.trusted_ca_file.as_deref())?);
            cache.revocations = options
                .crl_file
                .as_deref()
                .map(Revocations::watch)
                .transpose()?;
        }
        // Building the configuration now reports its errors at the start.
        cache.config()?;
        Ok(Self {
            cache: Arc::new(cache),
            lookups: Arc::default(),
            revocations_read: Arc::new(Mutex::new(Instant::now())),
        })
    }

    /// Reloads changed files, and returns the validity period of each certificate file.
    #[must_use]
    pub fn refresh(&self) -> Vec<Validity> {
        self.cache.refresh()
    }

    /// Performs the handshake of an accepted socket, without comparing the client's certificate with its IP address.
    ///
    /// # Errors
    ///
    /// If the handshake fails or takes longer than 10 seconds. [`go_error_text`](crate::go_error_text) has the text for the log.
    ///
    /// # Cancel safety
    ///
    /// Dropping it closes the connection.
    pub async fn accept<IO>(&self, io: IO) -> io::Result<ServerStream<IO>>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let accepted = self.accept_from(io, None).await;
        accepted.map_err(|rejection| rejection.error)
    }

    /// Performs the handshake of an accepted socket, and compares the client's certificate with its address if the options say so.
    ///
    /// # Errors
    ///
    /// If the handshake fails or takes longer than 10 seconds.
    ///
    /// # Cancel safety
    ///
    /// Dropping it closes the connection.
    pub async fn accept_from<IO>(
        &self,
        io: IO,
        address: Option<IpAddr>,
    ) -> Result<ServerStream<IO>, Rejection>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let mut server_name = String::new();
        let handshake = async {
            let start = read_hello(io, &mut server_name).await?;
            let configs = self.cache.config().map_err(io::Error::other)?;
            let config = configs.for_client(&start.client_hello());
            // `with_tickets` limits session tickets to the expiry of the client's certificates. `with_reason` also
            // returns why the verifier has rejected a certificate, which says more than the error of `rustls`.
            let (stream, rejection) = with_reason(with_tickets(start.into_stream(config))).await;
            match rejection {
                Some(reason) => Err(Rejection::from(reason)),
                None => Ok(stream?),
            }
        };
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
        let accepted = match handshake.unwrap_or_else(|_| Err(timed_out().into())) {
            // The address check runs outside the handshake timeout, because its DNS lookups have the resolver's time
            // limits.
            Ok(stream) => {
                let (_, connection) = stream.get_ref();
                let checked = self.check_client(connection, address).await;
                checked.map(|()| stream).map_err(Rejection::from)
            }
            Err(rejection) => Err(rejection),
        };
        accepted.map_err(|rejection| Rejection {
            server_name,
            ..rejection
        })
    }

    /// Returns a future that is ready, with the reason, once a certificate that a client has shown is revoked. Returns `None` without a
    /// revocation list or a certificate.
    ///
    /// Differs from etcd, which checks only at the handshake.
    pub fn revocation_of(
        &self,
        connection: &ServerConnection,
    ) -> Option<impl Future<Output = String> + Send + Sync + use<>> {
        self.cache.revocations.as_ref()?;
        let chain = connection.peer_certificates()?.iter();
        let certificates = chain.filter_map(|der| Certificate::parse(der).ok());
        let serials = Vec::from_iter(certificates.map(|certificate| certificate.serial_number));
        let tls = self.clone();
        Some(async move {
            loop {
                tokio::time::sleep(REVOCATION_CHECK_INTERVAL).await;
                if let Err(reason) = tls.check_serials(&serials) {
                    return reason;
                }
            }
        })
    }

    /// Fails if one of the serial numbers is revoked. All connections together look at the file once per interval.
    fn check_serials(&self, serials: &[Vec<u8>]) -> Result<(), String> {
        let Some(watched) = &self.cache.revocations else {
            return Ok(());
        };
        if let Some(mut read) = self.revocations_read.try_lock()
            && read.elapsed() >= REVOCATION_CHECK_INTERVAL / 2
        {
            *read = Instant::now();
            watched.current();
        }
        let revocations = watched.last();
        serials
            .iter()
            .try_for_each(|serial| revocations.check_serial(serial))
    }

    /// Compares the client's certificate with its address, if both exist and the options say so. The verifier cannot do so: it
    /// does not run for resumed sessions, and it cannot wait for DNS.
    async fn check_client(
        &self,
        connection: &ServerConnection,
        address: Option<IpAddr>,
    ) -> Result<(), Reason> {
        if !self.cache.options.verifies_client_address {
            return Ok(());
        }
        let Some(address) = address else {
            return Ok(());
        };
        let Some(leaf) = leaf(connection) else {
            return Ok(());
        };
        let checked = verify_address(&self.lookups, &leaf, address.to_canonical()).await;
        checked.map_err(|text| Reason {
            text,
            certificate: Some(leaf),
        })
    }
}

/// Configurations that differ only in their groups for the key exchange.
///
/// `rustls` prefers P-384 to X25519 and P-256, whatever the client prefers. A client sends a key for its first group, so P-384
/// would cost most clients another round trip, and both sides more work. It is used only if the client names it first.
#[derive(Debug)]
struct ServerConfigs {
    without_p384: Arc<ServerConfig>,
    with_p384: Arc<ServerConfig>,
}

impl ServerConfigs {
    /// Builds configurations with new keys for session tickets, so that no session is resumed under rules that have changed.
    fn new(cache: &ConfigCache<Self>, credentials: &Credentials) -> Result<Self, Error> {
        let verifier = cache.verifier(credentials);
        let tickets = Arc::new(ExpiringTickets::new()?);
        let identity = credentials.identity.as_ref();
        let key = &identity.expect("a server has a certificate").key;
        let build = |provider: Arc<CryptoProvider>| -> Result<_, Error> {
            let builder = ServerConfig::builder_with_provider(provider)
                .with_protocol_versions(&cache.options.versions()?)?;
            let builder = match credentials.authorities {
                Some(_) => builder.with_client_cert_verifier(verifier.clone()),
                None => builder.with_no_client_auth(),
            };
            let mut config =
                builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
            config.alpn_protocols.clone_from(&cache.alpn);
            config.ticketer = tickets.clone();
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.ignore_client_order = true;
            config.send_tls13_tickets = 1;
            Ok(Arc::new(config))
        };
        let mut faster = CryptoProvider::clone(&cache.provider);
        faster
            .kx_groups
            .retain(|group| group.name() != NamedGroup::secp384r1);
        Ok(Self {
            without_p384: build(Arc::new(faster))?,
            with_p384: build(Arc::clone(&cache.provider))?,
        })
    }

    /// Returns the configuration with P-384 if the client prefers that group to X25519 and P-256, otherwise the one
    /// without.
    fn for_client(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        use NamedGroup::{X25519, secp256r1, secp384r1};
        let mut groups = hello.named_groups().unwrap_or_default().iter();
        let first = groups.find(|group| matches!(group, X25519 | secp256r1 | secp384r1));
        if first == Some(&secp384r1) {
            Arc::clone(&self.with_p384)
        } else {
            Arc::clone(&self.without_p384)
        }
    }
}

/// Returns the client's own certificate; `None` if it sent none or it cannot be parsed.
fn leaf(connection: &ServerConnection) -> Option<Certificate> {
    Certificate::parse(connection.peer_certificates()?.first()?).ok()
}

/// Returns the common name of the client's certificate, or `None` if the client has shown no certificate.
#[must_use]
pub fn common_name(connection: &ServerConnection) -> Option<String> {
    leaf(connection).map(|leaf| leaf.common_name)
}
