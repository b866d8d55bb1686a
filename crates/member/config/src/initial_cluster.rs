//! The initial cluster of a member without data.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::error::Error;
use crate::member_config::Config;
use crate::url::{self, Url};

/// Longest time for resolving host names that are not known yet. Source: etcd v3.7.1 server/config/config.go
/// advertiseMatchesCluster.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between two attempts. Source: etcd v3.7.1 pkg/netutil/netutil.go retryInterval.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Initial cluster of a member without data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialClusterConfig {
    /// Peer URLs of each member by its name, sorted. This member is among them.
    pub members: BTreeMap<String, Vec<Url>>,
    /// Token that is mixed into the ids.
    pub token: String,
    /// True if the cluster runs already, and this member joins it.
    pub joins: bool,
}

/// Peer URLs of members, by their names.
pub type PeerUrlsByName = BTreeMap<String, Vec<String>>;

impl Config {
    /// Returns the members of `--initial-cluster` without checking them; none if it does not parse.
    pub fn initial_peer_urls(&self) -> PeerUrlsByName {
        peer_urls_by_name(&self.initial_cluster)
    }

    /// Checks that `--initial-cluster` lists this member with its advertised URLs. Retries to resolve host names until `until`.
    ///
    /// # Errors
    /// Returns etcd's message.
    pub fn check_listed_as_advertised(&self, until: Instant) -> Result<(), String> {
        let members = parse_members(&self.initial_cluster)?;
        let advertised = &self.initial_advertise_peer_urls;
        check_members(&members, &self.name, Some(advertised), until)
    }

    /// Parses and checks the initial cluster of a member without data. Retries to resolve host names until `until`.
    ///
    /// # Errors
    ///
    /// Returns an error in etcd's words if a list does not parse, lacks this member, or contradicts its advertised
    /// URLs.
    ///
    /// Source: etcd v3.7.1 server/config/config.go `VerifyBootstrap`, `VerifyJoinExisting`.
    pub fn parse_initial_cluster(&self, until: Instant) -> Result<InitialClusterConfig, Error> {
        let members = parse_members(&self.initial_cluster).map_err(|error| {
            Error::Invalid(format!("error setting up initial cluster: {error}"))
        })?;
        // As in etcd, the advertised URLs are compared only when a new cluster is bootstrapped.
        let advertised =
            (!self.joins_existing_cluster).then_some(&self.initial_advertise_peer_urls[..]);
        check_members(&members, &self.name, advertised, until).map_err(Error::Invalid)?;
        Ok(InitialClusterConfig {
            members,
            token: self.initial_cluster_token.clone(),
            joins: self.joins_existing_cluster,
        })
    }
}

/// Checks that no URL occurs twice, and that the member `name` is listed, with the `advertised` URLs if those are given.
/// To compare those, it retries to resolve host names until `until`.
///
/// # Errors
/// Returns etcd's message.
pub fn check_members(
    members: &BTreeMap<String, Vec<Url>>,
    name: &str,
    advertised: Option<&[Url]>,
    until: Instant,
) -> Result<(), String> {
    let Some(listed) = members.get(name) else {
        return Err(format!(
            "couldn't find local name {name:?} in the initial cluster configuration"
        ));
    };
    if let Some(advertised) = advertised {
        check_advertised(name, advertised, listed, until)?;
    }
    let mut seen: Vec<&Url> = members.values().flatten().collect();
    seen.sort();
    if seen.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(format!(
            "initial cluster {} has duplicate url",
            format_members(members)
        ));
    }
    Ok(())
}

/// Checks that the `advertised` peer URLs of the member `name` have the same addresses as those `listed` for it in the initial cluster.
/// Retries to resolve host names until `until`. The error names the URLs that one of the two lists lacks.
fn check_advertised(
    name: &str,
    advertised: &[Url],
    listed: &[Url],
    until: Instant,
) -> Result<(), String> {
    let Err(difference) = same_addresses(advertised, listed, until) else {
        return Ok(());
    };
    let missing_from = |list: &[Url], urls: &[Url]| -> Vec<Url> {
        urls.iter()
            .filter(|url| !list.contains(url))
            .cloned()
            .collect()
    };
    let as_initial_cluster = |urls: &[Url]| {
        let pairs: Vec<_> = urls.iter().map(|url| format!("{name}={url}")).collect();
        pairs.join(",")
    };
    let not_advertised = missing_from(advertised, listed);
    if !not_advertised.is_empty() {
        return Err(format!(
            "--initial-cluster has {} but missing from --initial-advertise-peer-urls={} ({difference})",
            as_initial_cluster(&not_advertised),
            url::join(advertised)
        ));
    }
    let not_listed = missing_from(listed, advertised);
    Err(format!(
        "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
        url::join(&not_listed),
        as_initial_cluster(listed)
    ))
}

/// Checks that two sorted lists of URLs are equal, as texts or after resolving their host names. Retries to resolve
/// host names until `until`.
/// Source: etcd v3.7.1 pkg/netutil/netutil.go.
///
/// # Errors
/// Returns the first difference, or the host name that cannot be resolved.
pub fn same_addresses(a: &[Url], b: &[Url], until: Instant) -> Result<(), String> {
    if a == b {
        return Ok(());
    }
    if a.len() != b.len() {
        return Err(format!(
            "len({:?}) != len({:?})",
            url::join(a),
            url::join(b)
        ));
    }
    let resolved = |urls: &[Url]| -> Result<Vec<String>, String> {
        let texts = urls.iter().map(|url| resolve(url, until));
        let mut texts = texts.collect::<Result<Vec<_>, _>>()?;
        texts.sort();
        Ok(texts)
    };
    let a = resolved(a)?;
    let b = resolved(b)?;
    match a.iter().zip(&b).find(|(a, b)| a != b) {
        None => Ok(()),
        Some((a, b)) => Err(format!("resolved urls: {a:?} != {b:?}")),
    }
}

/// Returns a URL with the address of its host instead of the name. Keeps `localhost`, as etcd does. Retries a failed
/// look-up until `until`.
fn resolve(url: &Url, until: Instant) -> Result<String, String> {
    if url.is_unix() || url.host() == "localhost" {
        return Ok(url.to_string());
    }
    let port = url
        .usable_port()
        .map_err(|error| format!("failed to resolve {:?} ({error})", url.as_str()))?;
    let addresses = loop {
        match (url.host(), port).to_socket_addrs() {
            Ok(addresses) => break addresses,
            Err(error) if Instant::now() < until => {
                tracing::warn!(url = url.as_str(), error = %error, "failed to resolve URL Host");
                sleep(LOOKUP_INTERVAL);
            }
            Err(error) => return Err(format!("failed to resolve {:?} ({error})", url.as_str())),
        }
    };
    // Take the first IPv4 address, or else the first IPv6 address.
    let address: SocketAddr = addresses
        .min_by_key(SocketAddr::is_ipv6)
        .ok_or_else(|| format!("failed to resolve {:?}", url.as_str()))?;
    let with_address = url.with_host(&address.ip().to_string(), address.port())?;
    Ok(with_address.to_string())
}

/// Parses `name=url,...`. A name may occur more than once. Source: etcd v3.7.1 client/pkg/types/urlsmap.go.
///
/// # Errors
/// Returns etcd's message for the first invalid URL.
pub fn parse_members(text: &str) -> Result<BTreeMap<String, Vec<Url>>, String> {
    let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for pair in text.split(',').filter(|pair| !pair.is_empty()) {
        let (name, url) = pair.split_once('=').unwrap_or((pair, ""));
        members
            .entry(name.to_owned())
            .or_default()
            .push(Url::parse(url)?);
    }
    members.values_mut().for_each(|urls| urls.sort());
    Ok(members)
}

pub(crate) fn peer_urls_by_name(text: &str) -> PeerUrlsByName {
    let members = parse_members(text).unwrap_or_default().into_iter();
    members
        .map(|(name, urls)| (name, url::url_texts(&urls)))
        .collect()
}

fn format_members(members: &BTreeMap<String, Vec<Url>>) -> String {
    let pairs = members
        .iter()
        .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")));
    pairs.collect::<Vec<_>>().join(",")
}
