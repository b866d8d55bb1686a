//! Name servers and search domains from `resolv.conf`.
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

/// Largest number of name servers that are used. This and the next limits are those of resolv.conf(5).
const SERVERS_MAX: usize = 3;
const DOTS_MAX: u8 = 15;
const TIMEOUT_SECONDS_MAX: u8 = 30;
const ATTEMPTS_MAX: u8 = 5;

const DNS_PORT: u16 = 53;

/// Settings of `resolv.conf`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ResolvConf {
    /// Invariant: not empty.
    pub(crate) servers: Vec<SocketAddr>,
    /// Domains to append to a name, without a trailing dot.
    search: Vec<String>,
    /// Number of dots from which a name is first tried without a search domain.
    ndots: u8,
    /// Longest time of one query to one server.
    pub(crate) timeout: Duration,
    /// Number of rounds over all servers. Invariant: at least 1.
    pub(crate) attempts: u8,
    pub(crate) uses_tcp: bool,
}

/// Facts about this machine on which the meaning of `resolv.conf` depends.
#[derive(Default)]
pub(crate) struct Host {
    pub(crate) name: String,
    /// Content of `/proc/net/if_inet6`. Each line has the index of an interface in its second field, in hexadecimal,
    /// and the name in its last.
    pub(crate) interfaces: String,
}

impl Host {
    /// Parses the address of a name server. An IPv6 address may end in `%zone`, with the name or the index of an
    /// interface.
    fn server(&self, text: &str) -> Option<SocketAddr> {
        let Some((address, zone)) = text.split_once('%') else {
            return Some((text.parse::<IpAddr>().ok()?, DNS_PORT).into());
        };
        let index_by_name = self.interfaces.lines().find_map(|line| {
            let mut fields = line.split_whitespace();
            let index = u32::from_str_radix(fields.nth(1)?, 16).ok()?;
            let name = fields.last()?;
            (name == zone).then_some(index)
        });
        // As in Go, an unknown zone is left out.
        let index = index_by_name.or(zone.parse().ok()).unwrap_or(0);
        Some(SocketAddrV6::new(address.parse().ok()?, DNS_PORT, 0, index).into())
    }

    /// Returns the part of the host name after its first dot, unless that is empty.
    fn domain(&self) -> Option<String> {
        let domain = self.name.trim().split_once('.')?.1.trim_end_matches('.');
        (!domain.is_empty()).then(|| domain.to_owned())
    }
}

impl ResolvConf {
    /// Parses the file. Like Go, it skips everything that it does not know. Without a name server it uses localhost,
    /// and without a search domain it uses the domain of the `host`'s name. Source: Go 1.26 net/dnsconfig_unix.go
    /// `dnsReadConfig`.
    pub(crate) fn parse(text: &str, host: &Host) -> Self {
        let mut conf = Self {
            servers: Vec::new(),
            search: Vec::new(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            uses_tcp: false,
        };
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") if conf.servers.len() < SERVERS_MAX => {
                    conf.servers
                        .extend(words.next().and_then(|word| host.server(word)));
                }
                Some("domain") => {
                    if let Some(domain) = words.next() {
                        conf.search = vec![domain.trim_end_matches('.').to_owned()];
                    }
                }
                Some("search") => {
                    let domains = words.map(|domain| domain.trim_end_matches('.').to_owned());
                    conf.search = domains.filter(|domain| !domain.is_empty()).collect();
                }
                Some("options") => words.for_each(|option| conf.set(option)),
                _ => {}
            }
        }
        if conf.servers.is_empty() {
            conf.servers.push((Ipv4Addr::LOCALHOST, DNS_PORT).into());
            conf.servers.push((Ipv6Addr::LOCALHOST, DNS_PORT).into());
        }
        if conf.search.is_empty() {
            conf.search.extend(host.domain());
        }
        // `domain .` turns the search off.
        conf.search.retain(|domain| !domain.is_empty());
        conf
    }

    /// Returns the names to query for `name`, in order, each with a trailing dot. A name that ends with a dot is the
    /// only one. Any other is tried in each search domain, and by itself: first if it has at least `ndots` dots, and
    /// otherwise last.
    pub(crate) fn candidates(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let mut names: Vec<String> = self
            .search
            .iter()
            .map(|domain| format!("{name}.{domain}."))
            .collect();
        let is_tried_first = name.matches('.').count() >= usize::from(self.ndots);
        let absolute = format!("{name}.");
        if is_tried_first {
            names.insert(0, absolute);
        } else {
            names.push(absolute);
        }
        names
    }

    /// Applies one word of an `options` line, such as `ndots:2`. Ignores unknown options.
    fn set(&mut self, option: &str) {
        let (name, value) = option.split_once(':').unwrap_or((option, ""));
        let number = u8::try_from(value.parse::<u64>().unwrap_or(0)).unwrap_or(u8::MAX);
        match name {
            "ndots" => self.ndots = number.min(DOTS_MAX),
            "timeout" => {
                self.timeout = Duration::from_secs(number.clamp(1, TIMEOUT_SECONDS_MAX).into())
            }
            "attempts" => self.attempts = number.clamp(1, ATTEMPTS_MAX),
            "use-vc" | "usevc" | "tcp" => self.uses_tcp = true,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_lines_are_skipped_and_numbers_are_limited() {
        let conf = ResolvConf::parse(
            "lookup file\n#nameserver 192.0.2.9\nnameserver x\nnameserver 192.0.2.1\noptions timeout:999 attempts:0 use-vc",
            &Host::default(),
        );
        assert_eq!(conf.servers, ["192.0.2.1:53".parse().unwrap()]);
        assert_eq!(
            (conf.timeout.as_secs(), conf.attempts, conf.uses_tcp),
            (30, 1, true)
        );
    }

    #[test]
    fn name_server_may_have_a_zone() {
        let interfaces = "fe800000000000000000000000000001 1a 40 20 80     eth0\n".to_owned();
        let host = Host {
            interfaces,
            ..Host::default()
        };
        let text = "nameserver fe80::1%eth0\nnameserver 192.0.2.1%eth0\nnameserver fe80::2%7";
        let expected = ["[fe80::1%26]:53", "[fe80::2%7]:53"].map(|text| text.parse().unwrap());
        assert_eq!(ResolvConf::parse(text, &host).servers, expected);
    }

    #[test]
    fn domain_of_host_name_is_searched_if_no_other_is_given() {
        for (name, text, expected) in [
            ("m1.example.org\n", "", &["a.example.org.", "a."][..]),
            ("m1.example.org", "search .", &["a.example.org.", "a."]),
            ("m1.example.org", "domain b c", &["a.b.", "a."]),
            ("m1.example.org", "domain .", &["a."]),
            ("m1.", "", &["a."]),
            ("m1", "", &["a."]),
        ] {
            let host = Host {
                name: name.to_owned(),
                ..Host::default()
            };
            assert_eq!(ResolvConf::parse(text, &host).candidates("a"), expected);
        }
    }

    #[test]
    fn search_domains_come_first_for_names_with_few_dots() {
        let conf = ResolvConf::parse("search ns.svc. svc .\noptions ndots:2", &Host::default());
        assert_eq!(conf.candidates("a.b"), ["a.b.ns.svc.", "a.b.svc.", "a.b."]);
        assert_eq!(
            conf.candidates("a.b.c"),
            ["a.b.c.", "a.b.c.ns.svc.", "a.b.c.svc."]
        );
        assert_eq!(conf.candidates("a."), ["a."]);
    }
}
