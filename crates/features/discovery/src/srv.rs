//! Discovery through SRV records.
//!
//! Source: etcd v3.7.1 client/pkg/srv/srv.go, server/embed/config.go `GetDNSClusterNames`.

use std::net::SocketAddr;

use quorate_dns::Resolver;
use quorate_go_std::{Url, split_host_port};

use crate::blocking::block_on;
use crate::error::Error;

/// Settings of a member that finds its cluster in DNS.
#[derive(Clone, Debug, Default)]
pub struct SrvOptions {
    /// Domain of the records (`--discovery-srv`).
    pub domain: String,
    /// Suffix of the service names (`--discovery-srv-name`); may be empty.
    pub service_name: String,
    /// Name of this member (`--name`).
    pub name: String,
    /// URLs by which this member finds its own record (`--initial-advertise-peer-urls`).
    pub advertise_peer_urls: Vec<Url>,
    /// True if `--peer-trusted-ca-file` is set.
    pub has_peer_ca: bool,
    /// True if a record counts even if its host has no address yet. The members of a new cluster must all find the same list.
    pub keeps_unresolved: bool,
    /// Hosts file and name servers; by default those of the system.
    pub resolver: Resolver,
}

/// A cluster from DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvCluster {
    /// Members in the format of `--initial-cluster`. The others have numbers as names.
    pub initial_cluster: String,
    /// Name that the certificates of the other members must have, in place of their hosts. It is the domain if members use TLS
    /// without an authority of their own, since a forged record could name any host with a public certificate.
    pub peer_server_name: Option<String>,
}

/// Returns the cluster in the SRV records of `_etcd-server-ssl._tcp` and `_etcd-server._tcp`. Records have no member
/// names, so this member gets its configured name, and the others get numbers.
///
/// Differs from etcd, which numbers the members of both services from 0, and so merges two members into one.
///
/// # Errors
///
/// If neither service has a usable record, or if no record has an address of this member.
///
/// # Panics
///
/// If it is called from an asynchronous task.
pub fn srv_cluster(options: &SrvOptions) -> Result<SrvCluster, Error> {
    let members = block_on(all_members(options))?;
    let mut pairs = Vec::new();
    // The other members are named 0, 1, 2 and so on. A number that equals this member's own name is skipped.
    let mut numbered_names = (0u32..)
        .map(|number| number.to_string())
        .filter(|name| *name != options.name);
    for member in &members {
        let name = if member.is_own {
            options.name.clone()
        } else {
            numbered_names.next().unwrap_or_default()
        };
        let node = format!("{name}={}", member.url);
        tracing::info!(node, "got bootstrap from DNS for etcd-server");
        pairs.push(node);
    }
    if !members.iter().any(|member| member.is_own) {
        return Err(Error::NotInSrvRecords(options.name.clone()));
    }
    let uses_tls = members
        .iter()
        .any(|member| member.url.starts_with("https://"));
    Ok(SrvCluster {
        initial_cluster: pairs.join(","),
        peer_server_name: (uses_tls && !options.has_peer_ca).then(|| options.domain.clone()),
    })
}

/// Returns the URLs in the records of `_etcd-client-ssl._tcp`, and then those of `_etcd-client._tcp`, in `domain`.
/// Their hosts end with a dot. `service_name`, unless empty, is appended to both service names after a dash.
///
/// # Errors
///
/// If neither service has a record.
///
/// # Cancel safety
///
/// It can be dropped at any time.
pub async fn client_endpoints(
    resolver: &Resolver,
    domain: &str,
    service_name: &str,
) -> Result<Vec<String>, Error> {
    let mut endpoints = Vec::new();
    let mut errors = Vec::new();
    for (scheme, service) in services("etcd-client", service_name) {
        match resolver.lookup_srv(&service, domain).await {
            Ok(records) => endpoints.extend(
                records
                    .iter()
                    .map(|srv| format!("{scheme}://{}:{}", srv.target, srv.port)),
            ),
            Err(error) => errors.push(error.to_string()),
        }
    }
    if endpoints.is_empty() {
        return Err(Error::Dns(format!(
            "dns lookup errors: {}",
            errors.join(" and ")
        )));
    }
    Ok(endpoints)
}

struct Member {
    url: String,
    is_own: bool,
}

/// Returns the URL scheme and the SRV service name for the variants with and without TLS. `name` is an optional suffix.
fn services(base: &str, name: &str) -> [(&'static str, String); 2] {
    let dash = if name.is_empty() { "" } else { "-" };
    [
        ("https", format!("{base}-ssl{dash}{name}")),
        ("http", format!("{base}{dash}{name}")),
    ]
}

/// Looks up the members in the SRV records with and without TLS, and marks this member's own records. Fails if no member is
/// found, or if an own URL cannot be resolved.
async fn all_members(options: &SrvOptions) -> Result<Vec<Member>, Error> {
    let own_addresses = resolve_own_urls(options).await?;
    let mut all = Vec::new();
    let mut errors = Vec::new();
    for (scheme, service) in services("etcd-server", &options.service_name) {
        let (found, error) = match members(options, &own_addresses, scheme, &service).await {
            Ok(found) => (found, None),
            Err(error) => {
                let text = format!("error querying DNS SRV records for _{service} {error}");
                (Vec::new(), Some(text))
            }
        };
        let urls: Vec<&str> = found.iter().map(|member| member.url.as_str()).collect();
        tracing::info!(
            "service-scheme" = scheme,
            "service-name" = service,
            "server-name" = options.name,
            "discovery-srv" = options.domain,
            "found-cluster" = urls.join(","),
            error,
            "get cluster for etcd-server{} SRV",
            if scheme == "https" { "-ssl" } else { "" },
        );
        all.extend(found);
        errors.extend(error);
    }
    let error = errors.join("\n");
    if !error.is_empty() {
        tracing::warn!(error, "failed to resolve during SRV discovery");
    }
    if all.is_empty() {
        return Err(Error::Dns(error));
    }
    Ok(all)
}

/// Returns each advertised peer URL of this member, with its resolved address.
async fn resolve_own_urls(options: &SrvOptions) -> Result<Vec<(SocketAddr, &Url)>, Error> {
    let mut resolved = Vec::new();
    for url in &options.advertise_peer_urls {
        let missing_port =
            || Error::Dns(format!("address {}: missing port in address", url.host()));
        let (host, port) = split_host_port(url.host()).ok_or_else(missing_port)?;
        let port = port.parse().map_err(|_| missing_port())?;
        let address = resolve(options, host, port).await.map_err(Error::Dns)?;
        resolved.push((address, url));
    }
    Ok(resolved)
}

/// Returns the members in the SRV records of one service, with URLs of `scheme`. `own_addresses` has this member's
/// resolved addresses and URLs, to recognize its record.
///
/// A record is skipped if its host has no address and `keeps_unresolved` is off, or if it is this member's but has another scheme than
/// its advertised URL. That is an error only if no record remains.
async fn members(
    options: &SrvOptions,
    own_addresses: &[(SocketAddr, &Url)],
    scheme: &str,
    service: &str,
) -> Result<Vec<Member>, String> {
    let records = options.resolver.lookup_srv(service, &options.domain).await;
    let mut members = Vec::new();
    let mut last_error = String::new();
    for record in records.map_err(|error| error.to_string())? {
        let url = format!(
            "{scheme}://{}:{}",
            record.target.trim_end_matches('.'),
            record.port
        );
        let address = match resolve(options, &record.target, record.port).await {
            Ok(address) => address,
            Err(error) if options.keeps_unresolved => {
                tracing::warn!(
                    url,
                    error,
                    "the host of an initial member has no address yet"
                );
                members.push(Member { url, is_own: false });
                continue;
            }
            Err(error) => {
                tracing::warn!(url, error, "skipped SRV record whose host has no address");
                last_error = error;
                continue;
            }
        };
        let own = own_addresses
            .iter()
            .rfind(|(own_address, _)| *own_address == address);
        if let Some((_, own_url)) = own
            && own_url.scheme() != scheme
        {
            last_error = format!(
                "bootstrap at {url} from DNS for {service} has scheme mismatch with expected peer {own_url}"
            );
            continue;
        }
        members.push(Member {
            url,
            is_own: own.is_some(),
        });
    }
    if members.is_empty() {
        return Err(last_error);
    }
    Ok(members)
}

async fn resolve(options: &SrvOptions, host: &str, port: u16) -> Result<SocketAddr, String> {
    let address = options
        .resolver
        .lookup_host(host)
        .await
        .map_err(|error| error.to_string())?;
    Ok(SocketAddr::new(address, port))
}
