//! Finds the initial cluster of a member without data, through a discovery service or DNS.
#[cfg(feature = "discovery")]
mod sources;

use quorate_disk::RealDisk;

use crate::config::{Config, Discovery};

/// Sets `config.initial_cluster` to the members that DNS or a discovery service names, and waits until all have
/// registered at the service. Does nothing if no discovery is configured, or if the member has a log.
///
/// Source: etcd v3.7.1 server/embed/config.go `PeerURLsMapAndToken`, server/etcdserver/bootstrap.go `bootstrapNewClusterNoWAL`.
///
/// # Errors
/// Returns an error in etcd's words if the members cannot be found, or if this one is not among them.
pub(crate) fn find_initial_cluster(config: &mut Config) -> Result<(), String> {
    let Some(discovery) = config.discovery.clone() else {
        return Ok(());
    };
    if quorate_wal::Wal::exists(&RealDisk, &config.wal_dir()).map_err(|e| e.to_string())? {
        return Ok(());
    }
    match discovery {
        #[cfg(feature = "discovery")]
        Discovery::Service(service) => sources::register(config, *service),
        #[cfg(feature = "discovery")]
        Discovery::Srv {
            domain,
            service_name,
        } => sources::look_up(config, domain, service_name),
        Discovery::V2 => Err(
            "--discovery uses v2 discovery, which etcd removed in 3.7, and this member has no data; use --discovery-endpoints with \
             --discovery-token instead"
                .to_owned(),
        ),
    }
}
