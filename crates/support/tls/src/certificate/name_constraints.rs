//! Constraints of an authority on the alternative names of the certificates below it.
//!
//! Constraints are sorted, so that a name costs one binary search however many there are. As in Go, constraints on other kinds of
//! names than DNS names, addresses, e-mail addresses and URIs are ignored unless the extension is critical.
//!
//! Source: RFC 5280, section 4.2.1.10; Go 1.26 crypto/x509/constraints.go, also for the texts of errors.
use std::collections::BTreeSet;
use std::net::IpAddr;

use quorate_go_std::{Url, split_host_port};

use super::Malformed;
use super::alternative_names::{
    ADDRESS, AlternativeNames, DNS, EMAIL, URI, address_of, ascii, is_domain,
};
use super::mailbox::Mailbox;
use quorate_go_std::der::{Reader, SEQUENCE, constructed};

const INVALID: &str = "invalid NameConstraints extension";

/// Name constraints of one certificate.
#[derive(Clone, Debug)]
pub(crate) struct NameConstraints {
    permitted: Subtrees,
    excluded: Subtrees,
    pub(super) has_unknown_kind: bool,
}

impl NameConstraints {
    /// Parses the value of the extension, which must have at least one subtree.
    pub(super) fn parse(value: Reader<'_>) -> Result<Self, Malformed> {
        let [permitted, excluded] = read_lists(value).ok_or(INVALID)?;
        if permitted.is_empty() && excluded.is_empty() {
            return Err("empty name constraints extension".into());
        }
        let mut tags = permitted.iter().chain(&excluded).map(|(tag, _)| *tag);
        Ok(Self {
            has_unknown_kind: tags.any(|tag| !matches!(tag, DNS | EMAIL | URI | ADDRESS)),
            permitted: Subtrees::parse(&permitted)?,
            excluded: Subtrees::parse(&excluded)?,
        })
    }

    /// Checks the names of a certificate below this one. A malformed name fails even if its kind has no constraints.
    ///
    /// A wildcard name must lie wholly inside a permitted subtree (`contain`), but is excluded as soon as it could
    /// stand for an excluded name (`overlap`).
    pub(crate) fn check(&self, names: &AlternativeNames) -> Result<(), String> {
        let permitted = &self.permitted;
        let excluded = &self.excluded;
        for address in &names.raw_addresses {
            let is_permitted = permitted.networks.contain(*address);
            let is_excluded = excluded.networks.contain(*address);
            check_name(
                "IP address",
                &address.to_string(),
                is_permitted,
                is_excluded,
            )?;
        }
        for name in &names.dns_names {
            if !is_domain(name) {
                return Err(format!("cannot parse dnsName {name:?}"));
            }
            let is_permitted = permitted.dns.contain(name);
            let is_excluded = excluded.dns.overlap(name);
            check_name("DNS name", name, is_permitted, is_excluded)?;
        }
        for uri in &names.uris {
            let host = host_of(uri)?;
            let is_permitted = permitted.uris.contain(host);
            let is_excluded = excluded.uris.overlap(host);
            check_name("URI", uri.as_str(), is_permitted, is_excluded)?;
        }
        for email in &names.emails {
            let mailbox = Mailbox::parse(email);
            let mailbox = mailbox.ok_or_else(|| format!("cannot parse rfc822Name {email:?}"))?;
            let is_permitted = permitted.find_mailbox(&mailbox, Domains::contain);
            let is_excluded = excluded.find_mailbox(&mailbox, Domains::overlap);
            check_name("email address", email, is_permitted, is_excluded)?;
        }
        Ok(())
    }
}

/// Result of a search for a name: `None` if there are no constraints of its kind, otherwise true if one matches.
type Found = Option<bool>;

/// Fails if there are permitted subtrees of a name's kind and none matches it, or if an excluded subtree matches it.
fn check_name(
    kind: &str,
    name: &str,
    is_permitted: Found,
    is_excluded: Found,
) -> Result<(), String> {
    if is_permitted == Some(false) {
        return Err(format!(
            "{kind} {name:?} is not permitted by any constraint"
        ));
    }
    if is_excluded == Some(true) {
        return Err(format!("{kind} {name:?} is excluded by a constraint"));
    }
    Ok(())
}

/// Returns the host of a URI without its port. Fails if it has none, or if it is an address.
fn host_of(uri: &Url) -> Result<&str, String> {
    let no_host_name = || {
        let uri = uri.as_str();
        format!("URI without a host name ({uri:?}) cannot be matched against constraints")
    };
    let mut host = uri.host();
    if host.is_empty() || host.starts_with('[') {
        return Err(no_host_name());
    }
    if host.contains(':') {
        (host, _) = split_host_port(host).ok_or_else(no_host_name)?;
    }
    if !is_domain(host) || host.parse::<IpAddr>().is_ok() {
        return Err(no_host_name());
    }
    Ok(host)
}

/// Tag and contents of the name at the base of a subtree.
type Base<'a> = (u8, &'a [u8]);

/// Returns the bases of the permitted and of the excluded subtrees, in this order, or `None` if the value is malformed.
fn read_lists(mut value: Reader<'_>) -> Option<[Vec<Base<'_>>; 2]> {
    let mut fields = value.enter(SEQUENCE)?;
    let mut read_list = |tag_number| {
        let subtrees =
            fields.optional(constructed(tag_number), Reader::default(), Reader::enter)?;
        subtrees.all(|subtrees| subtrees.enter(SEQUENCE)?.any())
    };
    let permitted = read_list(0)?;
    let excluded = read_list(1)?;
    let is_complete = value.is_empty() && fields.is_empty();
    is_complete.then_some([permitted, excluded])
}

/// The permitted or the excluded subtrees.
#[derive(Clone, Debug)]
struct Subtrees {
    dns: Domains,
    uris: Domains,
    mail_domains: Domains,
    mailboxes: BTreeSet<Mailbox>,
    networks: Networks,
}

impl Subtrees {
    /// Parses the bases of subtrees, and sorts them by their kind. Bases of unknown kinds are ignored.
    fn parse(bases: &[Base<'_>]) -> Result<Self, Malformed> {
        let mut dns = Vec::new();
        let mut uris = Vec::new();
        let mut mail_domains = Vec::new();
        let mut mailboxes = BTreeSet::new();
        let mut networks = Vec::new();
        for &(tag, bytes) in bases {
            let invalid = || {
                let name = bytes.escape_ascii();
                Malformed(format!("failed to parse name constraint \"{name}\""))
            };
            let text = ascii(bytes);
            let domain = text.filter(|text| is_domain_constraint(text));
            match tag {
                DNS => dns.push(domain.ok_or_else(invalid)?),
                URI => {
                    let host = domain.filter(|host| host.parse::<IpAddr>().is_err());
                    uris.push(host.ok_or_else(invalid)?);
                }
                EMAIL if bytes.contains(&b'@') => {
                    mailboxes.insert(text.and_then(Mailbox::parse).ok_or_else(invalid)?);
                }
                EMAIL => mail_domains.push(domain.ok_or_else(invalid)?),
                ADDRESS => networks.push(Network::parse(bytes).ok_or_else(invalid)?),
                _ => {}
            }
        }
        Ok(Self {
            dns: Domains::new(&dns),
            uris: Domains::new(&uris),
            mail_domains: Domains::new(&mail_domains),
            mailboxes,
            networks: Networks::new(networks),
        })
    }

    /// Searches for the whole address, and with `find` for its domain.
    fn find_mailbox(&self, mailbox: &Mailbox, find: fn(&Domains, &str) -> Found) -> Found {
        let whole = (!self.mailboxes.is_empty()).then(|| self.mailboxes.contains(mailbox));
        // `None < Some(false) < Some(true)`, so a match in either search counts.
        whole.max(find(&self.mail_domains, &mailbox.domain))
    }
}

/// Returns true for a domain, which may be empty, and for a dot followed by a domain that is not empty.
fn is_domain_constraint(text: &str) -> bool {
    text != "." && is_domain(text.strip_prefix('.').unwrap_or(text))
}

/// Domains with their subdomains. One with a leading dot stands only for its subdomains, and an empty one for all names.
#[derive(Clone, Debug)]
struct Domains {
    /// **Invariant:** sorted, and none covers another.
    keys: Vec<Vec<u8>>,
    /// Each of `keys` without its first label.
    parents: BTreeSet<Vec<u8>>,
}

/// Byte for a dot in a key. It sorts first, so that the subdomains of a domain follow it directly.
const DOT: u8 = 0;

impl Domains {
    /// Sorts the domains by their keys, and drops those that another one covers.
    fn new(domains: &[&str]) -> Self {
        let mut keys: Vec<_> = domains.iter().map(|domain| key_of(domain)).collect();
        keys.sort();
        keys.dedup_by(|key, kept| covers(kept, key));
        let parents = keys.iter().filter_map(|key| parent_of(key));
        let parents = parents.map(<[u8]>::to_vec).collect();
        Self { keys, parents }
    }

    /// Searches for a domain that covers the name.
    fn contain(&self, name: &str) -> Found {
        let key = key_of(name);
        // Only the last key that is not above the name's can cover it.
        let after = self.keys.partition_point(|domain| *domain <= key);
        let nearest = self.keys.get(after.saturating_sub(1))?;
        Some(covers(nearest, &key))
    }

    /// Searches like `contain`, and also for a domain that a wildcard in the name may stand for.
    fn overlap(&self, name: &str) -> Found {
        let has_sibling = || parent_of(&key_of(name)).is_some_and(|key| self.parents.contains(key));
        Some(self.contain(name)? || (name.starts_with('*') && has_sibling()))
    }
}

/// Returns the sort key of a domain: its bytes backwards and in lower case, with [`DOT`] for each dot.
fn key_of(domain: &str) -> Vec<u8> {
    let key_byte = |byte: u8| match byte {
        b'.' => DOT,
        _ => byte.to_ascii_lowercase(),
    };
    domain.bytes().rev().map(key_byte).collect()
}

/// Returns a key without the first label of its domain; `None` if that is the only one.
fn parent_of(key: &[u8]) -> Option<&[u8]> {
    key.get(..key.iter().rposition(|byte| *byte == DOT)?)
}

/// Returns true if the key `name` lies in the key `domain`.
fn covers(domain: &[u8], name: &[u8]) -> bool {
    let is_boundary = |byte: Option<&u8>| byte.is_none_or(|byte| *byte == DOT);
    name.strip_prefix(domain)
        .is_some_and(|rest| is_boundary(domain.last()) || is_boundary(rest.first()))
}

/// Networks of IPv4 and IPv6. **Invariant:** sorted, and none contains the next one.
#[derive(Clone, Debug)]
struct Networks(Vec<Network>);

impl Networks {
    /// Sorts the networks, and drops those that lie in the one before.
    fn new(mut networks: Vec<Network>) -> Self {
        networks.sort();
        networks.dedup_by(|next, kept| {
            next.address.is_ipv4() == kept.address.is_ipv4()
                && next.host_bits <= kept.host_bits
                && kept.contains(next.address)
        });
        Self(networks)
    }

    /// Searches for a network that contains the address. An IPv4-mapped address counts as IPv6.
    fn contain(&self, address: IpAddr) -> Found {
        if self.0.is_empty() {
            return None;
        }
        let v4_count = self.0.partition_point(|network| network.address.is_ipv4());
        let (v4, v6) = self.0.split_at(v4_count);
        let networks = if address.is_ipv4() { v4 } else { v6 };
        // Only the last network that does not begin above the address can contain it.
        let after = networks.partition_point(|network| network.address <= address);
        let nearest = networks.get(after.saturating_sub(1));
        Some(nearest.is_some_and(|network| network.contains(address)))
    }
}

/// A network. Its order is that of the addresses, and larger networks come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Network {
    address: IpAddr,
    prefix_bits: u32,
    host_bits: u32,
}

impl Network {
    /// Parses an address that is followed by its mask. Returns `None` for a wrong length, or a mask with gaps.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (address, mask) = bytes.split_at(bytes.len() / 2);
        let address = address_of(address)?;
        let mask = address_of(mask)?;
        let address_bits = if mask.is_ipv4() { 32 } else { 128 };
        let left_aligned_mask = bits_of(mask) << (u128::BITS - address_bits);
        let prefix_bits = left_aligned_mask.leading_ones();
        let is_contiguous = left_aligned_mask.count_ones() == prefix_bits;
        is_contiguous.then_some(Self {
            address,
            prefix_bits,
            host_bits: address_bits - prefix_bits,
        })
    }

    /// Returns true if the address lies in this network. As in Go, an IPv4-mapped address lies only in an IPv4-mapped network.
    fn contains(self, address: IpAddr) -> bool {
        let own = self.address.to_canonical();
        let other = address.to_canonical();
        let difference = (bits_of(own) ^ bits_of(other)).checked_shr(self.host_bits);
        own.is_ipv4() == other.is_ipv4() && difference.unwrap_or(0) == 0
    }
}

fn bits_of(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}
