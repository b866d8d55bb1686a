//! Asks a discovery service or DNS for the initial cluster.
use quorate_discovery::{ServiceOptions, SrvOptions, join_cluster, srv_cluster};

use crate::config::{Config, DiscoveryService, Url};

/// Sets the initial cluster and the TLS name of its members from the DNS SRV records of `domain`.
pub(super) fn look_up(
    config: &mut Config,
    domain: String,
    service_name: String,
) -> Result<(), String> {
    let mut options = SrvOptions {
        domain,
        service_name,
        ..SrvOptions::default()
    };
    options.name.clone_from(&config.name);
    let urls = config.initial_advertise_peer_urls.iter();
    options.advertise_peer_urls = urls
        .flat_map(|url| quorate_go_std::Url::parse(url.as_str()))
        .collect();
    options.keeps_unresolved = !config.joins_existing_cluster;
    options.has_peer_ca = config.peer_tls.options.trusted_ca_file.is_some();
    let found =
        srv_cluster(&options).map_err(|e| format!("error setting up initial cluster: {e}"))?;
    config.initial_cluster = found.initial_cluster;
    config.peer_tls.options.server_name = found.peer_server_name;
    Ok(())
}

/// Registers this member at the discovery service, waits for the other members, and sets the initial cluster to them.
pub(super) fn register(config: &mut Config, service: DiscoveryService) -> Result<(), String> {
    if config.joins_existing_cluster {
        return Err("discovery URL should not be set when joining existing initial cluster".into());
    }
    let urls = config.initial_advertise_peer_urls.iter();
    let urls: Vec<String> = urls.map(Url::to_string).collect();
    let member_id = quorate_core::member_id(&urls, &service.token, None);
    let own_members: Vec<String> = urls
        .iter()
        .map(|url| format!("{}={url}", config.name))
        .collect();
    config.initial_cluster_token.clone_from(&service.token);
    tracing::info!("Bootstrapping cluster using v3 discovery.");
    let options = service_options(service);
    config.initial_cluster =
        join_cluster(&options, member_id.0, &own_members.join(",")).map_err(|e| {
            let error = format!("failed to join discovery cluster ({e})");
            tracing::warn!(
                "discovery-endpoints" = options.endpoints.join(","),
                error,
                "failed to bootstrap; discovery token was already used"
            );
            tracing::warn!(
                "do not reuse discovery token; generate a new one to bootstrap a cluster"
            );
            error
        })?;
    Ok(())
}

fn service_options(service: DiscoveryService) -> ServiceOptions {
    let mut options = ServiceOptions {
        endpoints: service.endpoints,
        token: service.token,
        dial_timeout: service.dial_timeout,
        request_timeout: service.request_timeout,
        keepalive_time: service.keepalive_time,
        keepalive_timeout: service.keepalive_timeout,
        ..ServiceOptions::default()
    };
    options.security.cert = service.cert;
    options.security.key = service.key;
    options.security.cacert = service.cacert;
    options.security.insecure_transport = service.insecure_transport;
    options.security.insecure_skip_tls_verify = service.insecure_skip_tls_verify;
    options.user = service.user;
    options.password = service.password;
    options
}
