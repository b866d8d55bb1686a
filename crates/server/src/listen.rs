//! Listeners for clients, peers and metrics.
//!
//! Source: etcd v3.7.1 server/embed/etcd.go `configurePeerListeners`, `configureClientListeners`, `createMetricsListener`.
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_frontend::Traffic;
use quorate_net::{Listener, SocketOptions, TlsAcceptor};

use crate::bound_urls::has_port_0;
use crate::config::{Config, TlsConfig, Url};
use crate::credentials::tls::Acceptors;
use crate::error::StartError;
use crate::startup_log::listen_error;

/// Listeners of a member. Each kind is open or closed as a whole.
#[derive(Default)]
pub(crate) struct Listeners {
    pub(crate) clients: Vec<(Listener, Traffic)>,
    pub(crate) metrics: Vec<Listener>,
    pub(crate) peers: Vec<Listener>,
    pub(crate) socket_files: SocketFiles,
    /// Ports that the system has chosen, by the kind and the address of their listeners. These get them again.
    chosen_ports: BTreeMap<(&'static str, String), u16>,
}

/// Files of Unix sockets. They are removed when this is dropped.
#[derive(Default)]
pub(crate) struct SocketFiles(BTreeSet<PathBuf>);

impl Drop for SocketFiles {
    fn drop(&mut self) {
        for path in &self.0 {
            // The next start replaces a file that is left.
            let _ = std::fs::remove_file(path);
        }
    }
}

impl Listeners {
    /// Opens a listener for each address of the configuration.
    ///
    /// # Errors
    /// Returns an error in etcd's words if an address cannot be used, or lacks a certificate.
    pub(crate) fn open(config: &Config, acceptors: &Acceptors) -> Result<Self, StartError> {
        let grpc_urls = &config.listen_client_urls;
        let http_urls = &config.listen_client_http_urls;
        check_urls(config).map_err(StartError::Setup)?;
        warn_about_plain_peer_urls(&config.listen_peer_urls, &config.peer_tls);
        warn_about_plain_client_urls(grpc_urls.iter().chain(http_urls), &config.client_tls);
        let mut listeners = Self::default();
        listeners.open_peers(config, acceptors)?;
        listeners.open_clients(config, acceptors)?;
        listeners.metrics = listeners.listen(
            config,
            "metrics",
            &config.listen_metrics_urls,
            acceptors.metrics.as_ref(),
        )?;
        Ok(listeners)
    }

    /// Opens the listeners for other members, unless they are open.
    pub(crate) fn open_peers(
        &mut self,
        config: &Config,
        acceptors: &Acceptors,
    ) -> Result<(), StartError> {
        if self.peers.is_empty() {
            self.peers = self.listen(
                config,
                "peers",
                &config.listen_peer_urls,
                acceptors.peers.as_ref(),
            )?;
        }
        Ok(())
    }

    /// Opens the listeners for clients, unless they are open.
    pub(crate) fn open_clients(
        &mut self,
        config: &Config,
        acceptors: &Acceptors,
    ) -> Result<(), StartError> {
        if !self.clients.is_empty() {
            return Ok(());
        }
        let grpc_urls = &config.listen_client_urls;
        let http_urls = &config.listen_client_http_urls;
        let traffic = if http_urls.is_empty() {
            Traffic::GrpcAndHttp
        } else {
            Traffic::Grpc
        };
        for (kind, urls, traffic) in [
            ("grpc", grpc_urls, traffic),
            ("http", http_urls, Traffic::Http),
        ] {
            let listeners = self.listen(config, kind, urls, acceptors.clients.as_ref())?;
            self.clients
                .extend(listeners.into_iter().map(|listener| (listener, traffic)));
        }
        Ok(())
    }

    /// Opens one listener for each distinct address in `urls`. An address that occurs with and without TLS accepts both.
    /// `kind` names the group of listeners, under which the chosen ports are remembered.
    fn listen(
        &mut self,
        config: &Config,
        kind: &'static str,
        urls: &[Url],
        acceptor: Option<&TlsAcceptor>,
    ) -> Result<Vec<Listener>, StartError> {
        let options = SocketOptions {
            reuse_port: config.socket_reuse_port,
        };
        let mut by_address: BTreeMap<String, Vec<&Url>> = BTreeMap::new();
        for url in urls {
            by_address.entry(address(url)).or_default().push(url);
        }
        let mut listeners = Vec::new();
        for (address, urls) in by_address {
            // A listener that is opened again gets the same port, even if the URL has port 0.
            let chosen_port = self.chosen_ports.get(&(kind, address.clone())).copied();
            let listener = bind(urls[0], chosen_port, options, &mut self.socket_files)?;
            if let Ok(bound) = listener.address().parse::<SocketAddr>() {
                self.chosen_ports.insert((kind, address), bound.port());
            }
            let acceptor = || acceptor.cloned().expect("URLs with TLS have a certificate");
            let tls_count = urls.iter().filter(|url| url.is_tls()).count();
            listeners.push(if tls_count == 0 {
                listener
            } else if tls_count == urls.len() {
                listener.with_tls(acceptor())
            } else {
                listener.with_optional_tls(acceptor())
            });
        }
        Ok(listeners)
    }
}

/// Returns further handles of the same sockets.
pub(crate) fn clones(listeners: &[Listener]) -> Result<Vec<Listener>, StartError> {
    let clones = listeners.iter().map(Listener::try_clone);
    clones
        .collect::<Result<_, _>>()
        .map_err(|error| StartError::Listen(format!("cannot share a listener: {error}"), error))
}

/// Checks that URLs with TLS have a certificate, and that no address is in both `--listen-client-urls` and
/// `--listen-client-http-urls`.
pub(crate) fn check_urls(config: &Config) -> Result<(), String> {
    let grpc_urls = &config.listen_client_urls;
    let http_urls = &config.listen_client_http_urls;
    let lacks_certificate = |tls: &TlsConfig, url: &&Url| url.is_tls() && tls.options.is_empty();
    let client = &config.client_tls;
    let peer = &config.peer_tls;
    if let Some(url) = config
        .listen_peer_urls
        .iter()
        .find(|url| lacks_certificate(peer, url))
    {
        return Err(format!(
            "cannot listen on TLS for {}: KeyFile and CertFile are not presented; set --peer-cert-file and --peer-key-file, or \
             --peer-auto-tls",
            address(url)
        ));
    }
    if let Some(url) = grpc_urls
        .iter()
        .chain(http_urls)
        .find(|url| lacks_certificate(client, url))
    {
        return Err(format!(
            "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
        ));
    }
    if config
        .listen_metrics_urls
        .iter()
        .any(|url| lacks_certificate(client, &url))
    {
        let text =
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url";
        return Err(text.to_owned());
    }
    let is_shared = |url: &&Url| {
        grpc_urls.iter().any(|other| address(other) == address(url)) && !has_port_0(url)
    };
    match http_urls.iter().find(is_shared) {
        Some(url) => Err(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
        )),
        None => Ok(()),
    }
}

/// Warns for each peer URL without TLS that certificates or client certificate checks are ignored, if `tls` has any.
fn warn_about_plain_peer_urls(urls: &[Url], tls: &TlsConfig) {
    for url in urls.iter().filter(|url| !url.is_tls()) {
        if !tls.options.is_empty() {
            tracing::warn!("peer-url" = %url, "scheme is HTTP while key and cert files are present; ignoring key and cert files");
        }
        if tls.options.client_cert_auth {
            tracing::warn!("peer-url" = %url, "scheme is HTTP while --peer-client-cert-auth is enabled; ignoring client cert auth for this URL");
        }
    }
}

/// Warns for each client URL without TLS that certificates or client certificate checks are ignored, if `tls` has any.
fn warn_about_plain_client_urls<'a>(urls: impl Iterator<Item = &'a Url>, tls: &TlsConfig) {
    for url in urls.filter(|url| !url.is_tls()) {
        if !tls.options.is_empty() {
            tracing::warn!("client-url" = %url, "scheme is http or unix while key and cert files are present; ignoring key and cert files");
        }
        if tls.options.client_cert_auth {
            tracing::warn!("client-url" = %url, "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for this URL");
        }
    }
}

/// Binds the TCP or Unix socket of a URL, at the `chosen` port if there is one. Adds the path of a Unix socket to `files`, for its later removal.
fn bind(
    url: &Url,
    chosen: Option<u16>,
    options: SocketOptions,
    files: &mut SocketFiles,
) -> Result<Listener, StartError> {
    let failed = |network, address: &str, error| {
        StartError::Listen(listen_error(network, address, &error), error)
    };
    if url.is_unix() {
        let listener = Listener::bind_unix(Path::new(url.host()))
            .map_err(|error| failed("unix", url.host(), error))?;
        files.0.insert(url.host().into());
        return Ok(listener);
    }
    let port = url
        .usable_port()
        .map_err(|error| StartError::Setup(format!("listen tcp: {error}")))?;
    Listener::bind_tcp(url.host(), chosen.unwrap_or(port), options)
        .map_err(|error| failed("tcp", &address(url), error))
}

/// Returns `host:port`, with `127.0.0.1` for `localhost`, or the path of a Unix socket.
fn address(url: &Url) -> String {
    match url.host() {
        path if url.is_unix() => path.to_owned(),
        "localhost" => format!("127.0.0.1:{}", url.port()),
        host if host.contains(':') => format!("[{host}]:{}", url.port()),
        host => format!("{host}:{}", url.port()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn open(text: &str) -> Result<Listener, String> {
        let url = Url::parse(text).unwrap();
        bind(
            &url,
            None,
            SocketOptions::default(),
            &mut SocketFiles::default(),
        )
        .map_err(|error| error.to_string())
    }

    #[test]
    fn ports_that_do_not_exist_are_rejected_in_the_words_of_etcd() {
        let error = open("http://127.0.0.1:99999").unwrap_err();
        assert_eq!(error, "listen tcp: address 99999: invalid port");
    }

    #[test]
    fn wildcard_address_accepts_ipv4_and_ipv6_clients() {
        let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
        for text in ["http://0.0.0.0:0", "http://[::]:0"] {
            let listener = open(text).unwrap();
            let address: SocketAddr = listener.address().parse().unwrap();
            let port = address.port();
            TcpStream::connect(("127.0.0.1", port)).unwrap();
            if has_ipv6 {
                TcpStream::connect(("::1", port)).unwrap();
            }
            let error = open(&format!("http://0.0.0.0:{port}")).unwrap_err();
            assert!(error.ends_with("bind: address already in use"), "{error}");
        }
    }
}
