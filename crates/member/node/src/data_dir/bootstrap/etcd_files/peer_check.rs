//! Checks, before a directory of etcd is converted, that the member will be able to use TLS with the others.
//!
//! etcd 3.4 accepts certificates that later versions and Quorate reject, and there is no way back to 3.4.
use std::error::Error as _;
use std::io;
use std::time::Duration;

use quorate_core::ClusterMember;
use quorate_net::Dialer;
use quorate_tls::{ClientTls, check_own_certificate, go_error_text};
use quorate_transport::PeerClient;
use tokio::task::JoinSet;

use crate::config::{Config, Scheme, Url};

/// Time in which another member must respond. One that does not counts as stopped.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks the certificate of the member `own_id`, and the connections to those of the other `members` that are running.
/// The connections are checked only if all their URLs use HTTPS. Nothing is checked if the member will run alone.
///
/// # Errors
/// Returns the reason if the others must reject its certificate, or if TLS fails with all that respond.
pub(super) fn check(config: &Config, own_id: u64, members: &[ClusterMember]) -> Result<(), String> {
    let (own, others): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.id == own_id);
    if others.is_empty() || config.force_new_cluster {
        return Ok(());
    }
    // With `--update-peer-urls`, the stored URLs are outdated, and only those in `--initial-cluster` may be dialed.
    let urls_of = |member: &ClusterMember| match &config.healing.new_peer_urls {
        Some(listed) => listed.get(&member.name).cloned().unwrap_or_default(),
        None => member.peer_urls.clone(),
    };
    if let Some(own) = own.first() {
        check_certificate(config, &urls_of(own))?;
    }
    let urls = Vec::from_iter(others.into_iter().flat_map(urls_of));
    if urls.iter().all(|url| https_host(url).is_some()) {
        check_connections(config, urls)?;
    }
    Ok(())
}

fn https_host(url: &str) -> Option<String> {
    let url = Url::parse(url).ok()?;
    (url.scheme() == Scheme::Https).then(|| url.host().to_owned())
}

/// Checks that this member's certificate is valid for one of `urls`, at which the others connect to it. A URL without
/// TLS passes the check. An unknown issuer is only a warning, because the others may have different trusted CAs.
fn check_certificate(config: &Config, urls: &[String]) -> Result<(), String> {
    // Without a TLS listener, any TLS ends at a proxy, which presents its own certificate.
    if !config.listen_peer_urls.iter().any(Url::is_tls) {
        return Ok(());
    }
    let mut options = config.peer_tls.options.clone();
    // These options restrict the certificates that this member accepts. The other members have their own settings.
    options.allowed_cns.clear();
    options.allowed_hostnames.clear();
    options.crl_file = None;
    let mut failure = Ok(());
    for url in urls {
        let Some(host) = https_host(url) else {
            return Ok(());
        };
        match check_own_certificate(&options, &host) {
            Ok(()) => return Ok(()),
            Err(error) if error.is_unknown_authority() => {
                tracing::warn!(
                    error = %error,
                    "this member does not trust its own peer certificate; the other members must trust its issuer"
                );
                return Ok(());
            }
            Err(error) => {
                failure = Err(format!(
                    "the other members would reject the peer certificate of this member at {url}: {error}; replace \
                     the certificate first"
                ));
            }
        }
    }
    failure
}

/// Asks for the version at all `urls`. Fails if none responds, and TLS has failed with one.
fn check_connections(config: &Config, urls: Vec<String>) -> Result<(), String> {
    let tls = ClientTls::new(&config.peer_tls.options, &[]).map_err(|e| e.to_string())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| format!("cannot query other members: {e}"))?;
    runtime.block_on(async {
        let client = PeerClient::new(Dialer::default(), PROBE_TIMEOUT, config.links.local_address, Some(tls));
        let mut probes = JoinSet::new();
        for url in urls {
            let client = client.clone();
            probes.spawn(async move {
                let urls = std::slice::from_ref(&url);
                client.prefetch_addresses(urls).await;
                let response = client.versions(urls, PROBE_TIMEOUT).await;
                (url, response)
            });
        }
        let mut failure = Ok(());
        while let Some(Ok((url, response))) = probes.join_next().await {
            let Err(error) = response else { return Ok(()) };
            if let Some(reason) = tls_failure(&error) {
                failure = Err(format!(
                    "no other member is reachable, and TLS fails with {url}: {reason}; correct the peer certificates or \
                     --peer-trusted-ca-file first"
                ));
            }
        }
        failure
    })
}

/// Returns the reason if one side has rejected the TLS of the other; `None` for any other error.
fn tls_failure(error: &quorate_transport::Error) -> Option<String> {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    let mut io_errors = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    let rejection = io_errors.find(|error| error.kind() == io::ErrorKind::InvalidData);
    rejection.map(go_error_text)
}
