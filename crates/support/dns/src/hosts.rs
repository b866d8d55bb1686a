//! The hosts file.
use std::net::IpAddr;

/// Returns all names of the address, in the order of the file.
pub(crate) fn names(text: &str, address: IpAddr) -> Vec<String> {
    entries(text)
        .filter(|(known, _)| *known == address.to_canonical())
        .map(|(_, name)| name.to_owned())
        .collect()
}

/// Returns all addresses of the name, in the order of the file.
pub(crate) fn addresses(text: &str, name: &str) -> Vec<IpAddr> {
    let name = name.strip_suffix('.').unwrap_or(name);
    entries(text)
        .filter(|(_, known)| known.eq_ignore_ascii_case(name))
        .map(|(address, _)| address)
        .collect()
}

/// Returns the pairs of an address and a name in a hosts file. Comments, and lines without a valid address, are
/// skipped.
fn entries(text: &str) -> impl Iterator<Item = (IpAddr, &str)> {
    let lines = text.lines().filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse::<IpAddr>().ok()?.to_canonical();
        Some(words.map(move |name| (address, name.strip_suffix('.').unwrap_or(name))))
    });
    lines.flatten()
}
