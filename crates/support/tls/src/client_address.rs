//! Comparison of a member's certificate with the address from which it connects.
use std::io;
use std::net::{IpAddr, SocketAddr};

use quorate_dns::SharedLookups;
use tokio::task::JoinSet;

use crate::certificate::Certificate;
use crate::host_name::verify_host;
use crate::options::go_list;

/// Largest number of names of one certificate that are resolved at once.
const LOOKUPS_MAX: usize = 16;

/// DNS lookups of one listener. A slow lookup continues after its client has given up, so the client's next attempt can
/// succeed.
#[derive(Clone, Debug)]
pub(crate) struct ClientLookups {
    hosts: SharedLookups<SocketAddr>,
    addresses: SharedLookups<String>,
}

impl Default for ClientLookups {
    fn default() -> Self {
        Self {
            hosts: SharedLookups::of_hosts(),
            addresses: SharedLookups::of_addresses(),
        }
    }
}

/// Checks that a client's certificate fits its IP address: it lists the address, has a DNS name that belongs to the
/// address, or lists neither addresses nor names. The error is etcd's text.
///
/// Source: etcd v3.7.1 client/pkg/transport/listener_tls.go `checkCertSAN`, `isHostInDNS`. Differs from etcd, where a slow look-up
/// delays those after it.
///
/// # Cancel safety
///
/// Cancel safe.
pub(crate) async fn verify_address(
    dns: &ClientLookups,
    certificate: &Certificate,
    address: IpAddr,
) -> Result<(), String> {
    let names = &certificate.extensions.names.dns_names;
    if !certificate.extensions.names.addresses().is_empty() {
        let result = verify_host(certificate, &address.to_string());
        if result.is_ok() || names.is_empty() {
            return result;
        }
    }
    if names.is_empty() {
        return Ok(());
    }
    // The reverse lookup of the address and the forward lookups of the names run concurrently, and the first match
    // wins.
    let mut lookups = JoinSet::new();
    lookups.spawn(has_reverse_name(dns.clone(), names.clone(), address));
    // A wildcard can match only through the reverse lookup.
    let mut unresolved = names.iter().filter(|name| !name.starts_with("*."));
    let mut failure = String::new();
    loop {
        let free_slots = LOOKUPS_MAX - lookups.len();
        for name in unresolved.by_ref().take(free_slots) {
            lookups.spawn(resolves_to(dns.clone(), name.clone(), address));
        }
        let Some(joined) = lookups.join_next().await else {
            break;
        };
        let Ok(is_match) = joined else {
            continue;
        };
        match is_match {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => failure = format!(" ({error})"),
        }
    }
    let names = go_list(names);
    Err(format!(
        "tls: \"{address}\" does not match any of DNSNames {names}{failure}"
    ))
}

/// Returns true if a reverse DNS look-up of the address gives a name that matches one of the patterns.
async fn has_reverse_name(
    dns: ClientLookups,
    patterns: Vec<String>,
    address: IpAddr,
) -> io::Result<bool> {
    let names = dns.addresses.lookup(&address.to_string()).await?;
    let is_named = |name: &String| patterns.iter().any(|pattern| covers(pattern, name));
    Ok(names.iter().any(is_named))
}

/// Returns true if a DNS look-up of `name` gives `address`.
async fn resolves_to(dns: ClientLookups, name: String, address: IpAddr) -> io::Result<bool> {
    let found = dns.hosts.lookup(&name).await;
    let found = found.map_err(|error| io::Error::other(format!("lookup {name}: {error}")))?;
    Ok(found.iter().any(|one| one.ip().to_canonical() == address))
}

/// Returns true if `name` matches `pattern`, a DNS name of a certificate. Here a leading `*` matches any number of
/// labels.
fn covers(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => name.ends_with(suffix),
        _ => pattern == name,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};
    use std::time::Duration;

    use super::*;

    #[test]
    fn wildcard_covers_all_names_of_its_domain() {
        assert!(covers("*.svc.local", "m0.etcd.svc.local"));
        assert!(covers("m0.local", "m0.local"));
        assert!(!covers("*.svc.local", "svc.local"));
        assert!(!covers("*svc.local", "evilsvc.local"));
    }

    #[tokio::test]
    async fn lookup_of_an_abandoned_connection_serves_the_next_one() {
        let address = IpAddr::from([127, 0, 0, 1]);
        let answer = Arc::new(Barrier::new(2));
        let answered = answer.clone();
        let dns = ClientLookups {
            hosts: SharedLookups::new(move |_| {
                answered.wait();
                Ok(vec![(address, 0).into()])
            }),
            ..ClientLookups::default()
        };
        let attempt = |ms| {
            tokio::time::timeout(
                Duration::from_millis(ms),
                resolves_to(dns.clone(), "m1.test".to_owned(), address),
            )
        };
        assert!(attempt(10).await.is_err());
        answer.wait();
        assert!(attempt(60_000).await.unwrap().unwrap());
    }
}
