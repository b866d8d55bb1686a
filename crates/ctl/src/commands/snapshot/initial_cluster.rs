//! Members of a new cluster, parsed from the flags.

use std::time::Instant;

use quorate_config::{Url, check_members, parse_members, url_texts};
use quorate_core::InitialMember;

/// Parses `--initial-cluster` and checks it against the member's own name and URLs.
///
/// # Errors
/// The error text for the user.
pub(super) fn members(
    cluster: &str,
    name: &str,
    own_urls: &str,
) -> Result<Vec<InitialMember>, String> {
    let own = Url::parse_list(own_urls)?;
    let members = parse_members(cluster)?;
    check_members(&members, name, Some(&own), Instant::now())?;
    let member = |(name, urls): (String, Vec<Url>)| InitialMember {
        name,
        peer_urls: url_texts(&urls),
    };
    Ok(members.into_iter().map(member).collect())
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
                "--initial-advertise-peer-urls has http://h:2 but missing from --initial-cluster=a=http://h:1",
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
            let error = members(cluster, name, own).unwrap_err();
            assert!(error.starts_with(complaint), "{error}");
        }
        assert!(members("a=http://[::1]:1", "a", "http://[::1]:1").is_ok());
    }
}
