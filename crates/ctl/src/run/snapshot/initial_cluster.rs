//! Members of a new cluster, parsed from the flags.
//!
//! Source: etcd v3.7.1 `client/pkg/types/urls.go`, `urlsmap.go`, `server/config/config.go` `VerifyBootstrap`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::ToSocketAddrs as _;

use quorate_core::InitialMember;
use quorate_go_std::Url;

use crate::go::url::member_urls;

/// Parses `--initial-cluster` and checks it against the member's own name and URLs.
///
/// # Errors
/// The error text for the user.
pub(super) fn members(
    cluster: &str,
    name: &str,
    own_urls: &str,
) -> Result<Vec<InitialMember>, String> {
    let own = member_urls(own_urls.split(','))?;
    let mut given: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for part in cluster.split(',').filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').unwrap_or((part, ""));
        given.entry(name).or_default().push(url);
    }
    let mut members = Vec::new();
    for (name, given) in given {
        members.push(InitialMember {
            name: name.to_owned(),
            peer_urls: member_urls(given)?,
        });
    }
    let listed = members.iter().find(|member| member.name == name);
    let listed = listed.ok_or_else(|| {
        format!("couldn't find local name \"{name}\" in the initial cluster configuration")
    })?;
    if !same_addresses(&listed.peer_urls, &own) {
        same_urls(name, &listed.peer_urls, &own)?;
    }
    let mut seen = BTreeSet::new();
    let mut all = members.iter().flat_map(|member| &member.peer_urls);
    if !all.all(|url| seen.insert(url)) {
        return Err(format!(
            "initial cluster {} has duplicate url",
            format_members(&members)
        ));
    }
    Ok(members)
}

/// Returns true if two lists of URLs are equal, as texts or with the addresses of their hosts.
///
/// Source: etcd v3.7.1 `pkg/netutil/netutil.go` `URLStringsEqual`.
fn same_addresses(a: &[String], b: &[String]) -> bool {
    let resolved = |urls: &[String]| urls.iter().map(|url| resolve(url)).collect::<BTreeSet<_>>();
    a == b || a.len() == b.len() && resolved(a) == resolved(b)
}

/// Returns a URL with the first address of its host, one of IPv4 if there is any. Keeps `localhost`, as etcd does, and a name
/// without an address.
fn resolve(text: &str) -> String {
    let with_address = |url: Url| {
        let is_kept = url.scheme().starts_with("unix") || url.host().starts_with("localhost:");
        let found = (!is_kept).then(|| url.host().to_socket_addrs())?.ok()?;
        let address = found.min_by_key(|address| address.is_ipv6())?;
        Some(format!("{}://{address}", url.scheme()))
    };
    let url = Url::parse(text).ok();
    url.and_then(with_address)
        .unwrap_or_else(|| text.to_owned())
}

/// Fails unless member `name` has the same URLs in `--initial-cluster` (`listed`) and in
/// `--initial-advertise-peer-urls` (`own`).
fn same_urls(name: &str, listed: &[String], own: &[String]) -> Result<(), String> {
    let named = |urls: Vec<&String>| {
        let urls: Vec<String> = urls.iter().map(|url| format!("{name}={url}")).collect();
        urls.join(",")
    };
    let missing: Vec<&String> = listed.iter().filter(|url| !own.contains(url)).collect();
    if !missing.is_empty() {
        return Err(format!(
            "--initial-cluster has {} but missing from --initial-advertise-peer-urls={}",
            named(missing),
            own.join(",")
        ));
    }
    let missing: Vec<&String> = own.iter().filter(|url| !listed.contains(url)).collect();
    if !missing.is_empty() {
        let own: Vec<&String> = own.iter().collect();
        return Err(format!(
            "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
            named(missing),
            named(own)
        ));
    }
    Ok(())
}

/// Formats the members as in the flag.
fn format_members(members: &[InitialMember]) -> String {
    let mut pairs: Vec<String> = members
        .iter()
        .flat_map(|m| m.peer_urls.iter().map(|url| format!("{}={url}", m.name)))
        .collect();
    pairs.sort();
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: &str = "a=http://h1:1,b=http://h2:2,a=https://h1:3,c=unix://x";

    #[test]
    fn initial_cluster_is_parsed_as_in_etcd() {
        let found = members(THREE, "a", "https://h1:3,http://h1:1").unwrap();
        let shown: Vec<String> = found
            .iter()
            .map(|m| format!("{} {}", m.name, m.peer_urls.join(" ")))
            .collect();
        assert_eq!(
            shown,
            ["a http://h1:1 https://h1:3", "b http://h2:2", "c unix://x"]
        );
    }

    #[test]
    fn advertised_url_may_spell_the_address_in_another_way() {
        // The resolver knows this short form of an address without asking a server.
        let found = members("a=http://127.1:1", "a", "http://127.0.0.1:1").unwrap();
        assert_eq!(found[0].peer_urls, ["http://127.1:1"]);
        for other in [
            "http://127.0.0.1:2",
            "https://127.0.0.1:1",
            "http://localhost:1",
        ] {
            members("a=http://127.1:1", "a", other).unwrap_err();
        }
    }

    #[test]
    fn invalid_initial_cluster_gets_errors_of_etcd() {
        for (cluster, name, own, complaint) in [
            (
                THREE,
                "d",
                "http://h:1",
                "couldn't find local name \"d\" in the initial cluster configuration",
            ),
            (
                THREE,
                "a",
                "http://h1:1",
                "--initial-cluster has a=https://h1:3 but missing from --initial-advertise-peer-urls=http://h1:1",
            ),
            (
                "a=http://h:1",
                "a",
                "http://h:1,http://h:2",
                "--initial-advertise-peer-urls has a=http://h:2 but missing from --initial-cluster=a=http://h:1,a=http://h:2",
            ),
            (
                "a=http://h:1,b=http://h:1",
                "a",
                "http://h:1",
                "initial cluster a=http://h:1,b=http://h:1 has duplicate url",
            ),
            (
                "a=h:1",
                "a",
                "http://h:1",
                "URL scheme must be http, https, unix, or unixs: h:1",
            ),
            (
                "a",
                "a",
                "http://h",
                "URL address does not have the form \"host:port\": http://h",
            ),
            (
                "a",
                "a",
                "http://h:1/x",
                "URL must not contain a path: http://h:1/x",
            ),
        ] {
            assert_eq!(members(cluster, name, own).unwrap_err(), complaint);
        }
        assert!(members("a=http://[::1]:1", "a", "http://[::1]:1").is_ok());
    }
}
