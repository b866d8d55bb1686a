//! Comparison of URLs by their text, to find two that lead to the same address.
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Similarity of two URLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UrlSimilarity {
    /// Their texts have nothing in common. Their host names may still resolve to the same address.
    None,
    /// They have the same port, and both are local addresses. The machine may have more than one.
    Local,
    /// They differ only in spelling: case, notation of the address, or a default port.
    Same,
}

/// Host and port of a URL in a uniform spelling.
#[derive(Debug, PartialEq, Eq)]
struct HostPort {
    host: String,
    port: Option<u16>,
    is_local: bool,
}

/// Compares two URLs. Ignores the scheme, because two members cannot listen on one address.
pub(crate) fn compare(a: &str, b: &str) -> UrlSimilarity {
    let (a, b) = (parse_host_port(a), parse_host_port(b));
    if a == b {
        UrlSimilarity::Same
    } else if a.port == b.port && a.is_local && b.is_local {
        UrlSimilarity::Local
    } else {
        UrlSimilarity::None
    }
}

/// Returns the host and port of a URL in a uniform spelling, with the scheme's default port if it has none. The path of
/// a Unix socket counts as the host.
fn parse_host_port(url: &str) -> HostPort {
    let (scheme, rest) = url.trim().split_once("://").unwrap_or(("", url));
    let scheme = scheme.to_ascii_lowercase();
    if scheme.starts_with("unix") {
        return HostPort {
            host: rest.to_owned(),
            port: None,
            is_local: false,
        };
    }
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let (host, port) = match authority.rsplit_once(':') {
        // A colon inside the brackets of an IPv6 address does not start a port.
        Some((host, port)) if !port.contains(']') => (host, port),
        _ => (authority, ""),
    };
    let port = match (port, scheme.as_str()) {
        ("", "https") => Some(443),
        ("", _) => Some(80),
        (port, _) => port.parse().ok(),
    };
    let host = host.to_ascii_lowercase();
    let host = host.strip_suffix('.').unwrap_or(&host);
    let bracketed = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let address = match bracketed {
        Some(inner) => ipv6(inner),
        None => short_ipv4(host).map(IpAddr::V4),
    };
    match address {
        None => HostPort {
            host: host.to_owned(),
            port,
            is_local: host.is_empty() || host == "localhost" || host.ends_with(".localhost"),
        },
        Some(address) => HostPort {
            host: address.to_string(),
            port,
            is_local: address.is_loopback() || address.is_unspecified(),
        },
    }
}

/// Parses an IPv6 address without brackets. An IPv4-mapped address is returned as IPv4.
fn ipv6(host: &str) -> Option<IpAddr> {
    // The zone id is ignored: it only names a network interface of one machine.
    let host = host.split('%').next()?;
    let address: Ipv6Addr = host.parse().ok()?;
    Some(IpAddr::V6(address).to_canonical())
}

/// Parses an IPv4 address as the system does. It also accepts fewer than four numbers, and octal and hexadecimal ones: `127.1`.
fn short_ipv4(host: &str) -> Option<Ipv4Addr> {
    let numbers: Vec<u32> = host.split('.').map(ipv4_number).collect::<Option<_>>()?;
    let (last, leading) = numbers.split_last()?;
    if leading.len() > 3 {
        return None;
    }
    // Each leading number is one octet. The last number fills the remaining octets, and must fit into them.
    let mut octets = last.to_be_bytes();
    for (octet, number) in octets.iter_mut().zip(leading) {
        if *octet != 0 {
            return None;
        }
        *octet = u8::try_from(*number).ok()?;
    }
    Some(Ipv4Addr::from(octets))
}

/// Parses one number of an IPv4 address: hexadecimal after `0x`, octal after `0`, and otherwise decimal.
fn ipv4_number(text: &str) -> Option<u32> {
    if !text.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    match text.strip_prefix("0x") {
        Some(digits) => u32::from_str_radix(digits, 16).ok(),
        None if text.len() > 1 && text.starts_with('0') => u32::from_str_radix(&text[1..], 8).ok(),
        None => text.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_url_spellings_are_recognized() {
        for (a, b) in [
            ("http://10.0.0.1:2380", "http://10.0.0.1:2380"),
            ("http://Host:2380", "HTTP://hOST.:2380"),
            ("http://h:2380", "https://h:2380"),
            ("http://h", "http://h:80/"),
            ("https://h", "https://h:443"),
            ("http://127.0.0.1:2380", "http://127.1:02380"),
            ("http://127.0.0.1:2380", "http://0x7f.1:2380"),
            ("http://127.0.0.1:2380", "http://2130706433:2380"),
            ("http://10.0.0.8:2380", "http://10.010:2380"),
            ("http://[::1]:2380", "http://[0:0:0:0:0:0:0:1]:2380"),
            ("http://[2001:DB8::A]:1", "http://[2001:db8:0::a]:1"),
            ("http://[::ffff:10.0.0.1]:1", "http://10.0.0.1:1"),
        ] {
            assert_eq!(compare(a, b), UrlSimilarity::Same, "{a} {b}");
        }
    }

    #[test]
    fn loopback_and_wildcard_addresses_are_similar() {
        for (a, b) in [
            ("http://localhost:2380", "http://127.0.0.1:2380"),
            ("http://0.0.0.0:2380", "http://127.0.0.1:2380"),
            ("http://[::]:2380", "http://localhost:2380"),
            ("http://127.0.0.2:2380", "http://127.0.0.1:2380"),
        ] {
            assert_eq!(compare(a, b), UrlSimilarity::Local, "{a} {b}");
        }
    }

    #[test]
    fn different_hosts_or_ports_are_not_similar() {
        for (a, b) in [
            ("http://10.0.0.1:2380", "http://10.0.0.1:2381"),
            ("http://10.0.0.1:2380", "http://10.0.0.2:2380"),
            ("http://localhost:2380", "http://127.0.0.1:2381"),
            ("http://localhost:2380", "http://10.0.0.1:2380"),
            ("http://a:2380", "http://b:2380"),
            ("http://1.2.3.4.5:1", "http://1.2.3.4:1"),
            ("http://256.1:1", "http://0.1:1"),
            ("unix://a", "unix://b"),
        ] {
            assert_eq!(compare(a, b), UrlSimilarity::None, "{a} {b}");
        }
    }
}
