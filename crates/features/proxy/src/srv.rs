//! Endpoints of a cluster, from flags or from SRV records.
//!
//! Source: etcd v3.7.1 server/etcdmain/util.go `discoverEndpoints`.
use std::path::Path;
use std::time::Duration;

use quorate_dns::Resolver;
use quorate_go_std::split_host_port;
use quorate_log::{Level, Logger, Record};
use quorate_tls::{ClientTls, TlsOptions, go_error_text};

use crate::flags::Flags;

/// Time limit for connecting to an endpoint whose certificate is verified.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// An endpoint with the priority and the weight of its record; both are 0 without a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) url: String,
    pub(crate) priority: u16,
    pub(crate) weight: u16,
}

impl Endpoint {
    /// Returns host and port.
    pub(crate) fn address(&self) -> &str {
        let rest = self
            .url
            .split_once("://")
            .map_or(&*self.url, |(_, rest)| rest);
        let authority = rest.split('/').next().unwrap_or(rest);
        authority.rsplit('@').next().unwrap_or(authority)
    }
}

/// The flags that name the endpoints.
#[derive(Debug)]
pub(crate) struct EndpointOptions {
    pub(crate) fixed: Vec<String>,
    domain: Option<String>,
    service_name: String,
    pub(crate) accepts_insecure: bool,
}

impl EndpointOptions {
    pub(crate) fn new(flags: &Flags) -> Self {
        Self {
            fixed: flags.list("endpoints"),
            domain: flags.optional("discovery-srv"),
            service_name: flags.text("discovery-srv-name"),
            accepts_insecure: flags.switch("insecure-discovery"),
        }
    }

    /// Returns the accepted endpoints from DNS, or else those of `--endpoints`; at least one. Unless
    /// `--insecure-discovery` is set, a discovered endpoint must use TLS and, if the CA file `authority` is given, show
    /// a certificate issued by it.
    pub(crate) async fn resolve(
        &self,
        resolver: &Resolver,
        authority: Option<&Path>,
        logger: &Logger,
    ) -> Result<Vec<Endpoint>, String> {
        let mut endpoints = Vec::new();
        if let Some(domain) = &self.domain {
            let log = |message: &'static str, endpoints: &[Endpoint]| {
                let urls = endpoints.iter().map(|endpoint| endpoint.url.clone());
                logger.write(
                    &Record::new(Level::Info, message)
                        .text("srv-server", domain)
                        .list("endpoints", urls),
                );
            };
            endpoints = self.lookup(resolver, domain).await?;
            log("discovered cluster from SRV", &endpoints);
            if !self.accepts_insecure {
                log("validating discovered SRV endpoints", &endpoints);
                endpoints = keep_secure(endpoints, domain, authority).await?;
                log("using validated discovered SRV endpoints", &endpoints);
            }
        }
        if endpoints.is_empty() {
            endpoints.extend(self.fixed.iter().map(|url| Endpoint {
                url: url.clone(),
                priority: 0,
                weight: 0,
            }));
        }
        if endpoints.is_empty() {
            return Err("no endpoints found".to_owned());
        }
        Ok(endpoints)
    }

    /// Returns the endpoints in the domain's SRV records, with and without TLS. Fails if there are none.
    async fn lookup(&self, resolver: &Resolver, domain: &str) -> Result<Vec<Endpoint>, String> {
        let dash = if self.service_name.is_empty() {
            ""
        } else {
            "-"
        };
        let mut endpoints = Vec::new();
        let mut errors = Vec::new();
        for (scheme, service) in [("https", "etcd-client-ssl"), ("http", "etcd-client")] {
            let service = format!("{service}{dash}{}", self.service_name);
            match resolver.lookup_srv(&service, domain).await {
                Ok(records) => endpoints.extend(records.iter().map(|srv| Endpoint {
                    url: format!("{scheme}://{}:{}", srv.target, srv.port),
                    priority: srv.priority,
                    weight: srv.weight,
                })),
                Err(error) => errors.push(error.to_string()),
            }
        }
        if endpoints.is_empty() {
            return Err(format!("dns lookup errors: {}", errors.join(" and ")));
        }
        Ok(endpoints)
    }
}

/// Returns the endpoints that use TLS and, if the CA file `authority` is given, show a certificate issued by it.
///
/// Differs from etcd, which opens a TCP connection to each endpoint but verifies no certificate.
async fn keep_secure(
    endpoints: Vec<Endpoint>,
    domain: &str,
    authority: Option<&Path>,
) -> Result<Vec<Endpoint>, String> {
    let tls = authority.map(|file| {
        let options = TlsOptions {
            trusted_ca_file: Some(file.to_owned()),
            ..TlsOptions::default()
        };
        ClientTls::new(&options, &[]).map_err(|error| error.to_string())
    });
    let tls = tls.transpose()?;
    let mut secure = Vec::new();
    for endpoint in endpoints {
        let checked = match &tls {
            _ if !endpoint.url.starts_with("https://") => Err("it is insecure".to_owned()),
            Some(tls) => verify(tls, endpoint.address(), domain).await,
            None => Ok(()),
        };
        match checked {
            Ok(()) => secure.push(endpoint),
            Err(error) => tracing::warn!(
                endpoint = endpoint.url,
                error,
                "failed to validate discovered endpoints"
            ),
        }
    }
    Ok(secure)
}

/// Connects to `address`, and checks that its certificate is trusted by `tls` and valid for `domain` or for its own host name.
async fn verify(tls: &ClientTls, address: &str, domain: &str) -> Result<(), String> {
    let host = split_host_port(address).map_or(address, |(host, _)| host);
    let dialer = quorate_net::Dialer::default();
    let mut reason = String::new();
    for name in [domain, host] {
        let socket = dialer
            .dial(address, DIAL_TIMEOUT)
            .await
            .map_err(|error| error.to_string())?;
        match tls.connect(name.trim_end_matches('.'), socket).await {
            Ok(_) => return Ok(()),
            Err(error) => reason = go_error_text(&error),
        }
    }
    Err(reason)
}

#[cfg(test)]
mod tests {
    use quorate_dns::MockServer;

    use super::*;

    #[tokio::test]
    async fn records_keep_priority_and_weight_and_insecure_ones_need_a_flag() {
        let zone = "_etcd-client-ssl._tcp.example.test SRV 1 20 2379 a.example.test
            _etcd-client._tcp.example.test SRV 2 30 2479 b.example.test
            _etcd-client-plain._tcp.example.test SRV 0 0 2579 c.example.test";
        let server = MockServer::parse(zone).unwrap().start().await.unwrap();
        let resolver = Resolver::new(server, "/dev/null");
        let logger = Logger::start(&quorate_log::Options {
            outputs: Vec::new(),
            ..Default::default()
        })
        .unwrap();
        let resolve = async |service_name: &str, accepts_insecure| {
            let options = EndpointOptions {
                fixed: vec!["fixed:1".to_owned()],
                domain: Some("example.test".to_owned()),
                service_name: service_name.to_owned(),
                accepts_insecure,
            };
            let found = options.resolve(&resolver, None, &logger).await?;
            let texts = found
                .iter()
                .map(|one| format!("{} {} {}", one.address(), one.priority, one.weight));
            Ok::<Vec<_>, String>(texts.collect())
        };
        let both = ["a.example.test.:2379 1 20", "b.example.test.:2479 2 30"];
        assert_eq!(resolve("", true).await.unwrap(), both);
        assert_eq!(resolve("", false).await.unwrap(), both[..1]);
        assert_eq!(resolve("plain", false).await.unwrap(), ["fixed:1 0 0"]);
        assert!(
            resolve("missing", true)
                .await
                .unwrap_err()
                .starts_with("dns lookup errors")
        );
    }
}
