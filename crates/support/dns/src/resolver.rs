//! The look-ups.
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use domain::base::iana::Rcode;
use domain::base::{Message, Name, Rtype};
use domain::rdata::AllRecordData;
use tokio::time::timeout;

use crate::exchange::{exchange, random};
use crate::hosts;
use crate::resolv_conf::{Host, ResolvConf};
use crate::srv::{self, Srv};

/// Longest time for the queries about one name, over all servers, attempts and search domains.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Largest part of a hosts file or of `resolv.conf` that is read.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Returns the names of an address from the files and name servers of the system, as [`Resolver::lookup_addr`] does.
///
/// # Errors
///
/// [`ErrorKind::NotFound`] if the address has no name, and other kinds if no name server gives an answer.
///
/// # Cancel safety
///
/// It can be dropped at any time.
pub async fn lookup_addr(address: IpAddr) -> io::Result<Vec<String>> {
    Resolver::default().lookup_addr(address).await
}

/// A hosts file and name servers. The default is `/etc/hosts` and the servers in `/etc/resolv.conf`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolver {
    hosts_file: PathBuf,
    /// `None` for the servers of the system.
    server: Option<SocketAddr>,
}

impl Default for Resolver {
    fn default() -> Self {
        Self {
            hosts_file: "/etc/hosts".into(),
            server: None,
        }
    }
}

impl Resolver {
    /// Returns a resolver that uses only this name server and this hosts file. A missing file counts as empty.
    pub fn new(server: SocketAddr, hosts_file: impl Into<PathBuf>) -> Self {
        Self {
            hosts_file: hosts_file.into(),
            server: Some(server),
        }
    }

    /// Returns all names of an address, without trailing dots: those in the hosts file, or else those of its PTR records.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotFound`] if the address has no name, and other kinds if no name server gives an answer within 30 seconds.
    ///
    /// # Cancel safety
    ///
    /// It can be dropped at any time.
    pub async fn lookup_addr(&self, address: IpAddr) -> io::Result<Vec<String>> {
        let names = hosts::names(&read(&self.hosts_file), address);
        if !names.is_empty() {
            return Ok(names);
        }
        let name = Name::<Vec<u8>>::reverse_from_addr(address.to_canonical())
            .map_err(|error| io::Error::other(error.to_string()))?;
        let records = self.lookup(&format!("{name}."), Rtype::PTR).await?;
        let names = records.into_iter().filter_map(|record| match record {
            Record::Name(name) => Some(name),
            _ => None,
        });
        Ok(names.collect())
    }

    /// Returns one address of a host: the first of IPv4, or else the first of IPv6. The hosts file comes before DNS, and an address
    /// is returned as it is.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotFound`] if the host has no address, and other kinds if no name server gives an answer in time.
    ///
    /// # Cancel safety
    ///
    /// It can be dropped at any time.
    pub async fn lookup_host(&self, host: &str) -> io::Result<IpAddr> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(address.to_canonical());
        }
        let known = hosts::addresses(&read(&self.hosts_file), host);
        if let Some(address) = known.into_iter().min_by_key(IpAddr::is_ipv6) {
            return Ok(address);
        }
        let records = match self.lookup(host, Rtype::A).await {
            Ok(records) => records,
            Err(error) => self.lookup(host, Rtype::AAAA).await.map_err(|_| error)?,
        };
        match records.first() {
            Some(Record::Address(address)) => Ok(*address),
            _ => Err(no_such_host()),
        }
    }

    /// Returns the SRV records of `_service._tcp.domain`, by priority, and in a random order by weight within one priority.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotFound`] if there is no record, and other kinds if no name server gives an answer within 30 seconds.
    ///
    /// # Cancel safety
    ///
    /// It can be dropped at any time.
    pub async fn lookup_srv(&self, service: &str, domain: &str) -> io::Result<Vec<Srv>> {
        let records = self
            .lookup(&format!("_{service}._tcp.{domain}"), Rtype::SRV)
            .await?;
        let records = records.into_iter().filter_map(|record| match record {
            Record::Srv(srv) => Some(srv),
            _ => None,
        });
        let mut records: Vec<Srv> = records.collect();
        srv::sort(&mut records, random);
        Ok(records)
    }

    /// Asks for the records of this kind, for the name itself and in each search domain, and returns those of the first name
    /// that has any. Otherwise fails with the last error, or after 30 seconds.
    async fn lookup(&self, name: &str, kind: Rtype) -> io::Result<Vec<Record>> {
        let mut conf = self.conf();
        // The server that was asked last, and its error.
        let mut last_failure = (None, no_such_host());
        let search = async {
            for candidate in conf.candidates(name) {
                if !is_host_name(&candidate) {
                    continue;
                }
                let Ok(candidate) = candidate.parse() else {
                    continue;
                };
                let (server, result) = ask_servers(&mut conf, &candidate, kind).await;
                match result {
                    Ok(records) => return Some(records),
                    Err(error) => last_failure = (server, error),
                }
            }
            None
        };
        let (server, error) = match timeout(LOOKUP_TIMEOUT, search).await {
            Ok(Some(records)) => return Ok(records),
            Ok(None) => last_failure,
            Err(_) => (None, timed_out()),
        };
        let server = server
            .map(|server| format!(" on {server}"))
            .unwrap_or_default();
        Err(io::Error::new(
            error.kind(),
            format!("lookup {name}{server}: {error}"),
        ))
    }

    /// Returns the settings of `/etc/resolv.conf`. If this resolver has its own server, returns the default settings
    /// with only that server.
    fn conf(&self) -> ResolvConf {
        let Some(server) = self.server else {
            let host = Host {
                name: read("/proc/sys/kernel/hostname"),
                interfaces: read("/proc/net/if_inet6"),
            };
            return ResolvConf::parse(&read("/etc/resolv.conf"), &host);
        };
        let mut conf = ResolvConf::parse("", &Host::default());
        conf.servers = vec![server];
        conf
    }
}

/// Data of a record in an answer.
enum Record {
    Address(IpAddr),
    Name(String),
    Srv(Srv),
}

/// Asks the servers in turn, for up to `conf.attempts` rounds, until one has the records or says that there are none.
/// Returns the server that was asked last, with its result.
///
/// A server that fails moves to the end of `conf.servers`, so that later names try it last. Otherwise its timeouts for
/// all search domains could use up `LOOKUP_TIMEOUT`.
async fn ask_servers(
    conf: &mut ResolvConf,
    name: &Name<Vec<u8>>,
    kind: Rtype,
) -> (Option<SocketAddr>, io::Result<Vec<Record>>) {
    let mut last_failure = (None, Err(no_such_host()));
    for _ in 0..usize::from(conf.attempts) * conf.servers.len() {
        let server = conf.servers[0];
        let response = timeout(conf.timeout, exchange(server, name, kind, conf.uses_tcp)).await;
        let response = response.unwrap_or_else(|_| Err(timed_out()));
        let result = response.and_then(|response| records(&response, kind));
        let has_server_failed = result
            .as_ref()
            .is_err_and(|error| error.kind() != ErrorKind::NotFound);
        if !has_server_failed {
            return (Some(server), result);
        }
        last_failure = (Some(server), result);
        conf.servers.rotate_left(1);
    }
    last_failure
}

/// Returns the records of this kind in a response, or `NotFound` if there are none. A PTR or SRV record whose target is
/// not a valid host name is left out, since that name would end up in URLs and logs.
fn records(response: &Message<Vec<u8>>, kind: Rtype) -> io::Result<Vec<Record>> {
    match response.header().rcode() {
        Rcode::NOERROR => {}
        Rcode::NXDOMAIN => return Err(no_such_host()),
        _ => return Err(io::Error::other("server misbehaving")),
    }
    let malformed = |_| io::Error::other("cannot unmarshal DNS message");
    let mut records = Vec::new();
    for record in response.answer().map_err(malformed)? {
        let record = record.map_err(malformed)?;
        if record.rtype() != kind {
            continue;
        }
        let record = record
            .to_any_record::<AllRecordData<_, _>>()
            .map_err(malformed)?;
        records.extend(match record.data() {
            AllRecordData::A(data) => Some(Record::Address(data.addr().into())),
            AllRecordData::Aaaa(data) => Some(Record::Address(data.addr().into())),
            AllRecordData::Ptr(data) => host_name(data.ptrdname().to_string()).map(Record::Name),
            AllRecordData::Srv(data) => host_name(data.target().to_string()).map(|name| {
                Record::Srv(Srv {
                    target: name + ".",
                    port: data.port(),
                    priority: data.priority(),
                    weight: data.weight(),
                })
            }),
            _ => None,
        });
    }
    if records.is_empty() {
        return Err(no_such_host());
    }
    Ok(records)
}

/// Returns `name` if it is a valid host name.
fn host_name(name: String) -> Option<String> {
    is_host_name(&name).then_some(name)
}

/// Returns true for labels of letters, digits, hyphens and underscores, with or without a trailing dot.
fn is_host_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let mut labels = name.strip_suffix('.').unwrap_or(name).split('.');
    labels.all(|label| !label.is_empty() && label.bytes().all(is_allowed))
}

/// Returns the text of a small local file. A file that cannot be read counts as empty, as in Go.
fn read(path: impl AsRef<Path>) -> String {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    match read {
        Ok(_) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(_) => String::new(),
    }
}

fn no_such_host() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "no such host")
}

fn timed_out() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "i/o timeout")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn silent_server_is_asked_last_for_the_next_search_domain() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let silent = socket.local_addr().unwrap();
        let healthy = crate::MockServer::parse("").unwrap().start().await.unwrap();
        let mut conf = ResolvConf::parse("options timeout:1 attempts:5", &Host::default());
        conf.servers = vec![silent, healthy];
        let (server, _) = ask_servers(&mut conf, &"a.test".parse().unwrap(), Rtype::A).await;
        assert_eq!(
            (server, conf.servers),
            (Some(healthy), vec![healthy, silent])
        );
    }
}
