//! TLS of a member at its start: self-signed certificates, the acceptors of its listeners, and the threads for handshakes.
use std::path::{Path, PathBuf};

use quorate_config::{Config, TlsConfig, Url};
use quorate_disk::{RealDisk, create_dir_durable};
use quorate_log::{Level, Logger, Record};
use quorate_net::{RuntimeThread, TlsAcceptor};
use quorate_tls::{ServerTls, TlsOptions, check_cipher_suites, self_signed};

/// Largest number of threads for the handshakes of clients.
const HANDSHAKE_THREADS_MAX: usize = 8;

const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// Returns true if the configuration asks for self-signed certificates.
pub(crate) fn wants_self_signed(config: &Config) -> bool {
    config
        .peer_tls
        .self_signed_years
        .or(config.client_tls.self_signed_years)
        .is_some()
}

/// Checks that a member without data does not ask for a verification that its self-signed certificates would turn off. etcd
/// accepts that, so a member with data must still start.
///
/// # Errors
/// Names the flags that contradict each other.
pub(crate) fn check_new_member(config: &Config) -> Result<(), String> {
    for (prefix, tls) in [("--peer-", &config.peer_tls), ("--", &config.client_tls)] {
        let is_self_signed = tls.self_signed_years.is_some() && tls.options.is_empty();
        if is_self_signed && tls.options.demands_client_certificate() {
            return Err(format!(
                "{prefix}auto-tls verifies no certificates, so {prefix}client-cert-auth and {prefix}trusted-ca-file would have no effect; \
                 remove them, or supply {prefix}cert-file and {prefix}key-file"
            ));
        }
    }
    Ok(())
}

/// Creates the self-signed certificates that the configuration asks for, and puts their files into it.
///
/// Source: etcd v3.7.1 server/embed/config.go `ClientSelfCert`, `PeerSelfCert`.
///
/// # Errors
/// Returns an error if the files cannot be written.
pub(crate) fn add_self_signed(config: &mut Config) -> Result<(), String> {
    let peer_urls = &config.listen_peer_urls;
    add_self_signed_for("peer", &mut config.peer_tls, peer_urls, &config.data_dir)?;
    let urls = [
        &config.listen_client_urls[..],
        &config.listen_client_http_urls,
    ]
    .concat();
    add_self_signed_for("client", &mut config.client_tls, &urls, &config.data_dir)
}

/// Creates a self-signed certificate for the hosts in `urls`, puts it into `tls` and turns off all verification there,
/// if auto TLS is on and no certificate is given. `kind` is "peer" or "client".
fn add_self_signed_for(
    kind: &str,
    tls: &mut TlsConfig,
    urls: &[Url],
    data_dir: &Path,
) -> Result<(), String> {
    let Some(years) = tls.self_signed_years else {
        return Ok(());
    };
    if !tls.options.is_empty() {
        tracing::warn!("ignoring {kind} auto TLS since certs given");
        return Ok(());
    }
    let failed = |error: String| format!("failed to get {kind} self-signed certs: {error}");
    // The log will be in the data directory, so a crash must not lose it.
    create_dir_durable(&RealDisk, data_dir).map_err(|error| failed(error.to_string()))?;
    let hosts = urls.iter().filter(|url| !url.is_unix());
    let hosts: Vec<String> = hosts.map(|url| url.host().to_owned()).collect();
    let (cert_file, key_file) = self_signed(&self_signed_dir(data_dir).join(kind), &hosts, years)
        .map_err(|error| failed(error.to_string()))?;
    // No authority knows the certificates of such a cluster. As in etcd, nothing is verified.
    let given = std::mem::take(&mut tls.options);
    if given.demands_client_certificate() {
        tracing::warn!(
            "ignoring trusted CA and client cert auth since {kind} auto TLS is on; no certificate is verified"
        );
    }
    let options = &mut tls.options;
    options.cert_file = Some(cert_file);
    options.key_file = Some(key_file);
    options.min_version = given.min_version;
    options.max_version = given.max_version;
    options.cipher_suites = given.cipher_suites;
    options.skips_verification = true;
    Ok(())
}

/// Returns the absolute path of the directory with the certificates that a member makes for itself.
pub(crate) fn self_signed_dir(data_dir: &Path) -> PathBuf {
    let dir = data_dir.join("fixtures");
    std::path::absolute(&dir).unwrap_or(dir)
}

/// Acceptors for the kinds of listeners that have a URL with TLS and a certificate.
pub(crate) struct Acceptors {
    /// Acceptor of the client listeners.
    pub(crate) clients: Option<TlsAcceptor>,
    /// Acceptor of the metrics listeners.
    pub(crate) metrics: Option<TlsAcceptor>,
    /// Acceptor of the peer listeners.
    pub(crate) peers: Option<TlsAcceptor>,
    _threads: Vec<RuntimeThread>,
}

impl Acceptors {
    /// Loads the certificates of each kind of listener that has a URL with TLS, and starts its threads for handshakes.
    /// Peers have a thread of their own, so that many new clients do not delay them.
    ///
    /// # Errors
    /// Returns an error with file, reason and remedy if a file cannot be used.
    pub(crate) fn start(
        config: &Config,
        logger: &Logger,
        connection_threads: usize,
    ) -> Result<Self, String> {
        let client = &config.client_tls.options;
        let peer = &config.peer_tls.options;
        check_cipher_suites(&client.cipher_suites).map_err(|error| error.to_string())?;
        log_options(logger, "starting with peer TLS", peer);
        log_options(logger, "starting with client TLS", client);
        let mut all_threads = Vec::new();
        let mut start = |endpoint, urls: &[Url], options: &TlsOptions, alpn: &[&[u8]], threads| {
            if options.is_empty() || !urls.iter().any(Url::is_tls) {
                return Ok::<_, String>(None);
            }
            let tls = ServerTls::new(options, alpn).map_err(|error| error.to_string())?;
            let threads = handshake_threads(endpoint, threads)?;
            let runtimes = threads
                .iter()
                .map(|thread| thread.handle().clone())
                .collect();
            all_threads.extend(threads);
            Ok(Some(TlsAcceptor::new(tls, endpoint, runtimes)))
        };
        let client_urls = [
            &config.listen_client_urls[..],
            &config.listen_client_http_urls,
        ]
        .concat();
        let threads = connection_threads.div_ceil(2).min(HANDSHAKE_THREADS_MAX);
        Ok(Self {
            peers: start("peer", &config.listen_peer_urls, peer, &[HTTP1], 1)?,
            clients: start("client", &client_urls, client, &[HTTP2, HTTP1], threads)?,
            metrics: start("metrics", &config.listen_metrics_urls, client, &[HTTP1], 1)?,
            _threads: all_threads,
        })
    }

    /// Returns the certificates of all acceptors.
    pub(crate) fn servers(&self) -> Vec<ServerTls> {
        let all = [&self.clients, &self.metrics, &self.peers];
        all.into_iter()
            .flatten()
            .map(|one| one.tls().clone())
            .collect()
    }
}

/// Starts `threads` threads for TLS handshakes. `endpoint` goes into their names.
fn handshake_threads(endpoint: &str, threads: usize) -> Result<Vec<RuntimeThread>, String> {
    let runtimes =
        (0..threads).map(|index| RuntimeThread::start(format!("tls-{endpoint}-{index}")));
    let runtimes: std::io::Result<_> = runtimes.collect();
    runtimes.map_err(|error| format!("cannot start a thread: {error}"))
}

/// Logs the TLS settings under etcd's `message`, unless no certificate is configured.
fn log_options(logger: &Logger, message: &'static str, options: &TlsOptions) {
    if !options.is_empty() {
        logger.write(
            &Record::new(Level::Info, message)
                .text("tls-info", options.to_string())
                .list("cipher-suites", options.cipher_suites.clone()),
        );
    }
}
